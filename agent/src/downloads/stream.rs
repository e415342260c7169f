//! The chunks of one node's answer, whole and not compressed.

use std::sync::Arc;

use api::limits::CHUNK_BYTES_MAX;
use api::v1;
use artifact::app_image::files::selection::inflate;
use model::{Digest, WholeLayer};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::source::Received;
use super::{NodeError, PartProgress};
use crate::downloads::ImageError;

/// The answer of one control node to a request for an image. Dropping it ends the call.
pub struct DownloadStream {
    messages: mpsc::Receiver<Received>,
    _call: JoinSet<()>,
    /// The first message, until it is taken.
    first: Option<v1::DownloadChunk>,
    is_selection: bool,
    is_complete: bool,
    image: Digest,
    progress: Arc<PartProgress>,
    received_bytes: u64,
}

impl DownloadStream {
    /// Waits for the first message.
    pub(super) async fn begin(
        image: Digest,
        (mut messages, call): (mpsc::Receiver<Received>, JoinSet<()>),
        progress: Arc<PartProgress>,
    ) -> Result<Self, NodeError> {
        let first = messages.recv().await.ok_or_else(ended)??;
        Ok(Self {
            messages,
            _call: call,
            is_selection: first.is_selection,
            first: Some(first),
            is_complete: false,
            image,
            progress,
            received_bytes: 0,
        })
    }

    /// Whether the node sends the requested selection, and not the image itself.
    pub fn is_selection(&self) -> bool {
        self.is_selection
    }

    /// The digest and the size of the requested delta, if the first chunk names one.
    pub(crate) fn delta(&self) -> Result<(Digest, u64), WholeLayer> {
        let first = self.first.as_ref().ok_or(WholeLayer::NotMade)?;
        let digest = first.delta_digest.parse().map_err(|_| match first.no_delta() {
            v1::NoDelta::Unspecified | v1::NoDelta::Different => WholeLayer::Different,
            v1::NoDelta::NoBase => WholeLayer::BaseDeleted,
            v1::NoDelta::Failed => WholeLayer::NotMade,
            v1::NoDelta::TimedOut => WholeLayer::Late,
        })?;
        Ok((digest, first.size_bytes))
    }

    /// The bytes of all chunks so far, as they travelled.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The next chunk; `None` after the last one.
    ///
    /// # Errors
    /// The download breaks off or stalls.
    pub async fn chunk(&mut self) -> Result<Option<v1::DownloadChunk>, NodeError> {
        if self.is_complete {
            return Ok(None);
        }
        let mut chunk = self.message().await?;
        if chunk.is_deflated {
            let mut packed = chunk.data.to_vec();
            while chunk.is_continued && packed.len() <= CHUNK_BYTES_MAX {
                chunk = self.message().await?;
                packed.extend_from_slice(&chunk.data);
            }
            let plain = inflate(&packed, CHUNK_BYTES_MAX).map_err(|error| {
                ImageError::transient(format!("could not fetch image {}: {error}", self.image))
            })?;
            (chunk.data, chunk.is_deflated) = (plain.into(), false);
        }
        let bytes = chunk.data.len() as u64;
        let left_bytes = chunk.size_bytes.saturating_sub(chunk.offset.saturating_add(bytes));
        self.progress.note_chunk(bytes, left_bytes, chunk.size_bytes);
        self.is_complete = left_bytes == 0;
        Ok(Some(chunk))
    }

    async fn message(&mut self) -> Received {
        let message = match self.first.take() {
            Some(first) => first,
            None => self.messages.recv().await.ok_or_else(ended)??,
        };
        self.received_bytes += message.data.len() as u64;
        self.progress.note_life();
        Ok(message)
    }
}

/// A node that is stopping ends its calls without an error.
fn ended() -> NodeError {
    NodeError::Broken("the download ended before its last byte".to_owned())
}
