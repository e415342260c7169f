//! Applies records to the state, and lists the records that rebuild it.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{JobKey, OnDisconnect, PlantedBug, Report, RestartPolicy, Uid, Workload};

use super::{
    AcceptedOrder, AgentState, Fence, JobUpdate, Launch, RetryState, SavedJob, StateRecord,
};

impl StateRecord {
    /// The job that this record changes, if it changes a single one.
    pub fn key(&self) -> Option<&JobKey> {
        match self {
            Self::Accepted { key, .. }
            | Self::AcceptedForDeployment { key, .. }
            | Self::Dropped { key }
            | Self::Launched { key, .. }
            | Self::Ended { key }
            | Self::AttemptFailed { key, .. }
            | Self::BecameGood { key }
            | Self::RetriesReset { key }
            | Self::Forgotten { key }
            | Self::Job { key, .. }
            | Self::Update { key, .. }
            | Self::Tombstone { key, .. } => Some(key),
            Self::Reported { report } => Some(&report.key),
            Self::OrdersReceived { .. } | Self::Sent { .. } | Self::Unsent { .. } => None,
        }
    }
}

/// Whether a workload outlives a lease no longer than control expects of `ordered`.
fn ends_in_time(workload: &Workload, ordered: &Workload) -> bool {
    let limit = |workload: &Workload| match workload.on_disconnect {
        OnDisconnect::Stop => *workload.process.stop_after_ms,
        OnDisconnect::KeepRunning | OnDisconnect::Replace => u64::MAX,
    };
    limit(workload) <= limit(ordered)
}

impl SavedJob {
    fn accept(&mut self, order: &AcceptedOrder, deployment: Option<Uid>) {
        self.fence = self.fence.max(order.fence());
        let before = self.order.as_ref().and_then(|order| order.deployment);
        // A deployment that a restored backup lacks is created again, and adopts its jobs with their assignments.
        let is_adopted = self.order.as_ref().is_some_and(|own| own.assignment == order.assignment);
        if before.is_some() && deployment.is_some() && before != deployment && !is_adopted {
            // Another deployment's workload is no fallback.
            (self.last_good, self.update.probation.0) = (None, None);
        }
        if self.order.as_ref().is_none_or(|before| before.fence() != order.fence()) {
            self.update.earlier = Default::default();
        }
        self.order = Some(AcceptedOrder { deployment, ..order.clone() });
    }

    /// The last good workload, unless it would outlive a lease longer than control expects of `ordered`. A program
    /// that is never restarted has none: an earlier migration must not run in place of the one that failed.
    pub(crate) fn fallback(&self, ordered: &Workload) -> Option<&Arc<Workload>> {
        let may_restart = *ordered.process.restart != RestartPolicy::Never;
        self.last_good.as_ref().filter(|good| may_restart && ends_in_time(good, ordered))
    }

    /// The workload of the last launch, if it may run on under this order.
    pub(crate) fn launched_under(&self, order: &AcceptedOrder) -> Option<&Arc<Workload>> {
        let last = self.launch.as_ref().filter(|last| last.assignment == order.assignment)?;
        ends_in_time(&last.workload, &order.scheduled.workload).then_some(&last.workload)
    }

    /// The failures of this order.
    pub(crate) fn retry_of(&self, order: &AcceptedOrder) -> Option<&RetryState> {
        self.retry.as_ref().filter(|retry| retry.order == order.scheduled.revision)
    }

    /// Applies a record about this job. Other records change nothing here.
    pub fn apply(&mut self, record: &StateRecord) {
        match record {
            StateRecord::Accepted { order, .. } => self.accept(order, None),
            StateRecord::AcceptedForDeployment { order, deployment, .. } => {
                self.accept(order, Some(*deployment))
            }
            StateRecord::Dropped { .. } => self.order = None,
            StateRecord::Launched { assignment, workload, data_left_behind, .. } => {
                let same = self.launch.as_ref().filter(|last| last.assignment == *assignment);
                self.launch = Some(Launch {
                    assignment: *assignment,
                    workload: workload.clone(),
                    // An update replaces a running copy, which is no restart.
                    starts: same.map_or(1, |last| last.starts.saturating_add(last.ended.into())),
                    ended: false,
                    data_left_behind: *data_left_behind
                        || same.is_some_and(|last| last.data_left_behind),
                });
            }
            StateRecord::Ended { .. } => {
                if let Some(launch) = &mut self.launch {
                    launch.ended = true;
                }
            }
            StateRecord::AttemptFailed { retry, .. } => self.retry = Some(retry.clone()),
            StateRecord::BecameGood { .. } => {
                self.last_good = self.launch.as_ref().map(|launch| Arc::clone(&launch.workload));
            }
            StateRecord::RetriesReset { .. } => self.retry = None,
            StateRecord::Reported { report } => self.reported = Some(report.clone()),
            StateRecord::Update { update, .. } => self.update = update.as_ref().clone(),
            StateRecord::Job { job, .. } => *self = job.as_ref().clone(),
            StateRecord::OrdersReceived { .. }
            | StateRecord::Forgotten { .. }
            | StateRecord::Sent { .. }
            | StateRecord::Tombstone { .. }
            | StateRecord::Unsent { .. } => {}
        }
    }
}

impl AgentState {
    /// Applies one record. A record that makes no sense changes nothing.
    pub fn apply(&mut self, record: &StateRecord) {
        match record {
            StateRecord::OrdersReceived { revision } => {
                self.orders_revision = self.orders_revision.max(*revision)
            }
            StateRecord::Sent { through } => {
                self.reports = self.reports.max(*through);
                let more = u64::from(PlantedBug::ConfirmReportUnsent.is_planted());
                self.unsent.retain(|(number, _)| *number > through + more);
            }
            StateRecord::Unsent { number, report } => self.add_unsent(*number, report),
            StateRecord::Tombstone { key, fence } => self.add_tombstone(key, *fence),
            StateRecord::Forgotten { key } => {
                if let Some(job) = self.jobs.remove(key) {
                    self.add_tombstone(key, job.fence);
                }
            }
            StateRecord::Accepted { key, .. }
            | StateRecord::AcceptedForDeployment { key, .. }
            | StateRecord::Job { key, .. } => {
                let fence = self.take_tombstone(key).unwrap_or_default();
                let job = self.jobs.entry(key.clone()).or_default();
                job.fence = job.fence.max(fence);
                job.apply(record);
            }
            StateRecord::Reported { report } => {
                self.add_unsent(self.reports + 1, report);
                self.apply_to_job(&report.key, record);
            }
            StateRecord::Dropped { key }
            | StateRecord::Launched { key, .. }
            | StateRecord::Ended { key }
            | StateRecord::AttemptFailed { key, .. }
            | StateRecord::BecameGood { key }
            | StateRecord::Update { key, .. }
            | StateRecord::RetriesReset { key } => self.apply_to_job(key, record),
        }
    }

    /// The records that rebuild this state. A compacted log begins with them.
    pub fn records(&self) -> Vec<StateRecord> {
        let through = self.unsent.front().map_or(self.reports, |(oldest, _)| oldest - 1);
        let mut records = vec![
            StateRecord::OrdersReceived { revision: self.orders_revision },
            StateRecord::Sent { through },
        ];
        let forgets = PlantedBug::ForgetFence.is_planted();
        for key in self.tombstones_by_age.values().filter(|_| !forgets) {
            if let Some((_, fence)) = self.tombstones.get(key) {
                records.push(StateRecord::Tombstone { key: key.clone(), fence: *fence });
            }
        }
        for (key, job) in &self.jobs {
            records.push(StateRecord::Job { key: key.clone(), job: Box::new(job.clone()) });
            // `SavedJob` does not store the deployment that owns the data, so the order follows as
            // a record.
            let order = job.order.clone().filter(|order| order.deployment.is_some());
            records.extend(order.map(|order| order.record(key.clone())));
            records.extend(
                (job.update != JobUpdate::default()).then(|| job.update.clone().record(key)),
            );
        }
        for (number, report) in &self.unsent {
            records.push(StateRecord::Unsent { number: *number, report: report.clone() });
        }
        records
    }

    fn apply_to_job(&mut self, key: &JobKey, record: &StateRecord) {
        if let Some(job) = self.jobs.get_mut(key) {
            job.apply(record);
        }
    }

    fn add_unsent(&mut self, number: u64, report: &Report) {
        self.reports = self.reports.max(number);
        self.unsent.push_back((number, report.clone()));
        if self.unsent.len() <= self.bounds.unsent_max {
            return;
        }
        let mut later = BTreeSet::new();
        let mut oldest_replaced = 0;
        for (at, (_, kept)) in self.unsent.iter().enumerate().rev() {
            if !later.insert(&kept.key) {
                oldest_replaced = at;
            }
        }
        self.unsent.remove(oldest_replaced);
    }

    fn add_tombstone(&mut self, key: &JobKey, fence: Fence) {
        self.take_tombstone(key);
        let number = self.tombstones_by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
        self.tombstones_by_age.insert(number, key.clone());
        self.tombstones.insert(key.clone(), (number, fence));
        while self.tombstones_by_age.len() > self.bounds.tombstones_max {
            if let Some((_, oldest)) = self.tombstones_by_age.pop_first() {
                self.tombstones.remove(&oldest);
            }
        }
    }

    fn take_tombstone(&mut self, key: &JobKey) -> Option<Fence> {
        let (number, fence) = self.tombstones.remove(key)?;
        self.tombstones_by_age.remove(&number);
        Some(fence)
    }
}
