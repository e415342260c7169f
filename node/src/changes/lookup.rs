//! Replaces the names of images in manifests by their digests, because a stored package never changes. Stores icons and large
//! values too.

use super::{
    ChangeApplier, Options,
    images::ResolvedImage,
    manifests::{ApplyCall, ManifestEntry, Manifests, rejection_of},
};
use api::{
    reason::bad_field,
    v1::{self, document::Draft},
};
use consensus::Ledger;
use futures::{StreamExt, stream};
use manifest::{
    ContentField, ImageDefaults, ImageField,
    catalog::{chart_values, icon},
};
use model::{Name, Rejection, State, limits::ICON_MAX_BYTES};
use node_core::grpc_status::rejected;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// Images that are looked up at a time.
pub(super) const LOOKUPS_MAX: usize = 8;

/// The package that was read, with its tenant.
fn package(entry: &mut ManifestEntry) -> Option<(Name, &mut v1::PackageDraft)> {
    let (target, draft) = entry.read.as_mut().ok()?;
    let Some(Draft::Package(package)) = &mut draft.draft else { return None };
    Some((api::resource::tenant(&target.resource)?, package))
}

/// The fields that name images in the manifest that was read, with its tenant.
fn images_of(entry: &mut ManifestEntry) -> Option<(Name, Vec<ImageField<'_>>)> {
    let (target, draft) = entry.read.as_mut().ok()?;
    Some((api::resource::tenant(&target.resource)?, manifest::image_fields(draft)))
}

/// The images that a request describes, by document, application and migration.
fn given_images(call: &ApplyCall) -> BTreeMap<(usize, u32, String), &v1::Image> {
    let all = call.request.images.iter().filter_map(|given| {
        let place = (given.document as usize, given.application, given.migration.clone());
        Some((place, given.image.as_ref()?))
    });
    all.collect()
}

impl ChangeApplier {
    /// Returns the full names of the images.
    pub(super) async fn put_digests(
        &self,
        call: &ApplyCall,
        manifests: &mut Manifests,
        options: &mut Options,
    ) -> Result<BTreeMap<String, String>, Status> {
        // A request with an invalid manifest stores nothing, not even an image.
        let preview = options.is_preview()
            || !manifests.import.errors.is_empty()
            || manifests.entries.iter().any(|entry| entry.read.is_err());
        let (given, caller) = (given_images(call), &call.caller);
        let mut names = BTreeSet::new();
        for (position, entry) in manifests.entries.iter_mut().enumerate() {
            let Some((tenant, fields)) = images_of(entry) else { continue };
            let open = fields.into_iter().filter(|field| {
                !given.contains_key(&(position, field.application, field.migration.clone()))
            });
            names.extend(
                open.filter(|field| !field.text.starts_with("sha256:"))
                    .map(|field| (tenant.clone(), field.text.clone())),
            );
        }
        let (fetching, remote) =
            (&self.with_registries_of(call, manifests)?, &manifests.import.remote_charts);
        let lookups = stream::iter(names).map(|(tenant, name): (Name, String)| async move {
            let found =
                fetching.image_or_chart(call, &tenant, &name, remote.get(&name), preview).await;
            ((tenant, name), found)
        });
        let resolved: BTreeMap<_, Result<ResolvedImage, Status>> =
            lookups.buffer_unordered(LOOKUPS_MAX).collect().await;
        let mut full_names = BTreeMap::new();
        for (position, entry) in manifests.entries.iter_mut().enumerate() {
            let (mut rejections, mut images) = (Vec::new(), ImageDefaults::new());
            if let Some((tenant, package)) = package(entry) {
                rejections.extend(
                    self.store_files(call, (&tenant, position), package, preview, options).await?,
                );
            }
            let uploaded = |field: &ContentField<'_>| {
                given.get(&(position, field.application, field.key.clone())).copied()
            };
            rejections.extend(self.put_contents(caller, entry, uploaded, preview, options)?);
            let Some((tenant, fields)) = images_of(entry) else { continue };
            for ImageField { application, migration, path, text } in fields {
                let is_main = migration.is_empty();
                let found = match given.get(&(position, application, migration)) {
                    Some(image) => Some(self.described_image((&tenant, caller), image, preview)),
                    None => resolved.get(&(tenant.clone(), text.clone())).cloned(),
                };
                match found {
                    Some(Ok(found)) => {
                        full_names
                            .extend(found.full_name.map(|full_name| (text.clone(), full_name)));
                        *text =
                            found.application.artifacts.get("main").cloned().unwrap_or_default();
                        images.extend(is_main.then_some((application as usize, found.application)));
                        options.warnings.extend(found.warning);
                        options.registrations.extend(found.registration);
                    }
                    Some(Err(status)) => rejections.push(rejection_of(status)?.at(path)),
                    None => {}
                }
            }
            (entry.rejections, entry.images) = (rejections, images);
        }
        Box::pin(fetching.pin_all_images(call, manifests, preview, options)).await?;
        Ok(full_names)
    }

    /// The same, but it fetches with the registries of an import, which are stored only together with its packages.
    fn with_registries_of(&self, call: &ApplyCall, manifests: &Manifests) -> Result<Self, Status> {
        if !manifests.import.is_converted {
            return Ok(self.clone());
        }
        let mut fork = self.context.ledger.read(State::clone);
        let objects = manifests.drafts().filter(|draft| matches!(draft, Draft::Object(_)));
        let commands =
            objects.filter_map(|draft| api::convert::draft::apply(Some(draft.clone())).ok());
        for command in commands.chain(manifests.logins(&self.context, &fork)?) {
            // The trial reports a rejection, with its line.
            self.context.try_on(&mut fork, call.caller.clone(), &command, &Default::default());
        }
        Ok(Self {
            images: self.images.as_ref().map(|images| images.with_registries(fork)),
            ..self.clone()
        })
    }

    /// The image with a name. With `remote` it has to be a chart, and that says where else to find one.
    async fn image_or_chart(
        &self,
        call: &ApplyCall,
        tenant: &Name,
        name: &str,
        remote: Option<&Option<String>>,
        preview: bool,
    ) -> Result<ResolvedImage, Status> {
        let found = self.named_image(call, tenant, name, preview).await?;
        match remote.filter(|_| found.application.driver() != v1::DriverKind::Helm) {
            None => Ok(found),
            Some(Some(remote)) => self.named_image(call, tenant, remote, preview).await,
            Some(None) => Err(rejected(bad_field(
                "image",
                format!("{name} is not a chart"),
                "push the chart, or add its Registry",
            ))),
        }
    }

    /// Stores the icon and the large values of the package at a position. Returns the rejection of its icon.
    async fn store_files(
        &self,
        call: &ApplyCall,
        (tenant, position): (&Name, usize),
        package: &mut v1::PackageDraft,
        preview: bool,
        options: &mut Options,
    ) -> Result<Option<Rejection>, Status> {
        for (values, set) in chart_values(&mut package.applications, &mut package.catalog) {
            options.registrations.extend(
                self.store_values((tenant, &call.caller), (values, set), (preview, call.deadline))
                    .await?,
            );
        }
        let Some(text) = package.catalog.as_mut().map(|catalog| &mut catalog.icon) else {
            return Ok(None);
        };
        if text.is_empty() || text.starts_with("sha256:") {
            return Ok(None);
        }
        let sent =
            || call.request.icons.get(&u32::try_from(position).ok()?).map(|bytes| bytes.to_vec());
        let Some(bytes) = icon::from_url(text).or_else(sent).filter(|bytes| icon::is_valid(bytes))
        else {
            let message = format!(
                "the icon is not a PNG, JPEG or SVG file of at most {} MiB",
                ICON_MAX_BYTES >> 20
            );
            return Ok(Some(bad_field(
                "spec.icon",
                message,
                "name such a file beside the manifest, or write a data: URL in Base64",
            )));
        };
        let (digest, registration) =
            self.store_file(tenant, "icon", &bytes, (preview, call.deadline)).await?;
        *text = digest;
        options.registrations.extend(registration);
        Ok(None)
    }
}
