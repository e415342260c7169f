//! Chooses which running jobs may be updated now.
//!
//! Updates may take down at most `strategy.max_unavailable` jobs of an application on a cluster at
//! a time. `model::rollout_allowance` returns how many more may go now. It counts a job as up again
//! after it has run as specified for the anti-flap time. An update that does not run therefore
//! stops the rollout after `max_unavailable` jobs.
//!
//! A job that does not run is updated at once. A job on a host out of contact waits until the host
//! returns: it could not act on the update now, and all such jobs would restart together when their
//! hosts come back.

use std::{collections::BTreeSet, mem::take};

use model::{
    Caller, Command, Globals, Job, JobKey, Name, Phase, Placement, Stamp, State, rollout_allowance,
};

use crate::chunk::chunks;

/// The next step of a rollout.
#[derive(Debug, Default)]
pub(crate) struct RolloutPlan {
    /// Jobs to update now.
    pub(crate) update: Vec<JobKey>,
    /// Number of jobs that wait for other updates.
    pub(crate) held_back: usize,
    /// Number of jobs that wait for their host.
    pub(crate) out_of_contact: usize,
}

/// The availability of a job during a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Availability {
    /// A copy has run as specified for the anti-flap time.
    Up,
    /// No copy runs as specified, so an update makes nothing worse.
    Down,
    /// All copies are on hosts out of contact.
    Disconnected,
}

/// A state, and a fork of it with the planned changes applied.
pub(crate) struct ProjectedState<'a> {
    now: &'a State,
    /// Cloned from `now` on first use.
    fork: Option<State>,
    /// Planned changes that are not applied to `fork` yet.
    changing: Vec<JobKey>,
    /// Deployment, cluster and application of all planned changes.
    applications: BTreeSet<[Name; 3]>,
}

impl<'a> ProjectedState<'a> {
    pub(crate) fn of(now: &'a State) -> Self {
        Self { now, fork: None, changing: Vec::new(), applications: BTreeSet::new() }
    }

    pub(crate) fn now(&self) -> &'a State {
        self.now
    }

    /// Adds planned changes.
    pub(crate) fn add(&mut self, keys: &[JobKey]) {
        self.changing.extend_from_slice(keys);
        self.applications.extend(keys.iter().map(application_of));
    }

    /// The allowance after the planned changes. It counts only the job's own application, so the first change of
    /// each needs no fork.
    fn allowance(&mut self, key: &JobKey) -> u64 {
        if self.applications.contains(&application_of(key)) {
            rollout_allowance(self.after_changes(), key)
        } else {
            rollout_allowance(self.now, key)
        }
    }

    fn after_changes(&mut self) -> &State {
        let fork = self.fork.get_or_insert_with(|| self.now.clone());
        let Globals { time, feature_level, .. } = fork.globals;
        let stamp = Stamp { time, feature_level, caller: Caller::System, request_id: None };
        for keys in chunks(take(&mut self.changing)) {
            fork.apply(&stamp, &Command::SyncJobs { keys });
        }
        fork
    }
}

fn application_of(key: &JobKey) -> [Name; 3] {
    [key.deployment.clone(), key.cluster.clone(), key.application.clone()]
}

/// Chooses among `updates`, the jobs whose workload will change, in key order. Checks each job
/// after applying all earlier changes. An update may need less of the budget than it seems, or free
/// some of it, if a copy no longer fits on its host.
pub(crate) fn next_step(projected: &mut ProjectedState<'_>, updates: Vec<JobKey>) -> RolloutPlan {
    let (mut step, mut up, state) = (RolloutPlan::default(), Vec::new(), projected.now());
    for key in updates {
        let Some(job) = state.jobs.get(&key) else { continue };
        match availability(state, &key, job) {
            Availability::Disconnected => step.out_of_contact += 1,
            Availability::Down => step.update.push(key),
            Availability::Up => up.push(key),
        }
    }
    projected.add(&step.update);
    for key in up {
        if projected.allowance(&key) == 0 {
            step.held_back += 1;
        } else {
            projected.add(std::slice::from_ref(&key));
            step.update.push(key);
        }
    }
    step
}

/// Returns whether the copy's host is in contact.
fn in_contact(state: &State, tenant: &Name, placement: &Placement) -> bool {
    state.host(tenant, &placement.host).is_some_and(model::in_contact)
}

fn availability(state: &State, key: &JobKey, job: &Job) -> Availability {
    let seen = |placement: &&Placement| in_contact(state, &key.tenant, placement);
    let active = || job.placements.iter().filter(|placement| placement.scheduled.active);
    match () {
        () if active().filter(seen).any(runs) => Availability::Up,
        () if active().next().is_some() && !active().any(|placement| seen(&placement)) => {
            Availability::Disconnected
        }
        () => Availability::Down,
    }
}

/// Returns whether a copy runs the job's current specification, as far as known. The job's only
/// problem is then the lost contact.
pub(crate) fn runs_as_specified(job: &Job) -> bool {
    let asked = job.workload.spec_revision;
    let active = job.placements.iter().filter(|copy| copy.scheduled.active);
    active.filter(|copy| copy.scheduled.workload.spec_revision == asked).any(runs)
}

/// Returns whether a copy has run its scheduled workload for the anti-flap time.
pub(crate) fn runs(placement: &Placement) -> bool {
    placement.current.as_ref().is_some_and(|current| {
        current.phase == Phase::Running
            && current.stable
            && current.spec_revision == placement.scheduled.workload.spec_revision
    })
}
