//! Kills a guard that hangs, so that its job starts again.
//!
//! Silence alone proves nothing. The guard must also not have run at all, and must wait for neither the processor nor a
//! disk. Unanswered probes are counted in place of time, so a suspended machine adds at most one.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use guard::files;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{GuardedDriver, blocking};
use crate::driver::{GuardPhase, JobId, JobState, watch::connect_to_guard};

/// Unanswered probes after which a guard is reported, and killed if a signal or a debugger has stopped it.
const STOPPED_PROBES: u32 = 4;
/// Unanswered probes after which a sleeping guard is killed. It may be waiting for a slow child.
const SLEEPING_PROBES: u32 = 75;

/// The guards that have not answered their last probe.
#[derive(Default)]
pub(super) struct SilentGuards(Mutex<BTreeMap<String, Silence>>);

#[derive(Default)]
struct Silence {
    /// The lines of `/proc/PID/status` that change when the guard runs or is replaced.
    activity: String,
    probes: u32,
    counted_at_ms: u64,
}

impl Silence {
    /// Counts an unanswered probe. Returns whether the guard hangs.
    fn count(&mut self, status: &str, has_started: bool) -> bool {
        let is_activity = |line: &&str| {
            line.starts_with("State:") || line.starts_with("Pid:") || line.contains("ctxt_switches")
        };
        let activity: String = status.lines().filter(is_activity).collect();
        self.probes = if activity == self.activity { self.probes.saturating_add(1) } else { 1 };
        self.activity = activity;
        let state = status.lines().find_map(|line| line.strip_prefix("State:"));
        match state.and_then(|state| state.split_whitespace().next()) {
            Some("T" | "t") => self.probes >= STOPPED_PROBES,
            Some("S") => has_started && self.probes >= SLEEPING_PROBES,
            _ => false,
        }
    }
}

impl SilentGuards {
    pub(super) fn forget(&self, job: &JobId) {
        storage::lock(&self.0).remove(job.as_str());
    }
}

impl GuardedDriver {
    /// Notes an unanswered probe. Returns `Some` if it has killed the guard.
    pub(super) async fn kill_if_hanging(&self, job: &JobId) -> Option<()> {
        let dir = self.dir(job);
        // On a full disk the state file may name an earlier guard.
        let pid =
            connect_to_guard(&dir).await.ok()?.peer_cred().ok()?.pid().filter(|pid| *pid > 1)?;
        let read = blocking("inspect a silent guard", move || {
            let state = files::read_json::<JobState>(&dir.join(files::STATE));
            let has_started = state.is_ok_and(|state| state.phase == GuardPhase::Running);
            Ok((fs::read_to_string(format!("/proc/{pid}/status"))?, has_started))
        });
        let (status, has_started) = read.await.ok()?;
        let mut all = storage::lock(&self.silent.0);
        let (silence, now_ms) =
            (all.entry(job.as_str().to_owned()).or_default(), files::boottime_ms());
        // Probes that overlap count once.
        if now_ms.saturating_sub(silence.counted_at_ms) < self.config.limits.answer_ms_max {
            return None;
        }
        silence.counted_at_ms = now_ms;
        if silence.count(&status, has_started) {
            tracing::warn!(%job, guard = pid, "killing a guard that hangs");
            return kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
        if silence.probes == STOPPED_PROBES {
            tracing::warn!(%job, guard = pid, "a guard does not answer");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_guard_is_not_taken_for_a_hanging_one() {
        let killed_at = |state: &str, switches: u32, has_started: bool| {
            let mut silence = Silence::default();
            (1..200_u32).find(|probe| {
                let status =
                    format!("State:\t{state}\nvoluntary_ctxt_switches:\t{}", probe * switches);
                silence.count(&status, has_started)
            })
        };
        assert_eq!(killed_at("T (stopped)", 0, false), Some(STOPPED_PROBES));
        assert_eq!(killed_at("S (sleeping)", 0, true), Some(SLEEPING_PROBES));
        assert_eq!(killed_at("S (sleeping)", 0, false), None);
        assert_eq!(killed_at("S (sleeping)", 1, true), None);
        assert_eq!(killed_at("R (running)", 0, true), None);
        assert_eq!(killed_at("D (disk sleep)", 0, true), None);
    }
}
