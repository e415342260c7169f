//! The steps that make a job match its deployment.

use super::expected_workload;
use crate::{
    Job, JobKey, Name, Placement, State,
    deployment::restart,
    job::{ending, feasible, group::is_stray, hold, standby, update},
    state::index::in_contact,
};

/// A step of `SyncJobs` for one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncStep {
    /// Nothing.
    Nothing,
    /// Create the job.
    Create,
    /// Set the current workload of its deployment, or make it active again.
    Update,
    /// Restart its copies with the workload that they have.
    Restart,
    /// Drop the note about a held update: the job has the workload of its deployment again.
    Release,
    /// Make the job inactive.
    Retire,
    /// Tell a host that its copy on standby must not run again.
    EndStandby,
    /// Tell hosts how the Helm releases of inactive copies end.
    EndReleases,
    /// End copies: those on unsuitable hosts or beside a newer copy if the job stays active, and
    /// those on unreachable hosts that need not confirm.
    Prune,
    /// Remove the row of an inactive job without placements.
    Remove,
}

/// The next step for a job. `SyncJobs` repeats until it is [`SyncStep::Nothing`].
pub(crate) fn step(state: &State, key: &JobKey) -> SyncStep {
    if state.is_in_steps(&key.tenant, &key.deployment) {
        return SyncStep::Nothing;
    }
    match (state.jobs.get(key), expected_workload(state, key)) {
        (None, None) => SyncStep::Nothing,
        (None, Some(_)) => SyncStep::Create,
        (Some(job), None) if job.active => SyncStep::Retire,
        (Some(job), None) if job.placements.is_empty() => SyncStep::Remove,
        (Some(job), _) if standby::must_end(state, key, job) => SyncStep::EndStandby,
        // A copy that is about to be started again keeps its release.
        (Some(job), expected)
            if (job.active || expected.is_none())
                && !ending::all_due(state, key, job).is_empty() =>
        {
            SyncStep::EndReleases
        }
        // Before an update: a copy that must leave its host ends whether or not the rollout allows
        // an update.
        (Some(job), _) if !superfluous(state, key, job).is_empty() => SyncStep::Prune,
        (Some(job), Some(workload)) if !job.active => {
            if hold::waits_for_task(state, key, job, &workload)
                || standby::awaits_room(state, key, job, &workload)
                || state.waits_for_claims(key, job, &workload)
            {
                SyncStep::Nothing
            } else {
                SyncStep::Update
            }
        }
        (Some(job), Some(workload))
            if job.workload != workload && !update::waits(state, key, job, &workload) =>
        {
            SyncStep::Update
        }
        (Some(job), Some(workload)) if job.workload == workload && job.held.is_some() => {
            SyncStep::Release
        }
        (Some(job), None) if job.held.is_some() => SyncStep::Release,
        (Some(job), expected) if restart::is_due(state, key, job) => {
            let same = expected.filter(|next| state.runs_on_with(key, &job.workload, next));
            if same.is_some_and(|next| crate::deployment::surge::holds_back(state, key, job, &next))
            {
                SyncStep::Nothing
            } else {
                SyncStep::Restart
            }
        }
        (Some(_), _) => SyncStep::Nothing,
    }
}

/// Whether `SyncJobs` has no effect on this job.
pub fn is_synced(state: &State, key: &JobKey) -> bool {
    step(state, key) == SyncStep::Nothing
}

/// Whether `SyncJobs` would only give the job another workload or restart it, which a rollout may delay. If
/// copies must end first, this is false.
pub fn is_update(state: &State, key: &JobKey) -> bool {
    matches!(step(state, key), SyncStep::Update | SyncStep::Restart)
        && state.jobs.get(key).is_some_and(|job| job.active)
}

/// How a copy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaEnd {
    /// Its host gets the order to stop it.
    Retire(crate::event::RetireReason),
    /// Its row is removed without the host's confirmation.
    Drop,
}

/// Copies of a job that must end now, by position.
pub(crate) fn superfluous(state: &State, key: &JobKey, job: &Job) -> Vec<(usize, ReplicaEnd)> {
    use crate::event::RetireReason;
    let mut ends = Vec::new();
    let newest_runs = job.placements.last().is_some_and(|newest| {
        let host = state.host(&key.tenant, &newest.host);
        let runs = newest.current.as_ref().is_some_and(|c| c.phase == crate::Phase::Running);
        newest.scheduled.active
            && runs
            && host.is_some_and(in_contact)
            && !(job.placements.len() > 1 && is_stray(state, key, newest))
    });
    for (position, placement) in job.placements.iter().enumerate() {
        let host = state.host(&key.tenant, &placement.host);
        let seen = host.is_some_and(in_contact);
        let distrusted = host.is_none_or(|host| host.state == crate::HostState::Untrusted);
        // A job that was started again has no use for a stopped copy that could not be revived.
        let is_passed_over = job.active && !state.is_before(10);
        let left = has_stopped(placement)
            && !keeps_place(state, key, &placement.host)
            && (is_passed_over || expected_workload(state, key).is_none());
        // Without its row nothing would keep another copy from starting.
        let is_gone =
            !host.is_some_and(|host| host.is_connected() || host.may_still_run(placement));
        if left || is_gone && (distrusted || forced(state, key, &placement.host, job.active)) {
            ends.push((position, ReplicaEnd::Drop));
        } else if placement.scheduled.active {
            let older = position + 1 < job.placements.len();
            if feasible::belongs(state, key, &placement.host).is_err()
                && !state.stays_until_moved(key, &placement.host)
                || seen && is_stray(state, key, placement)
            {
                ends.push((position, ReplicaEnd::Retire(RetireReason::Unfit)));
            } else if older && newest_runs && seen {
                ends.push((position, ReplicaEnd::Retire(RetireReason::Duplicate)));
            }
        }
    }
    ends
}

/// Whether a copy has ended as ordered.
pub fn has_stopped(copy: &Placement) -> bool {
    let current = copy.current.as_ref().filter(|current| current.order == copy.scheduled.revision);
    !copy.scheduled.active && current.is_some_and(|current| current.phase == crate::Phase::Stopped)
}

/// Whether a stopped copy keeps its host, and its data there: an operator stopped the deployment.
pub(crate) fn keeps_place(state: &State, key: &JobKey, host: &Name) -> bool {
    let row = state.deployment(&key.tenant, &key.deployment);
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    let part = state.deployment_clusters.get(&at);
    // A drain would uninstall the release.
    let is_chart = || {
        !state.is_before(10)
            && state.jobs.get(key).is_some_and(|job| job.workload.driver == crate::DriverKind::Helm)
    };
    row.is_some_and(|row| row.spec.is_stopped_on(&key.cluster) && row.meta.deletion.is_none())
        && part.is_some_and(|part| part.targeted)
        && feasible::belongs(state, key, host).is_ok()
        && (is_chart() || !state.host(&key.tenant, host).is_some_and(|host| *host.draining))
}

/// Whether a copy on `host` is removed by force: its host is deleted by force, or the job is
/// inactive and its deployment or cluster is deleted by force.
fn forced(state: &State, key: &JobKey, host: &Name, active: bool) -> bool {
    let by = |meta: Option<&crate::Meta>| {
        meta.and_then(|meta| meta.deletion.as_ref()).is_some_and(|deletion| deletion.force)
    };
    let at = |name: &Name| (key.tenant.clone(), name.clone());
    by(state.hosts.get(&at(host)).map(|row| &row.meta))
        || !active
            && (by(state.deployments.get(&at(&key.deployment)).map(|row| &row.meta))
                || by(state.clusters.get(&at(&key.cluster)).map(|row| &row.meta)))
}
