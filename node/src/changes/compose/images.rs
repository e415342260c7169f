//! Finds the images of a Compose project's services.

use super::{DeployCall, Stack};
use crate::changes::{
    ChangeApplier, Options, images::ResolvedImage, lookup::LOOKUPS_MAX, manifests::rejection_of,
};
use api::{status::manifest_errors, v1};
use artifact::Reference;
use consensus::Ledger;
use futures::{StreamExt, stream};
use manifest::import::compose::Build;
use model::{Class, Name, Repository, rejection::Code};
use node_core::grpc_status::rejected;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

impl ChangeApplier {
    /// Replaces the names of images by their digests. Returns their full names, or the errors of all services.
    pub(super) async fn find_images(
        &self,
        call: &DeployCall,
        own: &mut Stack,
        options: &mut Options,
    ) -> Result<BTreeMap<String, String>, Status> {
        let fields = manifest::image_fields(&mut own.draft);
        let names: BTreeSet<String> = fields.iter().map(|field| field.text.clone()).collect();
        let (tenant, builds, preview) = (&own.tenant, &own.builds, options.is_preview());
        let tags = &own.tags;
        let lookups = stream::iter(names).map(|name: String| async move {
            let found = match builds.iter().find(|build| build.image == name) {
                Some(build) => {
                    self.built_image(call, tenant, build, (preview, tags.pulls(&name))).await
                }
                None => self.named_image(call, tenant, &name, preview).await,
            };
            (name, found)
        });
        let resolved: BTreeMap<_, _> = lookups.buffer_unordered(LOOKUPS_MAX).collect().await;
        let (mut full_names, mut rejections) = (BTreeMap::new(), Vec::new());
        for field in fields {
            match resolved.get(field.text.as_str()).cloned() {
                Some(Ok(found)) if found.application.driver() == v1::DriverKind::Container => {
                    full_names.extend(found.full_name.map(|full| (field.text.clone(), full)));
                    *field.text =
                        found.application.artifacts.get("main").cloned().unwrap_or_default();
                    own.images.insert(field.application as usize, found.application);
                    options.warnings.extend(found.warning);
                    options.registrations.extend(found.registration);
                }
                Some(Ok(_)) => {
                    let message = format!("{} is not a container image", field.text);
                    rejections.push(api::reason::bad_field(
                        &field.path,
                        message,
                        "name the image of a container",
                    ));
                }
                Some(Err(status)) => rejections.push(rejection_of(status)?.at(field.path)),
                None => {}
            }
        }
        // The caller repeats the request for an image that is being fetched, which is in vain while another is missing.
        rejections.sort_by_key(|rejection| rejection.code == api::reason::IMAGE_FETCHING);
        let errors: Vec<_> =
            rejections.iter().map(|rejection| own.document.locate(rejection)).collect();
        if errors.is_empty() {
            Ok(full_names)
        } else {
            Err(manifest_errors::status(errors, rejections.first()))
        }
    }

    /// The image of a service with `build`. A name such as `shop-web` means the tenant's own: Docker Hub may have
    /// something else under it. A registry in the name is asked with `pull`, and for a tag that is not here.
    async fn built_image(
        &self,
        call: &DeployCall,
        tenant: &Name,
        build: &Build,
        (preview, pull): (bool, bool),
    ) -> Result<ResolvedImage, Status> {
        let pushed = format!("{tenant}/{}", build.image);
        let repository = Reference::read(&pushed)
            .ok()
            .and_then(|reference| Repository::new(reference.repository.split_once('/')?.1).ok());
        let is_pushed = repository.is_some_and(|repository| {
            self.context
                .ledger
                .read(|state| state.tags_after(tenant, &repository, "").next().is_some())
        });
        let mut rejection =
            Code::UnknownContent.reject(format!("there is no image {}", build.image));
        // The copies of another registry's images are in the same repository as a push under their name.
        let has_registry = Reference::read(&build.image).is_ok_and(|name| name.registry.is_some());
        let has_tag =
            self.images.as_ref().is_some_and(|all| all.known_tag(tenant, &pushed).is_some());
        let asks_registry =
            if is_pushed { has_registry && (pull || !has_tag) } else { build.image.contains('/') };
        let mut warning = None;
        if asks_registry {
            match self.named_image(call, tenant, &build.image, preview).await {
                Ok(found) => return Ok(found),
                Err(status) => rejection = rejection_of(status)?,
            }
            warning = Some(v1::Warning {
                resource: format!("tenants/{tenant}"),
                code: "EARLIER_COPY".to_owned(),
                message: format!("{}; {pushed} is used instead", rejection.message),
            });
        }
        if is_pushed && (has_tag || !asks_registry) && rejection.class != Class::Aborted {
            match self.named_image(call, tenant, &pushed, preview).await {
                Ok(found) => return Ok(ResolvedImage { warning, ..found }),
                Err(status) => rejection = rejection_of(status)?,
            }
        }
        if rejection.class != Class::Aborted {
            let public = self.context.config.web.public_registry();
            let registry = public.unwrap_or_else(|| self.context.web_addr());
            let [make, push] = build.commands(&format!("{registry}/{tenant}"));
            rejection.remedy = format!(
                "muster does not build images; in the project's folder, run `{make} && {push}`"
            );
        }
        Err(rejected(rejection))
    }
}
