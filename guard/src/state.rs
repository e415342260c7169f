//! The state of a job, as its guard writes it to `state.json` and sends it for `status`.
//!
//! The guard writes the file atomically. A state belongs to one boot of the host: after a reboot a
//! `running` state only means that the guard is gone. `boot_id` reveals this.

use super::fs_sandbox::NO_MOUNTS;
use serde::{Deserialize, Serialize};

/// The phase of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardPhase {
    /// Its files are in place, but no guard has started.
    Prepared,
    /// The guard is starting the modules.
    Starting,
    /// All modules have started and none has failed.
    Running,
    /// The modules are being stopped, by request or because one of them failed.
    Stopping,
    /// All processes have ended.
    Exited,
}

/// Why a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ExitReason {
    /// All modules ended with code 0.
    Completed,
    /// A module ended with another code, by a signal or by a trap.
    Crashed,
    /// It exceeded its memory limit.
    Oom,
    /// It was stopped by request.
    Stopped,
    /// A health probe failed.
    Unhealthy,
    /// A `stop` job's lease expired.
    LeaseExpired,
    /// A module could not be started.
    StartFailed,
    /// The guard died without reporting an exit, by a kill or a reboot, and the job with it.
    GuardLost,
}

/// How a job ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobExit {
    /// The reason.
    pub reason: ExitReason,
    /// Exit code of the module that caused the end, if any.
    pub code: Option<i32>,
    /// Signal that ended this module, if any.
    pub signal: Option<i32>,
    /// Name of this module.
    pub module: Option<String>,
    /// Whether it was killed after its grace period.
    pub killed: bool,
    /// One sentence for people.
    pub message: String,
}

impl ExitReason {
    /// The reason behind the end of a module.
    pub(crate) fn of(code: Option<i32>, oom: bool) -> Self {
        match (code, oom) {
            (_, true) => Self::Oom,
            (Some(0), false) => Self::Completed,
            (_, false) => Self::Crashed,
        }
    }
}

impl JobExit {
    /// Says which module ended and how, if there is no message yet.
    pub(crate) fn explained(mut self) -> Self {
        let module = self.module.as_deref().unwrap_or("a module");
        if self.message.is_empty() {
            self.message = match (self.code, self.signal) {
                (Some(127), _) => format!(
                    "{module} ended with code 127, which usually means that it lacks a program or library: see its log"
                ),
                (Some(code), _) => format!("{module} ended with code {code}"),
                (None, Some(signal)) => format!("{module} was terminated by signal {signal}"),
                (None, None) => format!("{module} ended"),
            };
        }
        self
    }

    /// An exit with only a reason and a message.
    pub fn because(reason: ExitReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            code: None,
            signal: None,
            module: None,
            killed: false,
            message: message.into(),
        }
    }
}

/// How a job's processes are kept together, weakest guarantee first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Containment {
    /// Process groups only: descendants may outlive a killed guard.
    #[default]
    ProcessGroup,
    /// A PID namespace that dies with the guard: no descendant survives.
    PidNamespace,
    /// No process besides the guard; the code runs in a WebAssembly sandbox.
    Sandbox,
}

/// The isolation that a job or driver really provides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// How its processes are kept together.
    pub containment: Containment,
    /// Whether the memory limit is enforced.
    pub memory_limited: bool,
    /// Whether the processor limit is enforced.
    pub cpu_limited: bool,
    /// Whether the limit of processes is enforced.
    pub pids_limited: bool,
    /// One sentence for each missing feature, with the reason.
    pub shortfalls: Vec<String>,
}

impl Isolation {
    /// Whether no job reaches the guard of another one, which knows its secrets.
    pub(crate) fn hides_guards(&self) -> bool {
        !self
            .shortfalls
            .iter()
            .any(|shortfall| ShortfallKind::of(shortfall) == ShortfallKind::NoMounts)
    }
}

/// The subject of one of [`Isolation::shortfalls`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortfallKind {
    /// A limit is not fully enforced.
    Limit {
        /// Whether it is that of the processor.
        is_cpu: bool,
    },
    /// Jobs run as root.
    AsRoot,
    /// Jobs may reach the guards of others.
    NoMounts,
    /// Another feature is missing.
    Other,
}

impl ShortfallKind {
    /// Guards of all releases store sentences, so these phrases are a data format: never change them.
    pub fn of(shortfall: &str) -> Self {
        match shortfall.split(' ').collect::<Vec<_>>()[..] {
            ["the", name, "limit", ..] => Self::Limit { is_cpu: name == "cpu" },
            ["jobs", "run", "as", "root", ..] => Self::AsRoot,
            _ if shortfall.contains(NO_MOUNTS) => Self::NoMounts,
            _ => Self::Other,
        }
    }
}

/// A job's state, as its guard last reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobState {
    /// Its phase.
    pub phase: GuardPhase,
    /// Process id of the guard; 0 before its start.
    pub guard_pid: u32,
    /// Process ids of the job's own processes on the host; empty for wasm.
    pub pids: Vec<u32>,
    /// Start of the guard in ms of CLOCK_BOOTTIME.
    pub started_at_boot_ms: u64,
    /// The boot that this state belongs to.
    pub boot_id: String,
    /// Number of earlier guards in this directory.
    pub restarts: u32,
    /// The job's isolation.
    pub isolation: Isolation,
    /// Its exit. Present exactly when the phase is `Exited`.
    pub exit: Option<JobExit>,
    /// Why its health probes do not let it count as running; `None` if they do. After a program has exited, it stays
    /// only if they never did.
    #[serde(default)]
    pub unready: Option<String>,
    /// The recent checks of its readiness probe, if that has a start period.
    #[serde(default)]
    pub checks: Checks,
    /// How its objects on a Kubernetes cluster differ from its chart.
    #[serde(default)]
    pub drift: Option<String>,
    /// The reason and the text of a flaw in the images of its pods, or of trouble with its lasting address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_flaw: Option<(String, String)>,
    /// Its Helm release; `None` if it is no chart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseState>,
    /// Whether its guard can pause it. Those of earlier releases cannot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_pause: bool,
}

/// The recent checks of a readiness probe that has a start period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Checks {
    /// The last one has passed, or there was none.
    #[default]
    Passing,
    /// The last one has failed, but the job has time or retries left.
    Failing,
    /// The job is unhealthy by Docker's rule.
    Unhealthy,
    /// The Kubernetes cluster of a chart does not answer in time.
    Unanswered,
}

/// The Helm release of a job. It may exist while the job does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseState {
    /// It may be installed.
    Present,
    /// Ending it failed for this reason.
    NotEnded(String),
    /// It has ended this way.
    Ended(model::ChartCleanup),
}

impl JobState {
    /// The state before the first guard.
    pub fn prepared() -> Self {
        Self {
            phase: GuardPhase::Prepared,
            guard_pid: 0,
            pids: Vec::new(),
            started_at_boot_ms: 0,
            boot_id: String::new(),
            restarts: 0,
            isolation: Isolation::default(),
            exit: None,
            unready: None,
            checks: Default::default(),
            drift: None,
            image_flaw: None,
            release: None,
            can_pause: false,
        }
    }

    /// The state after the guard died without reporting an exit.
    pub fn guard_lost(mut self, message: impl Into<String>) -> Self {
        self.phase = GuardPhase::Exited;
        self.pids.clear();
        self.exit = Some(JobExit::because(ExitReason::GuardLost, message));
        self
    }
}
