//! Edge machines: agents that crash, machines that reboot, guards that are killed, programs that misbehave.

use super::ScheduledAction;
use crate::{
    full_stack::{edge::usual_script, simulation::FullSimulation},
    rng::Rng,
};
use agent::driver::{Cause, JobId};
use agent::drivers::fake::JobScript;
use std::time::Duration;

impl FullSimulation {
    /// Ends an agent or reboots its machine for a while.
    pub(super) fn end_agent(&mut self, rng: &mut Rng) {
        if self.edges.is_empty() {
            return;
        }
        let number = rng.index(self.edges.len());
        if rng.permille(400) {
            let loss = self.some_loss(rng);
            self.edges[number].reboot(&self.common, loss);
        } else {
            self.edges[number].crash(&self.common);
        }
        // In 30 % of the cases the agent may stay away until its lease is over and its jobs run elsewhere.
        let away = if rng.permille(700) { 5_000 } else { 60_000 };
        let after = Duration::from_millis(rng.range(50, away));
        self.decide_later(after, ScheduledAction::AgentBack(number));
    }

    /// Ends the agent of one host, or those of its whole cluster, for up to three minutes.
    pub(super) fn begin_outage(&mut self, rng: &mut Rng) {
        let (first, is_whole) = (rng.index(self.edges.len()), rng.permille(250));
        let away = Duration::from_millis(rng.range(15_000, 180_000));
        // Even and odd hosts form the two clusters.
        let is_struck = |number: &usize| *number == first || (is_whole && number % 2 == first % 2);
        for number in (0..self.edges.len()).filter(is_struck) {
            self.edges[number].crash(&self.common);
            self.decide_later(away, ScheduledAction::AgentBack(number));
        }
    }

    pub(super) fn kill_some_guard(&mut self, rng: &mut Rng) {
        let running: Vec<(usize, JobId)> = self
            .edges
            .iter()
            .flat_map(|edge| edge.running().into_iter().map(|(job, _)| (edge.number, job)))
            .collect();
        if let Some((number, job)) = rng.pick(&running).cloned() {
            self.common.recorder.line(format_args!("the guard of {job} on e{number} is killed"));
            self.edges[number].kill_guard(&job);
        }
    }

    /// Lets the programs of a host crash, fail to start, start slowly or ignore stop requests, from their
    /// next start on and for a while.
    pub(super) fn spoil_programs(&mut self, rng: &mut Rng) {
        if self.edges.is_empty() {
            return;
        }
        let number = rng.index(self.edges.len());
        let usual = usual_script();
        let (what, script) = match rng.below(7) {
            0 | 1 => {
                let ends_after = Some((rng.range(0, 8_000), rng.range(0, 2) as i32));
                ("end by themselves", JobScript { ends_after, ..usual })
            }
            2 => ("cannot be started", JobScript { cannot_start: true, ..usual }),
            3 => (
                "have no isolation",
                JobScript { prepare_fails: Some((false, Cause::Isolation)), ..usual },
            ),
            4 => ("have no disk", JobScript { prepare_fails: Some((true, Cause::Disk)), ..usual }),
            5 => ("do not stop", JobScript { stop_ms: 60_000, ..usual }),
            _ => {
                let (prepare_ms, start_ms) = (rng.range(0, 5_000), rng.range(0, 5_000));
                ("start slowly", JobScript { prepare_ms, start_ms, ..usual })
            }
        };
        self.common.recorder.line(format_args!("programs of e{number} {what}"));
        self.edges[number].behave(Some(script));
        if rng.permille(600) {
            // In 60 % of the cases the running programs restart now.
            for (job, _) in self.edges[number].running() {
                self.edges[number].kill_guard(&job);
            }
        }
        self.decide_later(
            Duration::from_millis(rng.range(1_000, 25_000)),
            ScheduledAction::Behave(number),
        );
    }
}
