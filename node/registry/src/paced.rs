//! Sends a download only as far and as fast as the agent has given credit, so that the agent decides how much of its
//! link it takes.
//!
//! The node reads and compresses whole chunks, and cuts them into messages of the size that the credit names.

use super::{
    Artifacts, Item, agent_downloads::Turn, deltas::Delta, read_ahead::ReadAhead,
    selection::Selection, service::DOWNLOAD_BYTES,
};
use api::{BoxStream, v1};
use futures::StreamExt;
use node_core::access::Further;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// A chunk of this size compresses well.
const COMPRESSIBLE_BYTES: u64 = 32 << 10;
/// A compressed chunk is lost at a break, so it is smaller if it would take more seconds than this.
const CHUNK_SECONDS: u64 = 4;

/// Timers are too coarse for a shorter pause, so it is added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(2);

type Answer = Result<v1::DownloadChunk, Status>;

/// The bytes that an agent has asked for.
pub(crate) enum Wanted {
    Whole { item: Item, offset: u64, no_delta: v1::NoDelta },
    Selection(Box<Selection>),
    Delta { delta: Arc<Delta>, offset: u64 },
}

impl Wanted {
    pub(crate) fn left_bytes(&self) -> u64 {
        match self {
            Self::Whole { item, offset, .. } => item.size_bytes - offset,
            Self::Selection(chosen) => chosen.left_bytes(),
            Self::Delta { delta, offset } => delta.size_bytes - offset,
        }
    }
}

/// The two directions of a call.
struct PacedCall<'a> {
    credits: Further<v1::PacedDownloadRequest>,
    /// The part of the last credit that is not used yet.
    credit: v1::PacedDownloadRequest,
    /// The time of the next message.
    due: Instant,
    answers: &'a mpsc::Sender<Answer>,
    sent_bytes: &'a AtomicU64,
    stall: Duration,
}

impl PacedCall<'_> {
    /// Waits until there is credit, and returns the size of the next message. `None` if the agent has left or stalls.
    async fn credit(&mut self) -> Option<u64> {
        let granted = async {
            while self.credit.credit_bytes == 0 {
                self.credit = self.credits.next().await?.ok()?;
                self.due = self.due.max(Instant::now());
            }
            let v1::PacedDownloadRequest { credit_bytes, message_bytes, .. } = self.credit;
            Some(if message_bytes == 0 { credit_bytes } else { credit_bytes.min(message_bytes) })
        };
        timeout(self.stall, granted).await.ok()?
    }

    /// Sends a chunk in as many messages as its credits need. `None` if the agent has left or stalls.
    async fn send(&mut self, mut chunk: v1::DownloadChunk) -> Option<()> {
        loop {
            let bytes = self.credit().await?.min(chunk.data.len() as u64);
            let data = chunk.data.split_to(bytes as usize);
            let is_last = chunk.data.is_empty();
            let is_continued = chunk.is_deflated && !is_last;
            let message = v1::DownloadChunk { data, is_continued, ..chunk.clone() };
            if self.due > Instant::now() + PAUSE_MIN {
                sleep_until(self.due).await;
            }
            timeout(self.stall, self.answers.send(Ok(message))).await.ok()?.ok()?;
            let pause_ns = (bytes * 1_000_000_000).checked_div(self.credit.bytes_per_second);
            self.due += Duration::from_nanos(pause_ns.unwrap_or(0)).min(self.stall);
            self.credit.credit_bytes -= bytes;
            self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
            if is_last {
                return Some(());
            }
            if !chunk.is_deflated {
                chunk.offset += bytes;
            }
        }
    }
}

impl Artifacts {
    /// Sends the wanted bytes for the first credit and the further ones. An agent that is silent for `stall_ms` is
    /// disconnected.
    pub(crate) fn send_paced(
        &self,
        wanted: Wanted,
        (credit, credits): (v1::PacedDownloadRequest, Further<v1::PacedDownloadRequest>),
        turn: Turn,
    ) -> BoxStream<'static, Answer> {
        let (answers, receiver) = mpsc::channel(2);
        let all = self.clone();
        let sending = self.spawn(async move {
            let stall = Duration::from_millis(all.inner.config.stall_ms);
            let (sent_bytes, due) = (&AtomicU64::new(0), Instant::now());
            let call = PacedCall { credits, credit, due, answers: &answers, sent_bytes, stall };
            let ended = tokio::select! {
                biased;
                sent = Box::pin(all.send_wanted(wanted, call)) => sent,
                no_room = turn.hold(sent_bytes) => Err(no_room),
            };
            if let Err(status) = ended {
                drop(timeout(stall, answers.send(Err(status))).await);
            }
        });
        drop(sending);
        Box::pin(ReceiverStream::new(receiver))
    }

    async fn send_wanted(&self, mut wanted: Wanted, mut call: PacedCall<'_>) -> Result<(), Status> {
        let mut ahead = ReadAhead::default();
        while let Some(message_bytes) = call.credit().await {
            let soon = call.credit.bytes_per_second.saturating_mul(CHUNK_SECONDS);
            let soon = soon.max(call.credit.credit_bytes);
            let bytes = soon.min(COMPRESSIBLE_BYTES).max(message_bytes).min(DOWNLOAD_BYTES);
            let bytes = bytes.min(u64::from(self.inner.config.chunk_bytes()));
            let chunk = match &mut wanted {
                Wanted::Whole { item, offset, no_delta } => {
                    let chunk = self.next_of_whole(item, (offset, &mut ahead), bytes).await?;
                    v1::DownloadChunk { no_delta: (*no_delta).into(), ..chunk }
                }
                Wanted::Selection(chosen) => self.next_chunk(chosen, bytes).await?,
                Wanted::Delta { delta, offset } => delta.clone().chunk(offset, bytes).await?,
            };
            if call.send(chunk).await.is_none() || wanted.left_bytes() == 0 {
                break;
            }
        }
        Ok(())
    }

    async fn next_of_whole(
        &self,
        item: &Item,
        (next, ahead): (&mut u64, &mut ReadAhead),
        bytes_max: u64,
    ) -> Answer {
        let (offset, size_bytes) = (*next, item.size_bytes);
        let (left, mut data) = (size_bytes - offset, bytes::Bytes::new());
        if left > 0 {
            data = ahead.at((self, item), offset, (bytes_max.min(left), left)).await?;
            data.truncate(bytes_max as usize);
        }
        *next += data.len() as u64;
        Ok(v1::DownloadChunk { offset, data, size_bytes, ..Default::default() })
    }
}
