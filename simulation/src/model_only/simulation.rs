//! The model simulation: its state, the queue of events, and the event loop.

use super::{
    edge_host::{EdgeHost, capacity_of},
    event::{QueuedEvent, SimEvent},
    ledger::{Log, Node},
    network::Network,
    settings::{EnvironmentBug, ModelSettings},
    workload::Users,
};
use crate::{
    machine::SimulatedMachine,
    names::name,
    oracle::{Oracles, Violation},
    rng::Rng,
    trace::Trace,
};
use model::{DriverKind, Name};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Stats {
    /// Events.
    pub events: u64,
    /// Entries of the log.
    pub entries: u64,
    /// Log entries whose command was rejected.
    pub refused: u64,
    /// Job starts.
    pub starts: u64,
    /// Faults.
    pub faults: u64,
    /// Hosts that were declared lost.
    pub losses: u64,
    /// Copies that were evicted from lost hosts.
    pub evictions: u64,
    /// Elected leaders.
    pub terms: u64,
    /// Acknowledged user requests.
    pub acknowledged: u64,
    /// Simulated time from the last fault to convergence, in ms.
    pub healed_ms: u64,
}

/// Everything that is simulated.
pub(crate) struct ModelSimulation {
    pub(crate) settings: ModelSettings,
    /// Simulated time, in ms.
    pub(crate) now: u64,
    pub(crate) rng: Rng,
    queue: BinaryHeap<QueuedEvent>,
    sequence: u64,
    pub(crate) network: Network,
    pub(crate) log: Log,
    pub(crate) nodes: Vec<Node>,
    pub(crate) hosts: Vec<EdgeHost>,
    pub(crate) host_numbers: BTreeMap<(Name, Name), usize>,
    pub(crate) users: Users,
    pub(crate) oracles: Oracles,
    pub(crate) disks: super::disks::Disks,
    pub(crate) trace: Trace,
    pub(crate) stats: Stats,
    /// Commands that periodic tasks proposed lately, with the node and the time.
    pub(crate) proposed: BTreeMap<(usize, String), u64>,
    /// Since when the leader has seen each loss, by its term and incarnation and the host's uid and session.
    pub(crate) losses_seen: BTreeMap<((u64, u64), model::Uid, u64), u64>,
    /// Numbers of the next fault and the next user request. Those that are left out count too.
    pub(crate) faults_drawn: u64,
    pub(crate) acts_drawn: u64,
    /// The faults are over.
    pub(crate) healing: bool,
    /// The first violation.
    pub(crate) violation: Option<Violation>,
}

impl ModelSimulation {
    /// A simulation at time 0.
    pub(crate) fn new(settings: ModelSettings) -> Self {
        let mut rng = Rng::new(settings.seed);
        let clocks = settings.faults.clocks;
        let skew = |rng: &mut Rng, max| if clocks { rng.range(0, max) } else { max / 2 };
        let nodes: Vec<Node> =
            (0..settings.nodes).map(|number| Node::new(number, skew(&mut rng, 4_000))).collect();
        let hosts: Vec<EdgeHost> =
            (0..settings.hosts).map(|number| host_of(number, &settings, &mut rng)).collect();
        let host_numbers = hosts.iter().enumerate().map(|(n, host)| (host.at.clone(), n)).collect();
        let trace = Trace::new(settings.trace);
        let mut world = Self {
            settings,
            now: 0,
            rng,
            queue: BinaryHeap::new(),
            sequence: 0,
            network: Network::default(),
            log: Log::default(),
            nodes,
            hosts,
            host_numbers,
            users: Users::default(),
            oracles: Oracles::default(),
            disks: Default::default(),
            trace,
            stats: Stats::default(),
            proposed: BTreeMap::new(),
            losses_seen: BTreeMap::new(),
            faults_drawn: 0,
            acts_drawn: 0,
            healing: false,
            violation: None,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        self.at(0, SimEvent::Beat);
        self.found();
        for node in 0..self.nodes.len() {
            let incarnation = self.nodes[node].incarnation;
            let at = self.rng.range(500, 1_500);
            self.at(at, SimEvent::Plan { node, incarnation });
        }
        for host in 0..self.hosts.len() {
            self.start_agent(host);
        }
        if self.settings.faults.users {
            self.at(3_000, SimEvent::User);
        }
        if self.settings.faults != crate::FaultKinds::NONE {
            self.at(8_000, SimEvent::Fault);
        }
    }

    /// Queues an event.
    pub(crate) fn at(&mut self, at: u64, event: SimEvent) {
        self.sequence += 1;
        self.queue.push(QueuedEvent { at: at.max(self.now), sequence: self.sequence, event });
    }

    /// Handles events up to `until`, or up to the first violation.
    pub(crate) fn run_until(&mut self, until: u64) {
        while self.violation.is_none() && self.queue.peek().is_some_and(|next| next.at <= until) {
            let Some(next) = self.queue.pop() else { return };
            self.now = next.at;
            self.stats.events += 1;
            self.happen(next.event);
        }
        if self.violation.is_none() {
            self.now = until;
        }
    }

    /// Runs steps under faults. Cheap oracles run in every event, the others at the end of each step.
    pub(crate) fn run_steps(&mut self, steps: u64) {
        for _ in 0..steps {
            let until = self.now + ModelSettings::STEP_MS;
            self.run_until(until);
            if self.violation.is_some() {
                return;
            }
            self.sweep_sessions();
            self.check_step_end();
        }
    }

    /// Notes a violation, if it is the first one.
    pub(crate) fn fail(&mut self, oracle: &'static str, detail: String) {
        if self.violation.is_none() {
            self.trace.line(self.now, || format!("VIOLATION {oracle}: {detail}"));
            self.violation = Some(Violation { oracle, detail, at_ms: self.now });
        }
    }

    fn happen(&mut self, event: SimEvent) {
        match event {
            SimEvent::Propose(proposal) => self.take_proposal(*proposal),
            SimEvent::Commit { term } => self.commit(term),
            SimEvent::Apply { node, incarnation } => self.apply(node, incarnation),
            SimEvent::Answer { ticket, outcome } => self.answer(ticket, *outcome),
            SimEvent::Beat => self.beat(),
            SimEvent::Plan { node, incarnation } => self.plan(node, incarnation),
            SimEvent::Up { connection, message } => self.hear_host(connection, *message),
            SimEvent::Down { connection, message } => self.hear_node(connection, *message),
            SimEvent::Tick { host, incarnation } => self.tick(host, incarnation),
            SimEvent::Wake { host, incarnation } => {
                let due = |at: u64| at <= self.now;
                let agent = self.hosts[host].agent.as_ref();
                if self.is_alive(host, incarnation)
                    && agent.is_some_and(|agent| agent.wake_at.is_some_and(due))
                {
                    self.rounds(host);
                }
            }
            SimEvent::Step { host, incarnation, step, stage } => {
                self.step_on(host, incarnation, *step, stage);
            }
            SimEvent::AgentBack { host, incarnation } => {
                if self.hosts[host].incarnation == incarnation {
                    self.start_agent(host);
                }
            }
            SimEvent::NodeBack { node, incarnation } => self.restart_node(node, incarnation),
            SimEvent::KillGuard { host, key } => {
                let now = self.now;
                self.hosts[host].machine.kill_guard(now, &key);
            }
            SimEvent::User => self.user_acts(),
            SimEvent::Retry { request } => self.user_retries(request),
            SimEvent::Restore => self.restore(),
            SimEvent::Fault => self.fault(),
            SimEvent::Mend { link } => self.network.unblock(link),
        }
    }

    /// Counters, violation and trace of the run.
    pub(crate) fn finish(mut self) -> (Stats, Option<Violation>, String) {
        self.stats.entries = self.log.committed.len() as u64;
        self.stats.terms = self.log.term;
        (self.stats, self.violation, self.trace.into_text())
    }
}

/// Host `number`. Most hosts belong to tenant `acme`, every tenth to `beta`. Some are small, one has no wasm
/// driver, and one cannot contain `stop` jobs.
fn host_of(number: usize, settings: &ModelSettings, rng: &mut Rng) -> EdgeHost {
    let tenant = if number % 10 == 9 { "beta" } else { "acme" };
    let rate = if settings.faults.clocks { rng.range(990_000, 1_010_000) } else { 1_000_000 };
    let mut machine = SimulatedMachine::new(rate, capacity_of(number));
    machine.ignores_lease_end = settings.plant == Some(EnvironmentBug::GuardIgnoresDeadline);
    let mut drivers = BTreeSet::from([DriverKind::Exec, DriverKind::Wasm, DriverKind::Container]);
    if number % 10 == 5 {
        drivers.remove(&DriverKind::Wasm);
    }
    EdgeHost {
        at: (name(tenant), name(&format!("edge-{number}"))),
        zone: name(&format!("zone-{}", number % 3)),
        drivers,
        fenced: number % 10 != 7,
        machine,
        incarnation: 0,
        agent: None,
        dead: false,
        is_wiped: false,
        kubernetes: None,
        configs: None,
    }
}
