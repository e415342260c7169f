//! Steps of a reconcile round on the simulated machine. Each step takes time. When the agent crashes during a
//! step, the step may or may not have had its effect.

use super::{
    event::{SimEvent, StepProgress},
    simulation::ModelSimulation,
};
use crate::machine::{ProgramBehaviour, failure};
use agent::{
    guard::state::ExitReason,
    reconcile::{FailureStage, Step},
};
use model::{Assignment, Digest, JobKey, Workload};
use std::sync::Arc;

/// An image whose last byte is this can never be fetched.
pub(crate) const NO_IMAGE: u8 = 0xee;
/// A job whose image ends with this byte never starts.
pub(crate) const NO_START: u8 = 0xdd;
/// A job whose image ends with this byte crashes soon after each start.
pub(crate) const CRASHES: u8 = 0xcc;
/// A job whose image ends with this byte crashes after each start, but only once it has proved healthy.
pub(crate) const CRASHES_LATE: u8 = 0xca;
/// A job whose image ends with this byte runs, but never becomes ready.
pub(crate) const NEVER_READY: u8 = 0xbb;

impl ModelSimulation {
    /// Handles the next stage of a step.
    pub(crate) fn step_on(
        &mut self,
        host: usize,
        incarnation: u64,
        step: Step,
        stage: StepProgress,
    ) {
        if !self.is_alive(host, incarnation) {
            return;
        }
        let now = self.now;
        match (stage, &step) {
            (StepProgress::Done(result), step) => {
                self.over(host, step, result);
            }
            (StepProgress::Begin, Step::FetchImage { image, .. }) => {
                let result = self.fetch(host, *image);
                let at = now + self.rng.range(50, 1_500);
                self.later(at, (host, incarnation), step, StepProgress::Done(result));
            }
            (
                StepProgress::Begin | StepProgress::Second,
                Step::Start { key, assignment, workload, .. },
            )
            | (StepProgress::Second, Step::Replace { key, assignment, workload, .. }) => {
                let result = self.start(host, key, (*assignment, workload));
                if self.violation.is_some() {
                    return;
                }
                let at = now + self.rng.range(1, 250);
                self.later(at, (host, incarnation), step, StepProgress::Done(result));
            }
            (StepProgress::Begin, Step::Replace { key, grace_ms, .. }) => {
                let ends = self.hosts[host].machine.stop(now, key, *grace_ms);
                self.later(ends.max(now + 1), (host, incarnation), step, StepProgress::Second);
            }
            (StepProgress::Begin | StepProgress::Second, Step::Stop { key, grace_ms }) => {
                let ends = self.hosts[host].machine.stop(now, key, *grace_ms);
                self.later(
                    ends.max(now + 1),
                    (host, incarnation),
                    step,
                    StepProgress::Done(Ok(true)),
                );
            }
            (
                StepProgress::Begin | StepProgress::Second,
                Step::Kill { key } | Step::EndRelease { key, .. },
            ) => {
                let ends = self.hosts[host].machine.stop(now, key, 0);
                self.later(
                    ends.max(now + 1),
                    (host, incarnation),
                    step,
                    StepProgress::Done(Ok(true)),
                );
            }
            (StepProgress::Begin | StepProgress::Second, Step::Forget { key }) => {
                let result = self.hosts[host].machine.forget(now, key).map(|()| true);
                self.later(now + 1, (host, incarnation), step, StepProgress::Done(result));
            }
            (StepProgress::Second, Step::FetchImage { .. }) | (_, Step::PullImages { .. }) => {}
        }
    }

    fn later(
        &mut self,
        at: u64,
        (host, incarnation): (usize, u64),
        step: Step,
        stage: StepProgress,
    ) {
        self.at(at, SimEvent::Step { host, incarnation, step: Box::new(step), stage });
    }

    fn fetch(&mut self, host: usize, image: Digest) -> Result<bool, agent::reconcile::Failure> {
        let nodes = self.nodes.len();
        let reachable = self.network.reachable(host, nodes);
        let up = reachable.into_iter().any(|node| self.nodes[node].up);
        let jobs = self.settings.faults.jobs && !self.healing;
        if image.0[31] == NO_IMAGE {
            return Err(failure(FailureStage::Fetch, "IMAGE", true));
        }
        if !up || (jobs && self.rng.permille(50)) {
            Err(failure(FailureStage::Fetch, "IMAGE", false))
        } else {
            Ok(true)
        }
    }

    fn start(
        &mut self,
        host: usize,
        key: &JobKey,
        (assignment, workload): (Assignment, &Arc<Workload>),
    ) -> Result<bool, agent::reconcile::Failure> {
        let behaviour = self.behaviour(workload);
        let now = self.now;
        self.trace.line(now, || format!("host {host} starts {key} under {assignment}"));
        let before = self.hosts[host].machine.guards.get(key).map(|guard| guard.started_at);
        let result = self.hosts[host].machine.start(now, key, (assignment, workload), behaviour);
        let guard = self.hosts[host].machine.guards.get(key);
        let started = result.is_ok() && guard.map(|guard| guard.started_at) != before;
        if started {
            self.stats.starts += 1;
            self.check_start(host, key);
            self.create_claims(host, key, workload);
            self.write_volumes(host, key, (model::Revision(assignment.0), workload));
        }
        result.map(|()| true)
    }

    /// Draws what happens to a job after its start.
    fn behaviour(&mut self, workload: &Workload) -> ProgramBehaviour {
        let trouble = self.settings.faults.jobs && !self.healing;
        let mut behaviour =
            ProgramBehaviour { stop_ms: self.rng.range(5, 400), ..ProgramBehaviour::default() };
        behaviour.cannot_start = workload.image.0[31] == NO_START;
        behaviour.is_never_ready = workload.image.0[31] == NEVER_READY;
        if self.oracles.reach.is_some() || workload.image.0[31] == CRASHES {
            behaviour.ends_after = Some((self.rng.range(1, 4_000), ExitReason::Crashed));
        } else if self.settings.bad_updates && workload.image.0[31] == CRASHES_LATE {
            behaviour.ends_after = Some((self.rng.range(30_000, 70_000), ExitReason::Crashed));
        } else if trouble {
            if self.rng.permille(150) {
                behaviour.stop_ms = self.rng.range(500, 30_000);
            }
            if self.rng.permille(80) {
                let after = self.rng.range(1, 30_000);
                let reason = match self.rng.below(4) {
                    0 => ExitReason::Oom,
                    1 => ExitReason::Completed,
                    2 => ExitReason::GuardLost,
                    _ => ExitReason::Crashed,
                };
                behaviour.ends_after = Some((after, reason));
            }
        }
        behaviour
    }
}
