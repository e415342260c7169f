//! A simulated host with its agent, whose state, fencing and `reconcile` are the product's own code.

use super::connection::{HostConnection, NEVER};
use super::engine::{Engine, Event};
use super::{action::is_out_of_contact, control_plane::ControlPlane};
use crate::{machine::SimulatedMachine, rng::Rng, step_progress::StepProgress};
use agent::{
    agent_state::{AgentState, OrderSet, StateRecord},
    config::{StateBounds, Tuning},
    guard::state::GuardPhase,
    reconcile::{ActiveStep, LeaseState, ObservedJob, ReconcileInput, failed, reconcile},
};
use model::{Digest, Host, HostProfile, HostState, JobKey, Name, State};
use std::collections::{BTreeMap, BTreeSet};

/// Number of reconciles in a row before other events are handled.
const ROUNDS_MAX: u32 = 8;
/// Interval at which an agent checks its guards, in ms.
const LOOK_MS: u64 = 1_000;

/// A host and its jobs.
#[derive(Debug)]
pub(super) struct SimulatedHost {
    /// Tenant and name.
    pub(super) at: (Name, Name),
    pub(super) machine: SimulatedMachine,
    /// The agent's stored state, which survives restarts.
    pub(super) memory: AgentState,
    /// Number of starts of the agent. Events of earlier starts are ignored.
    pub(super) incarnation: u64,
    pub(super) agent: Option<RunningAgent>,
    /// It was out of contact when the run began. Its jobs are unknown, and it does not take part.
    pub(super) absent: bool,
    /// Jobs that failed when the run began, each with its image. They keep failing with that image.
    pub(super) broken: BTreeSet<(JobKey, Digest)>,
    /// Number of planned outages that keep it without power.
    pub(super) outages: u32,
    /// Number of faults that keep its disk full.
    pub(super) full: u32,
    /// Faults that cut it off, each with the control nodes concerned; `None` for all.
    pub(super) cuts: BTreeMap<usize, Option<BTreeSet<usize>>>,
    /// Extra delay of its messages in ms, by fault.
    pub(super) slow: BTreeMap<usize, u64>,
    pub(super) connection: HostConnection,
    /// Its phase in the renewal period.
    pub(super) phase: u64,
    /// Whether its lease is being renewed.
    pub(super) renewing: bool,
    /// Time of the last renewal, if renewals have stopped.
    pub(super) renewed_at: u64,
    /// End of the last lease since boot, if renewals have stopped, on the clock since boot.
    pub(super) lease_until: Option<u64>,
    /// Time of the next scheduled event of its machine.
    machine_event_at: u64,
}

/// A running agent.
#[derive(Debug, Default)]
pub(super) struct RunningAgent {
    pub(super) heard: bool,
    found: BTreeMap<JobKey, ObservedJob>,
    busy: BTreeMap<JobKey, ActiveStep>,
    wake_at: Option<u64>,
    needs_reconcile: bool,
    poll_scheduled: bool,
}

impl SimulatedHost {
    /// Creates a host from the state. It runs the jobs that it reported, unless it is out of contact.
    pub(super) fn of(
        state: &State,
        at: &(Name, Name),
        control: &ControlPlane,
        (rng, stop_ms): (&mut Rng, u64),
    ) -> Self {
        let (tenant, name) = at;
        let row = state.host(tenant, name);
        let capacity = row.map(|row| row.capacity).unwrap_or_default();
        let connection = HostConnection::of(state, at, control);
        let connected = row.is_some_and(|row| !is_out_of_contact(row.contact));
        let trusted = row.is_some_and(|row| row.state != HostState::Untrusted);
        let absent = !(connected && trusted);
        let mut host = Self {
            at: at.clone(),
            machine: SimulatedMachine::new(1_000_000, capacity),
            memory: AgentState::new(StateBounds::default()),
            incarnation: 1,
            agent: None,
            absent,
            broken: BTreeSet::new(),
            outages: u32::from(absent),
            full: 0,
            cuts: BTreeMap::new(),
            slow: BTreeMap::new(),
            connection,
            phase: rng.next_u64(),
            renewing: false,
            renewed_at: 0,
            lease_until: None,
            machine_event_at: u64::MAX,
        };
        if host.outages == 0 {
            host.machine.lease = NEVER;
            host.seed_agent_state(state, rng, stop_ms);
            let heard = matches!(host.connection, HostConnection::Open(_));
            host.agent = Some(RunningAgent { heard, needs_reconcile: true, ..host.new_agent() });
        }
        host
    }

    /// An agent that has just started and found the running guards.
    fn new_agent(&self) -> RunningAgent {
        let guards = self.machine.guards.iter();
        let found = guards.map(|(key, guard)| (key.clone(), guard.found())).collect();
        RunningAgent { found, needs_reconcile: true, ..RunningAgent::default() }
    }

    /// Returns the profile that the agent reports.
    pub(super) fn profile(&self, state: &State) -> HostProfile {
        let row = state.host(&self.at.0, &self.at.1);
        row.map_or_else(HostProfile::default, Host::profile)
    }

    /// Returns the extra delay of a message, in ms.
    pub(super) fn slow_ms(&self) -> u64 {
        self.slow.values().copied().max().unwrap_or(0)
    }

    /// Whether messages pass between the host and a control node.
    pub(super) fn reaches(&self, node: usize) -> bool {
        let cut = |from: &Option<BTreeSet<usize>>| {
            from.as_ref().is_none_or(|nodes| nodes.contains(&node))
        };
        !self.cuts.values().any(cut)
    }

    fn lease(&self, now: u64, lease_ms: u64) -> LeaseState {
        let boot = self.machine.boot_ms(now);
        match (self.renewing, self.lease_until) {
            (true, _) => LeaseState::Alive { until_boot_ms: boot + lease_ms },
            (false, None) => LeaseState::Never,
            (false, Some(until_boot_ms)) if until_boot_ms > boot => {
                LeaseState::Alive { until_boot_ms }
            }
            (false, Some(_)) => LeaseState::Expired,
        }
    }
}

impl Engine {
    /// Whether this start of the agent is the current one.
    pub(super) fn is_alive(&self, host: usize, incarnation: u64) -> bool {
        let edge = &self.hosts[host];
        edge.incarnation == incarnation && edge.agent.is_some()
    }

    /// Starts an agent with its stored state.
    pub(super) fn start_agent(&mut self, host: usize) {
        let now = self.now;
        let edge = &mut self.hosts[host];
        if edge.agent.is_some() || edge.outages > 0 {
            return;
        }
        edge.incarnation += 1;
        edge.memory.wake();
        edge.machine.settle(now);
        edge.agent = Some(edge.new_agent());
        let name = edge.at.1.clone();
        self.trace.line(now, || format!("{name}: agent starts"));
        self.run_reconcile(host);
        self.redial(host);
    }

    /// Kills an agent. Its jobs keep running.
    pub(super) fn kill_agent(&mut self, host: usize) {
        self.end_session(host);
        let edge = &mut self.hosts[host];
        edge.agent = None;
        edge.incarnation += 1;
        self.update_renewal(host);
    }

    /// Turns a machine off. Its jobs end, and its clock since boot restarts.
    pub(super) fn power_off(&mut self, host: usize) {
        let now = self.now;
        self.kill_agent(host);
        let edge = &mut self.hosts[host];
        edge.machine.reboot(now);
        edge.lease_until = None;
        self.count_copies(host);
    }

    /// Counts the running copies, and schedules the machine's next event.
    pub(super) fn schedule_machine_event(&mut self, host: usize) {
        self.count_copies(host);
        let edge = &mut self.hosts[host];
        let Some(at) = edge.machine.next_change().filter(|at| *at < NEVER) else { return };
        if at < edge.machine_event_at || edge.machine_event_at <= self.now {
            edge.machine_event_at = at;
            self.schedule(at, Event::GuardChange { host });
        }
    }

    /// Updates the measurements with the running copies.
    pub(super) fn count_copies(&mut self, host: usize) {
        let now = self.now;
        let guards = self.hosts[host].machine.guards.iter();
        let up = guards.filter(|(_, guard)| guard.is_up());
        let copies: BTreeMap<&JobKey, bool> =
            up.map(|(key, guard)| (key, guard.phase == GuardPhase::Running)).collect();
        self.measure.copies(now, host, &copies);
    }

    /// Handles an event of the machine.
    pub(super) fn machine_event(&mut self, host: usize) {
        let now = self.now;
        let edge = &mut self.hosts[host];
        if edge.machine_event_at != now {
            return;
        }
        edge.machine_event_at = u64::MAX;
        edge.machine.settle(now);
        self.schedule_machine_event(host);
        let at = now + self.rng.range(1, LOOK_MS);
        let incarnation = self.hosts[host].incarnation;
        if let Some(agent) = &mut self.hosts[host].agent
            && !std::mem::replace(&mut agent.poll_scheduled, true)
        {
            self.schedule(at, Event::PollGuards { host, incarnation });
        }
    }

    /// Lets an agent check its guards.
    pub(super) fn poll_guards(&mut self, host: usize, incarnation: u64) {
        if !self.is_alive(host, incarnation) {
            return;
        }
        let now = self.now;
        let edge = &mut self.hosts[host];
        edge.machine.settle(now);
        let Some(agent) = &mut edge.agent else { return };
        agent.poll_scheduled = false;
        let moving = |busy: Option<&ActiveStep>| {
            matches!(busy, Some(ActiveStep::Starting | ActiveStep::Stopping))
        };
        for (key, found) in &mut agent.found {
            if !found.is_up() || moving(agent.busy.get(key)) {
                continue;
            }
            if let Some(guard) = edge.machine.guards.get(key) {
                let seen = guard.found();
                agent.needs_reconcile |= *found != seen;
                *found = seen;
            }
        }
        self.schedule_machine_event(host);
        self.run_reconcile(host);
    }

    /// Handles the agent's own timer.
    pub(super) fn wake_agent(&mut self, host: usize, incarnation: u64) {
        let due = |at: u64| at <= self.now;
        let agent = self.hosts[host].agent.as_ref();
        let woken = agent.is_some_and(|agent| agent.wake_at.is_some_and(due));
        if self.is_alive(host, incarnation) && woken {
            self.run_reconcile(host);
        }
    }

    /// Reconciles after a change for the agent.
    pub(super) fn reconcile_now(&mut self, host: usize) {
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.needs_reconcile = true;
        }
        self.run_reconcile(host);
    }

    /// Stores records, which are durable at once.
    pub(super) fn apply_records(&mut self, host: usize, records: &[StateRecord]) {
        let edge = &mut self.hosts[host];
        for record in records {
            edge.memory.apply(record);
        }
        if let Some(agent) = &mut edge.agent {
            agent.needs_reconcile |= !records.is_empty();
        }
    }

    /// Reconciles until there is nothing to do. With a full disk the agent cannot store records, so
    /// it starts nothing.
    fn run_reconcile(&mut self, host: usize) {
        let (tuning, lease_ms) = (Tuning::default(), self.timings.lease_ms);
        for _ in 0..ROUNDS_MAX {
            let now = self.now;
            let edge = &mut self.hosts[host];
            let (lease, now_boot_ms) = (edge.lease(now, lease_ms), edge.machine.boot_ms(now));
            let incarnation = edge.incarnation;
            let Some(agent) = &mut edge.agent else { return };
            if edge.full > 0 || !agent.needs_reconcile && agent.wake_at.is_none_or(|at| at > now) {
                break;
            }
            agent.needs_reconcile = false;
            let round = reconcile(&ReconcileInput {
                idle: None,
                downloads: &Default::default(),

                pulled: None,
                unusable_secrets: &Default::default(),
                agent_state: &edge.memory,
                orders_received: agent.heard,
                found: &agent.found,
                busy: &agent.busy,
                images: &edge.machine.images,
                data: &edge.machine.data,
                suspended: &BTreeMap::new(),
                hook_waits: &BTreeMap::new(),
                copy_rules: &BTreeMap::new(),
                lease,
                now_boot_ms,
                tuning: &tuning,
            });
            let mut wake = round.wake_at_boot_ms;
            if let (LeaseState::Alive { until_boot_ms }, false) = (lease, edge.renewing) {
                wake = Some(wake.map_or(until_boot_ms, |at| at.min(until_boot_ms)));
            }
            let wake = wake.map(|boot| edge.machine.world_ms(boot).max(now + 1));
            if let Some(at) = wake.filter(|at| agent.wake_at != Some(*at)) {
                self.schedule(at, Event::Wake { host, incarnation });
            }
            if let Some(agent) = &mut self.hosts[host].agent {
                agent.wake_at = wake;
            }
            if round.is_empty() {
                break;
            }
            self.apply_records(host, &round.records);
            for step in round.steps {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.busy.insert(step.key().clone(), step.busy());
                    agent.needs_reconcile = true;
                }
                let at = self.now + self.rng.range(1, 60);
                let (step, stage) = (Box::new(step), StepProgress::Begin);
                self.schedule(at, Event::Step { host, incarnation, step, stage });
            }
        }
        self.send_reports(host);
    }

    /// Accepts orders.
    pub(super) fn accept_orders(&mut self, host: usize, orders: &OrderSet) {
        let edge = &mut self.hosts[host];
        if edge.full > 0 {
            return;
        }
        let admission = edge.memory.check_orders(orders);
        let Some(agent) = &mut edge.agent else { return };
        agent.needs_reconcile |= !agent.heard;
        agent.heard = true;
        self.apply_records(host, &admission.records);
        self.run_reconcile(host);
    }

    /// Finishes a step.
    pub(super) fn finish_step(
        &mut self,
        host: usize,
        step: &agent::reconcile::Step,
        result: Result<bool, agent::reconcile::Failure>,
    ) {
        let now = self.now;
        let key = step.key().clone();
        let busy = step.busy();
        let edge = &mut self.hosts[host];
        let now_boot_ms = edge.machine.boot_ms(now);
        edge.machine.settle(now);
        let Some(agent) = &mut edge.agent else { return };
        agent.needs_reconcile = true;
        if agent.busy.get(&key) == Some(&busy) {
            agent.busy.remove(&key);
        }
        if let (ActiveStep::Fetching(image), Ok(_)) = (busy, &result) {
            edge.machine.images.insert(image);
        }
        if !matches!(busy, ActiveStep::Fetching(_)) {
            match edge.machine.guards.get(&key) {
                Some(guard) => agent.found.insert(key.clone(), guard.found()),
                None => agent.found.remove(&key),
            };
        }
        if let (Err(failure), false) = (&result, busy == ActiveStep::Stopping) {
            let tuning = Tuning::default();
            let records = failed(&edge.memory, &key, busy, failure, now_boot_ms, &tuning);
            self.apply_records(host, &records);
        }
        self.schedule_machine_event(host);
        self.run_reconcile(host);
    }
}
