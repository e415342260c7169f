//! Judges the job by its health probes and its lasting address.

use super::Supervisor;
use crate::files;
use crate::network::lasting::Standing;
use crate::running_job::LaunchedJob;
use crate::state::{ExitReason, JobExit};

impl Supervisor {
    /// Runs the health probes, and restarts the job if one asks for it. Returns when to look again.
    pub(super) fn check_health(&mut self, launched: &mut LaunchedJob) -> u64 {
        let Some(health) = &mut self.health else { return u64::MAX };
        if let Some(line) = launched.job.limit_hit(files::boottime_ms()) {
            self.stderr.append(line.as_bytes(), files::wall_ms());
        }
        let followed = launched.job.follow_host(files::boottime_ms());
        let wake_at = followed.as_ref().copied().unwrap_or(0);
        let failed = health.advance(files::boottime_ms(), &mut *launched.job).or(followed.err());
        let (wake_at, now_ms) = (health.wake_at_ms().min(wake_at), files::boottime_ms());
        if self.judge(now_ms) {
            // A full disk must not end the job. The agent reads readiness from the socket.
            drop(self.publish());
        }
        if let Some(why) = failed {
            let exit = JobExit::because(ExitReason::Unhealthy, why);
            self.stop(launched, exit, self.spec.stop_grace_ms);
            return 0;
        }
        let fails_at = self.address.as_ref().and_then(|address| address.standing.fails_at_ms());
        fails_at.filter(|at_ms| *at_ms > now_ms).map_or(wake_at, |at_ms| at_ms.min(wake_at))
    }

    /// Brings the job's readiness up to date. Returns whether the state has to be written.
    pub(super) fn judge(&mut self, now_ms: u64) -> bool {
        let Some(health) = &self.health else { return false };
        let standing = self.address.as_ref().map(|address| &address.standing);
        let checks =
            standing.map_or(health.checks(), |standing| standing.checks(health.checks(), now_ms));
        // The address comes first, because a program that cannot bind it fails its probes too.
        let unready = standing.and_then(Standing::unready).or_else(|| health.unready());
        let flaw = standing.and_then(Standing::flaw);
        if self.state.checks != checks {
            // Not written, because a flaky probe changes this with every check.
            self.state.checks = checks;
            self.control.note_change(self.state.phase, now_ms);
        }
        let has_changed = self.state.unready != unready || self.state.image_flaw != flaw;
        (self.state.unready, self.state.image_flaw) = (unready, flaw);
        has_changed
    }

    /// Reads the reports of the address's holder. A new one cannot be started from within the job's namespaces.
    pub(super) fn hear_address(&mut self, launched: &mut LaunchedJob) {
        if self.address.take_if(|address| !address.hear()).is_some() {
            let exit = JobExit::because(ExitReason::GuardLost, "the holder of its address died");
            self.stop(launched, exit, self.spec.stop_grace_ms);
        }
    }
}
