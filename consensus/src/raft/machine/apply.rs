//! Applies one entry: decides its commands, stores the changed rows, and tells the readers.
//!
//! An entry changes one fork of the state, which readers get after its last command. A write to a fork copies a path
//! of each tree that it touches, and the commands of the entry share these copies.
//!
//! One command for ten thousand clusters takes longer than an election timeout. So entries for a large state are
//! applied on a thread of their own. For a small state the two switches of threads would cost more than the work.

use super::{ReplicaState, StateMachine, applied};
use crate::{
    StartError, WatchEvent,
    log::{
        entry::{self, AppliedCommand, LogEntry},
        entry_run::EntryRun,
        raft_types::{LogId, Outcomes, RaftEntry, StoredMembership},
    },
    state::{
        panics::{PanicList, PanickedEntry},
        position::Position,
    },
};
use model::State;
use openraft::EntryPayload;
use std::ops::ControlFlow;
use storage::{Failpoint, Fault};
use tokio::sync::{mpsc, oneshot};

/// Other tasks get a turn after this many bytes of commands: a millisecond or two of work.
const TURN_BYTES: usize = 4 << 10;
/// A state with this many hosts, clusters and jobs is large.
const LARGE_ROWS: usize = 1_024;
/// As much as the main thread of a process has.
const STACK_BYTES: usize = 8 << 20;

/// The thread for a large state. It ends when this is dropped.
pub(super) struct ApplyThread(mpsc::Sender<Box<dyn FnOnce() + Send>>);

impl ApplyThread {
    fn start() -> Result<Self, Fault> {
        let (sender, mut queue) = mpsc::channel::<Box<dyn FnOnce() + Send>>(1);
        let thread = std::thread::Builder::new().name("apply".to_owned()).stack_size(STACK_BYTES);
        let started = thread.spawn(move || {
            while let Some(work) = queue.blocking_recv() {
                work();
            }
        });
        started.map_err(|_| stopped("its thread did not start"))?;
        Ok(Self(sender))
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let gone = || stopped("its thread has exited");
        let (answer, answered) = oneshot::channel();
        self.0.send(Box::new(move || drop(answer.send(work())))).await.map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }
}

fn stopped(detail: &str) -> Fault {
    Fault::Stopped { what: "state machine", detail: detail.to_owned() }
}

impl StateMachine {
    pub(super) async fn apply_one(&mut self, entry: RaftEntry) -> Result<Outcomes, Fault> {
        let (id, replica) = (entry.log_id, self.replica.clone());
        self.applied = Some(id);
        let points = replica.store.failpoints();
        let LogEntry::V1 { stamp, feature_level, hash_check: _, commands } = match entry.payload {
            EntryPayload::Blank => {
                return replica.record((id, self.membership.clone()), replica.fork(), Vec::new());
            }
            EntryPayload::Membership(membership) => {
                points.reach(Failpoint::ApplyBeforeMembers);
                self.membership = StoredMembership::new(Some(id), membership);
                return replica.record((id, self.membership.clone()), replica.fork(), Vec::new());
            }
            EntryPayload::Normal(entry) => entry,
        };
        points.reach(Failpoint::ApplyBeforeEntry);
        replica.need_feature_level(feature_level)?;
        let sizes: Vec<usize> = commands.iter().map(|blob| blob.0.len()).collect();
        replica.snapshot_trigger.add_commands(commands.len(), sizes.iter().sum());
        let at = (id, self.membership.clone());
        let was_unsettled = replica.panics.read(|list| list.is_unsettled(id.index));
        if was_unsettled {
            // The state is being rebuilt, and this run decides anew.
            replica.panics.change(|list| drop(list.entries.remove(&id.index))).await?;
        }
        let rejected = replica.panics.read(|list| list.settled_at(id.index));
        let mut run = Box::new(EntryRun::new(replica.fork(), stamp, feature_level, rejected));
        // All commands are decoded before any is applied: an unreadable entry must not change anything.
        if let Some(thread) = self.thread_for_large_state()? {
            let (replica, at) = (replica.clone(), at.clone());
            let work = move || {
                entry::decode(&commands)?.into_iter().for_each(|command| run.apply(command));
                if run.panic.is_some() {
                    return Ok(ControlFlow::Continue(run));
                }
                replica.record(at, run.state, run.steps).map(ControlFlow::Break)
            };
            run = match thread.run(work).await? {
                ControlFlow::Break(outcomes) => return Ok(outcomes),
                ControlFlow::Continue(panicked) => panicked,
            };
        } else {
            let mut since_turn = 0;
            for (command, bytes) in entry::decode(&commands)?.into_iter().zip(sizes) {
                if since_turn >= TURN_BYTES {
                    since_turn = 0;
                    tokio::task::yield_now().await;
                }
                since_turn += bytes;
                run.apply(command);
            }
        }
        let was_acknowledged =
            Some(id.index) <= self.survived && self.membership.nodes().count() == 1;
        if run.panic.is_some() && was_acknowledged && !was_unsettled {
            // No other node can tell that the entry was accepted, as after a power cut that the store has not survived.
            return Err(stopped(&StartError::PanicInReplay { index: id.index }.to_string()));
        }
        replica.note_panic(id.index, &mut run).await?;
        replica.record(at, run.state, run.steps)
    }

    fn thread_for_large_state(&mut self) -> Result<Option<&ApplyThread>, Fault> {
        let rows = |state: &State| state.hosts.len() + state.clusters.len() + state.jobs.len();
        if self.thread.is_none()
            && self.replica.config.apply_thread
            && self.replica.published.read(rows) >= LARGE_ROWS
        {
            self.thread = Some(ApplyThread::start()?);
        }
        Ok(self.thread.as_ref())
    }
}

impl ReplicaState {
    fn fork(&self) -> State {
        self.published.read(State::clone)
    }

    /// Stores which commands have panicked, before anybody sees their rejection.
    async fn note_panic(&self, index: u64, run: &mut EntryRun) -> Result<(), Fault> {
        let Some(panic) = run.panic.take() else { return Ok(()) };
        let (command, revision) = (panic.command.as_str(), panic.revision.0);
        tracing::error!(
            command,
            revision,
            panic = panic.message,
            "rejected a command whose rule has panicked"
        );
        let entry = PanickedEntry { commands: run.rejected.clone(), is_settled: false };
        let add = |list: &mut PanicList| {
            list.entries.insert(index, entry);
            list.last = Some(panic);
        };
        self.panics.change(add).await
    }

    /// Publishes the state after an entry, then stores and announces its commands.
    fn record(
        &self,
        (id, membership): (LogId, StoredMembership),
        mut state: State,
        steps: Vec<AppliedCommand>,
    ) -> Result<Outcomes, Fault> {
        let points = self.store.failpoints();
        state.globals.applied_index = id.index;
        let (globals, hash) = (state.globals.clone(), state.hash());
        let position = Position { applied: Some(id), membership, globals, hash };
        self.published.set(state);
        // Check before storing: a newer build must find the state from before this entry.
        self.need_feature_level(position.globals.feature_level)?;
        points.check(Failpoint::ApplyBeforeStore)?;
        let answers = steps.iter().map(AppliedCommand::outcome).collect();
        let events: Vec<_> = steps.into_iter().map(WatchEvent::from).collect();
        let sizes = self.store.write(&position, &events)?;
        points.reach(Failpoint::ApplyBeforePublish);
        if let Some(applied) = applied(&position) {
            let due = id.index.is_multiple_of(self.config.hash_check_entries);
            let fork = due.then(|| self.fork());
            let rows = events.iter().map(|event| event.changes.len()).sum();
            self.detector(|detector| detector.applied(applied, rows, fork));
        }
        self.published.publish(events.into_iter().zip(sizes).collect());
        self.applied_index.send_replace(Some(id.index));
        self.snapshot_trigger.add_entry();
        Ok(Outcomes(answers))
    }
}
