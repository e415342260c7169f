//! Asks one control node for a download, and gives it credit for as long as the messages are taken.

use std::sync::Arc;
use std::time::Duration;

use api::limits::CHUNK_MESSAGE_BYTES_MAX;
use api::network::RpcChannel;
use api::v1::{self, artifacts_client::ArtifactsClient};
use model::Digest;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::pacer::{Pacer, Share};
use super::{DownloadStream, NodeError, PartProgress};

/// Messages that wait while the disk is busy, and credits that wait for the connection.
const QUEUED_MAX: usize = 16;

/// A message, or the reason why none follows.
pub(super) type Received = Result<v1::DownloadChunk, NodeError>;

/// The connection to one control node, for one attempt.
pub struct DownloadSource {
    pub(super) calls: RpcChannel,
    pub(super) patience: CallPatience,
    pub(super) pacer: Arc<Pacer>,
    pub(super) progress: Arc<PartProgress>,
}

/// Tells when a call is given up.
pub(super) struct CallPatience {
    /// The number of the session at the beginning of the attempt.
    pub(super) session: u64,
    /// The session notices a break first, and may be back before TCP has given up.
    pub(super) sessions: watch::Receiver<u64>,
    pub(super) idle: Duration,
}

impl CallPatience {
    /// Waits for an answer of a node that has been silent `since` then.
    async fn wait<T>(
        &mut self,
        since: Instant,
        answer: impl Future<Output = T>,
    ) -> Result<T, NodeError> {
        tokio::select! {
            biased;
            _ = self.sessions.changed() => Err(NodeError::Broken("the session changed".to_owned())),
            answer = answer => Ok(answer),
            () = sleep_until(since + self.idle) => {
                Err(NodeError::Broken("the control node sent no data".to_owned()))
            }
        }
    }
}

impl DownloadSource {
    /// Sends a request for `image`, and waits for the first message.
    ///
    /// # Errors
    /// The node is busy, rejects the request or is not reached.
    pub async fn open(
        mut self,
        image: Digest,
        asked: v1::DownloadRequest,
    ) -> Result<DownloadStream, NodeError> {
        let mut client =
            ArtifactsClient::new(self.calls).max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX);
        let (session, asked_at) = (self.patience.session, Instant::now());
        let (credits, receiver) = mpsc::channel(QUEUED_MAX);
        drop(credits.try_send(Pacer::first_credit(asked)));
        let call = Box::pin(client.download_paced(ReceiverStream::new(receiver)));
        let answer = self.patience.wait(asked_at, call).await?;
        let chunks = answer.map_err(|status| NodeError::of_answer(image, &status))?.into_inner();
        let share = self.pacer.join(session, asked_at, Instant::now());
        let call = Call { image, chunks, credits, share, patience: self.patience };
        // A task of its own sees each message when it arrives, also while the disk is busy.
        let (mut task, (sender, messages)) = (JoinSet::new(), mpsc::channel(QUEUED_MAX));
        task.spawn(Box::pin(call.pass_on(sender)));
        DownloadStream::begin(image, (messages, task), self.progress).await
    }
}

/// A call that the node has accepted.
struct Call {
    image: Digest,
    chunks: Streaming<v1::DownloadChunk>,
    credits: mpsc::Sender<v1::PacedDownloadRequest>,
    share: Share,
    patience: CallPatience,
}

impl Call {
    async fn pass_on(mut self, messages: mpsc::Sender<Received>) {
        let mut left_bytes = 0;
        loop {
            let Some(received) = self.receive(left_bytes).await.transpose() else { return };
            let is_last = received.is_err();
            if let Ok(chunk) = &received {
                let bytes = if chunk.is_deflated { 0 } else { chunk.data.len() as u64 };
                left_bytes = chunk.size_bytes.saturating_sub(chunk.offset.saturating_add(bytes));
            }
            if messages.send(received).await.is_err() || is_last {
                return;
            }
        }
    }

    /// Waits for the next message. `left_bytes` is the most that may still come.
    async fn receive(&mut self, left_bytes: u64) -> Result<Option<v1::DownloadChunk>, NodeError> {
        let received = self.give_credit_until_message(left_bytes).await?;
        let chunk = received.map_err(|status| NodeError::of_answer(self.image, &status))?;
        let bytes = chunk.as_ref().map_or(0, |chunk| chunk.data.len() as u64);
        self.share.note(bytes, Instant::now());
        Ok(chunk)
    }

    async fn give_credit_until_message(
        &mut self,
        left_bytes: u64,
    ) -> Result<Result<Option<v1::DownloadChunk>, Status>, NodeError> {
        let mut silent_since = Instant::now();
        loop {
            let now = Instant::now();
            // The node owes nothing until it has credit.
            if self.share.awaited_bytes() == 0 {
                silent_since = now.max(self.share.due());
            }
            while self.share.awaited_bytes() < left_bytes
                && let Ok(place) = self.credits.try_reserve()
                && let Some(credit) = self.share.credit(now)
            {
                place.send(credit);
            }
            let due = self.share.due();
            tokio::select! {
                biased;
                received = self.patience.wait(silent_since, self.chunks.message()) => return received,
                () = sleep_until(due), if due > now => {}
            }
        }
    }
}
