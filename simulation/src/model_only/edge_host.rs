//! An edge host with its agent: the loop of `agent::run`, without its tasks. The agent's memory, its
//! admission of orders and its reconcile rounds are the product's code; writes, syncs and crashes are
//! simulated.

use super::{
    agent_link::AgentLink,
    event::{SimEvent, StepProgress},
    lease::LeaseCount,
    settings::EnvironmentBug,
    simulation::ModelSimulation,
    workload::HeldConfigs,
};
use crate::machine::SimulatedMachine;
use agent::{
    agent_state::{AgentState, OrderSet, StaleOrders, StateRecord},
    config::{StateBounds, Tuning},
    reconcile::{ActiveStep, LeaseState, ObservedJob, ReconcileInput, failed, reconcile},
};
use model::{Component, Digest, DriverKind, Facts, HostProfile, JobKey, Name, Resources};
use std::collections::{BTreeMap, BTreeSet};

/// Reconcile rounds in a row, before other events get their turn.
const ROUNDS_MAX: u32 = 8;
/// Time between two looks of an agent at its guards, in ms.
const LOOK_MS: u64 = 1_000;
/// The agent rewrites its records when there are more than this on disk.
const RECORDS_MAX: usize = 80;

/// An edge machine and the jobs on it.
#[derive(Debug)]
pub(crate) struct EdgeHost {
    /// Tenant and name.
    pub(crate) at: (Name, Name),
    pub(crate) zone: Name,
    pub(crate) drivers: BTreeSet<DriverKind>,
    pub(crate) fenced: bool,
    pub(crate) machine: SimulatedMachine,
    /// Counts agent starts. Events of an earlier start are ignored.
    pub(crate) incarnation: u64,
    pub(crate) agent: Option<Agent>,
    /// The machine never comes back.
    pub(crate) dead: bool,
    /// The machine has a new disk, and control has yet to question its volumes.
    pub(crate) is_wiped: bool,
    /// The Kubernetes that an operation has installed. It outlasts a boot.
    pub(crate) kubernetes: Option<model::InstalledKubernetes>,
    /// Its configurations; `None` on a locked host.
    pub(crate) configs: Option<HeldConfigs>,
}

impl EdgeHost {
    /// The facts about its consent and its configurations.
    pub(crate) fn config_components(&self) -> Vec<Component> {
        let has_had_jobs = !self.machine.images.is_empty();
        self.configs.iter().flat_map(|held| held.components(has_had_jobs)).collect()
    }

    /// The profile that its agent reports.
    pub(crate) fn profile(&self) -> HostProfile {
        let (kind, name) = (Component::BACKUP.to_owned(), Component::RESTIC.to_owned());
        let restic = Component { kind, name, detail: "0.18.0".to_owned() };
        let components = self.kubernetes.iter().flat_map(|own| own.components());
        let components = components.chain([restic]).chain(self.config_components()).collect();
        let charts = self.kubernetes.as_ref().map(|_| DriverKind::Helm);
        HostProfile {
            facts: Facts { components, ..Facts::default() },
            capacity: self.machine.capacity,
            drivers: self.drivers.iter().copied().chain(charts).collect(),
            fenced: self.fenced,
            agent: model::AgentCapabilities {
                feature_level: model::FEATURE_LEVEL_MAX,
                addresses: vec![format!("{}.example", self.at.1)],
                ..Default::default()
            }
            .into(),
        }
    }
}

/// A running agent.
#[derive(Debug, Default)]
pub(crate) struct Agent {
    pub(crate) memory: AgentState,
    pub(crate) heard: bool,
    pub(crate) found: BTreeMap<JobKey, ObservedJob>,
    pub(crate) busy: BTreeMap<JobKey, ActiveStep>,
    pub(crate) images: BTreeSet<Digest>,
    pub(crate) data: BTreeSet<JobKey>,
    pub(crate) lease: LeaseCount,
    pub(crate) link: AgentLink,
    /// Time at which the agent asked to be woken, in simulated ms.
    pub(crate) wake_at: Option<u64>,
    /// Records that were written and not synced: above 0 only with [`EnvironmentBug::ActBeforeSync`].
    pub(crate) unsynced: usize,
    /// The agent crashes during its next write.
    pub(crate) doomed: bool,
    /// Something changed since the last round.
    pub(crate) stirred: bool,
}

/// Capacity of a host by its number: every fourth is small.
pub(crate) fn capacity_of(number: usize) -> Resources {
    let cpu_millis = if number % 4 == 3 { 700 } else { 1_600 };
    Resources { cpu_millis, memory_bytes: 4 << 30 }
}

impl ModelSimulation {
    /// Starts the agent: it reads its memory and finds the running guards.
    pub(crate) fn start_agent(&mut self, host: usize) {
        let now = self.now;
        let edge = &mut self.hosts[host];
        if edge.agent.is_some() || edge.dead {
            return;
        }
        edge.incarnation += 1;
        let incarnation = edge.incarnation;
        let mut memory = AgentState::new(StateBounds::default());
        for record in &edge.machine.records {
            memory.apply(record);
        }
        self.check_restarted(host, &memory);
        let edge = &mut self.hosts[host];
        memory.wake();
        edge.machine.settle(now);
        let found = edge.machine.guards.iter().map(|(key, guard)| (key.clone(), guard.found()));
        let mut agent = Agent {
            memory,
            found: found.collect(),
            images: edge.machine.images.clone(),
            stirred: true,
            ..Agent::default()
        };
        agent.data = edge.machine.data.clone();
        edge.agent = Some(agent);
        self.trace.line(now, || format!("host {host} agent starts"));
        let at = now + self.rng.range(1, 300);
        self.at(at, SimEvent::Tick { host, incarnation });
    }

    /// Kills the agent; its jobs go on. It starts again after `away_ms`.
    pub(crate) fn crash_agent(&mut self, host: usize, away_ms: u64) {
        let edge = &mut self.hosts[host];
        let Some(agent) = edge.agent.take() else { return };
        // Unsynced records are lost here, also when only the agent's process ends.
        let kept = edge.machine.records.len().saturating_sub(agent.unsynced);
        edge.machine.records.truncate(kept);
        edge.incarnation += 1;
        let incarnation = edge.incarnation;
        self.trace.line(self.now, || format!("host {host} agent crashes"));
        self.at(self.now + away_ms, SimEvent::AgentBack { host, incarnation });
    }

    /// Restarts the machine: all guards die, synced records stay.
    pub(crate) fn reboot(&mut self, host: usize) {
        let away_ms = self.rng.range(3_000, 60_000);
        self.reboot_for(host, away_ms);
    }

    /// The same; the agent is away for `away_ms`.
    pub(crate) fn reboot_for(&mut self, host: usize, away_ms: u64) {
        self.crash_agent(host, away_ms);
        self.trace.line(self.now, || format!("host {host} reboots"));
        let now = self.now;
        self.hosts[host].machine.reboot(now);
    }

    /// Whether the agent of this start still runs.
    pub(crate) fn is_alive(&self, host: usize, incarnation: u64) -> bool {
        let edge = &self.hosts[host];
        edge.incarnation == incarnation && edge.agent.is_some()
    }

    /// The agent looks at its guards and its connection.
    pub(crate) fn tick(&mut self, host: usize, incarnation: u64) {
        if !self.is_alive(host, incarnation) {
            return;
        }
        self.tend_link(host);
        self.look_around(host);
        self.rounds(host);
        self.feature_work(host);
        if self.is_alive(host, incarnation) {
            let next = self.now + LOOK_MS - 20 + self.rng.range(0, 40);
            self.at(next, SimEvent::Tick { host, incarnation });
        }
    }

    fn look_around(&mut self, host: usize) {
        let now = self.now;
        let edge = &mut self.hosts[host];
        edge.machine.settle(now);
        let Some(agent) = &mut edge.agent else { return };
        let moving = |busy: Option<&ActiveStep>| {
            matches!(busy, Some(ActiveStep::Starting | ActiveStep::Stopping))
        };
        for (key, found) in &mut agent.found {
            if !found.is_up() || moving(agent.busy.get(key)) {
                continue;
            }
            if let Some(guard) = edge.machine.guards.get(key) {
                let seen = guard.found();
                if *found != seen {
                    *found = seen;
                    agent.stirred = true;
                }
            }
        }
    }

    /// Writes, syncs and applies records. `false`: the agent crashed during the write.
    pub(crate) fn remember(&mut self, host: usize, records: &[StateRecord]) -> bool {
        if records.is_empty() {
            return true;
        }
        let lazy = self.settings.plant == Some(EnvironmentBug::ActBeforeSync);
        let edge = &mut self.hosts[host];
        let Some(agent) = &mut edge.agent else { return false };
        if agent.doomed {
            // Any number of the records reached the disk.
            let kept = self.rng.index(records.len() + 1);
            edge.machine.records.extend(records.iter().take(kept).cloned());
            let away = self.rng.range(100, 20_000);
            self.crash_agent(host, away);
            return false;
        }
        for record in records {
            agent.memory.apply(record);
        }
        agent.stirred = true;
        agent.unsynced = if lazy { agent.unsynced + records.len() } else { 0 };
        edge.machine.records.extend(records.iter().cloned());
        if edge.machine.records.len() > RECORDS_MAX {
            edge.machine.records = agent.memory.records();
            agent.unsynced = 0;
        }
        let bound = edge.machine.records.len();
        agent.unsynced = agent.unsynced.min(bound);
        self.check_remembered(host, records);
        true
    }

    /// Reconciles until a round has nothing to do.
    pub(crate) fn rounds(&mut self, host: usize) {
        for _ in 0..ROUNDS_MAX {
            let now = self.now;
            let tuning = Tuning::default();
            let edge = &mut self.hosts[host];
            let now_boot_ms = edge.machine.boot_ms(now);
            let incarnation = edge.incarnation;
            let Some(agent) = &mut edge.agent else { return };
            let woken = agent.wake_at.is_some_and(|at| at <= now);
            if !agent.stirred && !woken {
                break;
            }
            agent.stirred = false;
            let lease = agent.lease.at(now_boot_ms);
            let round = reconcile(&ReconcileInput {
                idle: None,
                downloads: &Default::default(),
                pulled: None,
                unusable_secrets: &Default::default(),
                agent_state: &agent.memory,
                orders_received: agent.heard,
                found: &agent.found,
                busy: &agent.busy,
                images: &agent.images,
                data: &agent.data,
                suspended: &BTreeMap::new(),
                hook_waits: &BTreeMap::new(),
                copy_rules: &BTreeMap::new(),
                lease,
                now_boot_ms,
                tuning: &tuning,
            });
            let mut wake = round.wake_at_boot_ms;
            if let LeaseState::Alive { until_boot_ms } = lease {
                wake = Some(wake.map_or(until_boot_ms, |at| at.min(until_boot_ms)));
            }
            agent.wake_at = wake.map(|boot| edge.machine.world_ms(boot).max(now + 1));
            if let Some(at) = agent.wake_at {
                self.at(at, SimEvent::Wake { host, incarnation });
            }
            if round.is_empty() {
                break;
            }
            if !self.remember(host, &round.records) {
                return;
            }
            for step in round.steps {
                self.check_step(host, &step);
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.busy.insert(step.key().clone(), step.busy());
                    agent.stirred = true;
                }
                let at = self.now + self.rng.range(1, 60);
                let step = Box::new(step);
                self.at(at, SimEvent::Step { host, incarnation, step, stage: StepProgress::Begin });
            }
        }
        self.send_reports(host);
    }

    /// Takes orders: records them, syncs, and only then acts on them.
    pub(crate) fn obey(&mut self, host: usize, orders: &OrderSet) {
        let Some(agent) = &self.hosts[host].agent else { return };
        let admission = agent.memory.check_orders(orders);
        let refused =
            admission.rejected.iter().any(|stale| matches!(stale, StaleOrders::Set { .. }));
        if refused {
            self.trace.line(self.now, || format!("host {host} rejects old orders"));
        }
        self.check_orders(host, &admission.records);
        if !self.remember(host, &admission.records) {
            return;
        }
        let edge = &mut self.hosts[host];
        let Some(agent) = &mut edge.agent else { return };
        agent.stirred |= !agent.heard;
        agent.heard |= orders.full && !refused;
        agent.data = edge.machine.data.clone();
        self.rounds(host);
    }

    /// Handles the end of a step.
    pub(crate) fn over(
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
        agent.stirred = true;
        if agent.busy.get(&key) == Some(&busy) {
            agent.busy.remove(&key);
        }
        if let (ActiveStep::Fetching(image), Ok(_)) = (busy, &result) {
            agent.images.insert(image);
            edge.machine.images.insert(image);
        }
        if !matches!(busy, ActiveStep::Fetching(_)) {
            match edge.machine.guards.get(&key) {
                Some(guard) => agent.found.insert(key.clone(), guard.found()),
                None => agent.found.remove(&key),
            };
        }
        let mut records = Vec::new();
        if let (Err(failure), false) = (&result, busy == ActiveStep::Stopping) {
            records = failed(&agent.memory, &key, busy, failure, now_boot_ms, &Tuning::default());
        }
        if self.remember(host, &records) {
            self.rounds(host);
        }
    }
}
