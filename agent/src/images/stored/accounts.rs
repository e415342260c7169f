//! Counts what images take: room on the disk before a download, and bytes on the link after it. Stores their uses.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;

use model::{Digest, ImageTransfer, WholeLayer};
use storage::{Disk, lock};

use super::StoredImages;
use crate::downloads::{Fetch, ImageError, WithoutLink, local::digest_in_store, room::Room};
use crate::host_files::load_or_default;
use crate::images::uses::Uses;

const TRANSFERS: &str = "transfers.json";
const USES: &str = "uses.json";

/// Without the file, the jobs have no earlier images.
pub(super) async fn read_uses<D: Disk>(disk: &D, images: &Path) -> Uses {
    load_or_default(disk, &images.join(USES), 16 << 20).await
}

/// The counts that an earlier run has saved.
pub(super) async fn read<D: Disk>(disk: &D, images: &Path) -> BTreeMap<Digest, ImageTransfer> {
    load_or_default::<Vec<_>>(disk, &images.join(TRANSFERS), 16 << 20).await.into_iter().collect()
}

impl<D: Disk> StoredImages<D> {
    /// After a failure the next call tries again.
    pub(super) async fn save_uses(&self) {
        let mut saved = self.saved_uses.lock().await;
        let uses = lock(&self.uses).clone();
        if uses != *saved {
            let text = serde_json::to_vec(&uses).unwrap_or_default();
            if self.disk.replace_file(&self.images.join(USES), text.into()).await.is_ok() {
                *saved = uses;
            }
        }
    }

    /// Fails unless the disk has this many bytes free.
    pub(in crate::images) fn check_room(
        &self,
        fetch: &Fetch,
        bytes: u64,
    ) -> Result<(), ImageError> {
        let room = Room::of(&self.images);
        let is_ahead = fetch.is_ahead.load(Ordering::Relaxed);
        let needed = if is_ahead { room.ample_for(bytes) } else { bytes };
        let Some(shortage) = room.shortage(needed, &self.images) else { return Ok(()) };

        let error = ImageError::transient(format!(
            "{shortage}; unpacking the image may take three times as much"
        ));
        Err(ImageError { is_disk_full: true, ..error })
    }

    /// The bytes of a blob that are on the disk already.
    pub(in crate::images) fn stored_bytes(&self, digest: Digest) -> u64 {
        let uploads = self.store.uploads();
        let upload = uploads.iter().find(|upload| upload.digest == digest_in_store(digest));
        let path =
            upload.map_or_else(|| self.blob_path(digest), |own| self.store.upload_path(&own.id));
        path.metadata().map_or(0, |file| file.len())
    }

    /// Adds a part of an image, which has `whole_bytes` without deltas, peers and imports.
    pub(in crate::images) async fn note_transfer(
        &self,
        fetch: &Fetch,
        sent_bytes: u64,
        whole_bytes: u64,
        whole: Option<WholeLayer>,
    ) {
        // A repair belongs to no update.
        if fetch.without_link == WithoutLink::Fail {
            return;
        }
        let text = {
            let (mut all, saved_bytes) =
                (lock(&self.transfers), whole_bytes.saturating_sub(sent_bytes));
            *all.entry(fetch.image).or_default() +=
                ImageTransfer { sent_bytes, saved_bytes, whole };
            serde_json::to_vec(&Vec::from_iter(all.iter())).unwrap_or_default()
        };
        // The counts are not worth a failed update.
        drop(self.disk.replace_file(&self.images.join(TRANSFERS), text.into()).await);
    }
}
