//! Jobs: the unit that runs on one host, with its workload, its placements and their reported
//! state.

pub(crate) mod counts;
mod current;
pub(crate) mod deferral;
pub(crate) mod download;
pub(crate) mod ending;
mod exec;
pub(crate) mod failures;
mod fallback;
pub(crate) mod feasible;
pub(crate) mod group;
pub(crate) mod hold;
pub(crate) mod newer;
pub(crate) mod ports;
pub(crate) mod resolve;
pub(crate) mod rules;
pub(crate) mod standby;
mod unreported;
pub(crate) mod update;

pub use current::{CurrentState, JobError, ReportNumber};
pub use exec::ExecRecord;

use crate::{
    Added, Assignment, ChartCleanup, Digest, DriverKind, Name, OnDisconnect, PortNumbers, Process,
    Resources, Revision, ServiceSpec, Timestamp, Uid, Value, Version,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The position of a job among those of its application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slot {
    /// Partition n of `num_partitions`, from 0.
    Partition(u32),
    /// The job of one host (one per host).
    Host(Name),
    /// Run n of a job that ends by itself.
    Run(u64),
}

impl Slot {
    /// Parses the text form.
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(host) = text.strip_prefix("host-") {
            return Name::new(host).ok().map(Self::Host);
        }
        match text.strip_prefix("run-") {
            Some(run) => run.parse().ok().map(Self::Run),
            None => text.parse().ok().map(Self::Partition),
        }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(n) => write!(f, "{n}"),
            Self::Host(host) => write!(f, "host-{host}"),
            Self::Run(n) => write!(f, "run-{n}"),
        }
    }
}

/// Identity of a job. Text form `deployment/cluster/application/slot` within its tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobKey {
    /// Tenant.
    pub tenant: Name,
    /// Deployment.
    pub deployment: Name,
    /// Cluster.
    pub cluster: Name,
    /// Application.
    pub application: Name,
    /// Slot.
    pub slot: Slot,
}

impl fmt::Display for JobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.deployment, self.cluster, self.application, self.slot)
    }
}

/// The program to run and its limits, shared by all partitions of one application, deployment and
/// spec.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Workload {
    /// Revision of the deployment spec it comes from.
    pub spec_revision: Revision,
    /// Version of the application.
    pub version: Version,
    /// Runtime.
    pub driver: DriverKind,
    /// Number of partitions.
    pub num_partitions: u32,
    /// The image, by digest.
    pub image: Digest,
    /// Limits of each copy.
    pub limits: Resources,
    /// Policy for lost contact.
    pub on_disconnect: OnDisconnect,
    /// Time to stop gracefully, in ms.
    pub stop_grace_ms: u64,
    /// Environment.
    pub env: BTreeMap<String, Value>,
    /// Zones it may run in; empty means any.
    pub zones: Vec<Name>,
    /// Ports, health probes and copies.
    pub serving: Added<609, ServiceSpec>,
    /// How the program is started.
    pub process: Added<702, Process>,
}

impl Workload {
    /// Its images, each with its role: empty for its own, the path of a volume, `#` and the name of a migration, or `@`
    /// and a repository for the pods of a chart.
    pub fn images(&self) -> impl Iterator<Item = (String, Digest)> {
        let Process { volumes, migrations, chart, .. } = &*self.process;
        let contents = volumes.iter().filter_map(|own| Some((own.path.clone(), (*own.content)?)));
        let migrations =
            migrations.iter().filter_map(|own| Some((format!("#{}", own.name), own.image?)));
        let own = std::iter::once((String::new(), self.image));
        own.chain(contents).chain(migrations).chain(chart.image_roles())
    }

    /// Its images by their use, which stays the same from one version of an application to the next.
    pub fn image_uses(
        &self,
        deployment: &Name,
        application: &Name,
    ) -> impl Iterator<Item = (String, Digest)> {
        self.images().map(move |(role, own)| (format!("{deployment}/{application}{role}"), own))
    }

    /// Whether the fields that no deployment can override are equal.
    pub(crate) fn is_version_of(&self, other: &Self) -> bool {
        (self.image, &self.version, &self.serving, &self.process)
            == (other.image, &other.version, &other.serving, &other.process)
    }

    /// Whether it can replace another one without a restart.
    pub fn runs_like(&self, other: &Self) -> bool {
        let of = |workload: &Self| {
            let identity =
                (workload.driver, workload.num_partitions, workload.image, workload.limits);
            (identity, workload.on_disconnect, workload.stop_grace_ms)
        };
        // An agent's orders and launches mostly share one copy.
        std::ptr::eq(self, other)
            || of(self) == of(other)
                && self.env == other.env
                && self.serving.runs_like(&other.serving)
                && self.process.runs_like(&other.process)
    }
}

/// A job: its workload, and its copies on hosts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Job {
    /// Identity across deletion and re-creation.
    pub uid: Uid,
    /// Revision of the last write.
    pub revision: Revision,
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether it should run. The row of an inactive job is removed with its last placement.
    pub active: bool,
    /// Workload.
    pub workload: Arc<Workload>,
    /// Copies on hosts. Under `stop` and `keep_running` at most one is active.
    pub placements: Vec<Placement>,
    /// Last trouble of the job as a whole, such as `UNSCHEDULABLE`. Boxed: healthy jobs have none.
    pub trouble: Option<Box<JobProblem>>,
    /// The job's next deadline: the end of the anti-flap time or the progress deadline. Its owner
    /// proposes `AdvanceTime` then.
    pub due_at: Option<Timestamp>,
    /// Start of the progress deadline.
    pub progress_since: Timestamp,
    /// The host with the job's data when it last lost a placement. Data does not follow a move.
    pub data_on: Option<Name>,
    /// The last command that somebody ran in it, beside its program.
    pub last_exec: Added<805, Option<Box<ExecRecord>>>,
    /// An update that has no place. The job keeps its workload meanwhile.
    pub held: Added<1007, Option<Box<HeldUpdate>>>,
    /// The strategy's progress deadline when the job last changed. With this copy, `due_at` depends on the row alone,
    /// and a new strategy rewrites no job.
    pub progress_deadline_ms: Added<1631, Option<u64>>,
    /// Its failures so far; `None` before the first.
    pub failures: Added<1600, Option<Box<crate::JobFailures>>>,
    /// The end of its last stable run without an error. A present failure began no earlier.
    pub ran_until: Added<1894, Option<Timestamp>>,
}

impl Job {
    /// Whether it has a host, or has started on one.
    pub(crate) fn has_had_host(&self) -> bool {
        self.data_on.is_some() || !self.placements.is_empty()
    }
}

/// An update that a job cannot get.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HeldUpdate {
    /// Revision of its spec.
    pub spec_revision: Revision,
    /// The reason, in one line.
    pub text: String,
}

impl HeldUpdate {
    /// Its reason in a job's status.
    pub const REASON: &str = "UPDATE_HELD";
}

/// One copy of a job on one host: `scheduled` is the host's order, `current` its last report.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Placement {
    /// Fencing token: the revision at which it got its host.
    pub assignment: Assignment,
    /// The host.
    pub host: Name,
    /// The host's order.
    pub scheduled: ScheduledState,
    /// The host's last report; `None` before the first.
    pub current: Option<CurrentState>,
    /// The order before a start or an update to another version, until the host reports on that. Only in tenants with releases.
    pub previous: Added<1017, Option<Box<ScheduledState>>>,
    /// Whether it is a `stop` job that its host has not confirmed since a restore or recovery.
    pub unconfirmed: Added<1503, bool>,
    /// The last [`Restart`](crate::Restart) that has reached it, or the last request to restart its job alone.
    pub restarted: Added<1520, Revision>,
    /// Whether an update has removed it from its group, and its host may run it until the new version is healthy.
    pub standby: Added<1601, bool>,
    /// The number of partitions before its service was first scaled; 0 until then. Its orders keep this number, because
    /// agents restart a job when it changes.
    pub first_partitions: Added<1609, u32>,
}

impl Placement {
    /// An active copy whose order has the revision of its assignment.
    pub(crate) fn new(
        assignment: Assignment,
        host: Name,
        workload: Arc<Workload>,
        ports: PortNumbers,
    ) -> Self {
        let (revision, ports, ending) = (Revision(assignment.0), Added(ports), Added::default());
        Self {
            assignment,
            host,
            scheduled: ScheduledState { active: true, workload, revision, ports, ending },
            current: None,
            previous: Added::default(),
            unconfirmed: Added::default(),
            restarted: Added::default(),
            standby: Added::default(),
            first_partitions: Added::default(),
        }
    }

    /// Whether its host runs the version before, because the update is not ready or has failed.
    pub(crate) fn runs_earlier_version(&self) -> bool {
        let is_earlier = |current: &CurrentState| {
            current.spec_revision != self.scheduled.workload.spec_revision
                && !matches!(current.phase, Phase::Starting | Phase::Stopping | Phase::Stopped)
        };
        *self.standby || self.current.as_ref().is_some_and(is_earlier)
    }
}

/// The half of a placement that control writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScheduledState {
    /// Whether to run it or to stop it.
    pub active: bool,
    /// Workload; may be newer than the one in `current`.
    pub workload: Arc<Workload>,
    /// Revision of the last change of this order. The agent takes the newest and repeats the number
    /// in its reports.
    pub revision: Revision,
    /// The numbers of its ports on this host.
    pub ports: Added<610, PortNumbers>,
    /// The end of its Helm release, if it is not active.
    pub ending: Added<1013, ChartCleanup>,
}

/// Phase of a copy on its host.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Phase {
    /// The agent has received the order.
    #[default]
    Accepted,
    /// The image is being fetched.
    Downloading,
    /// The driver is starting it.
    Starting,
    /// It runs.
    Running,
    /// It is being stopped.
    Stopping,
    /// It has ended and none of its processes is left.
    Stopped,
    /// It failed and will be retried on this host.
    Failing,
    /// It failed for good on this host.
    Failed,
}

impl Phase {
    /// The phase's word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "ACCEPTED",
            Self::Downloading => "DOWNLOADING",
            Self::Starting => "STARTING",
            Self::Running => "RUNNING",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
            Self::Failing => "FAILING",
            Self::Failed => "FAILED",
        }
    }
}

/// Trouble of a job as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobProblem {
    /// Reason: `UNSCHEDULABLE` or `PROGRESS_DEADLINE`.
    pub reason: String,
    /// One line for a person; for `UNSCHEDULABLE`, how many hosts fail which rule.
    pub text: String,
    /// Start of the trouble.
    pub since: Timestamp,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Time of the next attempt.
    pub next_retry_at: Option<Timestamp>,
}

/// The lowest job key in order.
pub(crate) fn first_key() -> JobKey {
    JobKey {
        tenant: Name::first(),
        deployment: Name::first(),
        cluster: Name::first(),
        application: Name::first(),
        slot: Slot::Partition(0),
    }
}
