//! The queue of one watcher, limited in events and bytes.

use api::{BoxStream, v1};
use futures::{StreamExt, stream};
use model::Revision;
use node_core::{
    WatchConfig,
    limits::{ReservedBytes, ResponseMemory, WatchSlot},
};
use std::{
    iter,
    sync::{Arc, Mutex, Weak},
};
use storage::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

/// A message with its encoded size.
pub(super) type SizedEvent = (v1::WatchEvent, usize);

/// A batch of messages of one revision, its reserved space, and the revision to resume from if it
/// is not sent; or the final error.
pub(super) type BatchResult = Result<(Vec<SizedEvent>, QueueSpace, Revision), Status>;

/// Batches of which no message was sent. The client's stream takes them. When the watch ends, it
/// drops them itself, because an unread stream is never polled.
pub(super) type PendingBatches = Mutex<mpsc::Receiver<BatchResult>>;

/// The size of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchSize {
    pub(super) events: usize,
    pub(super) bytes: usize,
}

/// Reserved space for a batch.
pub(super) struct QueueSpace {
    /// Released when the last message of the batch leaves the queue.
    _events: OwnedSemaphorePermit,
    /// Released message by message when its bytes are sent.
    bytes: ReservedBytes,
}

/// The sending side of the queue.
pub(super) struct WatchQueue {
    pub(super) parts: mpsc::Sender<BatchResult>,
    /// The waiting batches. The client's stream owns them.
    waiting: Weak<PendingBatches>,
    events: Arc<Semaphore>,
    events_max: u32,
    slot: WatchSlot,
}

pub(super) fn queue(config: &WatchConfig, slot: WatchSlot) -> (WatchQueue, Arc<PendingBatches>) {
    let events_max = u32::try_from(config.queue_events_max).unwrap_or(u32::MAX);
    let max = usize::try_from(events_max).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS - 1);
    // Each batch has at least one event, and one slot is for the final error.
    let (parts, receiver) = mpsc::channel(max + 1);
    let receiver = Arc::new(Mutex::new(receiver));
    let (waiting, events) = (Arc::downgrade(&receiver), Arc::new(Semaphore::new(max)));
    (WatchQueue { parts, waiting, events, events_max, slot }, receiver)
}

impl WatchQueue {
    /// Most waiting bytes. A single larger message is allowed.
    pub(super) fn bytes_max(&self) -> usize {
        self.slot.bytes_max()
    }

    /// Reserves space for a batch if it is free now. A batch over the limit needs the whole queue.
    pub(super) fn try_space(&self, size: BatchSize) -> Option<QueueSpace> {
        let events = self.events.clone().try_acquire_many_owned(self.event_permits(size)).ok()?;
        Some(QueueSpace { _events: events, bytes: self.slot.try_reserve(size.bytes)? })
    }

    /// Reserves space for a batch and waits until it is free; `None` if the client disconnected.
    pub(super) async fn space(&self, size: BatchSize) -> Option<QueueSpace> {
        let space = async {
            let events =
                self.events.clone().acquire_many_owned(self.event_permits(size)).await.ok()?;
            Some(QueueSpace { _events: events, bytes: self.slot.reserve(size.bytes).await })
        };
        tokio::select! {
            biased;
            () = self.parts.closed() => None,
            space = space => space,
        }
    }

    fn event_permits(&self, size: BatchSize) -> u32 {
        u32::try_from(size.events).unwrap_or(u32::MAX).min(self.events_max)
    }

    /// Adds a batch. It is dropped if the client disconnected.
    pub(super) async fn put(&self, messages: Vec<SizedEvent>, space: QueueSpace, before: Revision) {
        let _ = self.parts.send(Ok((messages, space, before))).await;
    }

    /// Drops all unsent batches and returns the revision to resume from; `None` if there were none.
    pub(super) fn drop_unsent(&self) -> Option<Revision> {
        let waiting = self.waiting.upgrade()?;
        let mut parts = lock(&waiting);
        let given_up = iter::from_fn(|| parts.try_recv().ok()?.ok());
        given_up.map(|(_, _, before)| before).reduce(|first, _| first)
    }
}

/// The stream of events, each with its reservation. A batch that was begun is sent completely.
pub(super) fn messages(
    waiting: Arc<PendingBatches>,
    memory: ResponseMemory,
) -> BoxStream<'static, Result<v1::WatchEvent, Status>> {
    let parts = stream::poll_fn(move |cx| lock(&waiting).poll_recv(cx)).map(|part| match part {
        Ok((messages, space, _)) => (messages.into_iter().map(Ok).collect(), Some(space)),
        Err(end) => (vec![Err(end)], None),
    });
    let events = parts.flat_map(move |(messages, mut space): (Vec<_>, Option<QueueSpace>)| {
        let memory = memory.clone();
        stream::iter(messages.into_iter().map(move |message: Result<SizedEvent, Status>| {
            message.map(|(event, bytes)| {
                if let Some(space) = &mut space {
                    memory.add(space.bytes.split(bytes));
                }
                event
            })
        }))
    });
    Box::pin(events)
}
