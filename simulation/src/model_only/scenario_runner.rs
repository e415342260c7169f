//! Runs scenarios in the model simulation.

use super::{
    event::SimEvent,
    network::LinkDirection,
    settings::{EnvironmentBug, ModelSettings},
    simulation::ModelSimulation,
};
use crate::{
    scenario::{ClusterSnapshot, RunningCopy, Scenario, Simulation, Target, Targets, run_steps},
    script::{CutDirection, Fault, FaultKind},
};
use model::{Command, NodeId, Outcome};
use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// A request without an answer fails after this long, in ms.
const PATIENCE_MS: u64 = 60_000;
/// Longer than any scenario.
const FOR_EVER_MS: u64 = 1 << 40;
/// Time until a killed process runs again, in ms.
const AT_ONCE_MS: u64 = 200;

/// Runs a future that never waits: nothing in the model simulation does.
fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(given) => given,
        Poll::Pending => unreachable!("nothing in the model simulation waits"),
    }
}

impl ModelSettings {
    /// The settings for a scenario, with or without a planted bug.
    pub fn of_scenario(scenario: &Arc<Scenario>, plant: Option<EnvironmentBug>) -> Self {
        let (hosts, nodes) = (scenario.hosts, scenario.nodes);
        let (faults, scenario) = (crate::FaultKinds::NONE, Some(scenario.clone()));
        let seed = scenario.as_ref().map_or(0, |scenario| scenario.seed);
        Self { hosts, nodes, faults, plant, scenario, ..Self::of_seed(seed) }
    }
}

impl ModelSimulation {
    /// Runs the scenario of the settings, instead of steps under random faults.
    pub(crate) fn run_scenario(&mut self, scenario: &Scenario) {
        if let Err(why) = at_once(run_steps(scenario, self)) {
            self.fail("scenario", why);
        }
    }

    fn node_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }

    fn host_of(&self, name: &model::Name) -> Option<usize> {
        self.hosts.iter().position(|host| host.at.1 == *name)
    }

    /// The directions to cut between two ends.
    fn directions(&self, target: &Target, other: &Target, way: CutDirection) -> Vec<LinkDirection> {
        let (outward, inward) = match (target, other) {
            (Target::Node(id), Target::Node(other)) => {
                let (Some(node), Some(other)) = (self.node_of(*id), self.node_of(*other)) else {
                    return Vec::new();
                };
                (LinkDirection::Nodes(node, other), LinkDirection::Nodes(other, node))
            }
            (Target::Node(id), Target::Host(name)) => {
                let (Some(node), Some(host)) = (self.node_of(*id), self.host_of(name)) else {
                    return Vec::new();
                };
                (LinkDirection::Down(node, host), LinkDirection::Up(host, node))
            }
            (Target::Host(name), Target::Node(id)) => {
                let (Some(node), Some(host)) = (self.node_of(*id), self.host_of(name)) else {
                    return Vec::new();
                };
                (LinkDirection::Up(host, node), LinkDirection::Down(node, host))
            }
            (Target::Host(_), Target::Host(_)) => return Vec::new(),
        };
        match way {
            CutDirection::Both => vec![outward, inward],
            CutDirection::In => vec![inward],
            CutDirection::Out => vec![outward],
        }
    }

    fn cut_all(&mut self, target: &Target, way: CutDirection, more: (&Targets, Option<Duration>)) {
        for other in more.0 {
            for link in self.directions(target, other, way) {
                self.trace.line(self.now, || format!("cut {link:?}"));
                self.network.block(link);
                if let Some(lasts) = more.1 {
                    self.at(self.now + lasts.as_millis() as u64, SimEvent::Mend { link });
                }
            }
        }
    }
}

impl Simulation for ModelSimulation {
    fn cannot(fault: &Fault) -> Option<&'static str> {
        match fault.what {
            FaultKind::Slow(..) => Some("its links are cut or whole"),
            FaultKind::ClockOff(_) => Some("its clocks are set once"),
            FaultKind::DiskFull => Some("its disks have no end"),
            FaultKind::Down | FaultKind::Reboot | FaultKind::Killed | FaultKind::Cut(..) => None,
        }
    }

    fn snapshot(&mut self) -> Option<ClusterSnapshot> {
        let newest = self.nodes.iter().filter(|node| node.up).max_by_key(|node| node.applied)?;
        let state = newest.state.clone();
        let now = self.now;
        let mut copies = std::collections::BTreeSet::new();
        for host in &mut self.hosts {
            host.machine.settle(now);
            let up = host.machine.guards.iter().filter(|(_, guard)| guard.is_up());
            copies.extend(up.map(|(key, _)| RunningCopy {
                deployment: key.deployment.clone(),
                job: key.to_string(),
                host: host.at.1.clone(),
            }));
        }
        let leader = self.log.leader.map(|node| self.nodes[node].id);
        Some(ClusterSnapshot { state, copies, leader, costs: Default::default() })
    }

    fn now_ms(&self) -> u64 {
        self.now
    }

    async fn pass(&mut self, ms: u64) -> bool {
        let until = self.now + ms;
        while self.now < until && self.violation.is_none() {
            let step = until.min(self.now + ModelSettings::STEP_MS);
            self.run_until(step);
            self.sweep_sessions();
        }
        self.violation.is_none()
    }

    async fn ask(&mut self, command: Command) -> Option<Outcome> {
        self.trace.line(self.now, || format!("act of the scenario: {command:?}"));
        let request = ModelSimulation::ask(self, command, true);
        let until = self.now + PATIENCE_MS;
        while self.users.requests[request].answer.is_none() && self.now < until {
            if !self.pass(100).await {
                return None;
            }
        }
        self.users.requests[request].answer.clone()
    }

    async fn strike(
        &mut self,
        target: &Target,
        what: &FaultKind,
        more: (&Targets, Option<Duration>),
    ) {
        self.stats.faults += 1;
        self.trace.line(self.now, || format!("fault of the scenario: {target:?} {what}"));
        let lasts_ms = more.1.map(|lasts| lasts.as_millis() as u64);
        let usual_ms = match what {
            FaultKind::Down => FOR_EVER_MS,
            FaultKind::Reboot => FaultKind::REBOOT.as_millis() as u64,
            FaultKind::Killed => AT_ONCE_MS,
            FaultKind::Cut(way, _) => return self.cut_all(target, *way, more),
            // The scenario was rejected before it began.
            FaultKind::Slow(..) | FaultKind::ClockOff(_) | FaultKind::DiskFull => return,
        };
        let away_ms = lasts_ms.unwrap_or(usual_ms);
        match target {
            Target::Node(id) => {
                if let Some(node) = self.node_of(*id) {
                    self.crash_node_for(node, away_ms);
                }
            }
            Target::Host(name) => {
                let Some(host) = self.host_of(name) else { return };
                match what {
                    FaultKind::Killed => self.crash_agent(host, away_ms),
                    _ => self.reboot_for(host, away_ms),
                }
            }
        }
    }

    async fn mend(&mut self) {
        self.mend_everything();
    }
}
