//! Reads the documents of an image: its parts, and the application that runs it.

use super::{
    Artifacts, Item, errors,
    pull::of_upstream,
    upstream::{Upstream, UpstreamError},
};
use artifact::{
    APP_IMAGE_MEDIA_TYPE, Digest, Reference,
    app_image::Manifest,
    container::{
        ChartConfig, ContainerError, Descriptor, ImageConfig, OciDocument, OciManifest, Platform,
    },
    defaults,
};
use bytes::Bytes;
use consensus::Ledger;
use model::{Added, Application, Blob, Command, ImageParts, Name};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// The place of an image's documents.
pub(crate) enum Origin<'a> {
    /// The tenant's own repositories.
    Stored,
    /// Another registry.
    Upstream(&'a Upstream),
}

/// An image that can be registered.
#[derive(Clone, Debug)]
pub struct ImageDescription {
    pub blob: Blob,
    pub application: Application,
    pub parts: ImageParts,
}

impl ImageDescription {
    /// An application image. `images` has the defaults of its containers' images by module, as far as they are known.
    pub(crate) fn of_app_image(
        manifest: &Manifest,
        item: &Item,
        images: &BTreeMap<String, Application>,
    ) -> Result<Self, Status> {
        let (application, containers) =
            defaults::of_app_image(manifest, item.digest, images).map_err(errors::bad_name)?;
        let parts = ImageParts {
            interpreters: manifest.interpreters().into(),
            containers: Added(containers.map(Box::new)),
            ..ImageParts::default()
        };
        let digest = model::Digest(*item.digest.as_bytes());
        Ok(Self { blob: Blob { digest, size_bytes: item.size_bytes }, application, parts })
    }

    /// The commands that let a dry run use the image. Its containers are not fetched, so only their digests count.
    pub fn preview(&self, tenant: &Name) -> Vec<Command> {
        let containers = self.parts.containers.iter().flat_map(|containers| containers.all());
        let containers = containers.filter_map(|container| {
            let blob = Blob { digest: container.image()?, size_bytes: 1 };
            let application = Application { process: Default::default(), ..container.clone() };
            Some(Self { blob, application, parts: ImageParts::default() }.registration(tenant))
        });
        containers.chain([self.registration(tenant)]).collect()
    }

    /// The command that registers the image.
    pub fn registration(&self, tenant: &Name) -> Command {
        Command::RegisterImage {
            tenant: tenant.clone(),
            digest: self.blob.digest,
            size_bytes: self.blob.size_bytes,
            application: Box::new(self.application.clone()),
            parts: Added(self.parts.clone()),
        }
    }
}

fn identify(document: &[u8]) -> (Digest, Blob) {
    let digest = Digest::of(document);
    (digest, Blob { digest: model::Digest(*digest.as_bytes()), size_bytes: document.len() as u64 })
}

fn unusable(bad: ContainerError) -> Status {
    errors::field("reference", &bad.to_string(), "name a container image")
}

impl Artifacts {
    /// Describes the image with this manifest or index.
    pub(crate) async fn describe(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        text: &[u8],
        reference: &Reference,
    ) -> Result<ImageDescription, Status> {
        if let OciDocument::Manifest(manifest) = OciDocument::read(text).map_err(unusable)? {
            if let [layer] = &manifest.layers[..]
                && layer.media_type == APP_IMAGE_MEDIA_TYPE
            {
                return self.app_image(tenant, origin, layer).await;
            }
            if manifest.chart().is_some() {
                let (digest, blob) = identify(text);
                let (parts, application) =
                    self.chart(tenant, origin, &manifest, reference, digest).await?;
                return Ok(ImageDescription { blob, application, parts });
            }
        }
        self.describe_container(tenant, origin, text, reference).await
    }

    /// Describes the container image with this manifest or index, and rejects other kinds.
    pub(crate) async fn describe_container(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        text: &[u8],
        reference: &Reference,
    ) -> Result<ImageDescription, Status> {
        let ((digest, blob), mut blobs) = (identify(text), BTreeSet::new());
        let images = match OciDocument::read(text).map_err(unusable)? {
            OciDocument::Manifest(manifest) => vec![manifest],
            OciDocument::Index(index) => self.images_of(tenant, origin, &index, &mut blobs).await?,
        };
        let (mut process, mut architectures, mut volumes) =
            (None, BTreeSet::new(), BTreeSet::new());
        for OciManifest { config, layers } in images {
            for part in layers.iter().chain([&config]) {
                blobs.insert(self.part(tenant, origin, part)?);
            }
            let config = ImageConfig::read(&self.config(tenant, origin, &config).await?)
                .map_err(unusable)?;
            let architecture = config.platform.architecture();
            architectures.extend(architecture.map(str::to_owned));
            if architecture.is_some() || config.platform.is_unknown() {
                volumes.extend(config.config.volume_paths());
                process.get_or_insert(config.config);
            }
        }
        let process = process.ok_or_else(|| {
            let message = format!("image {} does not run on any Linux host", reference.repository);
            errors::field("reference", &message, "name an image that is built for Linux")
        })?;
        let mut application = defaults::of_container(reference, digest, &process)
            .map_err(|bad| errors::field("reference", &bad.to_string(), "rename the repository"))?;
        // Packages are compared with the defaults of their images, so an image of an earlier release gains none.
        let has_start_period = self.inner.context.ledger.read(|state| {
            let known = state.images.get(&(tenant.clone(), blob.digest));
            known.is_none_or(|row| row.application.serving.without_start_period().is_some())
        });
        if !has_start_period && let Some(plain) = application.serving.without_start_period() {
            application.serving.0 = plain;
        }
        // In order, as the log compares them with those of an earlier registration.
        let (blobs, architectures) =
            (blobs.into_iter().collect(), architectures.into_iter().collect());
        let volumes = Added(Some(volumes));
        let parts = ImageParts { blobs, architectures, volumes, ..ImageParts::default() };
        Ok(ImageDescription { blob, application, parts })
    }

    /// The manifests of an index that the tenant has, or that a pull would copy. Adds them to `blobs`.
    async fn images_of(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        index: &[Descriptor],
        blobs: &mut BTreeSet<Blob>,
    ) -> Result<Vec<OciManifest>, Status> {
        let wanted = match origin {
            Origin::Upstream(_) => self.for_hosts(tenant, index),
            // The others are attestations of a builder, and images for other systems.
            Origin::Stored => index
                .iter()
                .filter(|own| own.platform.as_ref().and_then(Platform::architecture).is_some())
                .collect(),
        };
        let mut images = Vec::new();
        for own in wanted {
            // Of another registry's image there are only copies for the tenant's hosts.
            let Ok(blob) = self.part(tenant, origin, own) else { continue };
            blobs.insert(blob);
            let text = match origin {
                Origin::Stored => self.whole_content(tenant, blob).await?,
                Origin::Upstream(upstream) => {
                    self.manifest_by_digest(tenant, upstream, own.digest).await?.0
                }
            };
            if let OciDocument::Manifest(manifest) = OciDocument::read(&text).map_err(unusable)? {
                images.push(manifest);
            }
        }
        Ok(images)
    }

    /// The parts of a Helm chart, and the application that installs it.
    async fn chart(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        manifest: &OciManifest,
        reference: &Reference,
        digest: Digest,
    ) -> Result<(ImageParts, Application), Status> {
        let unusable = |bad: &dyn std::fmt::Display| {
            errors::field("reference", &bad.to_string(), "package the chart again with Helm")
        };
        let all = manifest.layers.iter().chain([&manifest.config]);
        let blobs: BTreeSet<Blob> =
            all.map(|part| self.part(tenant, origin, part)).collect::<Result<_, _>>()?;
        let text = self.config(tenant, origin, &manifest.config).await?;
        let chart: ChartConfig = artifact::container::json(&text).map_err(|bad| unusable(&bad))?;
        let application =
            defaults::of_chart(&chart.name, reference, digest).map_err(|bad| unusable(&bad))?;
        Ok((
            ImageParts { blobs: blobs.into_iter().collect(), ..ImageParts::default() },
            application,
        ))
    }

    /// An application image that was pushed as the only layer of a manifest.
    async fn app_image(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        layer: &Descriptor,
    ) -> Result<ImageDescription, Status> {
        let blob = self.part(tenant, origin, layer)?;
        let item =
            Item::copy(tenant, layer.digest, blob.size_bytes).ok_or_else(errors::unknown_upload)?;
        let owned = self.inner.context.ledger.read(|state| state.blob_size(tenant, blob.digest));
        match origin {
            // The defaults are in the layer. No row names this copy, so this node removes it after a while.
            Origin::Upstream(upstream) if owned.is_none() => {
                let _slot = self.download_slot(tenant)?;
                let staging = self.download(upstream, layer, &Default::default()).await?;
                staging.finish().await.map_err(errors::of_store)?;
                self.touch(&layer.digest);
            }
            _ => self.ensure(&item).await?,
        }
        // Invalid content stays, because the repository names it.
        let valid = self.validated(&item).await?;
        ImageDescription::of_app_image(&valid.manifest, &item, &BTreeMap::new())
    }

    async fn config(
        &self,
        tenant: &Name,
        origin: &Origin<'_>,
        config: &Descriptor,
    ) -> Result<Bytes, Status> {
        match origin {
            Origin::Stored => self.whole_content(tenant, self.part(tenant, origin, config)?).await,
            Origin::Upstream(upstream) => {
                if let Some(text) = Box::pin(self.known_document(tenant, config.digest)).await {
                    return Ok(text);
                }
                let failed = |error: UpstreamError| of_upstream(error.after_answer());
                let response = upstream.blob(&config.digest, 0).await.map_err(failed)?;
                Ok(upstream.document(response).await.map_err(failed)?.into())
            }
        }
    }

    /// A part of an image. The tenant must have all parts of a stored one.
    fn part(&self, tenant: &Name, origin: &Origin<'_>, part: &Descriptor) -> Result<Blob, Status> {
        let digest = model::Digest(*part.digest.as_bytes());
        let size = match origin {
            Origin::Stored => {
                self.inner.context.ledger.read(|state| state.blob_size(tenant, digest))
            }
            Origin::Upstream(_) => Some(part.size_bytes),
        };
        let size_bytes = size.ok_or_else(|| {
            let message = format!("a part of the image, {}, is not in the repository", part.digest);
            errors::field("reference", &message, "push the image again")
        })?;
        Ok(Blob { digest, size_bytes })
    }
}
