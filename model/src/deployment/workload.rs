//! Derives the workload of each job from its deployment; pure functions.

mod on_cluster;

pub(crate) use on_cluster::{on_one_cluster, overridden};

use crate::{
    Application, Copies, Deployment, DeploymentSpec, Job, JobKey, Name, Placement, Revision, Slot,
    State, Value, Workload,
    common::feature_level::LEVEL_VOLUMES,
    deployment::settings::Choice,
    job::{ending, feasible, update},
    state::index::in_contact,
};
use std::{collections::BTreeMap, sync::Arc};

/// The applications of a spec with their workloads, whose spec revision is 0. Empty if the package
/// does not exist.
pub(crate) fn applications(
    state: &State,
    tenant: &Name,
    spec: &DeploymentSpec,
) -> Vec<(Name, Workload)> {
    let Some(package) = state.package_of(tenant, spec) else { return Vec::new() };
    let choice = Choice::new(package, spec, []);
    let one = |it: &Application| (it.name.clone(), workload(&choice.configured(it), spec));
    package.applications.iter().map(one).collect()
}

fn workload(application: &Application, spec: &DeploymentSpec) -> Workload {
    let changes = spec.overrides.get(&application.name);
    let mut env: BTreeMap<String, Value> = application.env.clone();
    env.extend(changes.into_iter().flat_map(|changes| changes.env.clone()));
    env.extend(application.process.chart.secret_variables());
    let restarts = spec.restarts.saturating_add(spec.restarts_in("*", application.name.as_str()));
    if restarts > 0 {
        // Agents restart a job whose environment changed, and do not pass this variable on.
        env.insert("MUSTER_RESTARTS".into(), Value::Literal(restarts.to_string()));
    }
    let main = application.artifacts.iter().find(|(role, _)| role.as_str() == "main");
    // The number of stateless copies is not part of the workload: a change must restart none.
    let num_partitions = match application.serving.copies {
        Copies::Partitions => changes.and_then(|changes| changes.num_partitions),
        Copies::Stateless | Copies::EveryHost => None,
    };
    let mut process = application.process.clone();
    for migration in process.migrations.iter_mut() {
        migration.image = application.artifacts.get(&migration.name).copied();
    }
    if let Some(changes) = changes {
        changes.process.apply(application.driver, &mut process);
    }
    Workload {
        spec_revision: Revision::default(),
        version: application.version.clone(),
        driver: application.driver,
        num_partitions: num_partitions.unwrap_or(application.num_partitions),
        image: main.map_or(crate::Digest([0; 32]), |(_, digest)| *digest),
        limits: changes.and_then(|changes| changes.limits).unwrap_or(application.limits),
        on_disconnect: application.on_disconnect,
        stop_grace_ms: application.stop_grace_ms,
        env,
        zones: application.zones.clone(),
        serving: application.serving.clone(),
        process,
    }
}

/// Number of copies of an application on one cluster.
pub(crate) fn copies(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    (cluster, application): (&Name, &Name),
    workload: &Workload,
) -> u64 {
    if !runs_on(state, (tenant, row), (cluster, application), workload) {
        return 0;
    }
    match workload.serving.copies {
        Copies::Partitions => workload.num_partitions.into(),
        Copies::Stateless => stateless_copies(row, application, workload).into(),
        Copies::EveryHost => {
            let at = (tenant, &row.meta.name, cluster, application);
            host_slots(state, at, workload).count() as u64
        }
    }
}

/// Whether the targets of an application include one of its deployment's clusters.
pub(crate) fn runs_on(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    (cluster, application): (&Name, &Name),
    workload: &Workload,
) -> bool {
    let spec = row.spec_at(workload.spec_revision).1;
    !spec.has_own_targets()
        || state.cluster(tenant, cluster).is_some_and(|it| spec.runs_on(application, it))
}

/// The hosts of a cluster that should have a copy of an application with one on every host. A host out of
/// contact counts only if it has one: it may never come.
fn host_slots<'a>(
    state: &'a State,
    (tenant, deployment, cluster, application): (&'a Name, &'a Name, &'a Name, &'a Name),
    workload: &'a Workload,
) -> impl Iterator<Item = JobKey> + 'a {
    let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
    let key = |host: &Name| JobKey {
        tenant: tenant.clone(),
        deployment: deployment.clone(),
        cluster: cluster.clone(),
        application: application.clone(),
        slot: Slot::Host(host.clone()),
    };
    members.into_iter().flatten().map(key).filter(|key| wants_copy(state, key, workload))
}

/// Whether a host of the cluster should have its copy of such an application.
fn wants_copy(state: &State, key: &JobKey, workload: &Workload) -> bool {
    let Slot::Host(name) = &key.slot else { return false };
    let Some(host) = state.host(&key.tenant, name) else { return false };
    let in_zone = || host.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
    let has_copy = || state.jobs.get(key).is_some_and(|job| !job.placements.is_empty());
    (workload.zones.is_empty() || in_zone()) && (in_contact(host) || has_copy())
}

/// Number of stateless copies: that of the current spec, whichever spec the cluster runs.
fn stateless_copies(row: &Deployment, application: &Name, workload: &Workload) -> u32 {
    let changes = row.spec.overrides.get(application);
    changes.and_then(|it| it.num_partitions).unwrap_or(workload.num_partitions)
}

/// Keys of the deployment's jobs that should exist, and of those that exist and must be removed, in
/// key order.
pub fn expected_jobs(state: &State, tenant: &Name, deployment: &Name) -> Vec<JobKey> {
    let parts = state.deployment_clusters_of(tenant, deployment);
    parts
        .flat_map(|((.., cluster), _)| expected_jobs_on(state, tenant, deployment, cluster))
        .collect()
}

/// [`expected_jobs`] of one cluster.
pub fn expected_jobs_on(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
) -> Vec<JobKey> {
    let there =
        state.jobs_of_deployment_cluster(tenant, deployment, cluster).map(|(key, _)| key.clone());
    let mut keys: Vec<JobKey> = there.collect();
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let part = state.deployment_clusters.get(&at).filter(|part| part.targeted);
    let row = state.deployment(tenant, deployment);
    let wanted = row.filter(|row| row.meta.deletion.is_none() && !row.spec.is_stopped_on(cluster));
    if let (Some(row), Some(part)) = (wanted, part) {
        let workloads = state.workloads_of(tenant, deployment, row.revision_on(part));
        for ((.., application), workload) in workloads {
            let key = |slot| JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: cluster.clone(),
                application: application.clone(),
                slot,
            };
            let of = ((tenant, row), (cluster, application));
            if workload.serving.copies == Copies::EveryHost && runs_on(state, of.0, of.1, workload)
            {
                let at = (tenant, deployment, cluster, application);
                keys.extend(host_slots(state, at, workload));
            } else {
                let number = copies(state, of.0, of.1, workload) as u32;
                keys.extend((0..number).map(Slot::Partition).map(key));
            }
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The current workload of a job; `None` if it should not be active.
pub fn expected_workload(state: &State, key: &JobKey) -> Option<Arc<Workload>> {
    let JobKey { tenant, deployment, cluster, application, slot } = key;
    let row = state.deployments.get(&(tenant.clone(), deployment.clone()))?;
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let part = state.deployment_clusters.get(&at)?;
    if row.meta.deletion.is_some() || !part.targeted || row.spec.is_stopped_on(cluster) {
        return None;
    }
    let revision = row.revision_on(part);
    let at = (tenant.clone(), deployment.clone(), revision, application.clone());
    let workload = state.index.workloads.get(&at)?;
    let is_wanted = match (slot, workload.serving.copies) {
        (Slot::Partition(n), Copies::Partitions) => *n < workload.num_partitions,
        (Slot::Partition(n), Copies::Stateless) => {
            *n < stateless_copies(row, application, workload)
        }
        (Slot::Host(host), Copies::EveryHost) => {
            let row = state.cluster(tenant, cluster);
            row.is_some_and(|row| row.spec.members.contains(host))
                && wants_copy(state, key, workload)
        }
        _ => false,
    };
    let at = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
    (is_wanted && runs_on(state, (tenant, row), (cluster, application), workload)).then(|| {
        state.with_databases(
            tenant,
            cluster,
            state.index.overridden.get(&at).unwrap_or(workload).clone(),
        )
    })
}

/// A step of `SyncJobs` for one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncStep {
    /// Nothing.
    Nothing,
    /// Create the job.
    Create,
    /// Set the current workload of its deployment, or make it active again.
    Update,
    /// Drop the note about a held update: the job has the workload of its deployment again.
    Release,
    /// Make the job inactive.
    Retire,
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
    match (state.jobs.get(key), expected_workload(state, key)) {
        (None, None) => SyncStep::Nothing,
        (None, Some(_)) => SyncStep::Create,
        (Some(job), None) if job.active => SyncStep::Retire,
        (Some(job), None) if job.placements.is_empty() => SyncStep::Remove,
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
            match update::waits_for_task(state, key, job, &workload) {
                true => SyncStep::Nothing,
                false => SyncStep::Update,
            }
        }
        (Some(job), Some(workload)) if job.workload != workload => {
            match update::waits(state, key, job, &workload) {
                true => SyncStep::Nothing,
                false => SyncStep::Update,
            }
        }
        (Some(job), _) if job.held.is_some() => SyncStep::Release,
        (Some(_), _) => SyncStep::Nothing,
    }
}

/// Whether `SyncJobs` has no effect on this job.
pub fn is_synced(state: &State, key: &JobKey) -> bool {
    step(state, key) == SyncStep::Nothing
}

/// Whether `SyncJobs` would only give the job another workload, which a rollout may delay. If
/// copies must end first, this is false.
pub fn is_update(state: &State, key: &JobKey) -> bool {
    step(state, key) == SyncStep::Update && state.jobs.get(key).is_some_and(|job| job.active)
}

/// How a copy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyEnd {
    /// Its host gets the order to stop it.
    Retire(crate::event::Retirement),
    /// Its row is removed without the host's confirmation.
    Drop,
}

/// Copies of a job that must end now, by position.
pub(crate) fn superfluous(state: &State, key: &JobKey, job: &Job) -> Vec<(usize, CopyEnd)> {
    use crate::event::Retirement;
    let mut ends = Vec::new();
    let newest_runs = job.placements.last().is_some_and(|newest| {
        let host = state.host(&key.tenant, &newest.host);
        let runs = newest.current.as_ref().is_some_and(|c| c.phase == crate::Phase::Running);
        newest.scheduled.active && runs && host.is_some_and(in_contact)
    });
    for (position, placement) in job.placements.iter().enumerate() {
        let host = state.host(&key.tenant, &placement.host);
        let seen = host.is_some_and(in_contact);
        let distrusted = host.is_none_or(|host| host.state == crate::HostState::Untrusted);
        // A job that was started again has no use for a stopped copy that could not be revived.
        let is_passed_over = job.active && state.globals.feature_level >= LEVEL_VOLUMES;
        let left = has_stopped(placement)
            && !keeps_place(state, key, &placement.host)
            && (is_passed_over || expected_workload(state, key).is_none());
        // Without its row nothing would keep another copy from starting.
        let is_gone = !seen && !host.is_some_and(|host| host.may_still_run(placement));
        if left || is_gone && (distrusted || forced(state, key, &placement.host, job.active)) {
            ends.push((position, CopyEnd::Drop));
        } else if placement.scheduled.active {
            let older = position + 1 < job.placements.len();
            if feasible::belongs(state, key, &placement.host).is_err() {
                ends.push((position, CopyEnd::Retire(Retirement::Unfit)));
            } else if older && newest_runs && seen {
                ends.push((position, CopyEnd::Retire(Retirement::Duplicate)));
            }
        }
    }
    ends
}

/// Whether a copy has ended as ordered.
pub(crate) fn has_stopped(copy: &Placement) -> bool {
    let current = copy.current.as_ref().filter(|it| it.order == copy.scheduled.revision);
    !copy.scheduled.active && current.is_some_and(|it| it.phase == crate::Phase::Stopped)
}

/// Whether a stopped copy keeps its host, and its data there: an operator stopped the deployment.
pub(crate) fn keeps_place(state: &State, key: &JobKey, host: &Name) -> bool {
    let row = state.deployment(&key.tenant, &key.deployment);
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    let part = state.deployment_clusters.get(&at);
    // A drain would uninstall the release.
    let is_chart = || {
        state.globals.feature_level >= crate::LEVEL_CHARTS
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
