//! Rehearsals: a host runs a deployment on a copy of its data, in a closed network beside the live jobs.
//!
//! Orders are derived from the state, and a host stores nothing about them. The last result of each kind is in the
//! [`BackupRecord`](crate::BackupRecord) of the deployment and host.

mod gate;
mod order;
mod version;

use crate::{JobKey, Name, Revision, Schedule, Timestamp, Version, Workload};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
pub(crate) use version::reasons;

/// The subject of a rehearsal. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RehearsalKind {
    /// The present version starts on the newest backup.
    Restore,
    /// The version of a rollout starts on a fresh copy of the data.
    Update,
    /// Like an update, for a version that is only planned.
    Plan,
}

/// A command that tells good data from an empty or broken database. It has to end with code 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RehearsalCheck {
    /// The application in whose job it runs.
    pub application: Name,
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// A migration that has to succeed before a rehearsed job starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RehearsedMigration {
    /// Its name.
    pub name: Name,
    /// Its workload.
    pub workload: Arc<Workload>,
    /// Its time limit.
    pub timeout_ms: u64,
}

/// A job as it would run live. The host takes away all that leads outside.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RehearsedJob {
    /// The job whose volumes it gets a copy of.
    pub key: JobKey,
    /// Its workload.
    pub workload: Arc<Workload>,
    /// The migrations that the cluster has not run yet, in order.
    pub migrations: Vec<RehearsedMigration>,
}

/// The jobs of one version of a deployment on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RehearsedVersion {
    /// The package version.
    pub version: Version,
    /// The jobs that can be rehearsed.
    pub jobs: Vec<RehearsedJob>,
    /// The other applications, each with the reason.
    pub left_out: BTreeMap<Name, String>,
}

/// A host's order for one rehearsal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalOrder {
    /// The deployment.
    pub deployment: Name,
    /// The cluster.
    pub cluster: Name,
    /// The kind.
    pub kind: RehearsalKind,
    /// Tells it from other orders of the deployment and kind. The order ends when control has a result with this id.
    pub id: u64,
    /// It is due at the first time of this schedule after that instant; `None`: at once.
    pub due: Option<(Schedule, Timestamp)>,
    /// The version to rehearse.
    pub subject: RehearsedVersion,
    /// The version that runs. It is tried if the subject fails, unless a restore is rehearsed.
    pub earlier: RehearsedVersion,
    /// The check of the backup policy.
    pub check: Option<RehearsalCheck>,
    /// The time for each job to become healthy.
    pub deadline_ms: u64,
}

/// The verdict on a rehearsal. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RehearsalOutcome {
    /// All that was tried has worked.
    Passed,
    /// The version or the backup does not work.
    Failed,
    /// It says nothing about them: the earlier version fails too, or the host could not try.
    Inconclusive,
}

/// A host's answer to a [`RehearsalOrder`]. It is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RehearsalResult {
    /// See [`RehearsalOrder::kind`].
    pub kind: RehearsalKind,
    /// See [`RehearsalOrder::id`].
    pub id: u64,
    /// The verdict.
    pub outcome: RehearsalOutcome,
    /// The reason in one line, without output of a job; empty if it has passed.
    pub message: String,
    /// The package version.
    pub version: Version,
    /// The id of the backup; empty for a fresh copy.
    pub backup: String,
    /// The time until the data was in place, with the load of a dump.
    pub restore_ms: u64,
    /// The things that it has seen, such as `db: health check passed`, `web: ran for 10s, has no health check`.
    pub checked: Vec<String>,
    /// See [`RehearsedVersion::left_out`].
    pub left_out: BTreeMap<Name, String>,
    /// The masked end of the output of the job or command that failed. Only readers of logs get it.
    pub output: String,
}

/// The rehearsals of one deployment on one host. They go when either leaves the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rehearsals {
    /// The last result of each kind, with its time.
    pub results: BTreeMap<RehearsalKind, (RehearsalResult, Timestamp)>,
    /// The time at which a restore last passed.
    pub restore_passed_at: Option<Timestamp>,
    /// The revision of the open request for a drill, which is the id of its order.
    pub drill: Option<Revision>,
    /// The same for a plan, with its version and its time. The request has removed the result of the plan before.
    pub plan: Option<Box<(Revision, RehearsedVersion, Timestamp)>>,
}

impl Rehearsals {
    /// The time after which nobody waits for the rehearsal of a plan.
    const PLAN_MS: u64 = 6 * 3_600_000;

    /// The request for a plan, unless it has expired.
    pub fn open_plan(&self, now: Timestamp) -> Option<(Revision, &RehearsedVersion)> {
        let (request, version, at) = self.plan.as_deref()?;
        (now < at.plus_ms(Self::PLAN_MS)).then_some((*request, version))
    }
}
