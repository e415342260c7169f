//! The health of a job, and counts of an application's jobs by health. The rollup adds them up.

use crate::{
    Job, JobError, Name, Phase, Placement, Revision, SmallMap, State, limits::BROKEN_ATTEMPTS,
    state::deadlines::PROGRESS_DEADLINE, state::index::in_contact,
};

/// The reason of a running copy that listens only on loopback at a port that a route names.
pub const LOOPBACK: &str = "LOOPBACK";
/// The reason of a chart whose Kubernetes cluster does not answer in time.
pub const NO_ANSWER: &str = "NO_ANSWER";

/// The health of one job: a function of its row and of whether its hosts are in contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum JobHealth {
    /// Inactive; its copies are being stopped.
    Retired,
    /// A copy on a reachable host has run its order for the anti-flap time, at this spec revision.
    Running(Revision),
    /// No copy runs yet.
    Pending,
    /// No copy on a reachable host runs, and one is on an unreachable host. `seen`: another copy is
    /// on a reachable host and does not run.
    Unknown { seen: bool },
    /// A copy failed for good, at this spec revision.
    Failed(Revision),
    /// No progress within the deadline, at this spec revision.
    Stalled(Revision),
    /// No copy runs: this many attempts failed at this spec revision, and another follows.
    Retrying(Revision, u32),
}

/// Number of jobs of one application on one cluster, by health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobCounts {
    /// All job rows, retired ones too.
    pub(crate) rows: u64,
    /// Retired.
    pub(crate) retired: u64,
    /// Running, by spec revision.
    pub(crate) running: SmallMap<Revision, u64>,
    /// On unreachable hosts.
    pub(crate) unknown: u64,
    /// Jobs among `unknown` with another copy on a reachable host that does not run.
    pub(crate) unknown_seen: u64,
    /// Failed, by spec revision.
    pub(crate) failed: SmallMap<Revision, u64>,
    /// Stalled.
    pub(crate) stalled: u64,
}

impl JobCounts {
    /// Adds a job.
    pub(crate) fn add(&mut self, health: JobHealth) {
        self.rows += 1;
        match health {
            JobHealth::Retired => self.retired += 1,
            JobHealth::Pending | JobHealth::Retrying(..) => {}
            JobHealth::Running(revision) => *self.running.get_or_insert(revision, 0) += 1,
            JobHealth::Unknown { seen } => {
                self.unknown += 1;
                self.unknown_seen += u64::from(seen);
            }
            JobHealth::Failed(revision) => *self.failed.get_or_insert(revision, 0) += 1,
            JobHealth::Stalled(_) => self.stalled += 1,
        }
    }

    /// Removes a job.
    pub(crate) fn take(&mut self, health: JobHealth) {
        self.rows -= 1;
        match health {
            JobHealth::Retired => self.retired -= 1,
            JobHealth::Pending | JobHealth::Retrying(..) => {}
            JobHealth::Running(revision) => take_one(&mut self.running, revision),
            JobHealth::Unknown { seen } => {
                self.unknown -= 1;
                self.unknown_seen -= u64::from(seen);
            }
            JobHealth::Failed(revision) => take_one(&mut self.failed, revision),
            JobHealth::Stalled(_) => self.stalled -= 1,
        }
    }

    /// Jobs that run at any spec revision.
    pub(crate) fn available(&self) -> u64 {
        self.running.iter().map(|(_, jobs)| jobs).sum()
    }
}

/// Removes a job at a revision.
fn take_one(counts: &mut SmallMap<Revision, u64>, revision: Revision) {
    let jobs = counts.get_or_insert(revision, 1);
    *jobs -= 1;
    if *jobs == 0 {
        counts.remove(&revision);
    }
}

/// Whether the copy has run its current order for the anti-flap time.
pub(crate) fn runs_current_order(placement: &Placement) -> bool {
    let Some(current) = &placement.current else { return false };
    let scheduled = &placement.scheduled;
    scheduled.active
        && current.phase == Phase::Running
        && current.stable
        && current.spec_revision == scheduled.workload.spec_revision
}

/// Whether a copy has run the job's current spec for the anti-flap time, reachable or not.
pub(crate) fn runs_current_spec(job: &Job) -> bool {
    let at = job.workload.spec_revision;
    let asked = |placement: &&Placement| placement.scheduled.workload.spec_revision == at;
    job.placements.iter().filter(asked).any(runs_current_order)
}

/// Whether the copy failed for good under its current order.
pub(crate) fn failed_for_good(placement: &Placement) -> bool {
    let Some(current) = &placement.current else { return false };
    placement.scheduled.active
        && current.phase == Phase::Failed
        && current.order == placement.scheduled.revision
}

/// Whether the host runs an earlier version again, because the ordered one failed there.
pub(crate) fn has_rolled_back(placement: &Placement) -> bool {
    let ordered = placement.scheduled.workload.spec_revision;
    let runs = placement.current.as_ref().map(|current| current.spec_revision);
    failed_for_good(placement) && runs.is_some_and(|runs| runs < ordered)
}

impl State {
    /// The workload that a copy has last reported, while the deployment keeps its spec.
    pub(crate) fn reported_workload(
        &self,
        key: &crate::JobKey,
        copy: &Placement,
    ) -> Option<&crate::Workload> {
        let revision = copy.current.as_ref()?.spec_revision;
        let at = (key.tenant.clone(), key.deployment.clone(), revision, key.application.clone());
        self.index.workloads.get(&at).map(|workload| &**workload)
    }
}

/// Whether any copy failed for good.
pub(crate) fn has_failed(job: &Job) -> bool {
    job.placements.iter().any(failed_for_good)
}

/// The error with the most attempts among copies under their current orders.
pub(crate) fn worst_error(job: &Job) -> Option<&JobError> {
    let active = job.placements.iter().filter(|placement| placement.scheduled.active);
    let errors = active.filter_map(|placement| {
        let current = placement.current.as_ref()?;
        let in_force = current.order == placement.scheduled.revision;
        current.error.as_deref().filter(|_| in_force)
    });
    errors.max_by_key(|error| error.attempt)
}

/// The trouble of a job that has failed for good, made no progress, or keeps failing.
pub(crate) fn breakage(job: &Job) -> Option<String> {
    let error = worst_error(job);
    let keeps_failing = error.is_some_and(|error| error.attempt >= BROKEN_ATTEMPTS);
    let is_broken = has_failed(job) || is_stalled(job) || keeps_failing;
    let error = error.map(|error| (&error.reason, &error.text));
    let trouble = job.trouble.as_ref().map(|trouble| (&trouble.reason, &trouble.text));
    (job.active && is_broken && !runs_current_spec(job)).then(|| {
        error.or(trouble).map_or("failed".to_owned(), |(reason, text)| format!("{reason}: {text}"))
    })
}

/// Whether the job missed its progress deadline.
pub(crate) fn is_stalled(job: &Job) -> bool {
    job.trouble.as_ref().is_some_and(|trouble| trouble.reason == PROGRESS_DEADLINE)
}

/// Whether an operator's retry would have an effect: the job has trouble, or a copy has an error.
pub(crate) fn is_retryable(job: &Job) -> bool {
    let wrong = job.trouble.is_some() || has_failed(job) || worst_error(job).is_some();
    job.active && wrong && !runs_current_spec(job)
}

/// The health of a job.
pub(crate) fn job_health(state: &State, tenant: &Name, job: &Job) -> JobHealth {
    let seen = |placement: &Placement| state.host(tenant, &placement.host).is_some_and(in_contact);
    job_health_where(job, seen)
}

/// The health of a job, where `seen` says whether a placement's host is in contact.
pub(crate) fn job_health_where(job: &Job, seen: impl Fn(&Placement) -> bool) -> JobHealth {
    if !job.active {
        return JobHealth::Retired;
    }
    let active = || job.placements.iter().filter(|placement| placement.scheduled.active);
    let running = active().filter(|placement| runs_current_order(placement) && seen(placement));
    if let Some(newest) = running.map(|p| p.scheduled.workload.spec_revision).max() {
        JobHealth::Running(newest)
    } else if active().any(|placement| !seen(placement)) {
        JobHealth::Unknown { seen: active().any(&seen) }
    } else if has_failed(job) {
        JobHealth::Failed(job.workload.spec_revision)
    } else if is_stalled(job) {
        JobHealth::Stalled(job.workload.spec_revision)
    } else {
        match worst_error(job).map_or(0, |error| error.attempt) {
            0 => JobHealth::Pending,
            attempt => JobHealth::Retrying(job.workload.spec_revision, attempt),
        }
    }
}
