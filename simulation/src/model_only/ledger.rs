//! The replicated log as control nodes see it. A leader appends, a majority commits, and every node applies
//! the committed entries in its own time. A node that restarts begins at its last snapshot.
//!
//! The log is one list: keeping it consistent is the job of `consensus`, which is not simulated here. What
//! remains of Raft are the effects that others notice: missing answers, proposals that are lost or committed
//! without an answer, deposed leaders, and nodes that lag behind.

use super::{
    event::SimEvent, planning::PlanTarget, settings::EnvironmentBug, simulation::ModelSimulation,
};
use model::{
    Caller, Command, Globals, Key, NodeId, Outcome, RequestId, Row, Stamp, State, Timestamp,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// Simulated time 0, in ms since 1970.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;
/// Applied entries between two snapshots of a node.
const SNAPSHOT_EVERY: usize = 64;
/// A node that is more entries behind than this may get a snapshot instead.
const BEHIND_MAX: usize = 48;

/// The source of a proposal, which gets the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proposer {
    /// A user's request.
    User { request: usize },
    /// A planner, for this tenant or cluster.
    Plan { resource: PlanTarget },
    /// A host that asks for a session.
    Connect { connection: u64 },
    /// Reports of a session.
    Reports { connection: u64, sequence: u64 },
    /// A periodic task of the leader or a node. It needs no answer.
    Background,
}

/// A proposal on its way to the leader.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) via: usize,
    pub(crate) incarnation: u64,
    pub(crate) caller: Caller,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) command: Command,
    pub(crate) origin: Proposer,
}

/// One entry of the log.
#[derive(Clone, Debug)]
pub(crate) struct SimEntry {
    pub(crate) stamp: Stamp,
    pub(crate) command: Arc<Command>,
    pub(crate) ticket: u64,
}

/// A proposer that waits for its answer, and the leader that took the proposal.
#[derive(Clone, Debug)]
pub(crate) struct PendingAnswer {
    pub(crate) via: usize,
    pub(crate) incarnation: u64,
    pub(crate) leader: usize,
    pub(crate) leader_incarnation: u64,
    pub(crate) origin: Proposer,
}

/// The log, its leader and term.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) committed: Vec<SimEntry>,
    pub(crate) pending: VecDeque<SimEntry>,
    pub(crate) leader: Option<usize>,
    pub(crate) term: u64,
    pub(crate) elected_at: u64,
    /// Since when the leader has no majority.
    pub(crate) headless_since: Option<u64>,
    pub(crate) commit_scheduled: bool,
    pub(crate) waiting: BTreeMap<u64, PendingAnswer>,
    pub(crate) next_ticket: u64,
    /// No node starts until a backup is restored.
    pub(crate) is_lost: bool,
    /// The number of entries in the restored backup, and the first revision of the new history.
    pub(crate) restored: Option<(usize, model::Revision)>,
}

impl Log {
    /// Applies the committed entry with this index to the state before it.
    pub(crate) fn replay(&self, index: usize, state: &mut State) -> Outcome {
        let entry = &self.committed[index];
        let outcome = state.apply(&entry.stamp, &entry.command).outcome;
        if let Some((_, revision)) = self.restored.filter(|(entries, _)| *entries == index + 1) {
            state.begin_history(revision);
        }
        outcome
    }
}

/// A node's snapshot on disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) applied: usize,
    pub(crate) globals: Globals,
    pub(crate) rows: Vec<(Key, Row)>,
}

/// A control node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) up: bool,
    pub(crate) incarnation: u64,
    pub(crate) skew_ms: u64,
    /// Extra delay of applying entries, in ms.
    pub(crate) lag_ms: u64,
    pub(crate) state: State,
    pub(crate) applied: usize,
    pub(crate) apply_scheduled: bool,
    pub(crate) snapshot: Snapshot,
    /// A time since which a majority has followed this node's leader. The node has applied the log up to that
    /// time.
    pub(crate) quorum_at: Option<u64>,
    /// The next value of `quorum_at`, and the log index that the node has to apply first.
    pub(crate) confirming: Option<(u64, usize)>,
    /// Time of its last answer to a heartbeat of the leader.
    pub(crate) heard_at: u64,
    /// Time of its last exchange of messages with the leader.
    pub(crate) exchange_at: u64,
    /// Sessions it holds, by host.
    pub(crate) sessions: BTreeMap<usize, super::session::Session>,
    /// Hosts whose session is here by the state, but not in `sessions`: since when, and the session's number.
    pub(crate) orphans: BTreeMap<usize, (u64, u64)>,
    /// The session number of each host, and since when this node has seen it.
    pub(crate) contacts: BTreeMap<usize, (u64, u64)>,
    /// Plans without an answer.
    pub(crate) plans: BTreeMap<PlanTarget, super::planning::PendingPlan>,
    pub(crate) planned_at: u64,
    /// Log index of the state that the planners saw last.
    pub(crate) planned: usize,
}

impl Node {
    pub(crate) fn new(number: usize, skew_ms: u64) -> Self {
        Self {
            id: NodeId(number as u64 + 1),
            up: true,
            incarnation: 1,
            skew_ms,
            lag_ms: 0,
            state: State::default(),
            applied: 0,
            apply_scheduled: false,
            snapshot: Snapshot::default(),
            quorum_at: None,
            confirming: None,
            heard_at: 0,
            exchange_at: 0,
            sessions: BTreeMap::new(),
            orphans: BTreeMap::new(),
            contacts: BTreeMap::new(),
            plans: BTreeMap::new(),
            planned_at: 0,
            planned: usize::MAX,
        }
    }

    /// Its wall clock.
    pub(crate) fn wall(&self, now: u64) -> Timestamp {
        Timestamp(EPOCH_MS + now + self.skew_ms)
    }
}

impl ModelSimulation {
    /// Sends a command to the leader.
    pub(crate) fn propose(&mut self, via: usize, proposal: (Caller, Command), origin: Proposer) {
        self.propose_named(via, proposal, None, origin);
    }

    /// Sends a command with a request id to the leader.
    pub(crate) fn propose_named(
        &mut self,
        via: usize,
        (caller, command): (Caller, Command),
        request_id: Option<RequestId>,
        origin: Proposer,
    ) {
        let incarnation = self.nodes[via].incarnation;
        let proposal = Proposal { via, incarnation, caller, request_id, command, origin };
        let messages = self.settings.faults.messages && !self.healing;
        // Reports are never lost here: a session does not propose them again.
        let lossy = !matches!(proposal.command, Command::ReportJobs { .. });
        if messages && lossy && self.rng.permille(10) {
            return;
        }
        if messages && self.rng.permille(10) {
            let at = self.now + self.rng.range(1, 3_000);
            let again = Proposal { origin: Proposer::Background, ..proposal.clone() };
            self.at(at, SimEvent::Propose(Box::new(again)));
        }
        let slow = if messages && self.rng.permille(20) { 2_000 } else { 20 };
        let at = self.now + self.rng.range(1, slow);
        self.at(at, SimEvent::Propose(Box::new(proposal)));
    }

    /// The leader takes a proposal, if there is a leader that can be reached.
    pub(crate) fn take_proposal(&mut self, proposal: Proposal) {
        let Some(leader) = self.log.leader.filter(|leader| self.nodes[*leader].up) else { return };
        if !self.network.calls(proposal.via, leader) {
            return;
        }
        let ticket = self.log.next_ticket;
        self.log.next_ticket += 1;
        let node = &self.nodes[leader];
        let stamp = Stamp {
            time: node.wall(self.now),
            feature_level: node.state.globals.feature_level,
            caller: proposal.caller,
            request_id: proposal.request_id,
        };
        self.log.waiting.insert(
            ticket,
            PendingAnswer {
                via: proposal.via,
                incarnation: proposal.incarnation,
                leader,
                leader_incarnation: node.incarnation,
                origin: proposal.origin,
            },
        );
        if self.settings.plant == Some(EnvironmentBug::AnswerBeforeCommit) {
            let outcome = node.state.clone().apply(&stamp, &proposal.command).outcome;
            self.at(self.now + 1, SimEvent::Answer { ticket, outcome: Box::new(outcome) });
        }
        let command = Arc::new(self.in_steps(leader, proposal.command));
        self.log.pending.push_back(SimEntry { stamp, command, ticket });
        self.schedule_commit();
    }

    pub(crate) fn schedule_commit(&mut self) {
        if !self.log.commit_scheduled && !self.log.pending.is_empty() {
            self.log.commit_scheduled = true;
            let at = self.now + self.rng.range(2, 25);
            self.at(at, SimEvent::Commit { term: self.log.term });
        }
    }

    /// Commits the leader's queue, if a majority can hold it.
    pub(crate) fn commit(&mut self, term: u64) {
        if term != self.log.term {
            return;
        }
        self.log.commit_scheduled = false;
        let Some(leader) = self.log.leader else { return };
        if !self.nodes[leader].up || !self.has_majority(leader) {
            self.log.commit_scheduled = true;
            self.at(self.now + 200, SimEvent::Commit { term });
            return;
        }
        self.log.committed.extend(self.log.pending.drain(..));
        self.schedule_applies(leader);
    }

    /// Schedules the applying of new entries on every node that hears the leader.
    pub(crate) fn schedule_applies(&mut self, leader: usize) {
        for node in 0..self.nodes.len() {
            let behind = self.nodes[node].applied < self.log.committed.len();
            let hears = self.nodes[node].up && self.network.calls(leader, node);
            if behind && hears && !self.nodes[node].apply_scheduled {
                self.nodes[node].apply_scheduled = true;
                let usual = if node == leader { 5 } else { 60 };
                let at = self.now + self.rng.range(1, usual) + self.nodes[node].lag_ms;
                let incarnation = self.nodes[node].incarnation;
                self.at(at, SimEvent::Apply { node, incarnation });
            }
        }
    }

    /// Applies committed entries on a node, or installs a snapshot when the node is far behind.
    pub(crate) fn apply(&mut self, node: usize, incarnation: u64) {
        if !self.nodes[node].up || self.nodes[node].incarnation != incarnation {
            return;
        }
        self.nodes[node].apply_scheduled = false;
        let behind = self.log.committed.len() - self.nodes[node].applied;
        if behind > BEHIND_MAX && self.install_snapshot(node) {
            return;
        }
        // A backlog is applied in several parts, with other events in between.
        let piece = if behind > 8 { 1 + self.rng.index(behind) } else { behind };
        let mut touched = BTreeSet::new();
        for _ in 0..piece {
            self.apply_one(node, &mut touched);
            if self.violation.is_some() {
                return;
            }
        }
        if self.nodes[node].applied - self.nodes[node].snapshot.applied >= SNAPSHOT_EVERY {
            let Node { state, applied, snapshot, .. } = &mut self.nodes[node];
            let (globals, rows) = (state.globals.clone(), state.rows().collect());
            *snapshot = Snapshot { applied: *applied, globals, rows };
        }
        self.after_applying(node, &touched);
        if piece < behind {
            self.nodes[node].apply_scheduled = true;
            let at = self.now + self.rng.range(1, 40);
            self.at(at, SimEvent::Apply { node, incarnation });
        }
    }

    fn apply_one(&mut self, node: usize, touched: &mut BTreeSet<usize>) {
        let index = self.nodes[node].applied;
        let entry = self.log.committed[index].clone();
        let mut stamp = entry.stamp;
        if self.settings.plant == Some(EnvironmentBug::ReadClock) && node == 1 {
            stamp.time = self.nodes[node].wall(self.now);
        }
        let replica = &mut self.nodes[node];
        let applied = replica.state.apply(&stamp, &entry.command);
        replica.applied += 1;
        for change in &applied.changes {
            hosts_of(&change.key, &change.before, &change.after, &self.host_numbers, touched);
        }
        tracing_line(&mut self.trace, self.now, (node, index), (&entry.command, &applied.outcome));
        for event in applied.events.iter().filter(|_| index == self.oracles.entries()) {
            self.trace.line(self.now, || format!("entry {index}: {event}"));
        }
        self.check_applied(node, index, self.nodes[node].state.hash(), &applied);
        let waits = self.log.waiting.get(&entry.ticket);
        if waits.is_some_and(|waiting| {
            waiting.leader == node && waiting.leader_incarnation == self.nodes[node].incarnation
        }) {
            let at = self.now + self.rng.range(1, 10);
            let outcome = Box::new(applied.outcome);
            self.at(at, SimEvent::Answer { ticket: entry.ticket, outcome });
        }
    }

    /// Delivers the answer to the proposer, if both nodes still run.
    pub(crate) fn answer(&mut self, ticket: u64, outcome: Outcome) {
        let Some(waiting) = self.log.waiting.remove(&ticket) else { return };
        let via = &self.nodes[waiting.via];
        let there = via.up && via.incarnation == waiting.incarnation;
        let lost = self.settings.faults.messages && !self.healing && self.rng.permille(10);
        if !there || lost || !self.network.calls(waiting.via, waiting.leader) {
            return;
        }
        match waiting.origin {
            Proposer::User { request } => self.user_answered(request, outcome),
            Proposer::Plan { resource } => self.plan_answered(waiting.via, &resource),
            Proposer::Connect { connection } => {
                self.connect_answered(waiting.via, connection, &outcome);
            }
            Proposer::Reports { connection, sequence } => {
                self.reports_answered(waiting.via, connection, sequence);
            }
            Proposer::Background => {}
        }
    }
}

fn tracing_line(
    trace: &mut crate::trace::Trace,
    now: u64,
    (node, index): (usize, usize),
    (command, outcome): (&Command, &Outcome),
) {
    trace.line(now, || {
        let answer = match &outcome.result {
            Ok(reply) => format!("{reply:?}"),
            Err(rejection) => rejection.code.clone(),
        };
        format!("node {node} applies {index} {command:?} -> {answer}")
    });
}

/// Adds the hosts whose orders may change with this row.
fn hosts_of(
    key: &Key,
    before: &Option<Row>,
    after: &Option<Row>,
    numbers: &BTreeMap<(model::Name, model::Name), usize>,
    touched: &mut BTreeSet<usize>,
) {
    match key {
        Key::Host(tenant, host) => {
            touched.extend(numbers.get(&(tenant.clone(), host.clone())));
        }
        Key::Job(key) => {
            for row in [before, after].into_iter().flatten() {
                let Row::Job(job) = row else { continue };
                let hosts = job.placements.iter().map(|placement| placement.host.clone());
                let hosts = hosts.map(|host| (key.tenant.clone(), host));
                touched.extend(hosts.filter_map(|at| numbers.get(&at)));
            }
        }
        _ => {}
    }
}
