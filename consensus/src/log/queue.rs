//! Group commit: all pending proposals become one entry, and a few entries are in flight at once.
//!
//! New proposals gather while an entry is replicated. So batches grow with the load, and a single
//! proposal does not wait for others. The queue limits the number, the bytes and the waiting time
//! of proposals, and rejects any beyond that at once. Rejected proposals have no effect.
//!
//! - Operators: rejected as soon as the oldest proposal has waited for `queue_wait_ms`. Accepted
//!   ones are therefore answered soon under any load.
//! - Agents and nodes: rejected only when the queue is full, so that operators cannot block the
//!   cluster's own work.
//! - A proposal that times out in the queue never reaches the log, and its caller learns that.
//! - A command too large for any entry has an error of its own, as retrying is useless.
//!
//! An entry is limited in commands, bytes and work, because reads wait until it is applied as a whole.
//!
//! [`ProposalQueue::hold`] stops new entries during a transfer of leadership. [`ProposalQueue::close`] rejects all
//! pending proposals when the node stops, so that their callers know they had no effect.

mod pending;

use crate::{
    Error, LedgerConfig,
    log::{
        entry::{EncodedBytes, LogEntry},
        raft_types::Outcomes,
    },
};
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use model::{Caller, Outcome, Timestamp};
use pending::{Claim, PendingProposal, PendingProposals};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, oneshot, watch},
    time::Instant,
};

/// A proposal that has waited this many times `queue_wait_ms` is rejected when it is dequeued: its
/// caller has most likely given up.
const WAITS_MAX: u32 = 4;

/// With this many hosts, the cluster's own work gathers for [`GATHER`]. Each entry costs every node a sync.
/// An operator's proposal ends the wait, and so does one with much work.
const GATHER_FROM_HOSTS: usize = 64;
const GATHER: Duration = Duration::from_millis(20);

/// A further entry starts only after the one before it has taken this long, as it does with distant peers or slow disks.
/// While the processor is the limit, it would only make the entries smaller.
const OVERLAP_AFTER: Duration = Duration::from_millis(8);

/// The outcome of an entry that is not committed after this time is unknown.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Most work in one entry, by `State::work_of`. A command with more has an entry of its own.
pub(crate) const ENTRY_WORK_MAX: usize = 512;

/// Commits entries, and supplies their timestamp and feature level.
pub(crate) trait Committer: Send + Sync + 'static {
    /// Replicates one entry and applies it here.
    fn commit(&self, entry: LogEntry) -> BoxFuture<'static, Result<Outcomes, Error>>;
    /// The feature level in force.
    fn feature_level(&self) -> u32;
    /// The timestamp for the next entry.
    fn stamp(&self) -> Timestamp;
    /// The number of hosts in the state.
    fn hosts(&self) -> usize;
}

/// The priority of a proposal, by its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// From an operator: rejected first under load.
    Operator,
    /// From an agent, a node or the leader itself: the cluster's own work.
    System,
}

impl Priority {
    pub(crate) fn of(caller: &Caller) -> Self {
        match caller {
            Caller::Operator(_) | Caller::Person { .. } | Caller::Source { .. } => Self::Operator,
            Caller::Agent { .. } | Caller::Node(_) | Caller::System => Self::System,
        }
    }
}

/// Whether the worker commits pending proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum QueueState {
    /// It commits them.
    Open,
    /// They wait.
    Held,
    /// All are rejected, for good.
    Closed,
}

/// The queue of proposals. Clones share it.
#[derive(Clone)]
pub(crate) struct ProposalQueue {
    config: Arc<LedgerConfig>,
    pending: Arc<PendingProposals>,
    bytes: Arc<Semaphore>,
    state: watch::Sender<QueueState>,
    /// The state that the worker has seen, and its number of entries in flight.
    seen: watch::Receiver<(QueueState, usize)>,
}

impl ProposalQueue {
    /// Creates a queue and its worker. The caller must spawn the worker, which runs until it is
    /// aborted.
    pub(crate) fn new(
        config: Arc<LedgerConfig>,
        log: Arc<dyn Committer>,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let pending = Arc::new(PendingProposals::default());
        let bytes = Arc::new(Semaphore::new(config.queue_bytes_max));
        let (state, seen) =
            (watch::Sender::new(QueueState::Open), watch::Sender::new((QueueState::Open, 0)));
        let (opened, heard) = (state.subscribe(), seen.subscribe());
        let queue =
            Self { config: config.clone(), pending: pending.clone(), bytes, state, seen: heard };
        let work = QueueWorker { config, log, pending }.run(opened, seen);
        (queue, work)
    }

    /// Commits no new entries until [`ProposalQueue::release`]. Waits until no entry is in flight, and
    /// returns whether that happened by the deadline.
    pub(crate) async fn hold(&self, deadline: Instant) -> bool {
        self.turn(QueueState::Held, deadline).await
    }

    /// Ends [`ProposalQueue::hold`].
    pub(crate) fn release(&self) {
        // The time of the hold does not count as waiting time.
        let now = Instant::now();
        self.pending.items().iter_mut().for_each(|item| item.since = now);
        self.state.send_if_modified(|state| {
            let held = *state == QueueState::Held;
            if held {
                *state = QueueState::Open;
            }
            held
        });
    }

    /// Rejects all pending and future proposals. Waits until no entry is in flight or the deadline
    /// passes.
    pub(crate) async fn close(&self, deadline: Instant) {
        if !self.turn(QueueState::Closed, deadline).await {
            tracing::warn!("closed the queue with entries in flight");
        }
    }

    async fn turn(&self, to: QueueState, deadline: Instant) -> bool {
        self.state.send_if_modified(|state| {
            let turns = *state != QueueState::Closed && *state != to;
            if turns {
                *state = to;
            }
            turns
        });
        let mut seen = self.seen.clone();
        // The worker may still report the hold before this one.
        let idle = seen.wait_for(|(state, under_way)| *state >= to && *under_way == 0);
        // A worker that ended has no entry in flight.
        tokio::time::timeout_at(deadline, idle).await.is_ok()
    }

    /// Queues a command with the estimate of its work, and waits for its outcome.
    pub(crate) async fn propose(
        &self,
        (blob, work): (EncodedBytes, usize),
        priority: Priority,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let (bytes, bytes_max) = (blob.0.len(), self.config.command_bytes_max);
        if bytes > bytes_max {
            return Err(Error::TooLarge { bytes: bytes as u64, max: bytes_max as u64 });
        }
        let share = u32::try_from(bytes).map_err(|_| Error::Overloaded)?;
        let permit =
            self.bytes.clone().try_acquire_many_owned(share).map_err(|_| Error::Overloaded)?;
        let (answer, outcome) = oneshot::channel();
        let (since, claim) = (Instant::now(), Claim::default());
        let item = PendingProposal {
            blob,
            work,
            since,
            deadline,
            answer,
            claim: claim.clone(),
            _bytes: permit,
        };
        self.enqueue(item, priority)?;
        match tokio::time::timeout_at(deadline, outcome).await {
            Ok(Ok(outcome)) => outcome,
            // The command was still pending. The claim keeps it out of the log.
            Ok(Err(_)) | Err(_) if claim.take() => {
                if self.pending.is_closed() {
                    Err(Error::Stopped)
                } else {
                    Err(Error::Overloaded)
                }
            }
            // The command is in the log, so its outcome is unknown.
            Ok(Err(_)) | Err(_) => Err(Error::Unknown),
        }
    }

    /// Adds a proposal to the end of the queue, unless its priority is rejected now.
    fn enqueue(&self, item: PendingProposal, priority: Priority) -> Result<(), Error> {
        let wait = Duration::from_millis(self.config.queue_wait_ms);
        let mut items = self.pending.items();
        if self.pending.is_closed() {
            return Err(Error::Stopped);
        }
        // During a hold the waiting time says nothing about the load.
        let open = *self.state.borrow() == QueueState::Open;
        let late = open && items.front().is_some_and(|first| item.since > first.since + wait);
        if items.len() >= self.config.queue_proposals_max
            || (late && priority == Priority::Operator)
        {
            return Err(Error::Overloaded);
        }
        let is_urgent = priority == Priority::Operator || item.work >= ENTRY_WORK_MAX / 4;
        items.push_back(item);
        self.pending.is_urgent.fetch_or(is_urgent, Ordering::SeqCst);
        drop(items);
        self.pending.arrived.notify_one();
        Ok(())
    }
}

type Answer = oneshot::Sender<Result<Outcome, Error>>;

struct QueueWorker {
    config: Arc<LedgerConfig>,
    log: Arc<dyn Committer>,
    pending: Arc<PendingProposals>,
}

impl Drop for QueueWorker {
    fn drop(&mut self) {
        self.pending.close();
    }
}

impl QueueWorker {
    async fn run(
        self,
        mut state: watch::Receiver<QueueState>,
        seen: watch::Sender<(QueueState, usize)>,
    ) {
        let (mut under_way, mut overlap_at) = (FuturesUnordered::new(), Instant::now());
        loop {
            let now = *state.borrow_and_update();
            if now == QueueState::Closed {
                self.pending.close();
            }
            seen.send_replace((now, under_way.len()));
            let room =
                under_way.len() < self.config.entries_in_flight_max && now == QueueState::Open;
            let gather =
                || if self.log.hosts() < GATHER_FROM_HOSTS { Duration::ZERO } else { GATHER };
            let not_before = (!under_way.is_empty()).then_some(overlap_at);
            let is_due = async {
                self.pending.some(gather).await;
                if let Some(time) = not_before {
                    tokio::time::sleep_until(time).await;
                }
            };
            tokio::select! {
                biased;
                Some(()) = under_way.next(), if !under_way.is_empty() => {}
                Ok(()) = state.changed() => {}
                () = is_due, if room => {
                    let (entry, answers) = self.gather();
                    if !answers.is_empty() {
                        under_way.push(self.commit(entry, answers));
                        overlap_at = Instant::now() + OVERLAP_AFTER;
                    }
                }
                else => return,
            }
        }
    }

    /// Builds one entry from the pending proposals that fit.
    fn gather(&self) -> (LogEntry, Vec<Answer>) {
        let now = Instant::now();
        let longest = Duration::from_millis(self.config.queue_wait_ms) * WAITS_MAX;
        let (mut bytes, mut work) = (0, 0);
        let (mut commands, mut answers) = (Vec::new(), Vec::new());
        let mut items = self.pending.items();
        while commands.len() < self.config.batch_commands_max
            && let Some(item) = items.pop_front()
        {
            let fits = bytes + item.blob.0.len() <= self.config.batch_bytes_max
                && work + item.work <= ENTRY_WORK_MAX;
            if !fits && !commands.is_empty() {
                items.push_front(item);
                break;
            }
            // The caller gave up, so the command is dropped.
            if item.deadline <= now || item.answer.is_closed() {
                continue;
            }
            let PendingProposal { blob, work: own_work, since, answer, claim, .. } = item;
            if !claim.take() {
                continue;
            }
            if now > since + longest {
                drop(answer.send(Err(Error::Overloaded)));
                continue;
            }
            bytes += blob.0.len();
            work += own_work;
            commands.push(blob);
            answers.push(answer);
        }
        self.pending.is_urgent.fetch_and(!items.is_empty(), Ordering::SeqCst);
        drop(items);
        let (stamp, feature_level) = (self.log.stamp(), self.log.feature_level());
        (LogEntry::V1 { stamp, feature_level, hash_check: None, commands }, answers)
    }

    fn commit(&self, entry: LogEntry, answers: Vec<Answer>) -> BoxFuture<'static, ()> {
        let commit = self.log.commit(entry);
        Box::pin(async move {
            let result = match tokio::time::timeout(ENTRY_TIMEOUT, commit).await {
                Ok(result) => result,
                Err(_) => Err(Error::Unknown),
            };
            match result {
                Ok(Outcomes(outcomes)) if outcomes.len() == answers.len() => {
                    for (answer, outcome) in answers.into_iter().zip(outcomes) {
                        drop(answer.send(Ok(outcome)));
                    }
                }
                Ok(Outcomes(outcomes)) => {
                    let (got, expected) = (outcomes.len(), answers.len());
                    tracing::error!(got, expected, "an entry has the wrong number of outcomes");
                    answers.into_iter().for_each(|answer| drop(answer.send(Err(Error::Unknown))));
                }
                Err(error) => {
                    for answer in answers {
                        drop(answer.send(Err(error.clone())));
                    }
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
