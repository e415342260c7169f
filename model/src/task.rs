//! Tasks: programs that are meant to end. One-time tasks, schedules, migrations and the setup of databases share the
//! rows in this file.
//!
//! A [`TaskTarget`] is one task on one cluster or host. It is derived: `wanted` says what should run, and `decide`
//! updates the row in the command that changes one of its inputs.
//!
//! A one-time run starts only after the log has its host's claim. Until then control may take the order back. From
//! then on only that host ends the run, unless an operator gives the host up. A schedule needs no claims, because it
//! has one host at a time.

pub(crate) mod database;
pub(crate) mod desired;
mod freeze;
pub(crate) mod gate;
pub(crate) mod index;
mod pass;
pub(crate) mod place;
pub(crate) mod spec;
pub(crate) mod status;

pub use database::change::{
    ChangePhase, ChangeProof, DatabaseChange, DatabaseRollout, SettingsHash, SetupOrigin, WaveRank,
};
pub use database::{
    Admin, Database, DatabaseConnection, DatabaseField, DatabaseServer, DatabaseSetup,
    EXIT_UNREACHABLE, PASSWORD_SEED, TlsMode,
};
pub use freeze::{FrozenSchedule, ScheduleChange};
pub use pass::TaskPass;
pub use spec::{ConcurrencyPolicy, Migration, Schedule, Task, TaskRules};
pub use status::{TaskCounts, TaskStatus};

use crate::{Added, Digest, JobKey, Name, ObjectKind, Revision, Timestamp, Uid, Version, Workload};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The image of a task that the agent's own program carries out.
pub const OWN_PROGRAM: Digest = Digest([0; 32]);

/// The resource that asks for a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskOwner {
    /// A one-time task or a schedule.
    Task(Name),
    /// A database.
    Database(Name),
    /// A deployment with migrations.
    Deployment(Name),
}

/// One of an owner's targets on a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskPart {
    /// The only one.
    Cluster,
    /// That of one host.
    Host(Name),
    /// A migration.
    Migration {
        /// Its application.
        application: Name,
        /// Its name.
        name: Name,
        /// The version of the application.
        version: Version,
        /// A hash of image and command: they may change while the version does not.
        fingerprint: u64,
    },
}

/// Identity of a task on one cluster or host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskKey {
    /// Tenant.
    pub tenant: Name,
    /// Owner.
    pub owner: TaskOwner,
    /// Cluster.
    pub cluster: Name,
    /// Part.
    pub part: TaskPart,
}

/// The state of a target or of a run. Variants are appended only.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum TaskState {
    /// No host can take it, or something else has to come first.
    #[default]
    Waiting,
    /// Other targets use up the task's `parallel`.
    Queued,
    /// Its host prepares it.
    Pending,
    /// It runs, or pauses between two attempts.
    Running,
    /// A host has its schedule.
    Scheduled,
    /// It ended with exit code 0.
    Succeeded,
    /// Its last attempt failed.
    Failed,
    /// It may have had any part of its effect.
    Unknown,
    /// An operator, or a newer run, ended it.
    Cancelled,
    /// It did not start before its deadline.
    Expired,
    /// It was left out.
    Skipped,
}

/// A task on one cluster or host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskTarget {
    /// Its identity in orders and reports.
    pub uid: Uid,
    /// The uid of its owner.
    pub of: Uid,
    /// State.
    pub state: TaskState,
    /// The reason for the state, in one line.
    pub reason: String,
    /// The host that has it, or had it last.
    pub host: Option<Name>,
    /// The order, while that host has one.
    pub order: Option<Arc<TaskOrder>>,
    /// Number of its newest run.
    pub run: u64,
    /// Whether a run has succeeded.
    pub succeeded: bool,
    /// The result of a schedule's last run.
    pub last: Option<TaskState>,
    /// The end of the time in which it should start, or of the freeze that holds its change.
    pub due_at: Option<Timestamp>,
    /// Whether a migration has not started in that time. It still may.
    pub overdue: bool,
    /// Revision of the spec that needs a migration; `None` while the cluster is to run another.
    pub needed_by: Option<Revision>,
    /// Whether an operator lets a migration with an unknown outcome run again when it is needed next.
    pub may_repeat: bool,
    /// The settings of a database.
    pub provision: Option<Box<DatabaseSetup>>,
    /// The new passwords or settings of a database, until its jobs run with them.
    pub database_change: Added<1621, Option<Box<DatabaseChange>>>,
    /// The values that its placeholders keep, although their labels are missing or have changed.
    pub kept_labels: crate::Added<1577, crate::KeptLabels>,
    /// The number of the last [`ScheduleChange`] that it has seen.
    pub change: Added<1611, u64>,
    /// The freeze that holds a change of its schedule.
    pub frozen: Added<1612, Option<Box<FrozenSchedule>>>,
    /// Whether the reason of a waiting or scheduled target is a missing label; `None` below feature level 16.
    pub lacks_label: Added<1693, Option<bool>>,
    /// The download that its host last reported for the pending run.
    pub download: Added<1652, Option<Box<crate::Download>>>,
}

/// A run with all its attempts. Its number counts from 1; in a schedule it is the planned time in ms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskRun {
    /// Revision at which control learned of it.
    pub revision: Revision,
    /// Its host.
    pub host: Option<Name>,
    /// The caller that asked for it.
    pub by: String,
    /// State and result.
    pub progress: TaskProgress,
}

/// A host's knowledge of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskProgress {
    /// State.
    pub state: TaskState,
    /// Number of its last attempt; 0 before the first.
    pub attempt: u32,
    /// The [`Slot::Run`](crate::Slot) of that attempt on its host; 0 if none has started.
    pub slot: u64,
    /// Exit code of that attempt; 128 and the number of a signal that ended it.
    pub exit_code: Option<i32>,
    /// One line for a person.
    pub message: String,
    /// Start of its first attempt.
    pub started_at: Option<Timestamp>,
    /// Its end.
    pub finished_at: Option<Timestamp>,
    /// The end of both output streams of its last attempt.
    pub output: String,
    /// Whether there was more output.
    pub output_cut: bool,
    /// The download that a pending run waits for, while bytes arrive.
    #[serde(default)]
    pub download: Added<1653, Option<Box<crate::Download>>>,
}

/// A host's order for one target.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskOrder {
    /// The target.
    pub uid: Uid,
    /// Revision at which it got this host.
    pub assignment: Revision,
    /// Number of the run. For a schedule, the time up to which others were responsible.
    pub run: u64,
    /// The job whose data folder and volumes it gets. With [`Slot::Run`](crate::Slot) each attempt has its own folder.
    pub job: JobKey,
    /// The uid of that job's deployment.
    pub deployment: Option<Uid>,
    /// Workload.
    pub workload: Arc<Workload>,
    /// Timeout and retries.
    pub rules: TaskRules,
    /// Its schedule, if it has one.
    pub schedule: Option<Schedule>,
    /// The claim that may start a one-time run; 0 until the host has sent one.
    pub claim: u64,
    /// Runs up to this number have to stop.
    pub cancel: u64,
    /// Whether the host has to give up the schedule.
    pub release: bool,
    /// Address and port of each PostgreSQL server that has to accept connections first.
    pub servers: Added<1509, Vec<(String, u16)>>,
    /// Whether it waits for its standard input.
    pub has_input: Added<1510, bool>,
}

/// A host's report on a run. `Running` claims a one-time run, and `Waiting` gives up a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskReport {
    /// The target.
    pub uid: Uid,
    /// The assignment that the host follows.
    pub assignment: Revision,
    /// Number of the run.
    pub run: u64,
    /// Identifies the host's record of the run. A host that lost the record cannot repeat it.
    pub claim: u64,
    /// State and result.
    pub progress: TaskProgress,
}

/// Requests of operators to a task or database, beside its spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskControl {
    /// The caller that applied or retried it last.
    pub by: String,
    /// Whether a one-time task was cancelled.
    pub cancelled: bool,
    /// Whether a database is being dropped.
    pub dropping: bool,
    /// The last change of a schedule.
    pub change: Added<1613, ScheduleChange>,
    /// The changes of a database that may go on.
    pub rollout: Added<1622, DatabaseRollout>,
}

/// A command about tasks. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskCommand {
    /// Stop a one-time task, or the present runs of a schedule or of migrations.
    Cancel {
        /// Tenant.
        tenant: Name,
        /// Owner.
        owner: TaskOwner,
    },
    /// Run a one-time task again where it did not succeed, or set up a database again.
    Retry {
        /// Tenant.
        tenant: Name,
        /// Owner.
        owner: TaskOwner,
        /// Only on this cluster.
        cluster: Option<Name>,
    },
    /// Drop the schema and roles of a database on all clusters, then delete the resource.
    DropDatabase {
        /// Tenant.
        tenant: Name,
        /// Database.
        name: Name,
    },
    /// An agent's report.
    Report {
        /// Tenant.
        tenant: Name,
        /// Reporting host.
        host: Name,
        /// The report.
        report: TaskReport,
    },
    /// Run the migrations of a deployment again, although they have succeeded.
    Repeat {
        /// Tenant.
        tenant: Name,
        /// Deployment.
        deployment: Name,
        /// Only on this cluster.
        cluster: Option<Name>,
        /// Only the migration of this name.
        migration: Option<Name>,
    },
}

impl TaskOwner {
    /// The owner that a resource of a simple kind is.
    pub fn of(kind: ObjectKind, name: &Name) -> Option<Self> {
        match kind {
            ObjectKind::Task => Some(Self::Task(name.clone())),
            ObjectKind::Database => Some(Self::Database(name.clone())),
            _ => None,
        }
    }

    /// Its name.
    pub fn name(&self) -> &Name {
        let (Self::Task(name) | Self::Database(name) | Self::Deployment(name)) = self;
        name
    }

    /// Its kind, unless it is a deployment.
    pub fn kind(&self) -> Option<ObjectKind> {
        match self {
            Self::Task(_) => Some(ObjectKind::Task),
            Self::Database(_) => Some(ObjectKind::Database),
            Self::Deployment(_) => None,
        }
    }
}

impl TaskKey {
    /// The lowest key of an owner, or of one of its clusters.
    pub fn first(tenant: &Name, owner: &TaskOwner, cluster: Option<&Name>) -> Self {
        let cluster = cluster.cloned().unwrap_or_else(Name::first);
        Self { tenant: tenant.clone(), owner: owner.clone(), cluster, part: TaskPart::Cluster }
    }

    /// Its name among the targets of its owner: `north`, `north/edge-1` or `north/web/schema@2.0`.
    pub fn target(&self) -> String {
        let cluster = &self.cluster;
        match &self.part {
            TaskPart::Cluster => cluster.to_string(),
            TaskPart::Host(host) => format!("{cluster}/{host}"),
            TaskPart::Migration { application, name, version, .. } => {
                format!("{cluster}/{application}/{name}@{version}")
            }
        }
    }
}

impl fmt::Display for TaskOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind().map_or("deployments", ObjectKind::plural), self.name())
    }
}

impl fmt::Display for TaskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.owner, self.target())
    }
}
