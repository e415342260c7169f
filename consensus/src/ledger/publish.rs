//! Publishes applied entries: the state for readers, the newest revision, and events for watchers.
//!
//! Readers and the writer may be on different threads, and never wait for each other: the writer changes a fork and
//! then publishes it. A bounded ring keeps recent events. A watcher
//! stores only its position, so a slow one costs nothing; it is disconnected when the ring no
//! longer has its next event. A watcher that catches up reads older events from the journal
//! ([`EventHistory`]).
//!
//! The published state may be ahead of the journal.

use crate::{Error, WatchError, WatchEvent};
use model::{PlantedBug, Revision, State};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError, RwLock},
};
use tokio::{sync::watch, time::Instant};

/// Events older than those in the ring.
pub(crate) trait EventHistory: Send + Sync + 'static {
    /// Events above `after`, in order: at most `max.0` events, and no further one after `max.1`
    /// bytes.
    fn page(&self, after: Revision, max: (usize, usize))
    -> Result<Vec<WatchEvent>, storage::Fault>;

    /// The oldest stored revision, if there is one.
    fn oldest(&self) -> Option<Revision>;
}

/// Limits of the ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingLimits {
    pub(crate) events_max: usize,
    pub(crate) changes_max: usize,
    /// Encoded bytes of all events but the newest.
    pub(crate) bytes_max: usize,
}

#[derive(Default)]
struct EventRing {
    /// Events with their encoded sizes.
    events: VecDeque<(WatchEvent, usize)>,
    changes: usize,
    bytes: usize,
    /// The revision before the first event.
    base: Revision,
}

/// The published state and events, written by the state machine.
pub(crate) struct PublishedState {
    state: RwLock<Arc<State>>,
    writing: Mutex<()>,
    ring: Mutex<EventRing>,
    limits: RingLimits,
    applied: watch::Sender<Revision>,
    history: Option<Arc<dyn EventHistory>>,
}

impl PublishedState {
    pub(crate) fn new(
        state: State,
        limits: RingLimits,
        history: Option<Arc<dyn EventHistory>>,
    ) -> Arc<Self> {
        let revision = state.globals.revision;
        Arc::new(Self {
            ring: Mutex::new(EventRing { base: revision, ..EventRing::default() }),
            state: RwLock::new(Arc::new(state)),
            writing: Mutex::default(),
            limits,
            applied: watch::Sender::new(revision),
            history,
        })
    }

    pub(crate) fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner).clone();
        reader(&state)
    }

    pub(crate) fn write<R>(&self, writer: impl FnOnce(&mut State) -> R) -> R {
        let _turn = storage::lock(&self.writing);
        let mut next = self.read(State::clone);
        let result = writer(&mut next);
        self.set(next);
        result
    }

    /// Shows readers a changed fork of the state. Only the state machine may do so, as it is the only writer.
    pub(crate) fn set(&self, next: State) {
        let mut current = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *current, Arc::new(next));
        // Freeing the replaced rows takes time, so the lock goes first.
        drop((current, before));
    }

    /// Adds the events of new revisions with their encoded sizes, then announces the newest
    /// revision.
    pub(crate) fn publish(&self, events: Vec<(WatchEvent, usize)>) {
        let Some(last) = events.last().map(|(event, _)| event.revision) else { return };
        {
            let mut ring = storage::lock(&self.ring);
            for (event, bytes) in events {
                ring.changes += event.changes.len();
                ring.bytes += bytes;
                ring.events.push_back((event, bytes));
            }
            let limits = self.limits;
            while ring.events.len() > limits.events_max
                || ((ring.changes > limits.changes_max || ring.bytes > limits.bytes_max)
                    && ring.events.len() > 1)
            {
                let Some((gone, bytes)) = ring.events.pop_front() else { break };
                ring.changes -= gone.changes.len();
                ring.bytes -= bytes;
                ring.base = gone.revision;
            }
        }
        self.applied.send_replace(last);
    }

    /// Replaces the whole state, as after a snapshot. There are no events for the revisions in
    /// between. Returns the state before.
    pub(crate) fn reset(&self, state: State) -> State {
        let revision = state.globals.revision;
        let before = self.write(|current| std::mem::replace(current, state));
        let mut ring = storage::lock(&self.ring);
        *ring = EventRing { base: revision, ..EventRing::default() };
        drop(ring);
        self.applied.send_replace(revision);
        before
    }

    pub(crate) fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    pub(crate) fn watch(self: &Arc<Self>, mut after: Revision) -> Result<WatchStream, WatchError> {
        let base = storage::lock(&self.ring).base;
        let live = after >= base;
        if !live {
            let kept = self.history.as_ref().and_then(|history| history.oldest());
            let oldest = kept.map_or(base.next(), |kept| kept.min(base.next()));
            if after.next() < oldest {
                if !PlantedBug::HideCompaction.is_planted() {
                    return Err(WatchError::Compacted { oldest });
                }
                after = Revision(oldest.0 - 1);
            }
        }
        if PlantedBug::WatchResumesLate.is_planted() {
            after = after.next();
        }
        Ok(WatchStream {
            published: Arc::downgrade(self),
            applied: self.applied.subscribe(),
            after,
            live,
            buffer: VecDeque::new(),
            ended: false,
        })
    }

    /// A page of events above `after` from the ring; `None` if the ring starts later.
    fn recent(&self, after: Revision) -> Option<Vec<WatchEvent>> {
        let ring = storage::lock(&self.ring);
        if after < ring.base {
            return None;
        }
        // Revisions in the ring are consecutive, so the number gives the position.
        let skip = usize::try_from(after.0 - ring.base.0).unwrap_or(usize::MAX);
        let mut bytes_before = 0;
        let page = ring.events.iter().skip(skip).take(PAGE_EVENTS).take_while(|(_, bytes)| {
            let fits = bytes_before < PAGE_BYTES;
            bytes_before += bytes;
            fits
        });
        Some(page.map(|(event, _)| event.clone()).collect())
    }

    /// The error for a watcher that cannot read the event after `after` from the journal. `next` is
    /// the next event that the journal has.
    fn gone(&self, after: Revision, next: Option<Revision>) -> WatchError {
        let kept = self.history.as_ref().and_then(|history| history.oldest());
        if kept.is_none_or(|kept| kept > after.next()) {
            // The journal was pruned beyond `after`. When the watcher resumes, it learns the oldest
            // revision.
            return WatchError::Lagged { resume_revision: after };
        }
        // Resuming would fail again: the journal has a gap.
        let ring = || storage::lock(&self.ring).base.next();
        WatchError::Compacted { oldest: next.unwrap_or_else(ring) }
    }
}

/// A stream of events in order. Call [`WatchStream::next`].
pub struct WatchStream {
    published: std::sync::Weak<PublishedState>,
    applied: watch::Receiver<Revision>,
    after: Revision,
    /// Whether the watcher has reached the ring. From then on the watch ends if it falls behind the
    /// ring.
    live: bool,
    buffer: VecDeque<WatchEvent>,
    ended: bool,
}

/// Events read from ring or journal at once.
const PAGE_EVENTS: usize = 64;
/// A page takes no more events after this many bytes. A slow watcher holds that much memory.
const PAGE_BYTES: usize = 256 << 10;

impl WatchStream {
    /// Waits for the next event. An error ends the watch. Returns `None` after that, and when the
    /// ledger is gone. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<WatchEvent, WatchError>> {
        while !self.ended {
            if let Some(event) = self.buffer.pop_front() {
                self.after = event.revision;
                return Some(Ok(event));
            }
            self.applied.mark_unchanged();
            match self.fill() {
                Err(error) => {
                    self.ended = true;
                    return Some(Err(error));
                }
                Ok(true) => {}
                Ok(false) => {
                    if self.applied.changed().await.is_err() {
                        self.ended = true;
                    }
                }
            }
        }
        None
    }

    /// The next event, if there is one now. For callers that wait on `Ledger::applied` themselves.
    /// An error ends the watch.
    pub fn try_next(&mut self) -> Option<Result<WatchEvent, WatchError>> {
        if self.ended {
            return None;
        }
        if self.buffer.is_empty()
            && let Err(error) = self.fill()
        {
            self.ended = true;
            return Some(Err(error));
        }
        let event = self.buffer.pop_front()?;
        self.after = event.revision;
        Some(Ok(event))
    }

    /// The last returned revision, to resume from.
    pub fn position(&self) -> Revision {
        self.after
    }

    /// Reads the next page into the buffer. Returns whether it contains an event.
    fn fill(&mut self) -> Result<bool, WatchError> {
        let Some(published) = self.published.upgrade() else { return Err(WatchError::Stopped) };
        let repeats = u64::from(!self.live && PlantedBug::WatchRepeats.is_planted());
        let after = Revision(self.after.0.saturating_sub(repeats));
        if let Some(events) = published.recent(after) {
            self.live = true;
            self.buffer.extend(events);
            return Ok(!self.buffer.is_empty());
        }
        if self.live {
            return Err(WatchError::Lagged { resume_revision: self.after });
        }
        let Some(history) = &published.history else {
            return Err(WatchError::Lagged { resume_revision: self.after });
        };
        let events = match history.page(self.after, (PAGE_EVENTS, PAGE_BYTES)) {
            Ok(events) => events,
            Err(fault) => {
                tracing::error!(%fault, "cannot read the journal for a watch");
                return Err(if fault.is_corrupt() {
                    published.gone(self.after, None)
                } else {
                    WatchError::Stopped
                });
            }
        };
        let first = events.first().map(|event| event.revision);
        if first != Some(self.after.next()) {
            return Err(published.gone(self.after, first));
        }
        // The page ends before a gap of a damaged journal. The next page then reports it.
        let follows = |(event, next): &(WatchEvent, u64)| {
            event.revision.0 == *next || PlantedBug::SkipJournalEntry.is_planted()
        };
        let whole = events.into_iter().zip(self.after.next().0..).take_while(follows);
        self.buffer.extend(whole.map(|(event, _)| event));
        Ok(true)
    }
}

/// Waits until the newest applied revision has reached `revision`.
pub(crate) async fn wait_for(
    mut applied: watch::Receiver<Revision>,
    revision: Revision,
    deadline: Instant,
) -> Result<(), Error> {
    match tokio::time::timeout_at(deadline, applied.wait_for(|now| *now >= revision)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(Error::Stopped),
        Err(_) => Err(Error::Unknown),
    }
}
