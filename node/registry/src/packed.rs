//! Application images and charts that this node has packed from the files of a commit. They are stored as a push would.

use super::{Artifacts, ImageDescription, Item, errors};
use api::{
    convert::package::{application_to_proto, containers_to_proto},
    v1,
};
use artifact::{
    Digest, ImageLimits, Reference,
    app_image::{self, ValidationError},
    chart,
};
use bytes::Bytes;
use model::{Blob, Caller, ImageParts, Name};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};
use tokio::time::Instant;
use tonic::Status;

/// A valid image in memory.
pub struct PackedImage {
    description: ImageDescription,
    /// The bytes of the image and of its parts.
    blobs: Vec<Bytes>,
}

fn blob(bytes: &[u8]) -> Blob {
    Blob { digest: model::Digest(*Digest::of(bytes).as_bytes()), size_bytes: bytes.len() as u64 }
}

fn item(tenant: &Name, blob: Blob) -> Result<Item, Status> {
    let item = Item::copy(tenant, Digest::from_bytes(blob.digest.0), blob.size_bytes);
    item.ok_or_else(errors::unknown_upload)
}

impl PackedImage {
    /// Validates an application image. This reads all of it, so it needs another thread.
    pub fn of_zip(tenant: &Name, zip: Bytes) -> Result<Self, Status> {
        let valid = app_image::validate(Cursor::new(&zip[..]), &ImageLimits::default());
        let valid = valid.map_err(|error| match error {
            ValidationError::Violations(violations) => errors::layout(&violations),
            ValidationError::Read(_) => api::status::fault(),
        })?;
        let item = item(tenant, blob(&zip))?;
        let description = ImageDescription::of_app_image(&valid.manifest, &item, &BTreeMap::new())?;
        Ok(Self { description, blobs: vec![zip] })
    }

    /// A chart with its configuration and its archive.
    pub fn of_chart(
        reference: &Reference,
        config: Vec<u8>,
        archive: Vec<u8>,
    ) -> Result<Self, Status> {
        let manifest = chart::manifest_of((chart::CONFIG, &config), (chart::CONTENT, &archive));
        let digest = Digest::of(manifest.as_bytes());
        let application = artifact::defaults::of_chart(&reference.repository, reference, digest)
            .map_err(errors::bad_name)?;
        let blobs = BTreeSet::from([blob(&config), blob(&archive)]).into_iter().collect();
        let parts = ImageParts { blobs, ..ImageParts::default() };
        let description = ImageDescription { blob: blob(manifest.as_bytes()), application, parts };
        Ok(Self { description, blobs: vec![config.into(), archive.into(), manifest.into()] })
    }

    pub fn digest(&self) -> model::Digest {
        self.description.blob.digest
    }

    /// The memory that it takes, in bytes.
    pub fn size(&self) -> usize {
        self.blobs.iter().map(Bytes::len).sum()
    }

    /// Describes it for a dry run.
    pub fn descriptor(&self) -> v1::Image {
        let ImageDescription { blob, application, parts } = &self.description;
        v1::Image {
            meta: None,
            digest: blob.digest.to_string(),
            size_bytes: blob.size_bytes,
            application: Some(application_to_proto(application)),
            containers: parts.containers.as_deref().map(containers_to_proto),
        }
    }
}

impl Artifacts {
    /// Stores an image on a majority, and registers it. Its containers may give `IMAGE_FETCHING`.
    pub async fn keep_image(
        &self,
        (tenant, caller): (&Name, &Caller),
        image: &PackedImage,
        deadline: Instant,
    ) -> Result<(), Status> {
        let (description, max) = (&image.description, self.inner.config.image_bytes_max);
        if image.size() as u64 > max {
            let message = format!("an image must have at most {max} bytes");
            return Err(errors::field("image", &message, "make it smaller"));
        }
        let item = item(tenant, description.blob)?;
        // A later failure makes the source try the whole commit again.
        if self.available_size(tenant, &item.digest).await.is_none() {
            for bytes in &image.blobs {
                self.keep_bytes(tenant, bytes).await?;
            }
        }
        if description.parts.containers.is_none() {
            let registration = description.registration(tenant);
            return self.register(&item, None, registration, deadline).await.map(drop);
        }
        self.ensure(&item).await?;
        let registered = self.register_with_containers(&item, (None, Some(caller)), deadline);
        match Box::pin(registered).await? {
            Some((fetched, _)) => Err(errors::fetching_containers(fetched)),
            None => Ok(()),
        }
    }
}
