//! The state of a job's update: control's rules for it, and how far the new version has come.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Digest, JobKey, Order, Phase, Revision, UpdateRules, Value, Workload};
use serde::{Deserialize, Serialize};

use super::{AcceptedOrder, Probation, SavedJob, StateRecord};
use crate::agent_state::needed_by;

/// The state of a job's update. It has a file of its own: see `update_file`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobUpdate {
    /// The rules that came with the order.
    pub rules: UpdateRules,
    /// Its part in an update that has not proved healthy yet.
    pub trial: Option<Trial>,
    /// The backoff of the earlier version, so that a failing download does not delay its restart.
    pub earlier: Backoff,
    /// [`UpdateRules::database_variables`] of all workloads that the job keeps, by variable and value.
    pub database_fields: BTreeMap<(String, String), String>,
    /// The wait for the idle probes of its group. A restart of the agent does not renew its limit.
    pub deferral: model::Added<1772, Option<Deferral>>,
    /// Its part in an update that has proved healthy, and may still be taken back.
    pub probation: model::Added<1855, Option<Box<Probation>>>,
    /// The recent crashes of its good version, as far as they matter.
    pub crashes: model::Added<1856, u32>,
    /// Its last start that has passed its health check.
    pub last_start: model::Added<1858, Option<LastStart>>,
    /// The [`UpdateRules::migrations_mark`] of its good version.
    pub good_migrations: model::Added<1849, u64>,
}

/// A start of a job that has a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStart {
    /// Its time, in ms of `CLOCK_BOOTTIME`.
    pub at: u64,
    /// The time until the job was ready, in ms.
    pub took_ms: u64,
}

/// A wait for idle probes, which all jobs of a group share. Times are in ms of `CLOCK_BOOTTIME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deferral {
    /// The begin of the open question.
    pub since: Option<u64>,
    /// The time that earlier questions have taken. Only that counts towards `maxDefer`.
    pub waited_ms: u64,
    /// The end of the last question that has taken long. The deadline of a switch begins anew with it.
    pub resumed_at: u64,
    /// Set once the jobs may be stopped.
    pub end: Option<DeferralEnd>,
}

/// The end of a wait for idle probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferralEnd {
    /// Its time.
    pub at: u64,
    /// The newest order of the group. A later one has to ask again.
    pub order: Revision,
    /// The application that was still busy.
    pub overdue: Option<model::Name>,
}

impl JobUpdate {
    /// Adds the values that an order has from databases, and forgets those that the job no longer keeps.
    pub(super) fn note_database_fields(&mut self, job: Option<&SavedJob>, order: &Order) {
        self.database_fields.retain(|(variable, text), _| {
            let value = Value::Literal(text.clone());
            job.is_some_and(|job| job.workloads().any(|own| own.env.get(variable) == Some(&value)))
        });
        for (variable, field) in &order.rules.database_variables {
            if let Some(Value::Literal(text)) = order.scheduled.workload.env.get(variable) {
                self.database_fields.insert((variable.clone(), text.clone()), field.clone());
            }
        }
    }

    /// The database and field behind the value of a variable, in any workload that the job keeps.
    pub(crate) fn database_field<'a>(
        &'a self,
        variable: &str,
        value: &'a Value,
    ) -> Option<&'a str> {
        let Value::Literal(text) = value else { return value.database_login() };
        self.database_fields.get(&(variable.to_owned(), text.clone())).map(String::as_str)
    }

    /// The record that stores it.
    pub fn record(self, key: &JobKey) -> StateRecord {
        StateRecord::Update { key: key.clone(), update: Box::new(self) }
    }
}

/// Failures in a row, and the time of the next attempt. A restart of the agent resets both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The number of failures.
    pub attempt: u32,
    /// The earliest next attempt, in ms of `CLOCK_BOOTTIME`.
    pub next_at_boot_ms: u64,
}

/// A job's part in an update that has not proved healthy yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// Revision of the job's order. A newer order counts as progress.
    pub order: Revision,
    /// Whether the job was unwell before the update, so that its health says nothing about it.
    pub was_unwell: bool,
    /// The stage, which all jobs of the group share.
    pub stage: Stage,
    /// Whether the unproved version that runs has removed the job.
    pub is_removed: model::Added<1714, bool>,
}

/// The stage of an update. Times are in ms of `CLOCK_BOOTTIME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The earlier version runs until everything for the new one is here.
    Preparing,
    /// The new version starts or runs.
    Switched {
        /// The start of the deadline.
        since: u64,
        /// Since when all changed jobs are healthy.
        healthy_since: Option<u64>,
        /// Whether all its jobs have been launched.
        is_whole: bool,
    },
    /// A version that has not proved healthy runs while the next one is being prepared.
    Overtaken {
        /// The start of its deadline, or if it is not whole, the time at which it was overtaken.
        since: u64,
        /// Whether all its jobs have been launched.
        is_whole: bool,
    },
    /// The last good version runs again.
    Restored {
        /// The time of the fallback.
        since: u64,
    },
}

impl SavedJob {
    /// The order, if the job may run under it. That ends for a job on standby when it has been reported as stopped,
    /// because control may then give it another host.
    pub fn running_order(&self) -> Option<&AcceptedOrder> {
        self.order.as_ref().filter(|order| {
            let is_over = self.reported.as_ref().is_some_and(|report| {
                report.phase == Phase::Stopped && report.order == order.scheduled.revision
            });
            order.scheduled.active || self.update.rules.standby && !is_over
        })
    }

    /// The records that make a removed job forget what it ran. If a later order brings it back, it is an addition.
    pub(crate) fn without_versions(&self, key: &JobKey) -> Vec<StateRecord> {
        let job = Box::new(Self { launch: None, last_good: None, ..self.clone() });
        let order = self.order.clone().map(|order| order.record(key.clone()));
        [StateRecord::Job { key: key.clone(), job }].into_iter().chain(order).collect()
    }

    /// The records that replace the stored state of a job with this one.
    pub(crate) fn records(self, key: &JobKey) -> Vec<StateRecord> {
        let order = self.order.clone().map(|order| order.record(key.clone()));
        let update = self.update.clone().record(key);
        let job = StateRecord::Job { key: key.clone(), job: Box::new(self) };
        [job].into_iter().chain(order).chain([update]).collect()
    }

    /// The workloads to which it may return, the newest last.
    pub(crate) fn good_workloads(&self) -> impl Iterator<Item = &Arc<Workload>> {
        let earlier = self.update.probation.as_deref().and_then(|watched| watched.earlier.as_ref());
        earlier.into_iter().chain(&self.last_good)
    }

    /// The stage of its update, if one is under way.
    pub fn stage(&self) -> Option<Stage> {
        self.update.trial.map(|trial| trial.stage)
    }

    /// Its workload in the version that its group runs now.
    pub(crate) fn present_workload(&self) -> Option<&Arc<Workload>> {
        let scheduled = &self.running_order()?.scheduled;
        match self.update.trial.filter(|trial| !trial.was_unwell || self.last_good.is_some()) {
            Some(Trial { stage: Stage::Preparing | Stage::Restored { .. }, .. }) => {
                self.last_good.as_ref()
            }
            _ => scheduled.active.then_some(&scheduled.workload),
        }
    }

    /// The workloads whose images and secrets have to stay on this host.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &Arc<Workload>> {
        let ordered = self.order.iter().map(|order| &order.scheduled.workload);
        ordered
            .chain(self.launch.iter().map(|launch| &launch.workload))
            .chain(self.good_workloads())
    }

    /// Whether its order has this image, or it downloads the image for its group.
    pub(crate) fn is_ordered(&self, image: Digest) -> bool {
        let late = self.update.rules.group.iter().flat_map(|group| &group.late_images).copied();
        self.running_order().is_some_and(|order| {
            needed_by(&order.scheduled.workload).chain(late).any(|needed| needed == image)
        })
    }

    /// Whether it may yet use this image, for its order or for an earlier version.
    pub(crate) fn needs(&self, image: Digest) -> bool {
        let mut own = self.workloads().flat_map(|workload| needed_by(workload));
        self.is_ordered(image) || self.running_order().is_some() && own.any(|own| own == image)
    }
}
