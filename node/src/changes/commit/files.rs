//! Packs the images, charts, contents and icons that changed manifests name by a path, and stores them.

use super::{
    Work, errors,
    prepare::Prepared,
    removals::small,
    select::{Selection, live},
};
use crate::changes::{
    ChangeApplier,
    folder::{Attachment, Item},
};
use api::{
    json::Schema,
    status::{ClientError, manifest_errors},
    v1,
};
use artifact::content::PackedContent;
use bytes::Bytes;
use manifest::{ContentField, Errors};
use model::{Digest, ManagedKey, Rejection, State, rejection::Code};
use node_registry::PackedImage;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use tonic::Status;

/// Most bytes of the packed files of one commit. They stay in memory until it is judged.
pub(super) const PACKED_BYTES_MAX: usize = 256 << 20;
/// The call whose right stores files.
const UPLOAD: &str = "/muster.v1.Artifacts/BeginUpload";

/// The files of the changed manifests, which are counted without those of Compose projects.
#[derive(Default)]
pub(super) struct Files {
    /// As `ApplyManifestsRequest` has them for a dry run.
    given: Vec<v1::ManifestImage>,
    icons: BTreeMap<u32, Bytes>,
    /// Each with the position of its item, and its field.
    images: Vec<(usize, String, PackedImage)>,
    contents: Vec<PackedContent>,
    digests: BTreeSet<Digest>,
    /// The packed bytes.
    pub(super) size: usize,
    stores: bool,
    pub(super) warnings: Vec<v1::Warning>,
}

/// The rejection of a commit with more than [`PACKED_BYTES_MAX`].
pub(super) fn too_large() -> Status {
    let most = PACKED_BYTES_MAX >> 20;
    let message = format!("the changed manifests name more than {most} MiB of images and files");
    let remedy = "divide the change among several commits, or push large images".to_owned();
    errors::of_commit(Rejection { remedy, ..Code::TooLarge.reject(message) })
}

/// Whether an item is a package whose content version exists, so that nothing is built for it.
pub(super) fn is_built(state: &State, work: &Work, (item, key): (&Item, &ManagedKey)) -> bool {
    item.has_content_version
        && matches!(key, ManagedKey::Package(..))
        && live(state, &work.tenant, key).is_some()
}

/// The field of an image, or the nearest one above it.
fn image_field(item: &Item, application: u32, migration: &str) -> String {
    match (item.target.kind, migration) {
        (manifest::Kind::Package, "") => format!("spec.applications[{application}].image"),
        (manifest::Kind::Package, _) => format!("spec.applications[{application}].migrations"),
        _ => "spec.image".to_owned(),
    }
}

/// The errors of an image, one for each broken rule.
fn of_image(item: &Item, field: &str, status: Status) -> Result<Errors, Status> {
    let violations = ClientError::from(status.clone()).violations;
    let rejection = errors::lasting(status)?.at(field);
    let error = |message| item.document.locate(&Rejection { message, ..rejection.clone() });
    if violations.iter().all(|violation| violation.description == rejection.message) {
        return Ok(vec![item.document.locate(&rejection)]);
    }
    Ok(violations.iter().map(|own| error(format!("{}: {}", own.field, own.description))).collect())
}

impl Files {
    /// Without `stores` only the descriptions are kept.
    pub(super) fn pack(
        (schema, state): (&Schema, &State),
        work: &Work,
        selection: &Selection,
        stores: bool,
    ) -> Result<Self, Status> {
        let (mut own, mut errors) = (Self { stores, ..Self::default() }, Errors::new());
        let upload = api::access::requirement(UPLOAD).ok_or_else(api::status::fault)?;
        let manifests = selection.chosen().filter(|(_, item, _)| item.compose.is_none());
        for (document, (at, item, key)) in manifests.enumerate() {
            if Instant::now() > work.deadline {
                return Err(api::status::overloaded());
            }
            if is_built(state, work, (item, key)) {
                continue;
            }
            let attachments = item.attachments(schema, &work.tree).unwrap_or_else(|found| {
                errors.extend(found);
                Vec::new()
            });
            if !attachments.is_empty()
                && let Err(rejection) = work.require(state, (upload, Some(&work.tenant)))
            {
                errors.push(item.document.locate(&rejection.at("spec")));
                continue;
            }
            for attachment in attachments {
                errors.extend(own.add(work, (small(document), at, item), attachment)?);
            }
            if own.size > PACKED_BYTES_MAX {
                return Err(too_large());
            }
        }
        if errors.is_empty() { Ok(own) } else { Err(manifest_errors::status(errors, None)) }
    }

    /// Returns the errors of an invalid image.
    fn add(
        &mut self,
        work: &Work,
        (document, at, item): (u32, usize, &Item),
        attachment: Attachment,
    ) -> Result<Errors, Status> {
        let (application, migration, image) = match attachment {
            Attachment::Icon(bytes) => {
                self.icons.insert(document, bytes);
                return Ok(Errors::new());
            }
            Attachment::Content { application, key, content } => {
                let volume = &mut v1::Volume::default();
                let field = ContentField { application, key, path: String::new(), volume };
                let stored = (content.digest.to_string(), content.manifest.len() as u64);
                self.given.push(field.given(document, stored, content.file.clone()));
                if self.keeps(Digest(*content.digest.as_bytes()), content.layer.len()) {
                    self.contents.push(content);
                }
                return Ok(Errors::new());
            }
            Attachment::Image { application, migration, zip } => {
                (application, migration, PackedImage::of_zip(&work.tenant, zip))
            }
            Attachment::Chart { application, migration, chart, warnings } => {
                let (resource, code) = (format!("tenants/{}", work.tenant), "IGNORED".to_owned());
                let warning = |message| v1::Warning {
                    resource: resource.clone(),
                    code: code.clone(),
                    message,
                };
                self.warnings.extend(warnings.into_iter().map(warning));
                let (reference, config, layer) = chart.into_parts();
                (
                    application,
                    migration,
                    PackedImage::of_chart(&reference, config.bytes, layer.bytes),
                )
            }
        };
        let field = image_field(item, application, &migration);
        let image = match image {
            Ok(image) => image,
            Err(status) => return of_image(item, &field, status),
        };
        let described = Some(image.descriptor());
        self.given.push(v1::ManifestImage { document, application, migration, image: described });
        if self.keeps(image.digest(), image.size()) {
            self.images.push((at, field, image));
        }
        Ok(Errors::new())
    }

    /// Counts bytes, and returns whether they have to be kept.
    fn keeps(&mut self, digest: Digest, size: usize) -> bool {
        let is_new = self.digests.insert(digest);
        self.size += if is_new { size } else { 0 };
        is_new && self.stores
    }

    pub(super) fn is_empty(&self) -> bool {
        self.given.is_empty() && self.icons.is_empty()
    }

    /// The request that `muster apply` would send for these files.
    pub(super) fn request(&self, state: &State, work: &Work) -> v1::ApplyManifestsRequest {
        let mut images = self.given.clone();
        for image in images.iter_mut().filter_map(|given| given.image.as_mut()) {
            let digest = image.digest.parse::<Digest>().ok();
            let row = digest.and_then(|digest| state.images.get(&(work.tenant.clone(), digest)));
            // A stored image also has the defaults of its containers.
            if row.is_some() && image.containers.is_some() {
                (image.application, image.containers) = (None, None);
            }
        }
        v1::ApplyManifestsRequest { images, icons: self.icons.clone(), ..Default::default() }
    }
}

impl ChangeApplier {
    /// Stores the files of manifests and of Compose projects on a majority.
    pub(super) async fn store_commit_files(
        &self,
        work: &Work,
        files: &Files,
        prepared: &Prepared,
    ) -> Result<(), Status> {
        let (tenant, deadline, caller) = (&work.tenant, work.deadline, work.call(()).caller);
        let mut contents: Vec<&PackedContent> = files.contents.iter().collect();
        for (_, project) in &prepared.projects {
            contents.extend(&project.packed);
        }
        for content in contents {
            self.store_content(tenant, content, (false, deadline)).await?;
        }
        // The containers of an application image may come from a registry of this commit.
        let fetching = self.with_registries_in(prepared.registries.clone());
        for (at, field, image) in &files.images {
            if let Err(status) =
                Box::pin(fetching.registry()?.keep_image((tenant, &caller), image, deadline)).await
            {
                let errors = of_image(&prepared.selection.items[*at], field, status)?;
                return Err(manifest_errors::status(errors, None));
            }
        }
        Ok(())
    }
}
