//! Gives the images for the pods of charts their digests, and describes a chart for a caller that renders it.

use super::{
    ChangeApplier, Options,
    images::ResolvedImage,
    lookup::LOOKUPS_MAX,
    manifests::{ApplyCall, Manifests, rejection_of},
};
use api::{reason::bad_field, v1};
use consensus::Ledger;
use futures::{StreamExt, stream};
use manifest::{
    deploy::{self, Source},
    pin_image, pod_image_fields,
};
use model::{Blob, Digest, Name, State, pinned_image};
use node_core::{access::AuthorizedCall, grpc_status::rejected};
use node_registry::ImageDescription;
use tonic::Status;

/// The result of a lookup; `None` for a name that has the digest of a stored image.
type Found = Result<Option<ResolvedImage>, Status>;

impl ChangeApplier {
    /// Looks the names up, and keeps their order.
    async fn pod_images<T>(
        &self,
        call: &AuthorizedCall<T>,
        tenant: &Name,
        names: Vec<String>,
        preview: bool,
    ) -> Vec<Found> {
        let lookups = stream::iter(names).map(|name: String| async move {
            let is_stored = |(_, digest): (&str, Digest)| {
                self.context.ledger.read(|state| state.images.contains(&(tenant.clone(), digest)))
            };
            let unfit = |rule: &str| {
                let remedy = "write it as the pods name it, such as shop/web:1.0";
                Err(rejected(bad_field("images", format!("{name:?} is not {rule}"), remedy)))
            };
            if artifact::Reference::read(&name).is_err() || name.starts_with("sha256:") {
                return unfit("the name of an image");
            }
            if pinned_image(&name).is_some_and(is_stored) {
                return Ok(None);
            }
            let found = Box::pin(self.named_image(call, tenant, &name, preview)).await?;
            if found.application.driver() != v1::DriverKind::Container {
                return unfit("a container image");
            }
            Ok(Some(found))
        });
        lookups.buffered(LOOKUPS_MAX).collect().await
    }

    /// Pins the images of a request for a chart.
    pub(super) async fn pin_images<T>(
        &self,
        call: &AuthorizedCall<T>,
        tenant: &Name,
        images: &mut [String],
        options: &mut Options,
    ) -> Result<(), Status> {
        let found = self.pod_images(call, tenant, images.to_vec(), options.validate_only).await;
        images.iter_mut().zip(found).try_for_each(|(text, found)| pin(text, found, options))
    }

    /// Pins the images of all charts in manifests. A failure becomes a rejection of its manifest.
    pub(super) async fn pin_all_images(
        &self,
        call: &ApplyCall,
        manifests: &mut Manifests,
        preview: bool,
        options: &mut Options,
    ) -> Result<(), Status> {
        for (position, entry) in manifests.entries.iter_mut().enumerate() {
            let Ok((target, draft)) = &mut entry.read else { continue };
            let Some(tenant) = api::resource::tenant(&target.resource) else { continue };
            let mut open = Vec::new();
            for field in pod_image_fields(draft) {
                let given = call.request.images.iter().find(|own| {
                    (own.document as usize, own.application, &own.migration)
                        == (position, field.application, &field.migration)
                });
                match given.and_then(|given| given.image.as_ref()) {
                    Some(image) => {
                        // The import of an export has not pushed it yet.
                        let digest = image.digest.parse().ok().filter(|_| preview);
                        let blob =
                            digest.map(|digest| Blob { digest, size_bytes: image.size_bytes });
                        let described =
                            blob.map(ImageDescription::of_volume_content).transpose()?;
                        options.registrations.extend(
                            described
                                .into_iter()
                                .flat_map(|description| description.preview(&tenant)),
                        );
                    }
                    // A plan without registries has stand-ins already.
                    None if self.images.is_none() && pinned_image(field.text).is_some() => {}
                    None => open.push(field),
                }
            }
            let names = open.iter().map(|field| field.text.clone()).collect();
            let found = self.pod_images(call, &tenant, names, preview).await;
            for (field, found) in open.into_iter().zip(found) {
                if let Err(status) = pin(field.text, found, options) {
                    entry.rejections.push(rejection_of(status)?.at(field.path));
                }
            }
        }
        Ok(())
    }

    /// Adds the images whose tags a request for a stored package changes.
    pub(super) async fn follow_tags(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        request: &mut v1::DeployRequest,
        source: &Source,
    ) -> Result<(), Status> {
        let state = self.context.ledger.read(State::clone);
        let (asked, source) = (request.clone(), source.clone());
        let find = move |changes: &Self| -> Result<Option<Vec<String>>, Status> {
            Ok(deploy::retagged_images(changes.schema()?, &state, &asked, &source))
        };
        if let Some(images) = Box::pin(self.compute(call, find)).await? {
            request.settings.get_or_insert_default().chart.get_or_insert_default().images = images;
        }
        Ok(())
    }

    /// The answer to a request with `chart_only`. Stored values are filled in.
    pub(super) async fn describe_chart(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        tenant: &Name,
        request: v1::DeployRequest,
        source: Source,
    ) -> Result<v1::ApplyResponse, Status> {
        let state = self.context.ledger.read(State::clone);
        // A digest in the request may name content that the caller cannot download.
        let own = request.settings.as_ref().and_then(|own| own.chart.clone()).unwrap_or_default();
        let plan = move |changes: &Self| -> Result<Option<v1::Application>, Status> {
            deploy::planned_chart(changes.schema()?, &state, &request, &source).map_err(rejected)
        };
        let Some(mut application) = Box::pin(self.compute(call, plan)).await? else {
            return Ok(v1::ApplyResponse::default());
        };
        let chart = application.process.get_or_insert_default().chart.get_or_insert_default();
        for text in chart.values.iter_mut().chain(chart.set.values_mut()) {
            let is_given = own.values.iter().chain(own.set.values()).any(|given| *given == *text);
            let (Ok(digest), false) = (text.parse::<Digest>(), is_given) else { continue };
            let size =
                |state: &State| Some(state.images.get(&(tenant.clone(), digest))?.size_bytes);
            let Some(size_bytes) = self.context.ledger.read(size) else { continue };
            let bytes = self.registry()?.whole_content(tenant, Blob { digest, size_bytes }).await?;
            *text = String::from_utf8_lossy(&bytes).into_owned();
        }
        Ok(v1::ApplyResponse { chart: Some(Box::new(application)), ..Default::default() })
    }
}

fn pin(text: &mut String, found: Found, options: &mut Options) -> Result<(), Status> {
    if let Some(found) = found? {
        pin_image(text, found.application.artifacts.get("main").map_or("", String::as_str));
        options.warnings.extend(found.warning);
        options.registrations.extend(found.registration);
    }
    Ok(())
}
