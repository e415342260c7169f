//! Puts the digests of shipped files into the volumes of manifests.

use super::{ChangeApplier, Options, manifests::ManifestEntry};
use api::{reason::bad_field, v1};
use artifact::content::PackedContent;
use consensus::Ledger;
use manifest::ContentField;
use model::{Blob, Caller, Command, Digest, DriverKind, Name, Rejection, rejection::Code};
use node_registry::ImageDescription;
use std::collections::BTreeMap;
use tokio::time::Instant;
use tonic::Status;

impl ChangeApplier {
    /// Stores files that this node has packed, so that volumes can name `content.digest`. With `preview` nothing is
    /// stored, and the command for [`Options::registrations`] is returned.
    pub(super) async fn store_content(
        &self,
        tenant: &Name,
        content: &PackedContent,
        (preview, deadline): (bool, Instant),
    ) -> Result<Option<Command>, Status> {
        if !preview {
            Box::pin(self.registry()?.keep_volume_content(tenant, content, deadline)).await?;
            return Ok(None);
        }
        let (digest, size_bytes) = (Digest(*content.digest.as_bytes()), content.manifest.len());
        let manifest = Blob { digest, size_bytes: size_bytes as u64 };
        Ok(Some(ImageDescription::of_volume_content(manifest)?.registration(tenant)))
    }

    /// Replaces the paths of contents by the digests that the client has `uploaded`. Returns the rejections.
    pub(super) fn put_contents<'a>(
        &self,
        caller: &Caller,
        entry: &mut ManifestEntry,
        uploaded: impl Fn(&ContentField<'_>) -> Option<&'a v1::Image>,
        preview: bool,
        options: &mut Options,
    ) -> Result<Vec<Rejection>, Status> {
        let Ok((target, draft)) = &mut entry.read else { return Ok(Vec::new()) };
        let Some(tenant) = api::resource::tenant(&target.resource) else { return Ok(Vec::new()) };
        let (mut rejections, mut shared) = (Vec::new(), BTreeMap::new());
        for mut field in manifest::content_fields(draft) {
            let image = uploaded(&field);
            if let Some(image) = image {
                field.fill(image);
            }
            let v1::Volume { name, content, sub_path, .. } = &*field.volume;
            let Ok(digest) = content.parse::<Digest>() else {
                rejections.push(not_a_digest(&field));
                continue;
            };
            let first = shared.entry((name.clone(), sub_path.clone())).or_insert(digest);
            if !name.is_empty() && *first != digest {
                let message = format!("volume {name} has two different contents");
                let remedy = "give it one content, or use two names";
                rejections.push(bad_field(&field.path, message, remedy));
            }
            let driver = self.context.ledger.read(|state| {
                state.images.get(&(tenant.clone(), digest)).map(|row| row.application.driver)
            });
            let refusal = self.context.check_content((&tenant, caller), digest).err();
            match (driver.filter(|_| refusal.is_none()), image) {
                (Some(DriverKind::Container), _) => {}
                (None, Some(image)) if preview => {
                    let manifest = Blob { digest, size_bytes: image.size_bytes };
                    let described = ImageDescription::of_volume_content(manifest)?;
                    options.registrations.push(described.registration(&tenant));
                }
                // The registration of `store_content` is among those of the preview.
                (None, None) if is_registered_by(&options.registrations, digest) => {}
                _ => {
                    let message = format!("there is no content {digest}");
                    let rejection = refusal.unwrap_or_else(|| Code::UnknownImage.reject(message));
                    rejections.push(rejection.at(field.path));
                }
            }
        }
        Ok(rejections)
    }
}

fn is_registered_by(commands: &[Command], content: Digest) -> bool {
    let registers = |command: &Command| matches!(command, Command::RegisterImage { digest, .. } if *digest == content);
    commands.iter().any(registers)
}

fn not_a_digest(field: &ContentField<'_>) -> Rejection {
    if field.volume.content.starts_with(['.', '/']) {
        let remedy = "use the CLI, which uploads it; or write the digest of a stored content";
        bad_field(&field.path, "a control node cannot read local paths", remedy)
    } else {
        let remedy = "write a path such as ./conf, or sha256: and 64 hexadecimal digits";
        bad_field(&field.path, "the content is neither a path nor a digest", remedy)
    }
}
