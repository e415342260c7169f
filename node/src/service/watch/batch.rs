//! Sends a revision to a watcher: as one batch if it fits into the queue, otherwise in several.
//!
//! Every waiting message has reserved memory. If a reservation fails, the message is dropped and
//! made again later. After a longer wait the rows of the revision are dropped too. So an unread
//! watch stays within its limit, however much is written.

use super::{
    Watcher, ended,
    queue::{BatchSize, QueueSpace, SizedEvent},
};
use api::{
    convert::watch::{self as convert, EventContext},
    v1,
};
use consensus::{Ledger, WatchError};
use model::Revision;
use node_core::journal::{JournalEntry, JournalReader};
use std::{pin::pin, time::Duration};
use storage::Failpoint;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

/// A revision that exceeds the queue is sent in batches of this part of the queue. Small batches
/// need little free memory, so a slow watcher makes progress.
const BATCHES_PER_QUEUE: usize = 8;

/// A watch keeps the rows of a revision this long while it waits for memory. Rows from the journal
/// are copies, up to a few hundred kilobytes and one large row. Reading them again costs more than
/// keeping them briefly.
const ROWS_KEPT: Duration = Duration::from_secs(1);

/// Messages of one revision that enter the queue together.
#[derive(Default)]
struct EventBatch {
    messages: Vec<SizedEvent>,
    bytes: usize,
    /// Index of the first change of the next batch; `None` after the last batch.
    rest: Option<usize>,
}

impl EventBatch {
    /// Adds a message if the batch is empty or stays within `bytes_max`.
    fn add(&mut self, message: v1::WatchEvent, bytes_max: usize) -> bool {
        let bytes = encoded(&message);
        let fits = self.messages.is_empty() || self.bytes + bytes <= bytes_max;
        if fits {
            self.bytes += bytes;
            self.messages.push((message, bytes));
        }
        fits
    }

    fn size(&self) -> BatchSize {
        BatchSize { events: self.messages.len(), bytes: self.bytes }
    }
}

/// Encoded size of a message.
pub(super) fn encoded<M: api::json::Message>(message: &M) -> usize {
    message.encoded_len()
}

fn lagged(before: Revision) -> Status {
    ended(WatchError::Lagged { resume_revision: before })
}

impl Watcher {
    /// Sends the events of a revision that pass the filter. True if there were any. `events`
    /// continues after this revision, and `before` is the revision to resume from after a timeout.
    pub(super) async fn send_event(
        &mut self,
        mut event: JournalEntry,
        events: &mut JournalReader,
        before: Revision,
    ) -> Result<bool, Status> {
        self.call.check_not_expired(&self.context)?;
        if event.changes.iter().any(|change| self.is_own_role(change)) {
            self.reauthorize()?;
        }
        self.filter.select(&event.changes);
        let (mut from, mut bytes_max) = (0, self.queue.bytes_max());
        let mut batch = self.batch(&event, from, bytes_max);
        if batch.messages.is_empty() {
            return Ok(false);
        }
        if batch.rest.is_some() {
            bytes_max /= BATCHES_PER_QUEUE;
            batch = self.batch(&event, from, bytes_max);
        }
        loop {
            self.context.ledger.failpoints().pass(Failpoint::WatchBeforeSend).await;
            let space = match self.queue.try_space(batch.size()) {
                Some(space) => space,
                None => {
                    let size = batch.size();
                    drop(batch);
                    let waited = self.wait(size, event, events, before).await?;
                    let Some((space, same)) = waited else { return Ok(false) };
                    event = same;
                    batch = self.batch(&event, from, bytes_max);
                    space
                }
            };
            let rest = batch.rest;
            self.queue.put(batch.messages, space, before).await;
            let Some(rest) = rest else { return Ok(true) };
            // A large revision may take a slow watcher a long time.
            self.call.check_not_expired(&self.context)?;
            from = rest;
            batch = self.batch(&event, from, bytes_max);
        }
    }

    /// Makes a batch of the changes from index `from` that pass the filter: at least one, and more
    /// up to `bytes_max`. The last message of the revision is marked.
    fn batch(&self, event: &JournalEntry, from: usize, bytes_max: usize) -> EventBatch {
        let caller = event.caller.to_string();
        let moment = EventContext { revision: event.revision, time: event.time, caller: &caller };
        let previous = self.call.request.include_previous;
        let mut batch = EventBatch::default();
        for (at, change) in event.changes.iter().enumerate().skip(from) {
            if !self.filter.passes_change(change, self.sees_grants) {
                continue;
            }
            let Some(message) = convert::event(&moment, change, previous) else { continue };
            if !batch.add(message, bytes_max) {
                batch.rest = Some(at);
                return batch;
            }
        }
        if let Some((last, _)) = batch.messages.last_mut() {
            last.last = true;
        }
        batch
    }

    /// Waits for queue space for a batch of `event` and returns both; `None` if the client
    /// disconnected.
    async fn wait(
        &self,
        size: BatchSize,
        event: JournalEntry,
        events: &mut JournalReader,
        before: Revision,
    ) -> Result<Option<(QueueSpace, JournalEntry)>, Status> {
        let now = Instant::now();
        let until = now + Duration::from_millis(self.config.send_ms);
        let mut space = pin!(self.queue.space(size));
        if let Ok(space) = timeout_at(until.min(now + ROWS_KEPT), space.as_mut()).await {
            return Ok(space.map(|space| (space, event)));
        }
        let revision = event.revision;
        drop(event);
        events.return_to(before).map_err(|_gone| lagged(before))?;
        let space = timeout_at(until, space).await.map_err(|_elapsed| lagged(before))?;
        let Some(space) = space else { return Ok(None) };
        match events.try_next() {
            Some(Ok(event)) if event.revision == revision => Ok(Some((space, event))),
            Some(Err(error)) => Err(ended(error)),
            Some(Ok(_)) | None => Err(lagged(before)),
        }
    }

    /// Sends a single message. `before` is the revision to resume from after a timeout.
    pub(super) async fn send_single(
        &self,
        message: v1::WatchEvent,
        before: Revision,
    ) -> Result<(), Status> {
        let mut batch = EventBatch::default();
        batch.add(message, self.queue.bytes_max());
        let limit = Duration::from_millis(self.config.send_ms);
        let space = match self.queue.try_space(batch.size()) {
            Some(space) => Some(space),
            None => timeout(limit, self.queue.space(batch.size()))
                .await
                .map_err(|_elapsed| lagged(before))?,
        };
        // `follow` notices a disconnected client.
        if let Some(space) = space {
            self.queue.put(batch.messages, space, before).await;
        }
        Ok(())
    }
}
