//! Plans the agent's next steps from its orders and the observed jobs.
//!
//! [`reconcile`] is pure: equal [`ReconcileInput`]s give equal [`ReconcilePlan`]s. The agent calls
//! it after each event and at the plan's own wake-up time. It carries a plan out in order: it
//! writes, syncs and applies the records, then begins the steps and marks each job as [`ActiveStep`].
//! [`failed`] turns a failed step into further records. When all steps have succeeded, the next
//! plan is empty.
//!
//! Rules:
//! - A job is never started twice unless the first copy has ended.
//! - A `stop` job starts only under a live lease and with orders from the current session. Without
//!   them control may have moved the job.
//! - A guard that runs the right assignment and program is left alone, even if an earlier agent
//!   started it.
//! - A group switches to a new version once all of it is on the disk. If that version fails, the last good one runs
//!   again until the order changes, and the reports say so: see `update`.
//! - An update that has proved healthy still returns if it keeps crashing on probation: see `update::probation`.
//! - An update waits for the copy of the data that it may convert: see `update::copy`.
//! - A chart that has to stay down for its data is scaled to zero. A stop would uninstall it.
//! - An update or a restart waits while a job of its group is busy: see `update::defer`.
//! - A job stops after those that depend on it: see `stop_order`.
//! - A job starts after those in its `dependsOn`, and the version before runs until then. A job whose restart policy
//!   allows it may complete: see `start_order`.
//! - On a full disk updates wait. Once the reserve is used up nothing starts, because the start would not be recorded.
//! - A permanent failure waits for a new order. Other failures are retried with backoff. A change of the host ends
//!   both waits: see [`retry_now`].

mod crashes;
mod departure;
mod failure;
mod idle;
mod job;
mod next_step;
mod pull;
mod report;
mod start_order;
mod stop_order;
mod update;

pub(crate) use start_order::stays_completed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guard::spec::ChartStep;
use guard::state::{Checks, GuardPhase, JobExit, ReleaseState};
use model::{
    Assignment, ChartCleanup, Digest, GuardTimes, JobKey, OnDisconnect, Revision, Uid, Workload,
};

use crate::agent_state::{AgentState, StateRecord};
use crate::config::Tuning;
use crate::download_watch::DownloadState;

pub use failure::{Failure, FailureStage, failed, retry_now};
pub(crate) use failure::{IMAGE, failure_of_program, reason};
pub(crate) use idle::{Deferrer, IdleWait, Idleness};
pub use idle::{IdleAnswer, IdleAnswers, IdleQuestion};
pub use update::{ChartUsers, CopyRule, CopyRules, DataUsers, DueCopy, GoodVersions, Programs};

/// Everything that a plan depends on.
#[derive(Clone, Copy, Debug)]
pub struct ReconcileInput<'a> {
    /// Persisted state, including the orders in force.
    pub agent_state: &'a AgentState,
    /// Whether the current session has delivered a full set of orders. `false` without a session.
    pub orders_received: bool,
    /// Every job that the drivers know, running or not.
    pub found: &'a BTreeMap<JobKey, ObservedJob>,
    /// Steps in progress.
    pub busy: &'a BTreeMap<JobKey, ActiveStep>,
    /// The downloads that are worth a report.
    pub downloads: &'a BTreeMap<JobKey, DownloadState>,
    /// Complete images on this host.
    pub images: &'a BTreeSet<Digest>,
    /// The workload of each chart whose images its cluster has pulled; `None` on a host without Kubernetes.
    pub pulled: Option<&'a BTreeMap<JobKey, Arc<Workload>>>,
    /// Jobs whose ordered workload cannot start with the secrets on this host.
    pub unusable_secrets: &'a BTreeMap<JobKey, Failure>,
    /// Jobs whose data directory is not empty.
    pub data: &'a BTreeSet<JobKey>,
    /// Jobs that stay down although they are ordered, because their data is being copied. Each has the reason.
    pub suspended: &'a BTreeMap<JobKey, String>,
    /// The starts of charts that wait for a hook, each with its message.
    pub hook_waits: &'a BTreeMap<JobKey, String>,
    /// The copies of data that updates wait for.
    pub copy_rules: &'a CopyRules,
    /// The answers to [`ReconcilePlan::idle_questions`]; `None` on a host that asks no idle probes.
    pub idle: Option<&'a IdleAnswers>,
    /// The host's lease.
    pub lease: LeaseState,
    /// `CLOCK_BOOTTIME` in milliseconds.
    pub now_boot_ms: u64,
    /// Times and limits.
    pub tuning: &'a Tuning,
}

impl ReconcileInput<'_> {
    /// Whether a start or stop of the job is in progress.
    fn is_moving(&self, key: &JobKey) -> bool {
        matches!(self.busy.get(key), Some(ActiveStep::Starting | ActiveStep::Stopping))
    }

    fn may_be_up(&self, key: &JobKey) -> bool {
        self.busy.get(key) == Some(&ActiveStep::Starting)
            || self.found.get(key).is_some_and(ObservedJob::is_up)
    }

    fn has_images(&self, workload: &Workload) -> bool {
        crate::agent_state::needed_by(workload).all(|image| self.images.contains(&image))
    }

    /// Whether the lease allows a start now.
    fn may_start(&self, workload: &Workload) -> bool {
        workload.on_disconnect != OnDisconnect::Stop
            || (self.orders_received && self.has_live_lease())
    }

    fn has_live_lease(&self) -> bool {
        match self.lease {
            LeaseState::Alive { until_boot_ms } => until_boot_ms > self.now_boot_ms,
            LeaseState::Never | LeaseState::Expired => false,
        }
    }
}

/// A job as its driver reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedJob {
    /// The assignment it was prepared for.
    pub assignment: Assignment,
    /// Revision of the spec that its program comes from.
    pub spec_revision: Revision,
    /// Its phase.
    pub phase: GuardPhase,
    /// Start of its guard, in ms of `CLOCK_BOOTTIME`.
    pub started_at_boot_ms: u64,
    /// Its exit, once the phase is `Exited`.
    pub exit: Option<JobExit>,
    /// Why its health probes do not let it count as running, or never did before its program exited.
    pub unready: Option<String>,
    /// The recent checks of its readiness probe, if that has a start period.
    pub checks: Checks,
    /// How its objects on a Kubernetes cluster differ from its chart.
    pub drift: Option<String>,
    /// The reason and the text of a flaw in the images of its pods.
    pub image_flaw: Option<(String, String)>,
    /// Why proxies cannot reach a port of it that a route names.
    pub loopback: Option<String>,
    /// Its Helm release; `None` if it is no chart.
    pub release: Option<ReleaseState>,
    /// If its state is of an earlier boot: when the agent found that out, in ms of `CLOCK_BOOTTIME`.
    pub rebooted_at_boot_ms: Option<u64>,
}

impl ObservedJob {
    /// Whether the job accepts requests, and `busy` is not about to end it.
    pub fn is_ready(&self, busy: Option<ActiveStep>) -> bool {
        self.phase == GuardPhase::Running
            && self.unready.is_none()
            && !matches!(busy, Some(ActiveStep::Starting | ActiveStep::Stopping))
    }

    /// Whether its readiness probe has failed after its start period.
    pub fn is_unhealthy(&self) -> bool {
        self.checks == Checks::Unhealthy
    }

    /// Whether it is a chart that may have pods, as also after a failed installation.
    pub fn has_pods(&self) -> bool {
        matches!(self.release, Some(ReleaseState::Present | ReleaseState::NotEnded(_)))
    }

    /// Whether it is a chart that is installed, but scaled to zero.
    pub fn is_at_zero(&self) -> bool {
        self.release == Some(ReleaseState::Ended(ChartCleanup::Suspend))
    }

    /// Whether any process of the job may still run.
    pub fn is_up(&self) -> bool {
        match self.phase {
            GuardPhase::Starting | GuardPhase::Running | GuardPhase::Stopping => true,
            GuardPhase::Prepared | GuardPhase::Exited => false,
        }
    }
}

/// A step in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActiveStep {
    /// Downloading an image. Other steps of the job may begin meanwhile.
    Fetching(Digest),
    /// Starting or replacing the job.
    Starting,
    /// Stopping, killing or forgetting the job.
    Stopping,
}

/// The lease of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// No grant since this agent started. Guards may still run under an earlier lease.
    Never,
    /// Valid until this time, counted from when the renewal was sent.
    Alive {
        /// End of the lease in ms of `CLOCK_BOOTTIME`.
        until_boot_ms: u64,
    },
    /// It has expired.
    Expired,
}

/// A step for the executor. Steps of different jobs run in parallel.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Download, verify and unpack an image.
    FetchImage {
        /// The job that needs it.
        key: JobKey,
        /// The image.
        image: Digest,
    },
    /// Download the images that a chart's package carries, and let its cluster pull all new ones.
    PullImages {
        /// The job.
        key: JobKey,
        /// The assignment of the version that needs them.
        assignment: Assignment,
        /// That version.
        workload: Arc<Workload>,
    },
    /// Prepare and start a job that is not running.
    Start {
        /// The job.
        key: JobKey,
        /// Its assignment.
        assignment: Assignment,
        /// The workload to run.
        workload: Arc<Workload>,
        /// The deployment that owns its data.
        deployment: Option<Uid>,
        /// The times that its guard keeps.
        times: GuardTimes,
        /// How it gets to this version, if it is a chart.
        chart: Option<ChartStep>,
    },
    /// Stop the running copy, then prepare and start a new one. The image is already here.
    Replace {
        /// The job.
        key: JobKey,
        /// Grace period of the running copy, in ms.
        grace_ms: u64,
        /// Assignment of the new copy.
        assignment: Assignment,
        /// The new workload.
        workload: Arc<Workload>,
        /// The deployment that owns the data.
        deployment: Option<Uid>,
        /// The times that its guard keeps.
        times: GuardTimes,
        /// How it gets to this version, if it is a chart.
        chart: Option<ChartStep>,
    },
    /// Stop a job.
    Stop {
        /// The job.
        key: JobKey,
        /// Grace period in ms.
        grace_ms: u64,
    },
    /// End the Helm release of a job.
    EndRelease {
        /// The job.
        key: JobKey,
        /// The way to end it.
        ending: ChartCleanup,
    },
    /// Kill a job at once, because the lease has expired.
    Kill {
        /// The job.
        key: JobKey,
    },
    /// Make the driver forget a job that is not running. Its data stays.
    Forget {
        /// The job.
        key: JobKey,
    },
}

impl Step {
    /// The job of this step.
    pub fn key(&self) -> &JobKey {
        match self {
            Self::FetchImage { key, .. }
            | Self::PullImages { key, .. }
            | Self::Start { key, .. }
            | Self::Replace { key, .. }
            | Self::Stop { key, .. }
            | Self::EndRelease { key, .. }
            | Self::Kill { key }
            | Self::Forget { key } => key,
        }
    }

    /// How the job is busy during this step.
    pub fn busy(&self) -> ActiveStep {
        match self {
            Self::FetchImage { image, .. } => ActiveStep::Fetching(*image),
            Self::PullImages { workload, .. } => ActiveStep::Fetching(workload.image),
            Self::Start { .. } | Self::Replace { .. } => ActiveStep::Starting,
            Self::Stop { .. }
            | Self::EndRelease { .. }
            | Self::Kill { .. }
            | Self::Forget { .. } => ActiveStep::Stopping,
        }
    }
}

/// The agent's next actions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReconcilePlan {
    /// Records to write, sync and apply before any step begins. They include new reports, which are
    /// sent from [`AgentState::unsent`].
    pub records: Vec<StateRecord>,
    /// Steps to begin, in this order.
    pub steps: Vec<Step>,
    /// When to reconcile again without an event, in ms of `CLOCK_BOOTTIME`.
    pub wake_at_boot_ms: Option<u64>,
    /// Whether a job waits for one that has just started, so that the next probe should come early.
    pub probe_soon: bool,
    /// The idle probes that the plan waits for.
    pub idle_questions: BTreeSet<IdleQuestion>,
    /// The jobs of each deployment and cluster in [`ReconcileInput::copy_rules`], and the charts of all.
    pub data_users: BTreeMap<(model::Name, model::Name), DataUsers>,
}

impl ReconcilePlan {
    /// Whether the plan has neither records nor steps.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.steps.is_empty()
    }

    fn wake_at(&mut self, at: u64) {
        self.wake_at_boot_ms = Some(self.wake_at_boot_ms.map_or(at, |earlier| earlier.min(at)));
    }
}

/// Plans for every job with a record or a guard.
pub fn reconcile(input: &ReconcileInput<'_>) -> ReconcilePlan {
    let mut plan = ReconcilePlan::default();
    let remembered = input.agent_state.jobs().map(|(key, _)| key);
    let keys: BTreeSet<&JobKey> = remembered.chain(input.found.keys()).collect();
    let parts = update::decide(input, &mut plan);
    let endings = stop_order::Endings::of(input, &parts);
    for key in keys.into_iter().filter(|key| parts.get(key).is_none_or(|part| !part.is_deferred)) {
        job::reconcile(input, &parts, &endings, key, &mut plan);
    }
    plan
}
