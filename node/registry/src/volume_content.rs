//! Stores the files that a package ships for a volume, as a push of their image would.

use super::{Artifacts, ImageDescription, Item, errors};
use artifact::{
    Digest,
    content::{self, PackedContent},
};
use model::{Added, Blob, ImageParts, Name};
use std::collections::BTreeSet;
use tokio::time::Instant;
use tonic::Status;

impl ImageDescription {
    /// The content with this manifest, without its parts.
    pub fn of_volume_content(manifest: Blob) -> Result<Self, Status> {
        let application = content::application(Digest::from_bytes(manifest.digest.0));
        let application = application.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Self { blob: manifest, application, parts: ImageParts::default() })
    }
}

impl Artifacts {
    /// Stores a content on a majority, and registers it.
    pub async fn keep_volume_content(
        &self,
        tenant: &Name,
        content: &PackedContent,
        deadline: Instant,
    ) -> Result<(), Status> {
        let mut blobs = BTreeSet::new();
        for part in [&content.config, &content.layer] {
            blobs.insert(self.keep_bytes(tenant, part).await?);
        }
        let manifest = self.keep_bytes(tenant, &content.manifest).await?;
        let mut described = ImageDescription::of_volume_content(manifest)?;
        described.parts.blobs = blobs.into_iter().collect();
        described.parts.volumes = Added(Some(BTreeSet::new()));
        let item = Item::copy(tenant, content.digest, manifest.size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        self.register(&item, None, described.registration(tenant), deadline).await.map(drop)
    }
}
