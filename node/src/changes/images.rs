//! Finds the images that a request names. A node never opens a path.

use super::ChangeApplier;
use api::{
    convert::package::{application_from_proto, application_to_proto, containers_from_proto},
    reason::{IMAGE_FETCHING, bad_field},
    v1,
};
use consensus::Ledger;
use manifest::deploy::passwords::values::{divide, is_in_value};
use model::{Added, Blob, Caller, Class, Command, ImageParts, Name, rejection::Code};
use node_core::{access::AuthorizedCall, grpc_status, grpc_status::rejected};
use node_registry::{Artifacts, ImageDescription};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// The end of a call's time that a pull leaves for the change itself.
const COMMIT_TIME: Duration = Duration::from_secs(3);

/// Most bytes of a chart's values that stay in the state, where each job has a copy.
const INLINE_VALUES_MAX: usize = 32 << 10;

/// An image of a request.
#[derive(Clone, Debug)]
pub(super) struct ResolvedImage {
    /// The application that it describes, which has its digest.
    pub(super) application: v1::Application,
    /// Its full name, if the request named it by repository.
    pub(super) full_name: Option<String>,
    /// The commands that register it and its containers, if it was only looked at.
    pub(super) registration: Vec<Command>,
    /// Says that it is a copy from an earlier time.
    pub(super) warning: Option<v1::Warning>,
}

impl ChangeApplier {
    /// The image with a name. It is registered, and copied from another registry, unless `preview` is set.
    pub(super) async fn named_image<T>(
        &self,
        call: &AuthorizedCall<T>,
        tenant: &Name,
        name: &str,
        preview: bool,
    ) -> Result<ResolvedImage, Status> {
        if name.starts_with("sha256:") {
            let descriptor = v1::Image { digest: name.to_owned(), ..Default::default() };
            return self.described_image((tenant, &call.caller), &descriptor, false);
        }
        if name.starts_with(['.', '/']) {
            let remedy =
                "use the CLI, which uploads it; or push the image, and write its name or digest";
            return Err(rejected(bad_field(
                "image",
                "a control node cannot read local paths",
                remedy,
            )));
        }
        let images = self.registry()?;
        Box::pin(images.check_name((tenant, &call.caller), name, call.deadline)).await?;
        if preview {
            let lookup = Box::pin(images.preview(tenant, name, call.deadline));
            let found = timeout_at(call.deadline, lookup).await;
            let (image, full_name) = found.map_err(|_| fetching(name, 0))??;
            let (application, registration) =
                (application_to_proto(&image.application), image.preview(tenant));
            return Ok(ResolvedImage {
                application,
                full_name: Some(full_name),
                registration,
                warning: None,
            });
        }
        loop {
            // Each call waits for the pull for a while.
            let resolved =
                Box::pin(images.resolve((tenant, &call.caller), name, call.deadline)).await?;
            if let Some(application) = resolved.image.and_then(|image| image.application) {
                let (resource, message) = (format!("tenants/{tenant}"), resolved.warning);
                let warning = v1::Warning { resource, code: "EARLIER_COPY".to_owned(), message };
                return Ok(ResolvedImage {
                    application,
                    full_name: Some(resolved.name),
                    registration: Vec::new(),
                    warning: Some(warning).filter(|warning| !warning.message.is_empty()),
                });
            }
            if Instant::now() + COMMIT_TIME >= call.deadline {
                return Err(fetching(name, resolved.fetched_bytes));
            }
        }
    }

    /// Replaces the largest values of a chart by the digests of stored ones. With `preview` nothing is stored, and the
    /// commands that would register them are returned.
    pub(super) async fn store_values(
        &self,
        (tenant, caller): (&Name, &Caller),
        (values, set): (&mut Vec<String>, &mut BTreeMap<String, String>),
        (preview, deadline): (bool, Instant),
    ) -> Result<Vec<Command>, Status> {
        let mut inline: usize = values.iter().chain(set.values()).map(String::len).sum();
        if inline <= INLINE_VALUES_MAX {
            return Ok(Vec::new());
        }
        // Passwords stay out of the store, which viewers read. Their stand-ins have to be in the state.
        let mut may_go = Vec::new();
        for text in std::mem::take(values) {
            let is_open = self.is_open(tenant, &text);
            if let Some([plain, taken]) = divide(&text).filter(|_| !is_open) {
                values.extend([plain, taken]);
                may_go.extend([true, false]);
            } else {
                values.push(text);
                may_go.push(true);
            }
        }
        let documents = values.iter_mut().zip(may_go).filter(|pair| pair.1);
        let mut all: Vec<_> = documents.map(|pair| (pair.0, true)).collect();
        for (path, text) in set {
            if !is_in_value(path, text) || self.is_open(tenant, text) {
                all.push((text, false));
            }
        }
        all.sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
        let mut registrations = Vec::new();
        for (text, is_object) in all {
            // The conversion rejects values that are not valid.
            let is_valid = || {
                text.parse().is_ok_and(|value: serde_json::Value| value.is_object() || !is_object)
            };
            if inline <= INLINE_VALUES_MAX || text.len() < INLINE_VALUES_MAX / 8 || !is_valid() {
                break;
            }
            let (digest, registration) = self
                .store_file(tenant, "chart-values", text.as_bytes(), (preview, deadline))
                .await?;
            registrations.extend(registration);
            if let Ok(sent) = digest.parse::<model::Digest>() {
                self.context.note_upload((tenant, caller), sent);
            }
            inline -= text.len();
            *text = digest;
        }
        Ok(registrations)
    }

    /// Whether values are kept as written: below level 18, or because an immutable package of that time may have them.
    fn is_open(&self, tenant: &Name, text: &str) -> bool {
        let described = ImageDescription::of_file("chart-values", text.as_bytes()).ok();
        let key = described.map(|file| (tenant.clone(), file.blob.digest));
        self.context.ledger.read(|state| {
            state.is_before(18) || key.as_ref().is_some_and(|key| state.images.contains(key))
        })
    }

    /// Stores a file of a package, and returns its digest. With `preview` also the command that would register it.
    pub(super) async fn store_file(
        &self,
        tenant: &Name,
        name: &str,
        bytes: &[u8],
        (preview, deadline): (bool, Instant),
    ) -> Result<(String, Option<Command>), Status> {
        let described = ImageDescription::of_file(name, bytes)?;
        if !preview {
            Box::pin(self.registry()?.keep_file(tenant, name, bytes, deadline)).await?;
        }
        Ok((described.blob.digest.to_string(), preview.then(|| described.registration(tenant))))
    }

    pub(super) fn registry(&self) -> Result<&Artifacts, Status> {
        self.images.as_ref().ok_or_else(|| Status::unimplemented("this node has no registry"))
    }

    /// The image of a descriptor. It must be registered, unless `preview` is set.
    pub(super) fn described_image(
        &self,
        (tenant, caller): (&Name, &Caller),
        image: &v1::Image,
        preview: bool,
    ) -> Result<ResolvedImage, Status> {
        let digest: model::Digest = image.digest.parse().map_err(|bad| {
            rejected(bad_field("image", bad, "write sha256: and all 64 hexadecimal digits"))
        })?;
        let stored = self.context.ledger.read(|state| {
            state
                .images
                .get(&(tenant.clone(), digest))
                .map(|row| application_to_proto(&row.application))
        });
        // A dry run treats the image of others as one that is not uploaded yet.
        let stored = match self.context.check_content((tenant, caller), digest) {
            Ok(()) => stored,
            Err(_) if preview && image.application.is_some() => None,
            Err(refusal) => return Err(rejected(refusal)),
        };
        let is_stored = stored.is_some();
        let application = image.application.clone().filter(|_| is_stored || preview).or(stored);
        let mut application = application.ok_or_else(|| {
            rejected(Code::UnknownImage.reject(format!("there is no image {digest}")).at("image"))
        })?;
        application.artifacts.insert("main".to_owned(), digest.to_string());
        let containers = image.containers.clone().map(containers_from_proto).transpose();
        let containers = Added(containers.map_err(rejected)?.map(Box::new));
        let described = ImageDescription {
            blob: Blob { digest, size_bytes: image.size_bytes },
            application: application_from_proto(application.clone()).map_err(rejected)?,
            parts: ImageParts { containers, ..ImageParts::default() },
        };
        let registration = if is_stored { Vec::new() } else { described.preview(tenant) };
        Ok(ResolvedImage { application, full_name: None, registration, warning: None })
    }
}

fn fetching(name: &str, bytes: u64) -> Status {
    let message = format!("{name} is still being fetched from its registry");
    let remedy = "repeat the request at the same control node";
    let rejection = grpc_status::rejection(Class::Aborted, IMAGE_FETCHING, &message, remedy);
    rejected(rejection.at("image").with("fetched_bytes", bytes))
}
