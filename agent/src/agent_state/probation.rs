//! The state of a job whose update has proved healthy, and may still be taken back.

use std::sync::Arc;

use model::{Revision, Workload};
use serde::{Deserialize, Serialize};

/// The probation of a job that an update has changed or added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probation {
    /// Spec revision of the update.
    pub revision: Revision,
    /// The good workload before it; `None` if it has added the job.
    pub earlier: Option<Arc<Workload>>,
    /// The stage.
    pub stage: ProbationStage,
    /// The begin of that stage, in ms of `CLOCK_BOOTTIME`.
    pub since: u64,
    /// Whether the stage has begun anew with a reboot.
    pub follows_reboot: bool,
    /// Whether the earlier version kept crashing, so that crashes say nothing about the update.
    pub is_excused: bool,
    /// Whether the job has run a migration or a one-shot program for the update.
    pub has_migrated: bool,
    /// Whether the update has removed a member of the group, which only control can bring back.
    pub has_removed: bool,
    /// The crashes that count against the update.
    pub crashes: u32,
    /// The time of the last one, in ms of `CLOCK_BOOTTIME`.
    pub crashed_at: u64,
    /// The longest run that has ended in one of them, in ms.
    pub longest_run_ms: u64,
    /// The message of the last one.
    pub cause: String,
    /// Revision of the order under which it has failed. A newer order ends that stage.
    pub failed_order: Option<Revision>,
    /// The reason why it has stayed after an earlier failure, if a restart or a secret has given it another chance.
    pub was_kept: Option<KeptBecause>,
}

/// The stage of a probation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbationStage {
    /// The host counts crashes.
    #[default]
    Watching,
    /// The earlier version runs again, and has yet to do better.
    Returning,
    /// It has done better.
    Returned,
    /// The new version stays although it keeps crashing.
    Kept(KeptBecause),
}

/// The reason why a version that keeps crashing stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBecause {
    /// The earlier version may not understand the data.
    Migration,
    /// The earlier version has failed too.
    EarlierFails,
    /// The host lacks a part of the earlier version, or that is a chart.
    EarlierIsIncomplete,
    /// A person has pinned the site to it, or has rolled back to it.
    Chosen,
}
