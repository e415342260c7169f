//! The agent's persisted state. Control cannot rebuild it for a host without a link.
//!
//! For each job it holds the order in force, the newest order ever accepted (the fence, kept after
//! the job is gone), the last launch, the failed attempts and the unconfirmed reports. The state is
//! a fold over [`StateRecord`]s: this file and `apply` are pure, `log` writes the records to disk.
//! Records are synced before the agent acts on them: an order before it is carried out, a start
//! before the driver is called.
//!
//! Two fences reject outdated orders (`fencing`). A set of orders older than the newest set is
//! rejected as a whole, so a lagging control node cannot make a job disappear. An order older than
//! the newest accepted one for its job is rejected alone.

mod apply;
mod fencing;
pub mod log;
mod probation;
mod update;
mod update_file;

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use crate::config::StateBounds;
use model::Digest;
use model::{Assignment, JobError, JobKey, Order, Report, Revision, ScheduledState, Uid, Workload};
use serde::{Deserialize, Serialize};

pub use fencing::{OrderCheck, OrderSet, StaleOrders};
pub use probation::{KeptBecause, Probation, ProbationStage};
pub use update::{Backoff, Deferral, DeferralEnd, JobUpdate, LastStart, Stage, Trial};

/// Identifies the newest order accepted for a job. A later order compares greater.
///
/// The revision decides, because a new assignment also has a later revision. Only after control was
/// recovered or restored can a later order carry an earlier assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fence {
    /// Its assignment.
    pub assignment: Assignment,
    /// Its revision.
    pub order: Revision,
}

impl Ord for Fence {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.order, self.assignment).cmp(&(other.order, other.assignment))
    }
}

impl PartialOrd for Fence {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "assignment {} revision {}", self.assignment, self.order)
    }
}

/// The order in force for a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedOrder {
    /// The assignment to run under.
    pub assignment: Assignment,
    /// The workload, and whether it should run.
    pub scheduled: ScheduledState,
    /// Whether the job ran on another host before.
    pub data_elsewhere: bool,
    /// The deployment that owns the job's data, if control sent it. On disk it is stored beside the
    /// order, in [`StateRecord::AcceptedForDeployment`].
    #[serde(skip)]
    pub deployment: Option<Uid>,
}

impl AcceptedOrder {
    /// The record that persists this order.
    pub fn record(self, key: JobKey) -> StateRecord {
        match self.deployment {
            Some(deployment) => StateRecord::AcceptedForDeployment { key, order: self, deployment },
            None => StateRecord::Accepted { key, order: self },
        }
    }

    /// Whether it says that this workload should run.
    pub(crate) fn asks_for(&self, workload: &Workload) -> bool {
        self.scheduled.active && self.scheduled.workload.runs_like(workload)
    }

    /// The fence after this order.
    pub fn fence(&self) -> Fence {
        Fence { assignment: self.assignment, order: self.scheduled.revision }
    }
}

impl From<&Order> for AcceptedOrder {
    fn from(order: &Order) -> Self {
        Self {
            assignment: order.assignment,
            scheduled: order.scheduled.clone(),
            data_elsewhere: order.data_elsewhere,
            deployment: order.deployment,
        }
    }
}

/// The last workload that was handed to the driver for a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// Its assignment.
    pub assignment: Assignment,
    /// The workload.
    pub workload: Arc<Workload>,
    /// Number of starts under this assignment, this one included, without those for updates.
    pub starts: u32,
    /// Whether the agent saw and counted its end.
    pub ended: bool,
    /// Whether its data directory was empty although the job had run on another host before.
    pub data_left_behind: bool,
}

/// Failed attempts at one order, and when to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryState {
    /// `ScheduledState::revision` of the failed order. A newer order starts without failures.
    pub order: Revision,
    /// Consecutive failures of any kind.
    pub attempt: u32,
    /// Those failures in which the program was started, or should have been.
    pub failed_runs: u32,
    /// Earliest next attempt, in ms of `CLOCK_BOOTTIME`. Reset when the agent restarts.
    pub next_at_boot_ms: u64,
    /// Whether this order will always fail on this host.
    pub permanent: bool,
    /// Whether the last good workload runs instead until the order changes.
    pub fell_back: bool,
    /// The last failure.
    pub error: JobError,
}

/// The persisted state of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedJob {
    /// Newest order accepted.
    pub fence: Fence,
    /// The order in force. `None` once control has withdrawn it: the job is to be stopped and
    /// forgotten.
    pub order: Option<AcceptedOrder>,
    /// The last launch.
    pub launch: Option<Launch>,
    /// The last workload that ran for `tuning.settle_ms`, in an update together with its whole group.
    pub last_good: Option<Arc<Workload>>,
    /// Failures under the order in force.
    pub retry: Option<RetryState>,
    /// The last report sent for this job.
    pub reported: Option<Report>,
    /// The state of its update. On disk it is stored apart, from [`StateRecord::Update`].
    #[serde(skip)]
    pub update: JobUpdate,
}

/// One change of the persisted state. Append variants only, so that older logs stay readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateRecord {
    /// An order was accepted for which control did not name the deployment that owns the data.
    Accepted {
        /// The job.
        key: JobKey,
        /// The order.
        order: AcceptedOrder,
    },
    /// Control has withdrawn the order of a job.
    Dropped {
        /// The job.
        key: JobKey,
    },
    /// The agent has processed all orders of this revision. Their records precede this one.
    OrdersReceived {
        /// The revision.
        revision: Revision,
    },
    /// The agent is about to hand a workload to the driver.
    Launched {
        /// The job.
        key: JobKey,
        /// Its assignment.
        assignment: Assignment,
        /// The workload.
        workload: Arc<Workload>,
        /// See [`Launch::data_left_behind`].
        data_left_behind: bool,
    },
    /// The last launch ended and was counted.
    Ended {
        /// The job.
        key: JobKey,
    },
    /// An attempt failed.
    AttemptFailed {
        /// The job.
        key: JobKey,
        /// All failures so far.
        retry: RetryState,
    },
    /// The last launch ran for `tuning.settle_ms` and becomes the fallback.
    BecameGood {
        /// The job.
        key: JobKey,
    },
    /// The job ran for a minute, which clears its earlier failures.
    RetriesReset {
        /// The job.
        key: JobKey,
    },
    /// A job without an order has ended. Only its fence remains.
    Forgotten {
        /// The job.
        key: JobKey,
    },
    /// A report was made.
    Reported {
        /// The report.
        report: Report,
    },
    /// Control confirmed reports.
    Sent {
        /// Number of the last confirmed report; all earlier ones are confirmed too.
        through: u64,
    },
    /// Full state of a job, written when the log is compacted.
    Job {
        /// The job.
        key: JobKey,
        /// The job's state.
        job: Box<SavedJob>,
    },
    /// Fence of a job that is gone, written when the log is compacted.
    Tombstone {
        /// The job.
        key: JobKey,
        /// Its fence.
        fence: Fence,
    },
    /// An unconfirmed report, written when the log is compacted.
    Unsent {
        /// Its number.
        number: u64,
        /// The report.
        report: Report,
    },
    /// An order was accepted together with the deployment that owns the job's data. A later
    /// deployment of the same name gets data of its own.
    AcceptedForDeployment {
        /// The job.
        key: JobKey,
        /// The order.
        order: AcceptedOrder,
        /// The deployment.
        deployment: Uid,
    },
    /// The state of a job's update changed.
    Update {
        /// The job.
        key: JobKey,
        /// The new state.
        update: Box<JobUpdate>,
    },
}

impl StateRecord {
    /// The accepted order, if this record holds one.
    pub fn accepted(&self) -> Option<(&JobKey, &AcceptedOrder)> {
        match self {
            Self::Accepted { key, order } | Self::AcceptedForDeployment { key, order, .. } => {
                Some((key, order))
            }
            _ => None,
        }
    }
}

/// The persisted state, as a fold over records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentState {
    jobs: BTreeMap<JobKey, SavedJob>,
    /// Fences of jobs that are gone, each with a number that grows with each new one.
    tombstones: BTreeMap<JobKey, (u64, Fence)>,
    /// The same jobs by number, oldest first.
    tombstones_by_age: BTreeMap<u64, JobKey>,
    orders_revision: Revision,
    unsent: VecDeque<(u64, Report)>,
    reports: u64,
    bounds: StateBounds,
    disk_full: bool,
    on_reserve: bool,
}

impl AgentState {
    /// An empty state.
    pub fn new(bounds: StateBounds) -> Self {
        Self { bounds, ..Self::default() }
    }

    /// All jobs that are not gone, by key.
    pub fn jobs(&self) -> impl Iterator<Item = (&JobKey, &SavedJob)> {
        self.jobs.iter()
    }

    /// The state of a job that is not gone.
    pub fn job(&self, key: &JobKey) -> Option<&SavedJob> {
        self.jobs.get(key)
    }

    /// The newest order accepted for a job, gone or not.
    pub fn fence(&self, key: &JobKey) -> Option<Fence> {
        let buried = || self.tombstones.get(key).map(|(_, fence)| *fence);
        self.jobs.get(key).map(|job| job.fence).or_else(buried)
    }

    /// Revision of the newest order set received. Hello tells it to control.
    pub fn orders_revision(&self) -> Revision {
        self.orders_revision
    }

    /// Reports that control has not confirmed, with their numbers, oldest first.
    pub fn unsent(&self) -> impl Iterator<Item = (u64, &Report)> {
        self.unsent.iter().map(|(number, report)| (*number, report))
    }

    /// Number of the newest report made; 0 before the first.
    pub fn newest_report(&self) -> u64 {
        self.reports
    }

    /// Whether the disk had no room for the newest records. Then they are only in memory: jobs may
    /// stop, but nothing starts and no report is sent, because a restarted agent would not know.
    pub fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    /// Records whether the disk had room for the newest records.
    pub fn set_disk_full(&mut self, disk_full: bool) {
        self.disk_full = disk_full;
    }

    /// Whether the disk has only the room that the agent's reserve gives. Jobs restart and fall back, but updates wait.
    pub fn is_on_reserve(&self) -> bool {
        self.on_reserve
    }

    /// Sets [`Self::is_on_reserve`].
    pub fn set_on_reserve(&mut self, on_reserve: bool) {
        self.on_reserve = on_reserve;
    }

    /// Resets retry times, because `CLOCK_BOOTTIME` may have restarted. Called once, after the log
    /// was replayed.
    pub fn wake(&mut self) {
        for job in self.jobs.values_mut() {
            job.update.earlier = Backoff::default();
            if let Some(retry) = &mut job.retry {
                retry.next_at_boot_ms = 0;
            }
        }
    }
}

/// The images that have to be on this host before a workload starts: its own, and the contents of its volumes.
pub(crate) fn needed_by(workload: &Workload) -> impl Iterator<Item = Digest> + '_ {
    std::iter::once(workload.image).chain(workload.process.contents())
}
