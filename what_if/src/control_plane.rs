//! The control nodes: which are up, which one leads, and how commands are committed.
//!
//! All replicas decide alike, so one state is enough. The log is reduced to its visible effects: a
//! proposal takes some time, and waits while there is no leader. Without a majority there is no
//! leader.

use super::{
    engine::{Engine, Event},
    planning::PlannedResource,
};
use model::{
    ApplyResult, Caller, Command, JobKey, Key, Name, NodeId, Outcome, Row, RowChange, Stamp, State,
};
use std::collections::{BTreeMap, BTreeSet};

/// Time without contact after which the leader marks a node as dead, in ms.
const NODE_LOST_MS: u64 = 5_000;
/// Duration of an election, in ms.
const ELECTION_MS: (u64, u64) = (400, 1_500);
/// Time from a proposal to its answer, in ms.
const COMMIT_MS: (u64, u64) = (4, 30);

/// The sender of a proposal, which gets the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProposalOrigin {
    /// The sender does not need the answer.
    NoReply,
    /// A planner.
    Plan(PlannedResource),
    /// A host that asks for a session.
    Connect { host: usize, incarnation: u64, node: usize },
    /// A host that sends reports.
    Reports { host: usize, session: u64 },
    /// A user's change, by its number in the plan.
    Change(usize),
}

/// A proposal that is not committed yet.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    caller: Caller,
    command: Command,
    origin: ProposalOrigin,
}

/// A control node.
#[derive(Debug)]
pub(super) struct SimulatedNode {
    pub(super) id: NodeId,
    /// Number of planned outages that keep it down.
    pub(super) outages: u32,
    pub(super) up: bool,
    /// It was marked as dead when the run began, and stays down.
    pub(super) absent: bool,
    /// Whether its process died, and with it the memory of its sessions.
    pub(super) died: bool,
    /// Time since which it has not heard of its hosts: the time it went down or restarted. 0 if it
    /// knows them all.
    pub(super) silent_from: u64,
    /// Error of its wall clock, in ms.
    pub(super) clock_ms: i64,
}

/// All control nodes.
#[derive(Debug, Default)]
pub(super) struct ControlPlane {
    pub(super) nodes: Vec<SimulatedNode>,
    pub(super) leader: Option<usize>,
    term: u64,
    /// Start of the current leadership.
    pub(super) led_since: u64,
    waiting: Vec<Proposal>,
    /// Faults that wait for a leader.
    pub(super) waiting_for_leader: Vec<usize>,
    pub(super) elections: u64,
    /// Extra delay of messages between nodes in ms, by fault.
    pub(super) slow: BTreeMap<usize, u64>,
    /// Time without a leader in past elections, in ms.
    leaderless_ms: u64,
    leaderless_since: Option<u64>,
}

impl ControlPlane {
    pub(super) fn of(state: &State) -> Self {
        let node = |(id, row): (&NodeId, &model::ControlNode)| SimulatedNode {
            id: *id,
            outages: u32::from(!row.alive),
            up: row.alive,
            absent: !row.alive,
            died: false,
            silent_from: 0,
            clock_ms: 0,
        };
        let mut control = Self { nodes: state.nodes.iter().map(node).collect(), ..Self::default() };
        if control.has_majority() {
            control.leader = control.nodes.iter().position(|node| node.up);
        } else {
            control.leaderless_since = Some(0);
        }
        control
    }

    fn has_majority(&self) -> bool {
        2 * self.nodes.iter().filter(|node| node.up).count() > self.nodes.len()
    }

    /// Returns the time without a leader, in ms.
    pub(super) fn leaderless_ms(&self, now: u64) -> u64 {
        self.leaderless_ms + self.leaderless_since.map_or(0, |since| now - since)
    }

    /// Returns the index of a node.
    pub(super) fn place(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }
}

impl Engine {
    /// Takes a node down.
    pub(super) fn node_down(&mut self, node: usize) {
        let control = &mut self.control.nodes[node];
        control.outages += 1;
        if std::mem::replace(&mut control.up, false) {
            control.silent_from = self.now;
        }
        let id = control.id;
        self.trace.line(self.now, || format!("node {id} goes down"));
        self.nodes_changed();
    }

    /// Ends one outage of a node.
    pub(super) fn node_back(&mut self, node: usize) {
        let control = &mut self.control.nodes[node];
        control.outages = control.outages.saturating_sub(1);
        control.up = control.outages == 0;
        let (id, up) = (control.id, control.up);
        if up {
            // A node that was only cut off still knows when each host renewed last.
            control.silent_from = if std::mem::take(&mut control.died) { self.now } else { 0 };
            self.trace.line(self.now, || format!("node {id} is back"));
            self.nodes_changed();
            self.start_planners();
        }
    }

    /// Updates leadership, sessions and marks after a node went up or down.
    pub(super) fn nodes_changed(&mut self) {
        let now = self.now;
        let control = &mut self.control;
        let led = control.leader.is_some_and(|leader| control.nodes[leader].up);
        if control.leader.is_some() && !(led && control.has_majority()) {
            control.leader = None;
            control.term += 1;
            control.leaderless_since = Some(now);
            self.trace.line(now, || "no leader".to_owned());
        }
        if self.control.leader.is_none() && self.control.has_majority() {
            let term = self.control.term;
            let at = now + self.rng.range(ELECTION_MS.0, ELECTION_MS.1);
            self.schedule(at, Event::Elect { term });
        }
        self.schedule(now + NODE_LOST_MS, Event::Mark);
        self.update_all_renewals();
    }

    /// Elects a leader.
    pub(super) fn elect(&mut self, term: u64) {
        let now = self.now;
        let control = &mut self.control;
        if control.term != term || control.leader.is_some() || !control.has_majority() {
            return;
        }
        let able: Vec<usize> = (0..control.nodes.len()).filter(|n| control.nodes[*n].up).collect();
        control.leader = self.rng.pick(&able).copied();
        control.led_since = now;
        control.elections += 1;
        if let Some(since) = control.leaderless_since.take() {
            control.leaderless_ms += now - since;
        }
        if let Some(id) = control.leader.map(|leader| control.nodes[leader].id) {
            self.trace.line(now, || format!("node {id} leads"));
        }
        for Proposal { caller, command, origin } in std::mem::take(&mut self.control.waiting) {
            self.propose(caller, command, origin);
        }
        self.schedule(now + NODE_LOST_MS, Event::Mark);
        self.wake_all();
        self.update_all_renewals();
        for number in std::mem::take(&mut self.control.waiting_for_leader) {
            self.schedule(now, Event::Begin(number));
        }
    }

    /// Marks nodes as alive or dead, as the leader does.
    pub(super) fn mark_nodes(&mut self) {
        if self.control.leader.is_none() {
            return;
        }
        for node in 0..self.control.nodes.len() {
            let (id, alive) = (self.control.nodes[node].id, self.control.nodes[node].up);
            if self.state.nodes.get(&id).is_some_and(|row| row.alive != alive) {
                self.propose_without_reply(Caller::System, Command::MarkNode { id, alive });
            }
        }
    }

    /// Sends a command to the leader. Without a leader the command waits.
    pub(super) fn propose(&mut self, caller: Caller, command: Command, origin: ProposalOrigin) {
        self.propose_delayed(0, caller, command, origin);
    }

    /// Like [`Engine::propose`], for a sender whose messages are delayed by `late_ms`.
    pub(super) fn propose_delayed(
        &mut self,
        late_ms: u64,
        caller: Caller,
        command: Command,
        origin: ProposalOrigin,
    ) {
        let proposal = Proposal { caller, command, origin };
        match self.control.leader {
            None => self.control.waiting.push(proposal),
            Some(_) => {
                let term = self.control.term;
                let slow = self.control.slow.values().copied().max().unwrap_or(0);
                let took = self.rng.range(COMMIT_MS.0, COMMIT_MS.1) + 2 * slow;
                let at = self.now + late_ms + took;
                self.schedule(at, Event::Commit { term, proposal: Box::new(proposal) });
            }
        }
    }

    /// Applies a command that a majority has stored.
    pub(super) fn commit(&mut self, term: u64, proposal: Proposal) {
        let Proposal { caller, command, origin } = proposal;
        if term != self.control.term || self.control.leader.is_none() {
            // The leader failed before it answered, so the command is proposed again.
            return self.propose(caller, command, origin);
        }
        if let Command::LoseHost { tenant, host, .. } = &command
            && let Some(host) = self.numbers.get(&(tenant.clone(), host.clone()))
            && self.hosts[*host].renewing
        {
            return;
        }
        let (time, feature_level) = (self.wall(), self.state.globals.feature_level);
        let stamp = Stamp { time, feature_level, caller, request_id: None };
        let applied = self.state.apply(&stamp, &command);
        self.trace_applied(&applied);
        self.notify_affected(&applied);
        self.deliver_reply(origin, applied.outcome);
    }

    /// Traces the events of a command, or its rejection.
    fn trace_applied(&mut self, applied: &ApplyResult) {
        let now = self.now;
        for event in &applied.events {
            self.trace.line(now, || event.to_string());
        }
        if let Err(rejected) = &applied.outcome.result {
            self.trace.line(now, || format!("rejected: {}: {}", rejected.code, rejected.message));
        }
    }

    fn deliver_reply(&mut self, origin: ProposalOrigin, outcome: Outcome) {
        match origin {
            ProposalOrigin::NoReply => {}
            ProposalOrigin::Plan(resource) => self.plan_answered(&resource),
            ProposalOrigin::Connect { host, incarnation, node } => {
                self.connected(host, (incarnation, node), &outcome);
            }
            ProposalOrigin::Reports { host, session } => match self.hosts[host].slow_ms() {
                0 => self.reports_taken(host, session),
                slow => self.schedule(self.now + slow, Event::Taken { host, session }),
            },
            ProposalOrigin::Change(number) => self.change_answered(number, outcome),
        }
    }

    /// Wakes the planners and hosts that a change affects.
    fn notify_affected(&mut self, applied: &ApplyResult) {
        self.measure.happened(applied);
        let mut hosts = BTreeSet::new();
        let mut tenants = BTreeSet::new();
        for RowChange { key, before, after } in &applied.changes {
            match key {
                Key::Host(tenant, host) => {
                    hosts.insert((tenant.clone(), host.clone()));
                    let cluster = self.state.cluster_of(tenant, host).cloned();
                    self.wake(tenant, cluster);
                    tenants.insert(tenant.clone());
                }
                Key::Job(key) => {
                    hosts.extend(placed_on(key, before).chain(placed_on(key, after)));
                    self.wake(&key.tenant, Some(key.cluster.clone()));
                    self.measure.job_changed(self.now, key, self.state.jobs.get(key));
                    tenants.insert(key.tenant.clone());
                }
                Key::Cluster(tenant, cluster) | Key::DeploymentCluster(tenant, _, cluster) => {
                    self.wake(tenant, Some(cluster.clone()));
                    tenants.insert(tenant.clone());
                }
                Key::Deployment(tenant, name) => {
                    let row = self.state.deployment(tenant, name);
                    self.measure.deployment_changed(self.now, (tenant, name), row);
                    tenants.insert(tenant.clone());
                }
                Key::Tenant(tenant) | Key::Package(tenant, ..) => {
                    tenants.insert(tenant.clone());
                }
                Key::Node(_) => self.wake_all(),
                Key::Image(..)
                | Key::Binding(..)
                | Key::Token(_)
                | Key::Provider(_)
                | Key::Tombstone(..)
                | Key::Request(_)
                | Key::RemovedNode(_)
                | Key::Frozen(..)
                | Key::Alert(_)
                | Key::Delivery(..)
                | Key::Sync(..)
                | Key::Backup(_)
                | Key::ClusterList(..)
                | Key::Volume(_)
                | Key::Task(_)
                | Key::TaskRun(..)
                | Key::Object(..)
                | Key::Content(..)
                | Key::Release(_)
                | Key::Run(_) => {}
            }
        }
        for tenant in tenants {
            self.wake(&tenant, None);
            self.schedule_due(&tenant);
        }
        let numbers: Vec<usize> =
            hosts.iter().filter_map(|at| self.numbers.get(at)).copied().collect();
        for host in numbers {
            self.send_orders(host);
            self.update_renewal(host);
        }
    }
}

/// Returns the hosts with a copy of the job.
fn placed_on<'a>(key: &'a JobKey, row: &'a Option<Row>) -> impl Iterator<Item = (Name, Name)> + 'a {
    let job = match row {
        Some(Row::Job(job)) => Some(job),
        _ => None,
    };
    job.into_iter()
        .flat_map(|job| &job.placements)
        .map(|copy| (key.tenant.clone(), copy.host.clone()))
}
