//! A ledger in one process, without log, disk or peers. It applies commands as `RaftLedger` does.
//!
//! Tests and dry runs use it. It commits each command at once, in the order of the calls.

use crate::{
    Error, Leadership, Leases, Ledger, Proposal, QuorumConfirmation, WatchError, WatchEvent,
    WatchStream,
    ledger::publish::{PublishedState, RingLimits, wait_for},
    log::entry::{self, QueuedCommand},
};
use model::{Clock, NodeId, Outcome, Revision, State};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// A ledger in one process. Clones share it.
#[derive(Clone)]
pub struct MemoryLedger {
    inner: Arc<Inner>,
}

model::thread_safe!(MemoryLedger: inner);

struct Inner {
    node_id: NodeId,
    clock: Arc<dyn Clock>,
    published: Arc<PublishedState>,
    leadership: watch::Sender<Leadership>,
    leases: Leases,
    throttle: crate::Throttle,
    leader_ttl: Mutex<Duration>,
    lag: Mutex<Duration>,
    wait_delay: Mutex<Duration>,
    failures: Mutex<Vec<Error>>,
    rule_panic: Mutex<Option<crate::RulePanic>>,
}

impl MemoryLedger {
    pub(crate) fn published(&self) -> &crate::ledger::publish::PublishedState {
        &self.inner.published
    }

    /// An empty ledger with the only node `node_id` and timestamps of `clock`.
    pub fn new(node_id: NodeId, clock: Arc<dyn Clock>) -> Self {
        Self::with_state(node_id, clock, State::default())
    }

    /// A ledger that starts with `state`, such as a fork of another ledger's.
    pub fn with_state(node_id: NodeId, clock: Arc<dyn Clock>, state: State) -> Self {
        let limits = RingLimits { events_max: 4_096, changes_max: 262_144, bytes_max: 128 << 20 };
        Self::with_limits(node_id, clock, state, limits)
    }

    pub(crate) fn with_limits(
        node_id: NodeId,
        clock: Arc<dyn Clock>,
        state: State,
        limits: RingLimits,
    ) -> Self {
        let leadership = Leadership {
            leader: Some(node_id),
            term: 1,
            is_leader: true,
            quorum_at: Some(Instant::now()),
        };
        let published = PublishedState::new(state, limits, None);
        let leadership = watch::Sender::new(leadership);
        let leases = Leases::default();
        leases.note_leadership(Some(1));
        let leader_ttl = Mutex::new(Duration::MAX);
        let inner = Inner {
            node_id,
            clock,
            published,
            leadership,
            leases,
            throttle: Default::default(),
            leader_ttl,
            lag: Mutex::default(),
            wait_delay: Mutex::default(),
            failures: Mutex::default(),
            rule_panic: Mutex::default(),
        };
        let ledger = Self { inner: Arc::new(inner) };
        ledger.confirm_quorum();
        ledger
    }

    /// Sets the leadership, so that a test can simulate a lost leader. Otherwise every proposal and
    /// read renews the leader's quorum confirmation.
    pub fn set_leadership(&self, leadership: Leadership) {
        self.inner.leases.note_leadership(leadership.is_leader.then_some(leadership.term));
        self.inner.leadership.send_replace(leadership);
    }

    /// Sets the TTL of the leader's leases, so that a test can simulate a leader with another
    /// setting.
    pub fn leads_with_ttl(&self, ttl: Duration) {
        *storage::lock(&self.inner.leader_ttl) = ttl;
    }

    /// Delays linearizable reads, so that a test can simulate a node that is behind the log.
    pub fn set_lag(&self, lag: Duration) {
        *storage::lock(&self.inner.lag) = lag;
    }

    /// Delays further waits for a revision, so that a test can change the state while a proposer waits.
    pub fn delay_waits(&self, delay: Duration) {
        *storage::lock(&self.inner.wait_delay) = delay;
    }

    /// Lets one more of the next proposals fail without effect, so that a test can simulate an overloaded log.
    pub fn fail_proposal(&self, error: Error) {
        storage::lock(&self.inner.failures).push(error);
    }

    /// Notes that the leader just exchanged messages with `node`, so that a test can simulate one.
    pub fn exchange(&self, node: NodeId) {
        self.inner.leases.note_exchange(node, Instant::now());
    }

    /// Sets [`Ledger::last_rule_panic`] for a test. This ledger catches no panic, so that one fails its test.
    pub fn note_rule_panic(&self, panic: crate::RulePanic) {
        *storage::lock(&self.inner.rule_panic) = Some(panic);
    }

    fn confirm_quorum(&self) {
        self.inner.leadership.send_if_modified(|leadership| {
            if leadership.is_leader {
                leadership.quorum_at = Some(Instant::now());
                let ttl = *storage::lock(&self.inner.leader_ttl);
                let (at, clock) = (Instant::now(), self.inner.clock.now());
                let confirmation = QuorumConfirmation { at, clock, ttl };
                self.inner.leases.note_confirmation(confirmation, Duration::ZERO);
            }
            leadership.is_leader
        });
    }
}

impl Ledger for MemoryLedger {
    async fn propose(&self, proposal: Proposal) -> Result<Outcome, Error> {
        if let Some(error) = storage::lock(&self.inner.failures).pop() {
            return Err(error);
        }
        let Proposal { command, caller, request_id, deadline: _ } = proposal;
        let published = &self.inner.published;
        let time = self.inner.clock.now();
        let queued = QueuedCommand { caller, request_id, command };
        let blob = entry::encode(&queued).map_err(|_fault| Error::Stopped)?;
        if let Some(rejected) = self.read(|state| entry::too_early(&queued, &blob, state)) {
            return Ok(rejected);
        }
        // Publishing inside the lock keeps events in the order of revisions.
        let outcome = published.write(|state| {
            let feature_level = entry::feature_level_in_force(state);
            state.globals.applied_index += 1;
            let step = entry::apply_command(state, time, feature_level, queued);
            let outcome = step.outcome();
            let changes = storage::codec::encode(&step.applied.changes);
            let bytes = changes.map_or(0, |bytes| bytes.len());
            published.publish(vec![(WatchEvent::from(step), bytes)]);
            outcome
        });
        self.confirm_quorum();
        Ok(outcome)
    }

    async fn linearize(&self, _deadline: Instant) -> Result<Revision, Error> {
        let lag = *storage::lock(&self.inner.lag);
        if !lag.is_zero() {
            tokio::time::sleep(lag).await;
        }
        self.confirm_quorum();
        Ok(*self.inner.published.applied().borrow())
    }

    async fn wait_for(&self, revision: Revision, deadline: Instant) -> Result<(), Error> {
        let delay = *storage::lock(&self.inner.wait_delay);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        wait_for(self.inner.published.applied(), revision, deadline).await
    }

    fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        self.inner.published.read(reader)
    }

    fn watch(&self, after: Revision) -> Result<WatchStream, WatchError> {
        self.inner.published.watch(after)
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.inner.published.applied()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    fn leases(&self) -> &Leases {
        &self.inner.leases
    }

    fn throttle(&self) -> &crate::Throttle {
        &self.inner.throttle
    }

    fn last_rule_panic(&self) -> Option<crate::RulePanic> {
        storage::lock(&self.inner.rule_panic).clone()
    }

    fn node_id(&self) -> NodeId {
        self.inner.node_id
    }
}
