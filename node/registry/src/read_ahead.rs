//! Reads a blob for a download in large blocks, because each read opens it and passes through the disk's threads.

use super::{Artifacts, Item, errors, service::DOWNLOAD_BYTES};
use bytes::Bytes;
use tonic::Status;

/// The block that a download has read last. It serves many small files, or several chunks of a large one.
#[derive(Default)]
pub(crate) struct ReadAhead {
    offset: u64,
    block: Bytes,
}

impl ReadAhead {
    /// At least one byte from `offset` on, for a chunk of `chunk_bytes`. The download needs the next `left_bytes`.
    pub(crate) async fn at(
        &mut self,
        (artifacts, item): (&Artifacts, &Item),
        offset: u64,
        (chunk_bytes, left_bytes): (u64, u64),
    ) -> Result<Bytes, Status> {
        if !(self.offset..self.offset + self.block.len() as u64).contains(&offset) {
            // Slow downloads have smaller chunks, and are too many for a block each.
            let is_fast = chunk_bytes >= DOWNLOAD_BYTES / 2;
            let wanted = if is_fast { chunk_bytes.max(left_bytes) } else { chunk_bytes };
            let read = artifacts.inner.local.bytes(item, offset, wanted).await;
            *self = Self { offset, block: read.map_err(errors::of_store)? };
        }
        if self.block.is_empty() {
            return Err(Status::data_loss("the image on disk is smaller than its registered size"));
        }
        Ok(self.block.slice((offset - self.offset) as usize..))
    }
}
