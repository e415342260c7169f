//! The proposals that wait for an entry.

use crate::{Error, log::entry::EncodedBytes};
use model::Outcome;
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, oneshot},
    time::Instant,
};

/// Decides a race for a queued proposal: either the log takes it, or its caller gives up.
#[derive(Clone, Default)]
pub(super) struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Claims the proposal. Returns false if it was claimed before.
    pub(super) fn take(&self) -> bool {
        !self.0.swap(true, Ordering::SeqCst)
    }
}

pub(super) struct PendingProposal {
    pub(super) blob: EncodedBytes,
    pub(super) work: usize,
    pub(super) since: Instant,
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<Result<Outcome, Error>>,
    pub(super) claim: Claim,
    /// Its part of `queue_bytes_max`.
    pub(super) _bytes: OwnedSemaphorePermit,
}

/// Pending proposals, oldest first.
#[derive(Default)]
pub(super) struct PendingProposals {
    pub(super) items: Mutex<VecDeque<PendingProposal>>,
    pub(super) arrived: Notify,
    /// Whether a proposal that must not gather has arrived since the queue was empty.
    pub(super) is_urgent: AtomicBool,
    /// Whether the worker has ended. Changed under the lock of `items`.
    pub(super) closed: AtomicBool,
}

impl PendingProposals {
    pub(super) fn items(&self) -> MutexGuard<'_, VecDeque<PendingProposal>> {
        storage::lock(&self.items)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Rejects all pending and future proposals. They have no effect.
    pub(super) fn close(&self) {
        let mut items = self.items();
        self.closed.store(true, Ordering::SeqCst);
        items.clear();
    }

    /// Waits until the oldest proposal has waited for the time to `gather`, or one is urgent. Cancel safe.
    pub(super) async fn some(&self, gather: impl Fn() -> Duration) {
        loop {
            let arrived = self.arrived.notified();
            let oldest = self.items().front().map(|item| item.since);
            let Some(until) = oldest.map(|since| since + gather()) else {
                arrived.await;
                continue;
            };
            if self.is_urgent.load(Ordering::SeqCst)
                || Instant::now() >= until
                || tokio::time::timeout_at(until, arrived).await.is_err()
            {
                return;
            }
        }
    }
}
