//! Registers an application image that has containers, after the image of each.
//!
//! An archive becomes content like that of a pushed image, and a named image is fetched unless the tenant has it. So hosts
//! get both as they get any container. The work runs as a pull: it continues when its caller leaves.

use super::{
    Artifacts, ImageDescription, Item,
    describe::Origin,
    errors,
    pull::{PullProgress, PullState},
};
use api::status::ClientError;
use artifact::{
    Digest, InspectError, Reference,
    app_image::{ContainerModule, ContainerSource, Manifest},
    container::ArchivedImage,
    defaults,
};
use consensus::Ledger;
use model::{Added, Blob, Caller, Class, ImageParts, Name, Rejection, rejection::Code};
use node_core::grpc_status::{ROLE, of_rejection, rejection};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::Status;

/// The end of a call's time that is left for its answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// Says which file of the application image an error is about.
fn at_module(module: &ContainerModule, status: Status) -> Status {
    let Some(found) = ClientError::from(status.clone()).rejection() else { return status };
    let message = format!("container {}: {}", module.name, found.message);
    of_rejection(&Rejection { message, ..found.at(module.file.path.clone()) })
}

fn blob_of(digest: Digest, size_bytes: u64) -> Blob {
    Blob { digest: model::Digest(*digest.as_bytes()), size_bytes }
}

impl Artifacts {
    /// Registers a valid application image that this node has, with its containers. Returns the progress if that has not
    /// ended by `deadline`. Only an `operator` may fetch images from other registries.
    pub(crate) async fn register_with_containers(
        &self,
        item: &Item,
        (manifest, operator): (Option<Manifest>, Option<&Caller>),
        deadline: Instant,
    ) -> Result<Option<(u64, u64)>, Status> {
        let key = format!("{}/containers/{}/{}", item.tenant, item.digest, operator.is_some());
        while !self.has_containers(item).await {
            let (all, own, manifest, operator) =
                (self.clone(), item.clone(), manifest.clone(), operator.cloned());
            let pulled = self.pull_with(key.clone(), move |progress| async move {
                Box::pin(all.keep_containers(&own, manifest, operator.as_ref(), progress)).await
            });
            match pulled.await? {
                PullState::Done(_) if self.image(item).is_some() => break,
                PullState::Running(fetched, total) if Instant::now() + ANSWER_TIME >= deadline => {
                    return Ok(Some((fetched, total)));
                }
                // A result may be that of an earlier push, whose image was deleted since.
                PullState::Running(..) | PullState::Done(_) => {}
            }
        }
        Ok(None)
    }

    /// Whether an image is registered, and a node has each of its containers. A restore may have lost them.
    async fn has_containers(&self, item: &Item) -> bool {
        let manifests = self.inner.context.ledger.read(|state| {
            let row = |digest| state.images.get(&(item.tenant.clone(), digest));
            let containers =
                row(model::Digest(*item.digest.as_bytes()))?.parts.containers.as_deref()?;
            let each = containers.all().map(|container| {
                let image = row(container.image()?)?;
                Some(Blob { digest: image.digest, size_bytes: image.size_bytes })
            });
            each.collect::<Option<Vec<_>>>()
        });
        let Some(manifests) = manifests else { return false };
        for manifest in manifests {
            if !self.is_available(&item.tenant, manifest).await {
                return false;
            }
        }
        true
    }

    /// Returns the name of the application image, as a pull does.
    async fn keep_containers(
        &self,
        item: &Item,
        manifest: Option<Manifest>,
        operator: Option<&Caller>,
        progress: Arc<PullProgress>,
    ) -> Result<Reference, Status> {
        let manifest = match manifest {
            Some(manifest) => manifest,
            None => self.validated(item).await?.manifest,
        };
        let mut images = BTreeMap::new();
        for module in &manifest.containers {
            let described = match &module.source {
                ContainerSource::Archive(image) => self.keep_archive(item, module, image).await,
                ContainerSource::Named { repository, digest } => {
                    let name = (repository.as_deref(), *digest);
                    self.named_container(&item.tenant, module, name, (operator, &progress)).await
                }
            };
            let described = described.map_err(|status| at_module(module, status))?;
            self.register_described(&item.tenant, &described).await?;
            // No row needs the application image yet.
            self.touch(&item.digest);
            images.insert(module.name.clone(), described.application);
        }
        let described = ImageDescription::of_app_image(&manifest, item, &images)?;
        self.keep_at_majority(item, (true, Some(self.inner.context.node_id))).await?;
        self.register_described(&item.tenant, &described).await?;
        let (repository, digest) = (manifest.name, Some(item.digest.to_string()));
        Ok(Reference { registry: None, repository, tag: String::new(), digest })
    }

    pub async fn register_described(
        &self,
        tenant: &Name,
        described: &ImageDescription,
    ) -> Result<(), Status> {
        let Blob { digest, size_bytes } = described.blob;
        let item = Item::copy(tenant, Digest::from_bytes(digest.0), size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        let deadline = Instant::now() + crate::FINISH_TIME;
        self.register(&item, None, described.registration(tenant), deadline).await.map(drop)
    }

    /// Stores the image in the archive of a module on a majority.
    async fn keep_archive(
        &self,
        item: &Item,
        module: &ContainerModule,
        image: &ArchivedImage,
    ) -> Result<ImageDescription, Status> {
        let touch = || image.parts.keys().for_each(|digest| self.touch(digest));
        {
            let party = node_core::limits::QuotaOwner::Tenant(item.tenant.clone());
            let limit = Instant::now() + self.finish_limit(item);
            let _turn = self.context().turns.images.wait(&party, 1, limit).await?;
            touch();
            let (store, archive) = (&self.inner.local.store, (module.file.path.as_str(), image));
            let id = self.push_id()?;
            let stored = self.inner.inspector.store_parts(store, &item.digest, archive, id).await;
            stored.map_err(|error| match error {
                InspectError::Store(error) => errors::of_store(error),
                error => {
                    tracing::error!(%error, digest = %item.digest, "could not read an image");
                    api::status::fault()
                }
            })?;
        }
        let mut blobs = Vec::new();
        for (digest, size_bytes) in &image.parts {
            touch();
            let part = Item::copy(&item.tenant, *digest, *size_bytes);
            let part = part.ok_or_else(errors::unknown_upload)?;
            self.keep_at_majority(&part, (true, Some(self.inner.context.node_id))).await?;
            blobs.push(blob_of(*digest, *size_bytes));
        }
        let blob = self.keep_bytes(&item.tenant, image.manifest.as_bytes()).await?;
        let parts = ImageParts {
            blobs,
            architectures: image.architectures.iter().cloned().collect(),
            volumes: Added(Some(image.volumes.clone())),
            ..ImageParts::default()
        };
        let application = defaults::of_source(module).map_err(errors::bad_name)?;
        Ok(ImageDescription { blob, application, parts })
    }

    /// The image that a module names: the tenant's own, or else a copy from its registry.
    async fn named_container(
        &self,
        tenant: &Name,
        module: &ContainerModule,
        (repository, digest): (Option<&str>, Digest),
        (operator, progress): (Option<&Caller>, &Arc<PullProgress>),
    ) -> Result<ImageDescription, Status> {
        let own = defaults::reference_of(module);
        let owned = self.owned(tenant, &digest).map(|size_bytes| blob_of(digest, size_bytes));
        let mut failure = None;
        if let Some(blob) = owned
            && operator.is_none_or(|caller| self.context().may_name((tenant, caller), blob.digest))
            && self.is_available(tenant, blob).await
        {
            let text = self.whole_content(tenant, blob).await?;
            match self.describe_container(tenant, &Origin::Stored, &text, &own).await {
                Ok(mut described) => {
                    let name = repository.and_then(|name| {
                        artifact::Reference::read(&format!("{name}@{digest}")).ok()
                    });
                    if let Some(reference) = &name {
                        let found = self.find(tenant, reference);
                        let own = found.as_ref().map(|found| &found.repository);
                        self.add_provenance(tenant, &mut described, (reference, own)).await;
                    }
                    return Ok(described);
                }
                // The registry may have the parts that the tenant lacks.
                Err(status) => failure = Some(status),
            }
        }
        let Some(repository) = repository else {
            let remedy =
                "push the image, or write REGISTRY/REPOSITORY@ before the digest".to_owned();
            let unknown = Code::UnknownImage.reject(format!("there is no image {digest}"));
            return Err(failure.unwrap_or_else(|| of_rejection(&Rejection { remedy, ..unknown })));
        };
        let reference = super::resolve::read_reference(&format!("{repository}@{digest}"))?;
        self.check_own(tenant, &reference)?;
        let Some(operator) = operator else {
            let message = format!("only an operator may fetch {reference} from its registry");
            let remedy = "push that image to the tenant first, or put its archive into the module";
            return Err(of_rejection(&rejection(Class::PermissionDenied, ROLE, &message, remedy)));
        };
        self.check_copy((tenant, operator), &reference)?;
        Box::pin(self.copy_image((tenant, operator), &reference, progress.clone())).await?;
        let size_bytes = self.owned(tenant, &digest).ok_or_else(errors::unknown_upload)?;
        let text = self.whole_content(tenant, blob_of(digest, size_bytes)).await?;
        let mut described = self.describe_container(tenant, &Origin::Stored, &text, &own).await?;
        described.parts.origin = Added(super::resolve::origin_of(&reference, &text));
        self.add_provenance(tenant, &mut described, (&reference, None)).await;
        Ok(described)
    }
}
