//! The engine: the simulated parts, the queue of events, and the loop.
//!
//! There are no periodic ticks. In a healthy cluster the queue is almost empty: renewed leases and
//! running guards need no events, and planners sleep until a row changes or a deadline passes.

use super::{
    Timings,
    action::PlannedAction,
    control_plane::{ControlPlane, Proposal},
    host::SimulatedHost,
    measure::Measurements,
    planning::{PlannedResource, Planning},
};
use crate::{rng::Rng, step_progress::StepProgress, trace::Trace};
use agent::reconcile::Step;
use model::{Command, Name, State, Timestamp};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

/// An event in the queue.
#[derive(Debug)]
pub(super) enum Event {
    /// A majority has stored a proposal to the leader of this term.
    Commit { term: u64, proposal: Box<Proposal> },
    /// A planner reads the state.
    Plan(PlannedResource),
    /// A deadline of this tenant may have passed.
    Due(Name),
    /// All planners run, even without changes.
    Sweep,
    /// The nodes elect a leader.
    Elect { term: u64 },
    /// The leader marks nodes as alive or dead.
    Mark,
    /// A host receives its orders.
    Orders { host: usize },
    /// A slow host receives the confirmation of its reports.
    Taken { host: usize, session: u64 },
    /// An agent dials.
    Dial { host: usize, incarnation: u64 },
    /// An agent without renewals ends its session.
    CloseSilentSession { host: usize, session: u64 },
    /// The control nodes may declare a host lost.
    LossCheck { host: usize, session: u64 },
    /// A guard changes its state.
    GuardChange { host: usize },
    /// An agent checks its guards.
    PollGuards { host: usize, incarnation: u64 },
    /// The agent's own timer wakes it.
    Wake { host: usize, incarnation: u64 },
    /// A step of an agent continues.
    Step { host: usize, incarnation: u64, step: Box<Step>, stage: StepProgress },
    /// A machine has booted.
    Booted { host: usize, incarnation: u64 },
    /// A killed control node runs again.
    NodeBack { node: usize },
    /// A planned action begins.
    Begin(usize),
    /// A planned action ends.
    End(usize),
}

#[derive(Debug)]
struct QueuedEvent(u64, u64, Event);

impl PartialEq for QueuedEvent {
    fn eq(&self, other: &Self) -> bool {
        (self.0, self.1) == (other.0, other.1)
    }
}

impl Eq for QueuedEvent {}

impl PartialOrd for QueuedEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for QueuedEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

/// The engine of a what-if run.
pub(super) struct Engine {
    pub(super) timings: Timings,
    /// Milliseconds since the run began.
    pub(super) now: u64,
    /// The wall clock at the beginning.
    pub(super) base: Timestamp,
    pub(super) rng: Rng,
    queue: BinaryHeap<Reverse<QueuedEvent>>,
    sequence: u64,
    pub(super) state: State,
    /// The revision at the beginning.
    pub(super) revision: u64,
    pub(super) control: ControlPlane,
    pub(super) planning: Planning,
    pub(super) hosts: Vec<SimulatedHost>,
    pub(super) numbers: BTreeMap<(Name, Name), usize>,
    pub(super) planned: Vec<PlannedAction>,
    /// Faults affect only hosts of this tenant; those of all tenants if `None`.
    pub(super) tenant: Option<Name>,
    pub(super) measure: Measurements,
    pub(super) trace: Trace,
    pub(super) events: u64,
}

impl Engine {
    /// Creates the engine from a state.
    pub(super) fn new(
        mut state: State,
        (planned, tenant): (Vec<PlannedAction>, Option<Name>),
        (seed, until_ms): (u64, u64),
        timings: Timings,
        traced: bool,
    ) -> Self {
        // No actor takes steps here.
        state.finish_work();
        let mut rng = Rng::new(seed);
        let control = ControlPlane::of(&state);
        let mut new_host =
            |at| SimulatedHost::of(&state, at, &control, (&mut rng, timings.stop_ms));
        let hosts: Vec<SimulatedHost> = state.hosts.iter().map(|(at, _)| new_host(at)).collect();
        let numbers = hosts.iter().enumerate().map(|(n, host)| (host.at.clone(), n)).collect();
        let measure = Measurements::of(&state, until_ms);
        let mut engine = Self {
            timings,
            now: 0,
            base: state.globals.time,
            rng,
            queue: BinaryHeap::new(),
            sequence: 0,
            revision: state.globals.revision.0,
            state,
            control,
            planning: Planning::default(),
            hosts,
            numbers,
            planned,
            tenant,
            measure,
            trace: Trace::readable(traced),
            events: 0,
        };
        engine.begin();
        engine
    }

    fn begin(&mut self) {
        for host in 0..self.hosts.len() {
            self.count_copies(host);
            self.start_host(host);
        }
        for number in 0..self.planned.len() {
            let PlannedAction { at_ms, .. } = self.planned[number];
            self.schedule(at_ms, Event::Begin(number));
        }
        self.wake_all();
        self.schedule(super::planning::SWEEP_MS, Event::Sweep);
        self.nodes_changed();
    }

    /// Schedules an event.
    pub(super) fn schedule(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse(QueuedEvent(at.max(self.now), self.sequence, event)));
    }

    /// Returns the wall clock of the leader.
    pub(super) fn wall(&self) -> Timestamp {
        let leader = self.control.leader.map(|leader| &self.control.nodes[leader]);
        let off = leader.map_or(0, |leader| leader.clock_ms);
        Timestamp(self.base.plus_ms(self.now).0.saturating_add_signed(off))
    }

    /// Handles all events until a time.
    pub(super) fn run_until(&mut self, until: u64) {
        while self.queue.peek().is_some_and(|Reverse(next)| next.0 <= until) {
            let Some(Reverse(QueuedEvent(at, _, event))) = self.queue.pop() else { return };
            self.now = at;
            self.events += 1;
            self.handle(event);
        }
        self.now = until;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Commit { term, proposal } => self.commit(term, *proposal),
            Event::Plan(resource) => self.plan(resource),
            Event::Due(tenant) => self.due(&tenant),
            Event::Sweep => {
                self.wake_all();
                self.schedule(self.now + super::planning::SWEEP_MS, Event::Sweep);
            }
            Event::Elect { term } => self.elect(term),
            Event::Mark => self.mark_nodes(),
            Event::Orders { host } => self.receive_orders(host),
            Event::Taken { host, session } => self.reports_taken(host, session),
            Event::Dial { host, incarnation } => self.dial(host, incarnation),
            Event::CloseSilentSession { host, session } => self.close_silent_session(host, session),
            Event::LossCheck { host, session } => self.check_host_lost(host, session),
            Event::GuardChange { host } => self.machine_event(host),
            Event::PollGuards { host, incarnation } => self.poll_guards(host, incarnation),
            Event::Wake { host, incarnation } => self.wake_agent(host, incarnation),
            Event::Step { host, incarnation, step, stage } => {
                self.advance_step(host, incarnation, *step, stage);
            }
            Event::Booted { host, incarnation } => {
                if self.hosts[host].incarnation == incarnation {
                    self.start_agent(host);
                }
            }
            Event::NodeBack { node } => self.node_back(node),
            Event::Begin(number) => self.begin_action(number),
            Event::End(number) => self.end_action(number),
        }
    }

    /// Proposes a command whose answer is not needed.
    pub(super) fn propose_without_reply(&mut self, caller: model::Caller, command: Command) {
        self.propose(caller, command, super::control_plane::ProposalOrigin::NoReply);
    }
}
