//! Sends the list of an image's files, or the files that a host has chosen from it, as one stream.

use super::{Artifacts, Item, errors, read_ahead::ReadAhead};
use api::v1;
use artifact::app_image::files::{ListedImage, selection};
use bytes::Bytes;
use node_core::blocking::aside;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::Instant;
use tonic::Status;

/// Bytes that a node compresses in a second. It sends the rest as it is, so that a fleet with fast links neither takes
/// its processor nor waits for it.
const COMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The beginning of the current second, and the bytes that were compressed in it.
pub(crate) struct CompressionBudget(Mutex<(Instant, usize)>);

impl Default for CompressionBudget {
    fn default() -> Self {
        Self(Mutex::new((Instant::now(), 0)))
    }
}

impl CompressionBudget {
    /// Whether these bytes may be compressed now.
    fn take(&self, bytes: usize) -> bool {
        let mut second = lock(&self.0);
        if second.0.elapsed() >= Duration::from_secs(1) {
            *second = (Instant::now(), 0);
        }
        second.1 = second.1.saturating_add(bytes);
        second.1 <= COMPRESSED_BYTES_MAX
    }
}

/// A selection of an image, and the progress of its download.
pub struct Selection {
    item: Item,
    image: Arc<ListedImage>,
    /// One bit for each file; empty for the list.
    files: Bytes,
    /// The size of the whole selection.
    pub size_bytes: u64,
    /// The position of the next chunk.
    offset: u64,
    /// The number of a file, and the distance from its beginning to the next chunk among the chosen bytes.
    next: (usize, u64),
    ahead: ReadAhead,
}

impl Selection {
    /// The bytes that have not been read yet.
    pub(crate) fn left_bytes(&self) -> u64 {
        self.size_bytes - self.offset
    }
}

impl Artifacts {
    /// Finds a selection of an item from [`Artifacts::for_download`]; `None` if the item is sent only as a whole.
    pub async fn select(
        &self,
        item: &Item,
        asked: &v1::ImageSelection,
    ) -> Result<Option<Selection>, Status> {
        let Some(image) = self.file_list(item).await? else { return Ok(None) };
        let (files, count) = (asked.files.clone(), image.places.len());
        let size_bytes: u64 = if files.is_empty() {
            image.list.len() as u64
        } else if files.len() == count.div_ceil(8) {
            let chosen = (0..count).filter(|number| selection::contains(&files, *number));
            chosen.map(|number| image.places[number].bytes).sum()
        } else {
            let message = format!("the image has {count} files");
            return Err(errors::field("selection.files", &message, "send one bit for each file"));
        };
        // The list of another node may be shorter.
        let offset = if asked.offset < size_bytes { asked.offset } else { 0 };
        let (item, next, ahead) = (item.clone(), (0, offset), ReadAhead::default());
        Ok(Some(Selection { item, image, files, size_bytes, offset, next, ahead }))
    }

    pub(crate) async fn next_chunk(
        &self,
        chosen: &mut Selection,
        bytes_max: u64,
    ) -> Result<v1::DownloadChunk, Status> {
        let (offset, size_bytes) = (chosen.offset, chosen.size_bytes);
        let bytes = bytes_max.min(size_bytes - offset);
        let (plain, is_compressible) = if chosen.files.is_empty() {
            (chosen.image.list.slice(offset as usize..(offset + bytes) as usize), false)
        } else {
            self.read_files(chosen, bytes).await?
        };
        chosen.offset += bytes;
        let packed = if is_compressible && self.inner.compression.take(plain.len()) {
            let plain = plain.clone();
            aside(move || selection::deflate(&plain)).await?
        } else {
            None
        };
        let is_deflated = packed.is_some();
        let data = packed.map_or(plain, Bytes::from);
        let is_selection = true;
        Ok(v1::DownloadChunk {
            offset,
            data,
            size_bytes,
            is_selection,
            is_deflated,
            ..Default::default()
        })
    }

    /// Reads the next `bytes` of the chosen files, and returns whether most of them are compressible.
    async fn read_files(
        &self,
        chosen: &mut Selection,
        bytes: u64,
    ) -> Result<(Bytes, bool), Status> {
        let (mut data, mut compressible) = (Vec::new(), 0_u64);
        while (data.len() as u64) < bytes {
            let (number, within) = chosen.next;
            let place = *chosen.image.places.get(number).ok_or_else(api::status::fault)?;
            let length = if selection::contains(&chosen.files, number) { place.bytes } else { 0 };
            if within >= length {
                chosen.next = (number + 1, within - length);
                continue;
            }
            let (at, sizes) = (place.offset + within, (bytes, length - within));
            let ahead = chosen.ahead.at((self, &chosen.item), at, sizes).await?;
            let count = (length - within).min(bytes - data.len() as u64).min(ahead.len() as u64);
            chosen.next = (number, within + count);
            if count == bytes {
                return Ok((ahead.slice(..count as usize), place.is_compressible));
            }
            data.reserve_exact(bytes as usize - data.len());
            data.extend_from_slice(&ahead[..count as usize]);
            compressible += if place.is_compressible { count } else { 0 };
        }
        Ok((Bytes::from(data), compressible > bytes / 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn compression_pauses_until_the_next_second() {
        let budget = CompressionBudget::default();
        assert!(budget.take(COMPRESSED_BYTES_MAX));
        assert!(!budget.take(1));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(budget.take(1));
    }
}
