//! Removes the images, downloads and files that no job needs.

use std::collections::BTreeSet;

use artifact::app_image::files::FileCache;
use model::Digest;
use storage::Disk;

use super::{StoredImages, blocking, digest_in_store, download::DELTA, store_error};
use crate::images::container::transient;
use crate::images::prune::prune;
use crate::images::{HostImages, ImageError};

impl<D: Disk> StoredImages<D> {
    /// See [`HostImages::retain`].
    pub(super) async fn remove_unused(
        &self,
        mut in_use: BTreeSet<Digest>,
    ) -> Result<BTreeSet<Digest>, ImageError> {
        let Some(_held) = self.fetches.hold() else { return self.present().await };
        let ((fetched, mut needed), mut layers) = (self.fetches.digests(), BTreeSet::new());
        in_use.extend(fetched);
        needed.extend(&in_use);
        for image in &in_use {
            let (parts, described) = self.documents(*image).await;
            needed.extend(parts);
            layers.extend(described.into_iter().flat_map(|own| own.layers).map(|own| own.name));
        }
        let lacks_layers = layers.iter().any(|name| !self.layers.join(name).exists());
        storage::lock(&self.deltas).retain(|layer, delta| {
            let is_pending = lacks_layers && needed.contains(layer);
            needed.extend(delta.digest.filter(|_| is_pending));
            layers.extend(delta.bases.iter().filter(|_| is_pending).cloned());
            is_pending
        });
        for upload in self.store.uploads() {
            let is_needed = needed.contains(&Digest(*upload.digest.as_bytes()))
                || lacks_layers && upload.id.as_str().starts_with(DELTA);
            if !is_needed {
                tracing::info!(image = %upload.digest, "dropped a download that no job needs");
                self.store.abort(&upload.id).await.map_err(|error| store_error(&error))?;
            }
        }
        let (unpacked, compiled, kept) = (self.unpacked.clone(), self.compiled.clone(), self.kept);
        let left = blocking(move || prune(&unpacked, &compiled, (&in_use, layers), kept)).await;
        for image in left.map_err(transient)? {
            // The documents of an unused image name the bases of deltas.
            needed.extend(self.documents(image).await.0.into_iter().chain([image]));
        }
        let keep: BTreeSet<_> = needed.into_iter().map(digest_in_store).collect();
        for image in self.store.evict(&keep).await.map_err(|error| store_error(&error))? {
            tracing::info!(%image, "removed an unused image");
        }
        let files = self.files.clone();
        blocking(move || FileCache::retain(&files, &keep)).await.map_err(transient)?;
        self.present().await
    }
}
