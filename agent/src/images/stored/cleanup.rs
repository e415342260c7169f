//! Removes the images, downloads and files that no job needs.

use std::collections::BTreeSet;

use artifact::app_image::files::FileCache;
use model::Digest;
use storage::Disk;

use super::{StoredImages, download::DELTA, store_error};
use crate::downloads::{ImageError, local::digest_in_store, room::Room};
use crate::host_files::blocking;
use crate::images::prune::prune;
use crate::images::{HostImages, container::transient, import};

impl<D: Disk> StoredImages<D> {
    /// Keeps the previous images of jobs too, unless the disk `is_short` of space. Returns the remaining images.
    async fn remove_folders(
        &self,
        mut kept: BTreeSet<Digest>,
        layers: BTreeSet<String>,
        is_short: bool,
    ) -> Result<BTreeSet<Digest>, ImageError> {
        let present = self.present().await?;
        kept.extend(storage::lock(&self.uses).trim(&present, if is_short { 0 } else { self.kept }));
        self.save_uses().await;
        let (unpacked, compiled) = (self.unpacked.clone(), self.compiled.clone());
        blocking(move || prune(&unpacked, &compiled, &kept, layers)).await.map_err(transient)
    }

    /// Aborts the downloads that no job needs. An incomplete image may need any delta.
    async fn drop_downloads(
        &self,
        needed: &BTreeSet<Digest>,
        is_incomplete: bool,
    ) -> Result<(), ImageError> {
        for upload in self.store.uploads() {
            let is_needed = needed.contains(&Digest(*upload.digest.as_bytes()))
                || is_incomplete && upload.id.as_str().starts_with(DELTA);
            if !is_needed {
                tracing::info!(image = %upload.digest, "dropped a download that no job needs");
                self.store.abort(&upload.id).await.map_err(|error| store_error(&error))?;
            }
        }
        Ok(())
    }

    /// See [`HostImages::retain`].
    pub(super) async fn remove_unused(
        &self,
        mut in_use: BTreeSet<Digest>,
    ) -> Result<BTreeSet<Digest>, ImageError> {
        let Some(_held) = self.fetches.hold() else { return self.present().await };
        let ((fetched, mut needed), mut layers) = (self.fetches.digests(), BTreeSet::new());
        in_use.extend(fetched);
        needed.extend(&in_use);
        // The layers of ordered images that have not been unpacked yet.
        let (mut awaited, mut described) = (BTreeSet::new(), BTreeSet::new());
        for image in &in_use {
            let ((parts, documents), form) = (self.documents(*image).await, self.form_of(*image));
            needed.extend(parts);
            for layer in documents.into_iter().flat_map(|document| document.layers) {
                awaited.extend(self.lacks_layer(&layer, form).then_some(layer.diff_id));
                described.insert(layer.diff_id);
                layers.insert(layer.name);
            }
        }
        let lacks_files = |image: &Digest| {
            self.files.join(hex::encode(image.0)).exists() && !self.folder(*image).exists()
        };
        let is_incomplete = !awaited.is_empty() || in_use.iter().any(lacks_files);
        let room = Room::of(&self.images);
        // Somebody has travelled for an import, so it gives way only to an order.
        let blocks_order =
            !std::mem::take(&mut *storage::lock(&self.too_large)).is_disjoint(&in_use);
        let is_short = blocks_order || room.is_nearly_full();
        storage::lock(&self.deltas).retain(|layer, delta| {
            let is_pending = is_incomplete && needed.contains(layer);
            needed.extend(delta.digest.filter(|_| is_pending));
            layers.extend(delta.bases.iter().filter(|_| is_pending).cloned());
            is_pending
        });
        self.drop_downloads(&needed, is_incomplete).await?;
        let left = self.remove_folders(in_use, layers, is_short).await?;
        let mut unpacked = BTreeSet::new();
        for image in left {
            // The documents of an unused image name the bases of deltas.
            let (parts, described) = self.documents(image).await;
            needed.extend(parts.into_iter().chain([image]));
            unpacked
                .extend(described.into_iter().flat_map(|own| own.layers).map(|own| own.diff_id));
        }
        storage::lock(&self.transfers).retain(|image, _| needed.contains(image));
        let (local, shares) = (self.local.clone(), self.peers.is_enabled() && !is_short);
        let mut offered = needed.clone();
        offered.extend(unpacked.iter().chain(&awaited).map(|layer| Digest(*layer.as_bytes())));
        let (archives, is_served) = (self.mirror.archives.clone(), self.mirror.is_enabled);
        let tidied = blocking(move || {
            archives.retain(|layer| {
                is_served && (unpacked.contains(layer) || described.contains(layer))
            });
            import::remove_remains(&local);
            local.end_imports(|layer| {
                !awaited.contains(layer) && (blocks_order || unpacked.contains(layer))
            });
            if shares {
                local.trim(room, &offered)
            } else {
                local.unshare()
            }
            Ok(())
        });
        tidied.await.map_err(transient)?;
        let keep: BTreeSet<_> = needed.into_iter().map(digest_in_store).collect();
        for image in self.store.evict(&keep).await.map_err(|error| store_error(&error))? {
            tracing::info!(%image, "removed an unused image");
        }
        let files = self.files.clone();
        blocking(move || FileCache::retain(&files, &keep)).await.map_err(transient)?;
        self.present().await
    }
}
