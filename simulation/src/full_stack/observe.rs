//! Oracles that watch every node all the time: equal revisions have equal states, and a watch misses nothing.
//!
//! Each incarnation of a node has three observers. They compare what they see with all other observations:
//! a revision has one state and one event, on every node, whether replayed from the log, loaded from the
//! store or installed from a snapshot.

use super::{net::Endpoint, recorder::Recorder, task_starts::TaskStarts};
use crate::oracle::{ShadowState, after, follow, make_the_state};
use agent::{
    driver::{JobId, JobSpec},
    drivers::fake::FakeHost,
    guard::spec::OnDisconnect,
};
use consensus::{Ledger as _, RaftLedger, WatchError, WatchEvent};
use model::{Contact, Key, Name, NodeId, Revision, Row, RowChange, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::task::JoinHandle;

/// A watch may be interrupted this often in a row before it shows an event.
const LAGS_MAX: u32 = 100;

#[derive(Default)]
struct ObservedHistory {
    /// State hash by revision.
    states: BTreeMap<Revision, u128>,
    /// The event by revision.
    events: BTreeMap<Revision, WatchEvent>,
    /// The rows after a revision, built from changes alone, and changes of later revisions.
    shadow: (Revision, ShadowState),
    ahead: BTreeMap<Revision, Arc<[RowChange]>>,
    /// The leaders of each term. Raft as configured here orders leaders by term and node id, so a term may
    /// have several leaders one after the other.
    leaders: BTreeSet<(u64, NodeId)>,
    /// The newest revision whose state was checked.
    judged: Revision,
    task_starts: TaskStarts,
}

impl ObservedHistory {
    /// Adds an event that no observer saw before, and checks that its changes continue the rows.
    fn take(&mut self, event: &WatchEvent) -> Result<(), String> {
        self.events.insert(event.revision, event.clone());
        self.ahead.insert(event.revision, event.changes.clone());
        let (at, shadow) = &mut self.shadow;
        while let Some(changes) = self.ahead.remove(&at.next()) {
            *at = at.next();
            follow(shadow, &changes).map_err(|why| format!("revision {at}: {why}"))?;
        }
        Ok(())
    }
}

/// The observers of all nodes. Clones share their observations.
#[derive(Clone)]
pub(super) struct Observers {
    seen: Arc<Mutex<ObservedHistory>>,
    recorder: Recorder,
    hosts: Arc<Mutex<BTreeMap<(Name, Name), FakeHost>>>,
}

/// The revision up to which a node's watcher has seen everything.
#[derive(Clone, Default)]
pub(super) struct WatchPosition(Arc<Mutex<Option<Revision>>>);

impl WatchPosition {
    fn get(&self) -> Option<Revision> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, revision: Revision) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(revision);
    }
}

impl Observers {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self { seen: Arc::default(), recorder, hosts: Arc::default() }
    }

    /// Registers the machine of a host, to check its lease when control declares the host lost.
    pub(super) fn note_host(&self, at: (Name, Name), host: FakeHost) {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner).insert(at, host);
    }

    fn seen(&self) -> MutexGuard<'_, ObservedHistory> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the observers of a node. Abort the tasks to end them.
    pub(super) fn observe(
        &self,
        ledger: &RaftLedger,
        watched: &WatchPosition,
    ) -> Vec<JoinHandle<()>> {
        vec![
            tokio::spawn(self.clone().states(ledger.clone())),
            tokio::spawn(self.clone().leaders(ledger.clone())),
            tokio::spawn(self.clone().watch(ledger.clone(), watched.clone())),
        ]
    }

    async fn states(self, ledger: RaftLedger) {
        let mut applied = ledger.applied();
        loop {
            let (revision, hash) = ledger.read(|state| (state.globals.revision, state.hash()));
            self.judge_state(ledger.node_id(), revision, hash);
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Compares a state with the other states of its revision.
    pub(super) fn judge_state(&self, node: NodeId, revision: Revision, hash: u128) {
        let first = *self.seen().states.entry(revision).or_insert(hash);
        self.recorder.count(|figures| figures.revisions = figures.revisions.max(revision.0));
        if first != hash {
            let detail = format!(
                "node {node} has {hash:032x} at revision {revision}, before it was {first:032x}"
            );
            self.recorder.fail("replicas", detail);
        }
    }

    /// The newest revision that any node has shown.
    pub(super) fn newest(&self) -> Revision {
        self.seen().states.last_key_value().map_or(Revision(0), |(revision, _)| *revision)
    }

    async fn leaders(self, ledger: RaftLedger) {
        let (mut leadership, me) = (ledger.leadership(), ledger.node_id());
        loop {
            let now = *leadership.borrow_and_update();
            if now.is_leader {
                let count = {
                    let mut seen = self.seen();
                    seen.leaders.insert((now.term, me));
                    seen.leaders.len() as u64
                };
                self.recorder.count(|figures| figures.leaders = count);
            }
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Watches from the last position, or from the current state if that revision was compacted.
    async fn watch(self, ledger: RaftLedger, watched: WatchPosition) {
        let mut lags = 0;
        loop {
            if lags > LAGS_MAX {
                let detail = format!("{lags} watches were cut without showing anything");
                return self.recorder.fail("watch", detail);
            }
            let now = ledger.read(|state: &State| state.globals.revision);
            let mut after = watched.get().unwrap_or(Revision(0));
            let mut events = match ledger.watch(after) {
                Ok(events) => events,
                Err(WatchError::Compacted { oldest }) => {
                    // The error names the oldest kept revision. The skipped changes are in the state.
                    if oldest.0 <= after.0 {
                        let detail = format!("{after} is compacted, and {oldest} is kept");
                        self.recorder.fail("watch", detail);
                    }
                    watched.set(now.max(after));
                    tokio::task::yield_now().await;
                    continue;
                }
                Err(WatchError::Lagged { .. }) => {
                    lags += 1;
                    continue;
                }
                Err(WatchError::Stopped) => return,
            };
            loop {
                match events.next().await {
                    Some(Ok(event)) => {
                        lags = 0;
                        self.recorder.judge("watch", self.follows(&mut after, &event));
                        self.judge_change(&ledger, &event);
                        watched.set(after);
                    }
                    Some(Err(WatchError::Lagged { resume_revision }))
                        if resume_revision == after =>
                    {
                        lags += 1;
                        tokio::task::yield_now().await;
                        break;
                    }
                    Some(Err(WatchError::Stopped)) | None => return,
                    Some(Err(error)) => return self.recorder.fail("watch", error.to_string()),
                }
            }
        }
    }

    /// Checks that events come in order, once, without gaps, and are the same on every node.
    fn follows(&self, after: &mut Revision, event: &WatchEvent) -> Result<(), String> {
        let revision = event.revision;
        if revision != after.next() {
            return Err(format!("revision {revision} came after {after}"));
        }
        *after = revision;
        self.recorder.count(|figures| figures.watched += 1);
        let is_same = self.seen().events.get(&revision).map(|first| first == event);
        match is_same {
            Some(true) => Ok(()),
            Some(false) => Err(format!("revision {revision} has two events")),
            None => {
                self.seen().take(event)?;
                event.changes.iter().try_for_each(|change| self.lost(change))
            }
        }
    }

    /// Checks the state at the revision of an event. If the node has applied more since then, the check is
    /// left out.
    fn judge_change(&self, ledger: &RaftLedger, event: &WatchEvent) {
        if event.changes.is_empty() || event.revision <= self.seen().judged {
            return;
        }
        let found = ledger.read(|state| {
            (state.globals.revision == event.revision).then(|| after(state, &event.changes))
        });
        let Some(found) = found else { return };
        self.seen().judged = event.revision;
        for (oracle, found) in found {
            let revision = event.revision;
            self.recorder.judge(oracle, found.map_err(|why| format!("revision {revision}: {why}")));
        }
    }

    /// Compares the rows built from all changes with the final state.
    pub(super) fn judge_all_changes(&self, state: &State) {
        let seen = self.seen();
        let (at, shadow) = &seen.shadow;
        // Changes that were compacted before any watcher saw them are missing.
        if *at == state.globals.revision {
            self.recorder.judge("watch", make_the_state(shadow, state));
        } else {
            self.recorder.line(format_args!("changes were seen without a gap up to {at}"));
        }
    }

    /// Checks that a `stop` job that was just started runs nowhere else.
    pub(super) fn judge_start(&self, job: &JobId) {
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let runs = |host: &FakeHost| {
            host.runs(job).is_some_and(|spec| spec.on_disconnect == OnDisconnect::Stop)
        };
        let places: Vec<&Name> =
            hosts.iter().filter(|(_, host)| runs(host)).map(|((_, name), _)| name).collect();
        if places.len() > 1 {
            self.recorder.fail("exclusive", format!("{job} starts, and runs on {places:?}"));
        }
    }

    /// Checks that a task which is about to start has not started before.
    pub(super) fn judge_task_start(&self, place: Endpoint, job: &JobId, spec: &JobSpec) {
        self.recorder.line(format_args!("{place} starts {job} {:?}", spec.process.args));
        let found = self.seen().task_starts.add(place, job, spec);
        self.recorder.judge("task once", found);
    }

    /// Checks that a host which control declares lost has no lease left, so that its `stop` jobs have ended.
    fn lost(&self, change: &RowChange) -> Result<(), String> {
        let Key::Host(tenant, host) = &change.key else { return Ok(()) };
        let contact = |row: &Option<Row>| match row {
            Some(Row::Host(row)) => Some(row.contact),
            _ => None,
        };
        let (before, after) = (contact(&change.before), contact(&change.after));
        let (Some(Contact::Connected { .. }), Some(Contact::Lost { .. })) = (before, after) else {
            return Ok(());
        };
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let machine = hosts.get(&(tenant.clone(), host.clone()));
        if let Some(left_ms) = machine.map(FakeHost::lease_left_ms).filter(|left| *left > 0) {
            let detail = format!("{host} was declared lost with {left_ms} ms of its lease left");
            self.recorder.fail("lease", detail);
        }
        Ok(())
    }
}
