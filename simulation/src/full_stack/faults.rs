//! Random faults of the kinds that are switched on.
//!
//! Faults are numbered from 0. Each draws its choices from its own random numbers, which follow from the
//! seed and the fault's number. So leaving one out ([`FullSettings::only_faults`](super::FullSettings::only_faults))
//! changes neither the times nor the choices of the others. Reading order: [`KINDS`], then one file for each
//! kind of target.

mod disks;
mod edges;
mod leases;
mod links;
mod machines;
mod members;
mod nodes;
mod points;

use super::{control::ControlMachine, net::Endpoint, simulation::FullSimulation};
use crate::{FaultKinds, rng::Rng};
use std::time::Duration;
use tokio::time::Instant;

/// An action at a later time.
#[derive(Clone, Debug)]
pub(super) enum ScheduledAction {
    /// Injects the next fault.
    Fault,
    /// Starts a control node.
    NodeBack(usize),
    /// Starts an agent.
    AgentBack(usize),
    /// Repairs the links whose faults are over.
    Mend,
    /// Breaks the connections over a host's slow link, or ends that fault if the time has come.
    BreakSlowLink(usize, Instant),
    /// Ends the faults of a disk.
    Calm(Endpoint),
    /// Resumes a paused node or agent.
    Resume(Endpoint),
    /// Starts a removed node again, which has to be rejected.
    Return(usize),
    /// Corrects a clock.
    ClockRight(Endpoint),
    /// Lets the programs of an edge host behave normally from their next start on.
    Behave(usize),
    /// Remembers the disks, for [`EnvironmentBug::OldDisks`](super::EnvironmentBug::OldDisks).
    Remember,
    /// Lets the operator of the hosts with volumes act.
    TendData,
    /// Restores the control plane from its backup.
    RestoreControl,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    NodeCrash,
    LeaderCrash,
    PowerCut,
    NodeStop,
    CrashAfterWrites,
    CutLink,
    IsolateLeader,
    SlowLink,
    IsolateEdge,
    Reset,
    EndAgent,
    KillGuard,
    Programs,
    SetClock,
    Disk,
    Wreck,
    EdgeDisk,
    Damage,
    NodePause,
    AgentPause,
    ClockRate,
    Grow,
    Shrink,
    LoseMachine,
    Transfer,
    Upgrade,
    Downgrade,
    Point,
    SlowSite,
    Outage,
    Data,
    Drain,
    Update,
    LongerLease,
}

/// Whether a kind is switched on.
type IsOn = fn(FaultKinds) -> bool;

/// Every kind with its weight, and the switch that it belongs to.
const KINDS: &[(FaultKind, u64, IsOn)] = &[
    (FaultKind::NodeCrash, 20, |on| on.nodes),
    (FaultKind::LeaderCrash, 20, |on| on.nodes),
    (FaultKind::PowerCut, 10, |on| on.nodes),
    (FaultKind::NodeStop, 10, |on| on.nodes),
    (FaultKind::CrashAfterWrites, 20, |on| on.nodes),
    (FaultKind::CutLink, 30, |on| on.links),
    (FaultKind::IsolateLeader, 10, |on| on.links),
    (FaultKind::SlowLink, 20, |on| on.links),
    (FaultKind::IsolateEdge, 30, |on| on.links),
    (FaultKind::Reset, 10, |on| on.links),
    (FaultKind::EndAgent, 40, |on| on.hosts),
    (FaultKind::KillGuard, 20, |on| on.jobs),
    (FaultKind::Programs, 25, |on| on.jobs),
    (FaultKind::SetClock, 20, |on| on.clocks),
    (FaultKind::Disk, 32, |on| on.disks),
    (FaultKind::Wreck, 8, |on| on.disks),
    (FaultKind::EdgeDisk, 15, |on| on.disks),
    (FaultKind::Damage, 8, |on| on.disks && on.members),
    (FaultKind::NodePause, 15, |on| on.nodes),
    (FaultKind::AgentPause, 20, |on| on.hosts),
    (FaultKind::ClockRate, 10, |on| on.clocks),
    (FaultKind::Grow, 8, |on| on.members),
    (FaultKind::Shrink, 8, |on| on.members),
    (FaultKind::LoseMachine, 6, |on| on.members),
    (FaultKind::Transfer, 10, |on| on.members),
    (FaultKind::Upgrade, 15, |on| on.members),
    (FaultKind::Downgrade, 8, |on| on.members),
    (FaultKind::Point, 80, |on| on.points),
    (FaultKind::SlowSite, 30, |on| on.slow),
    (FaultKind::Outage, 50, |on| on.alerts),
    (FaultKind::Data, 100, |on| on.backups),
    (FaultKind::Drain, 100, |on| on.moves),
    (FaultKind::Update, 100, |on| on.updates),
    (FaultKind::LongerLease, 10, |on| on.leases),
];

impl FaultKind {
    /// Draws a kind that is switched on; `None` if all are off.
    fn draw(rng: &mut Rng, faults: FaultKinds) -> Option<Self> {
        let on = || KINDS.iter().filter(|(_, _, is_on)| is_on(faults));
        let mut at = rng.below(on().map(|(_, often, _)| often).sum());
        for (kind, often, _) in on() {
            match at.checked_sub(*often) {
                Some(rest) => at = rest,
                None => return Some(*kind),
            }
        }
        None
    }
}

impl FullSimulation {
    pub(super) async fn happen(&mut self, at: Instant, due: ScheduledAction) {
        match due {
            ScheduledAction::Fault => Box::pin(self.fault(at)).await,
            ScheduledAction::NodeBack(number) => self.start_node(number).await,
            ScheduledAction::AgentBack(number) => self.edges[number].start(&self.common).await,
            ScheduledAction::Mend => self.common.net.mend_due(),
            ScheduledAction::BreakSlowLink(edge, until) => self.break_slow_link(edge, until),
            ScheduledAction::Calm(Endpoint::Edge(number)) => self.edges[number].calm(),
            ScheduledAction::Calm(place) => {
                let here = |control: &&ControlMachine| Endpoint::Node(control.id) == place;
                self.controls.iter().filter(here).for_each(ControlMachine::calm);
            }
            ScheduledAction::Resume(place) => self.resume(place),
            ScheduledAction::Return(number) => self.come_again(number).await,
            ScheduledAction::ClockRight(place) => self.with_clock(place, |clock| clock.set(0)),
            ScheduledAction::Behave(number) => self.edges[number].behave(None),
            ScheduledAction::TendData => self.tend_during_faults(),
            ScheduledAction::RestoreControl => Box::pin(self.restore_control_plane()).await,
            ScheduledAction::Remember => {
                self.controls.iter_mut().for_each(ControlMachine::remember_disk)
            }
        }
    }

    /// Injects the next fault and schedules the one after it, counted from `at` and not from now.
    async fn fault(&mut self, at: Instant) {
        let number = self.common.recorder.next_fault();
        let mut rng = Rng::of(self.settings.seed, number);
        let mut next = at + Duration::from_millis(rng.range(50, 1_500));
        let kind = FaultKind::draw(&mut rng, self.settings.faults);
        if kind == Some(FaultKind::Outage) {
            // The time limits of alerts run only between faults. The next one meets an alert at any of its stages.
            next += Duration::from_millis(rng.below(90_000));
        }
        if matches!(kind, Some(FaultKind::Data | FaultKind::Drain | FaultKind::Update)) {
            // Backups, restores, moves and updates need some time between faults to end.
            next += Duration::from_millis(rng.below(15_000));
        }
        if next < self.faults_until {
            self.decide_at(next, ScheduledAction::Fault);
        }
        let Some(kind) = kind else { return };
        if self.settings.only_faults.as_ref().is_some_and(|only| !only.has(number)) {
            return;
        }
        self.common.recorder.count(|figures| figures.faults += 1);
        self.common.recorder.line(format_args!("fault {number}: {kind:?}"));
        self.strike((number, kind), &mut rng).await;
    }

    async fn strike(&mut self, (number, kind): (u64, FaultKind), rng: &mut Rng) {
        // A damaged node may have to be replaced, and members change one at a time: other changes wait.
        let waits = self.controls.iter().any(|control| control.is_damaged && !control.is_lost);
        match kind {
            FaultKind::Damage | FaultKind::Grow | FaultKind::Shrink | FaultKind::LoseMachine
                if waits => {}
            FaultKind::NodeCrash => {
                let number = self.some_node(rng);
                self.crash_node(number, rng);
            }
            FaultKind::LeaderCrash => {
                let leader = self.leader(rng);
                self.crash_node(leader, rng);
            }
            FaultKind::PowerCut => self.cut_power(rng),
            FaultKind::NodeStop => self.stop_node(rng).await,
            FaultKind::CrashAfterWrites => self.crash_after_writes(rng),
            FaultKind::CutLink => self.cut_node(rng),
            FaultKind::IsolateLeader => {
                let leader = self.leader(rng);
                let place = Endpoint::Node(self.controls[leader].id);
                self.isolate(place, 2_500, rng);
            }
            FaultKind::SlowLink => self.slow_link(rng),
            FaultKind::SlowSite => self.slow_site(rng),
            FaultKind::IsolateEdge => self.isolate_edge(rng),
            FaultKind::Reset => {
                let place = self.some_endpoint(rng);
                self.common.recorder.line(format_args!("connections of {place} break"));
                self.common.net.reset(|(from, to)| *from == place || *to == place);
            }
            FaultKind::Outage => self.begin_outage(rng),
            FaultKind::Data => self.strike_data(rng),
            FaultKind::Drain => self.strike_moves(rng),
            FaultKind::Update => self.strike_updates(rng),
            FaultKind::LongerLease => self.lengthen_lease(rng),
            FaultKind::EndAgent => self.end_agent(rng),
            FaultKind::KillGuard => self.kill_some_guard(rng),
            FaultKind::Programs => self.spoil_programs(rng),
            FaultKind::SetClock => self.set_clock(rng),
            FaultKind::Disk => self.trouble_disk(rng),
            FaultKind::Wreck => self.wreck_store(rng),
            FaultKind::EdgeDisk => self.trouble_edge_disk(rng),
            FaultKind::Damage => self.damage(rng).await,
            FaultKind::NodePause => self.pause_node(rng),
            FaultKind::AgentPause => self.pause_agent(rng),
            FaultKind::ClockRate => self.change_rate(rng),
            FaultKind::Grow => self.grow(rng).await,
            FaultKind::Shrink => self.shrink(rng),
            FaultKind::LoseMachine => self.lose_machine(rng).await,
            FaultKind::Transfer => self.move_leadership(rng),
            FaultKind::Upgrade => self.upgrade(rng).await,
            FaultKind::Downgrade => self.downgrade(rng).await,
            FaultKind::Point => self.arm_point(number, rng),
        }
    }
}
