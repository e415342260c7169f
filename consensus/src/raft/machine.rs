//! Raft's state machine: applies committed entries to state and journal, and produces events and
//! outcomes.
//!
//! Every node does the same here, in the same order, with the same bytes. Any fault stops the
//! replica: it is returned to openraft, which ends. An entry or snapshot with a feature level
//! unknown to this build stops it too. At fixed log indexes [`DivergenceDetector`] gets the hash of
//! the state.

mod apply;

use crate::{
    LedgerConfig, StopReason,
    divergence::{AppliedState, DivergenceDetector},
    ledger::publish::PublishedState,
    log::raft_types::{LogId, RaftTypes, SnapshotMeta, StoredMembership},
    snapshot::{
        self, SnapshotContent, SnapshotStore, StoredSnapshot,
        panic_file::PanicFile,
        trigger::{self, SnapshotTrigger},
    },
    state::{panics::PanicList, position::Position, state_store::StateStore},
};
use futures::{Stream, TryStreamExt, future::BoxFuture};
use model::{NodeId, PlantedBug, State};
use openraft::{
    OptionalSend, RaftSnapshotBuilder, Snapshot,
    alias::SnapshotOf,
    storage::{EntryResponder, RaftStateMachine},
};
use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock},
};
use storage::{
    Disk, Failpoint, Fault,
    log::{Log, LogStatus},
};
use tokio::{sync::watch, time::Instant};

/// [`Log`] without its type parameter.
pub(crate) trait LogFiles: Send + Sync + 'static {
    /// Waits until everything written so far is durable.
    fn flush(&self) -> BoxFuture<'_, Result<(), Fault>>;
    /// Figures of the log's files.
    fn status(&self) -> LogStatus;
    /// The newest entry that no longer fits if the entries up to `last` may have `bytes_max` bytes;
    /// `None` if all fit.
    fn last_beyond(&self, last: u64, bytes_max: u64) -> Option<u64>;
    /// Bytes of the entries from `first` to `last`.
    fn bytes_of(&self, first: u64, last: u64) -> u64;
}

impl<D: Disk> LogFiles for Log<D> {
    fn flush(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(Log::flush(self))
    }

    fn status(&self) -> LogStatus {
        Log::status(self)
    }

    fn last_beyond(&self, last: u64, bytes_max: u64) -> Option<u64> {
        let first = self.first_within(last, bytes_max);
        first.checked_sub(1).filter(|beyond| *beyond >= self.first_index())
    }

    fn bytes_of(&self, first: u64, last: u64) -> u64 {
        Log::bytes_of(self, first, last)
    }
}

/// The part of the state machine that the rest of the ledger uses.
pub(crate) struct ReplicaState {
    pub(crate) config: Arc<LedgerConfig>,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) store: StateStore,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) panics: PanicFile,
    /// Log index of the newest applied entry.
    pub(crate) applied_index: watch::Sender<Option<u64>>,
    /// The log files below Raft.
    pub(crate) log: Arc<dyn LogFiles>,
    /// Log index of the state that the start read from the store or a snapshot.
    pub(crate) restored_index: OnceLock<u64>,
    detector: Mutex<DivergenceDetector>,
    /// The reason why this replica stopped, if openraft only knows that it did.
    halt: Mutex<Option<StopReason>>,
    pub(crate) snapshot_trigger: SnapshotTrigger,
}

impl ReplicaState {
    pub(crate) fn new(
        (me, config): (NodeId, Arc<LedgerConfig>),
        published: Arc<PublishedState>,
        store: StateStore,
        (snapshots, log): (Arc<dyn SnapshotStore>, Arc<dyn LogFiles>),
        panics: PanicList,
    ) -> Arc<Self> {
        Arc::new(Self {
            panics: PanicFile::new(panics, snapshots.clone()),
            log,
            config,
            published,
            store,
            snapshots,
            applied_index: watch::Sender::new(None),
            restored_index: OnceLock::new(),
            detector: Mutex::new(DivergenceDetector::new(me)),
            halt: Mutex::default(),
            snapshot_trigger: SnapshotTrigger::default(),
        })
    }

    /// Counts the entries that the loaded state has beyond the newest snapshot. Entries that are
    /// applied again add to that. Otherwise a node that restarts often would never make a snapshot,
    /// and keep its whole log.
    pub(crate) async fn count_since(&self, snapshot: Option<LogId>, found: &Position) {
        let (first, next) = (next_after(snapshot), next_after(found.applied));
        let bytes = next.checked_sub(1).map_or(0, |last| self.log.bytes_of(first, last));
        // Each command has a revision. If the snapshot's revision is unreadable, a new snapshot is
        // soon due.
        let covered = snapshot::newest_revision(&*self.snapshots).await.unwrap_or_default();
        let commands = found.globals.revision.0.saturating_sub(covered.0);
        self.snapshot_trigger.set((next.saturating_sub(first), commands, bytes));
        if self.store.is_journal_only() {
            self.restored_index.get_or_init(|| first.saturating_sub(1));
        }
    }

    /// Whether a checkpoint is due because the store lacks the state: a start would take too long,
    /// or one damaged snapshot would lose purged entries, as after a restore or a received snapshot.
    /// The migration to such a store needs one too.
    pub(crate) fn start_needs_snapshot(&self, is_quiet: bool) -> bool {
        if !self.store.is_journal_only() {
            return !self.published.read(|state| state.is_before(model::FEATURE_LEVEL_MIN));
        }
        let worth =
            trigger::rows_worth_a_snapshot(self.published.read(State::rows_count), is_quiet);
        let is_slow = self.store.rows_to_replay() >= worth.min(self.config.snapshot_every_rows);
        let purged = self.log.status().first.checked_sub(1);
        let has_no_spare = self.snapshots.covered_twice() < purged;
        has_no_spare || (is_slow && !self.snapshot_trigger.rests())
    }

    /// The feature level below which this node serves nobody.
    pub(crate) fn minimum_level(&self) -> u32 {
        model::FEATURE_LEVEL_MIN.min(self.config.feature_level_max)
    }

    /// Whether the level has yet to rise to the minimum. A new control plane first needs the row of a node for that.
    pub(crate) fn is_below_minimum(&self) -> bool {
        self.published
            .read(|state| state.is_before(self.minimum_level()) && !state.nodes.is_empty())
    }

    pub(crate) fn detector<R>(&self, f: impl FnOnce(&mut DivergenceDetector) -> R) -> R {
        let (answer, gone) = {
            let mut detector = storage::lock(&self.detector);
            (f(&mut detector), detector.take_released())
        };
        gone.into_iter().for_each(|fork| self.snapshots.drop_in_background(fork));
        answer
    }

    /// The reason why this replica stopped, if it knows one.
    pub(crate) fn halt_reason(&self) -> Option<StopReason> {
        storage::lock(&self.halt).clone()
    }

    /// Rejects a feature level that this build does not know: it could not decide as the others do.
    fn need_feature_level(&self, level: u32) -> Result<(), Fault> {
        let known = self.config.feature_level_max;
        if level <= known {
            return Ok(());
        }
        let reason = StopReason::FeatureLevelUnknown { level, known };
        *storage::lock(&self.halt) = Some(reason);
        let (what, path) = ("rules of a log entry", PathBuf::new());
        Err(Fault::Version { what, path, found: level, known })
    }
}

fn next_after(last: Option<LogId>) -> u64 {
    last.map_or(0, |id| id.index + 1)
}

/// The state machine. openraft owns it; the ledger uses its [`ReplicaState`].
pub(crate) struct StateMachine {
    replica: Arc<ReplicaState>,
    applied: Option<LogId>,
    membership: StoredMembership,
    thread: Option<apply::ApplyThread>,
    /// The entries up to this log index were applied before the start, if their leader was the only member.
    survived: Option<u64>,
}

impl StateMachine {
    pub(crate) fn new(replica: Arc<ReplicaState>, position: Position) -> Self {
        let found = position.applied.map(|id| id.index);
        replica.applied_index.send_replace(found);
        if let Some(index) = found {
            replica.restored_index.get_or_init(|| index);
        }
        replica.detector(|detector| detector.replaced(applied(&position)));
        let Position { applied, membership, .. } = position;
        Self { replica, applied, membership, thread: None, survived: None }
    }

    pub(crate) fn with_survived(self, survived: Option<u64>) -> Self {
        Self { survived, ..self }
    }

    fn position(&self, state: &State) -> Position {
        Position {
            applied: self.applied,
            membership: self.membership.clone(),
            globals: state.globals.clone(),
            hash: state.hash(),
        }
    }
}

/// The index, revision and hash of a position, for the [`DivergenceDetector`].
fn applied(position: &Position) -> Option<AppliedState> {
    let Position { applied, globals, hash, .. } = position;
    Some(AppliedState { index: applied.as_ref()?.index, revision: globals.revision, hash: *hash })
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let answers = self.apply_one(entry).await.inspect_err(|fault| {
                tracing::error!(%fault, "cannot apply an entry: this replica stops");
            })?;
            self.replica.store.failpoints().pass(Failpoint::ApplyBeforeAnswer).await;
            if let Some(responder) = responder {
                responder.send(answers);
            }
            // A long run of entries must not delay heartbeats on the same thread.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        let state = self.replica.published.read(State::clone);
        let position = self.position(&state);
        self.replica.snapshot_trigger.set((0, 0, 0));
        self.replica.store.set_rows_to_replay(0);
        StateSnapshotBuilder { replica: self.replica.clone(), state, position }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> Result<(), io::Error> {
        let (snapshots, points) = (&self.replica.snapshots, self.replica.store.failpoints());
        let is_received = matches!(content, SnapshotContent::Received(_));
        let stored = match content {
            SnapshotContent::Stored(place, stored) if Arc::ptr_eq(&place, snapshots) => stored,
            SnapshotContent::Stored(place, stored) => {
                let stored = snapshot::copy(&*place, &stored, &**snapshots).await?;
                snapshots.finished(stored.clone()).await?;
                stored
            }
            SnapshotContent::Received(writer) => {
                points.attempt(Failpoint::InstallBeforeFlush).await?;
                // The log may have been truncated for this snapshot. If only the snapshot became
                // durable, the two would contradict each other at the next start.
                self.replica.log.flush().await?;
                points.attempt(Failpoint::InstallBeforeSave).await?;
                let stored = writer.finish().await?;
                points.attempt(Failpoint::InstallAfterSave).await?;
                snapshots.finished(stored.clone()).await?;
                stored
            }
        };
        points.attempt(Failpoint::InstallBeforeOpen).await?;
        let (position, state) = match snapshot::read_installed(&**snapshots, &stored, meta).await {
            // Its checksums are right, so every start would accept it.
            Err(fault) if fault.is_corrupt() => {
                snapshots.set_aside(&stored).await?;
                return Err(fault.into());
            }
            read => read?,
        };
        self.replica.need_feature_level(position.globals.feature_level)?;
        points.attempt(Failpoint::InstallAfterOpen).await?;
        if let Some(last) = position.applied.filter(|_| is_received) {
            self.replica.panics.change(|list| list.forget_up_to(last.index)).await?;
        }
        self.replica.store.replace(&position).await?;
        points.pass(Failpoint::InstallAfter).await;
        let applied = applied(&position);
        self.applied = position.applied;
        self.membership = position.membership;
        tracing::info!(revision = %position.globals.revision, "installed a snapshot");
        if !PlantedBug::InstallStaleSnapshot.is_planted() {
            snapshots.drop_in_background(self.replica.published.reset(state));
        }
        self.replica.detector(|detector| detector.replaced(applied));
        self.replica.applied_index.send_replace(self.applied.map(|id| id.index));
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<RaftTypes, SnapshotContent>>, io::Error> {
        let current = self.replica.snapshots.current().await?;
        let snapshot = |stored: StoredSnapshot| Snapshot {
            meta: stored.meta.clone(),
            snapshot: SnapshotContent::Stored(self.replica.snapshots.clone(), stored),
        };
        Ok(current.map(snapshot))
    }
}

/// Writes a snapshot from a copy of the state, while the node goes on applying entries.
pub(crate) struct StateSnapshotBuilder {
    replica: Arc<ReplicaState>,
    state: State,
    position: Position,
}

impl Drop for StateSnapshotBuilder {
    fn drop(&mut self) {
        self.replica.snapshots.drop_in_background(std::mem::take(&mut self.state));
    }
}

impl RaftSnapshotBuilder<RaftTypes> for StateSnapshotBuilder {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(
        &mut self,
    ) -> Result<SnapshotOf<RaftTypes, SnapshotContent>, io::Error> {
        let began = Instant::now();
        let points = self.replica.store.failpoints();
        points.attempt(Failpoint::BuildBefore).await?;
        // This node may apply an entry that is durable only on a majority of other nodes. If the
        // snapshot became durable first, an old end of the log could return after a crash, and
        // contradict the snapshot.
        self.replica.log.flush().await?;
        // Raft purges the log after a snapshot, and a store that is behind it loses its journal. So
        // the store must be durable first, then the snapshot.
        self.replica.store.sync().await?;
        let meta = SnapshotMeta {
            last_log_id: self.position.applied,
            last_membership: self.position.membership.clone(),
        };
        let writer = self.replica.snapshots.create(&meta).await?;
        let stored = snapshot::write(writer, &self.position, &self.state).await?;
        self.replica.snapshots.finished(stored.clone()).await?;
        self.replica.store.migrate_after_snapshot(&self.position).await?;
        self.replica.snapshot_trigger.rest(began.elapsed());
        points.pass(Failpoint::BuildAfter).await;
        tracing::info!(revision = %self.position.globals.revision, "created a snapshot");
        let place = self.replica.snapshots.clone();
        Ok(Snapshot { meta, snapshot: SnapshotContent::Stored(place, stored) })
    }
}
