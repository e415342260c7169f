//! Runs scenarios in the full-stack simulation.

use super::{
    faults::ScheduledAction,
    net::{Endpoint, Net, RepairTime},
    simulation::FullSimulation,
};
use crate::{
    scenario::{ClusterSnapshot, RunningCopy, Scenario, Simulation, Target, Targets, run_steps},
    script::{CutDirection, Fault, FaultKind},
};
use consensus::Ledger as _;
use model::{Command, Name, Outcome, State};
use std::{collections::BTreeSet, time::Duration};
use storage::disk::simulated::{CrashLoss, SimulatedDiskConfig};
use tokio::time::Instant;

/// A request without an answer fails after this long.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time until a killed process runs again.
const AT_ONCE: Duration = Duration::from_millis(200);

impl FullSimulation {
    /// Runs a scenario instead of random faults.
    pub(super) async fn run_scenario(&mut self, scenario: &Scenario) {
        if let Err(why) = Box::pin(run_steps(scenario, self)).await {
            self.recorder().fail("scenario", why);
        }
    }

    fn endpoint_of(&self, target: &Target) -> Option<Endpoint> {
        match target {
            Target::Node(id) => Some(Endpoint::Node(*id)),
            Target::Host(name) => self.edge_of(name).map(Endpoint::Edge),
        }
    }

    fn edge_of(&self, name: &Name) -> Option<usize> {
        self.edges.iter().position(|edge| edge.at.1 == *name)
    }

    /// Ends a node or an agent. It starts again after `away`, or never.
    fn end(&mut self, target: &Target, is_power: bool, away: Option<Duration>) {
        let loss = if is_power { CrashLoss::Unsynced } else { CrashLoss::Nothing };
        let back = match target {
            Target::Node(id) => {
                let found = self.controls.iter().position(|control| control.id == *id);
                let Some(number) = found.filter(|number| self.controls[*number].is_up()) else {
                    return;
                };
                self.controls[number].crash(&self.common, loss);
                ScheduledAction::NodeBack(number)
            }
            Target::Host(name) => {
                let Some(number) = self.edge_of(name) else { return };
                if is_power {
                    self.edges[number].reboot(&self.common, loss)
                } else {
                    self.edges[number].crash(&self.common)
                }
                ScheduledAction::AgentBack(number)
            }
        };
        if let Some(away) = away {
            self.decide_later(away, back);
        }
    }

    fn on_links(&mut self, target: &Target, what: &FaultKind, more: (&Targets, Option<Duration>)) {
        let Some(place) = self.endpoint_of(target) else { return };
        let until = more.1.map(|lasts| Instant::now() + lasts);
        for other in more.0.iter().filter_map(|other| self.endpoint_of(other)) {
            let net = &self.common.net;
            match what {
                FaultKind::Slow(by, _) => {
                    let ms = by.as_millis() as u64;
                    net.slow(place, other, (ms, until));
                    net.slow(other, place, (ms, until));
                }
                FaultKind::Cut(way, _) => {
                    // Between nodes a one-way cut rejects calls, as in the model simulation: answers still
                    // arrive.
                    let of_nodes = matches!((place, other), (Endpoint::Node(_), Endpoint::Node(_)));
                    let cut: fn(&Net, Endpoint, Endpoint, RepairTime) =
                        if of_nodes && *way != CutDirection::Both { Net::refuse } else { Net::cut };
                    if *way != CutDirection::In {
                        cut(net, place, other, until);
                    }
                    if *way != CutDirection::Out {
                        cut(net, other, place, until);
                    }
                }
                _ => {}
            }
        }
        if let Some(lasts) = more.1 {
            self.decide_later(lasts, ScheduledAction::Mend);
        }
    }

    fn on_machine(&mut self, target: &Target, what: &FaultKind, lasts: Option<Duration>) {
        let Some(place) = self.endpoint_of(target) else { return };
        let right = if let FaultKind::ClockOff(ms) = what {
            self.with_clock(place, |clock| clock.set(*ms));
            ScheduledAction::ClockRight(place)
        } else {
            let full = |usual| SimulatedDiskConfig { capacity_bytes: Some(0), ..usual };
            match place {
                Endpoint::Edge(number) => {
                    let edge = &self.edges[number];
                    edge.configure(full(edge.disk_config()));
                }
                Endpoint::Node(id) => {
                    let found = self.controls.iter().find(|control| control.id == id);
                    found
                        .into_iter()
                        .for_each(|control| control.disk().configure(full(control.disk_config())));
                }
            }
            ScheduledAction::Calm(place)
        };
        if let Some(lasts) = lasts {
            self.decide_later(lasts, right);
        }
    }
}

impl Simulation for FullSimulation {
    /// This simulation can inject every fault.
    fn cannot(_: &Fault) -> Option<&'static str> {
        None
    }

    fn snapshot(&mut self) -> Option<ClusterSnapshot> {
        let ledgers = self.controls.iter().filter_map(|control| control.ledger());
        let states = ledgers.map(|ledger| ledger.read(State::clone));
        let state = states.max_by_key(|state| state.globals.revision)?;
        let mut copies = BTreeSet::new();
        for edge in &self.edges {
            for (job, spec) in edge.running() {
                let Ok(deployment) = Name::new(&spec.deployment) else { continue };
                let (job, host) = (job.to_string(), edge.at.1.clone());
                copies.insert(RunningCopy { deployment, job, host });
            }
        }
        let leads = |control: &&super::control::ControlMachine| {
            control.ledger().is_some_and(|ledger| ledger.leadership().borrow().is_leader)
        };
        let leader = self.controls.iter().find(leads).map(|control| control.id);
        let figures = self.recorder().figures();
        let costs = [
            ("entries", state.globals.applied_index),
            ("commands", state.globals.revision.0),
            ("syncs", self.controls.iter().map(|control| control.disk().syncs()).sum()),
            ("node-messages", figures.messages),
            ("host-messages", figures.host_messages),
            ("host-bytes", figures.host_bytes),
        ];
        Some(ClusterSnapshot { state, copies, leader, costs: costs.into() })
    }

    fn now_ms(&self) -> u64 {
        self.recorder().age().as_millis() as u64
    }

    async fn pass(&mut self, ms: u64) -> bool {
        let until = Instant::now() + Duration::from_millis(ms);
        while Instant::now() < until && !self.recorder().is_broken() {
            FullSimulation::pass(self).await;
        }
        !self.recorder().is_broken()
    }

    async fn ask(&mut self, command: Command) -> Option<Outcome> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            let seed = self.rng.next_u64();
            let asking = tokio::spawn(self.users.clone().asks_for(seed, command.clone()));
            // Scheduled actions go on meanwhile.
            while !asking.is_finished() {
                FullSimulation::pass(self).await;
            }
            if self.recorder().is_broken() {
                return None;
            }
            if let Ok(Some(outcome)) = asking.await {
                return Some(outcome);
            }
        }
        None
    }

    async fn strike(
        &mut self,
        target: &Target,
        what: &FaultKind,
        more: (&Targets, Option<Duration>),
    ) {
        self.recorder().count(|figures| figures.faults += 1);
        self.recorder().line(format_args!("fault of the scenario: {target:?} {what}"));
        match what {
            FaultKind::Down => self.end(target, true, more.1),
            FaultKind::Reboot => self.end(target, true, more.1.or(Some(FaultKind::REBOOT))),
            FaultKind::Killed => self.end(target, false, more.1.or(Some(AT_ONCE))),
            FaultKind::Cut(..) | FaultKind::Slow(..) => self.on_links(target, what, more),
            FaultKind::ClockOff(_) | FaultKind::DiskFull => self.on_machine(target, what, more.1),
        }
    }

    async fn mend(&mut self) {
        self.mend_everything().await;
    }
}
