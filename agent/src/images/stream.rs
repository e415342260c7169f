//! One call for a download, and the chunks of its answer.

use std::time::Duration;

use api::limits::{CHUNK_BYTES_MAX, CHUNK_MESSAGE_BYTES_MAX};
use api::network::RpcChannel;
use api::v1::{self, artifacts_client::ArtifactsClient};
use artifact::app_image::files::selection::inflate;
use model::Digest;
use tokio::time::timeout;
use tonic::Streaming;

use super::stored::rejected;
use super::{ImageError, NodeError};

/// The answer of one control node to a request for an image.
pub struct DownloadStream {
    chunks: Box<Streaming<v1::DownloadChunk>>,
    /// The first chunk, until it is taken.
    first: Option<v1::DownloadChunk>,
    /// The mark of the first chunk. A node that is stopping sends none.
    is_selection: Option<bool>,
    image: Digest,
    size_bytes_max: u64,
    idle: Duration,
    received_bytes: u64,
}

impl DownloadStream {
    /// Sends a request for `image`, and waits for the first chunk. The node may be silent for `idle` at a time.
    ///
    /// # Errors
    /// The node is busy, rejects the request or stalls.
    pub async fn open(
        calls: RpcChannel,
        image: Digest,
        asked: v1::DownloadRequest,
        idle: Duration,
    ) -> Result<Self, NodeError> {
        let size_bytes_max = asked.size_bytes_max;
        let mut client =
            ArtifactsClient::new(calls).max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX);
        let answer = timeout(idle, client.download(asked)).await.map_err(|_| stalled())?;
        let answer = answer.map_err(|status| NodeError::of_answer(image, &status))?;
        let mut stream = Self {
            chunks: Box::new(answer.into_inner()),
            first: None,
            is_selection: None,
            image,
            size_bytes_max,
            idle,
            received_bytes: 0,
        };
        stream.first = stream.message().await?;
        stream.is_selection = stream.first.as_ref().map(|chunk| chunk.is_selection);
        Ok(stream)
    }

    /// Whether the node sends the requested selection.
    pub fn is_selection(&self) -> bool {
        self.is_selection == Some(true)
    }

    /// Whether the node sends the image itself.
    pub(super) fn is_whole(&self) -> bool {
        self.is_selection == Some(false)
    }

    /// The bytes of all chunks so far, as they travelled.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The next chunk, not compressed; `None` at the end.
    ///
    /// # Errors
    /// The download is too large for this connection, breaks off or stalls.
    pub async fn chunk(&mut self) -> Result<Option<v1::DownloadChunk>, NodeError> {
        let chunk = match self.first.take() {
            None => self.message().await?,
            first => first,
        };
        let Some(mut chunk) = chunk else { return Ok(None) };
        if (1..chunk.size_bytes).contains(&self.size_bytes_max) {
            return Err(NodeError::TooLarge);
        }
        self.received_bytes += chunk.data.len() as u64;
        if std::mem::take(&mut chunk.is_deflated) {
            let image = self.image;
            let plain = inflate(&chunk.data, CHUNK_BYTES_MAX).map_err(|error| {
                ImageError::transient(format!("could not fetch image {image}: {error}"))
            })?;
            chunk.data = plain.into();
        }
        Ok(Some(chunk))
    }

    async fn message(&mut self) -> Result<Option<v1::DownloadChunk>, ImageError> {
        let chunk = timeout(self.idle, self.chunks.message()).await.map_err(|_| stalled())?;
        chunk.map_err(|status| rejected(self.image, &status))
    }
}

fn stalled() -> ImageError {
    ImageError::transient("the download stalled: the control node sent no data")
}
