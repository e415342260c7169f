//! An update goes to more clusters only while those that have it run, or are out of contact.

use super::OracleResult;
use model::{
    ApplyResult, BackupKey, Contact, Deployment, DeploymentCluster, DeploymentSpec, Event, JobKey,
    Key, Maintenance, Name, Phase, RehearsalKind, RehearsalOutcome, Revision, RolloutStep, Row,
    State,
};

/// Checks each wave that an entry began or queued, by the jobs of the clusters that had the update before.
pub(super) fn begin_over_healthy_ones(state: &State, applied: &ApplyResult) -> OracleResult {
    for (position, event) in applied.events.iter().enumerate() {
        let Event::RolloutStepped { tenant, deployment, step } = event else { continue };
        // An entry may finish the steps of one update, and then replace it.
        let is_replaced = applied.events[position..].iter().any(|later| {
            matches!(later, Event::DeploymentApplied { written, .. } if written.name == *deployment)
        });
        if is_replaced {
            continue;
        }
        let (wave, clusters): (_, Vec<&Name>) = match &**step {
            RolloutStep::Begin { wave, clusters } => (wave, clusters.iter().collect()),
            RolloutStep::Queue { wave, clusters } => {
                (wave, clusters.iter().map(|(cluster, _)| cluster).collect())
            }
            _ => continue,
        };
        if matches!(**step, RolloutStep::Begin { .. }) {
            begins_in_window(state, applied, tenant, deployment, &clusters)?;
            begins_rehearsed(state, applied, tenant, deployment, &clusters)?;
        }
        // A wave that waits for a window was checked when it was queued.
        let was_queued = |cluster: &Name| {
            let key = Key::DeploymentCluster(tenant.clone(), deployment.clone(), cluster.clone());
            // The cluster may get the wave in a later step.
            let before = row_before(state, applied, &key);
            matches!(before, Some(Row::DeploymentCluster(part)) if part.queued.is_some())
        };
        if !clusters.is_empty() && clusters.iter().copied().all(was_queued) {
            continue;
        }
        let Some(row) = state.deployment(tenant, deployment) else { continue };
        // The update had reached these clusters before a restore. Recording that spreads it no further, and no
        // restore may downgrade a running job.
        let has_run_it = |cluster: &&Name| has_lost_order(state, applied, tenant, row, cluster);
        if !clusters.is_empty() && clusters.iter().all(has_run_it) {
            continue;
        }
        grows_slowly(state, applied, tenant, row, &clusters)?;
        for (at, part) in state.deployment_clusters_of(tenant, deployment) {
            let has_it = row.revision_on(part) == row.workload_revision;
            let had_it = has_it && !clusters.contains(&&at.2);
            if !part.targeted || !*part.awaited || *part.slow || !had_it {
                continue;
            }
            let jobs = state.jobs_of_deployment_cluster(tenant, deployment, &at.2);
            let mut down = jobs.filter(|(key, _)| !runs(state, key, row.workload_revision));
            if let Some((key, _)) = down.next() {
                return Err(format!("wave {wave} begins while {key} does not run the update"));
            }
        }
    }
    Ok(())
}

/// By default, a later wave brings a new version to at most three times as many running clusters as have it.
fn grows_slowly(
    state: &State,
    applied: &ApplyResult,
    tenant: &Name,
    row: &Deployment,
    wave: &[&Name],
) -> OracleResult {
    let is_later = row.rollout.as_ref().is_some_and(|rollout| rollout.wave > 1);
    let is_rollback = row.note.takes_back.is_some()
        || row.revisions.iter().any(|earlier| earlier.spec.runs_like(&row.spec));
    if !is_later || is_rollback || !row.spec.strategy.waves.is_empty() {
        return Ok(());
    }
    let (mut earlier, mut exposed) = (0, 0);
    for (at, _) in state.deployment_clusters_of(tenant, &row.meta.name) {
        let Some(part) = part_before(state, applied, tenant, row, &at.2) else { continue };
        earlier += usize::from(row.revision_on(&part) == row.workload_revision);
        exposed += usize::from(wave.contains(&&at.2) && gets_version(row, &part));
    }
    if exposed > 3 * earlier.max(1) {
        return Err(format!("a wave of {exposed} running clusters follows {earlier}"));
    }
    Ok(())
}

/// By default, a new version reaches no running cluster while all windows that are to come for its hosts are closed.
fn begins_in_window(
    state: &State,
    applied: &ApplyResult,
    tenant: &Name,
    deployment: &Name,
    wave: &[&Name],
) -> OracleResult {
    let Some(row) = state.deployment(tenant, deployment) else { return Ok(()) };
    let waits = row.rollout.as_ref().is_some_and(|rollout| !*rollout.now);
    if !waits || *row.spec.strategy.ignore_windows || row.spec.runs_like(row.stable_spec()) {
        return Ok(());
    }
    let maintenance = Maintenance::new(state, tenant, state.globals.time);
    let is_closed =
        |host: &Name| maintenance.of_host(host, false).is_some_and(|wait| wait.until.0 < u64::MAX);
    for cluster in wave {
        let part = part_before(state, applied, tenant, row, cluster);
        let mut hosts =
            state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
        if part.is_some_and(|part| gets_version(row, &part))
            && !row.spec.is_stopped_on(cluster)
            && !has_lost_order(state, applied, tenant, row, cluster)
            && hosts.next().is_some_and(is_closed)
            && hosts.all(is_closed)
        {
            return Err(format!("{deployment} is updated on {cluster} outside its window"));
        }
    }
    Ok(())
}

/// A new version that asks for rehearsals reaches no running cluster before each host with its jobs has passed one.
fn begins_rehearsed(
    state: &State,
    applied: &ApplyResult,
    tenant: &Name,
    deployment: &Name,
    wave: &[&Name],
) -> OracleResult {
    let Some(row) = state.deployment(tenant, deployment) else { return Ok(()) };
    let mut notes = row.revisions.iter().map(|past| &past.note.0).chain([&row.note.0]);
    let may_return = row.spec.runs_like(row.stable_spec())
        || notes.any(|note| note.takes_back.is_some() || *note.is_automatic_rollback);
    for cluster in wave.iter().copied().filter(|_| *row.spec.strategy.rehearse && !may_return) {
        let part = part_before(state, applied, tenant, row, cluster);
        let is_update = part.is_some_and(|part| gets_version(row, &part))
            && !row.spec.is_stopped_on(cluster)
            && !has_lost_order(state, applied, tenant, row, cluster);
        let here = state.cluster(tenant, cluster).filter(|_| is_update);
        for host in here.into_iter().flat_map(|here| here.spec.members.iter().cloned()) {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            let key = BackupKey { tenant, deployment, cluster: cluster.clone(), host };
            let last = state
                .backups
                .get(&key)
                .and_then(|record| record.rehearsals.results.get(&RehearsalKind::Update));
            let has_passed = last.is_some_and(|(result, _)| {
                result.outcome == RehearsalOutcome::Passed && result.version == row.spec.version
            });
            // The update may change only applications that are left out.
            let version = state.rehearsed_version(&key);
            if !has_passed && !version.jobs.is_empty() && version.left_out.is_empty() {
                return Err(format!("{key} is updated without a rehearsal"));
            }
        }
    }
    Ok(())
}

/// Whether the update replaces a running version on a cluster. Settings by cluster may leave its jobs as they are.
fn gets_version(row: &Deployment, part: &DeploymentCluster) -> bool {
    let runs = row.spec_at(row.revision_on(part)).1;
    let is_plain = |spec: &DeploymentSpec| {
        spec.on_clusters.is_empty()
            && spec.restarts_of.is_empty()
            && spec.overrides.values().all(|changes| changes.targets.is_none())
    };
    part.counts.running > 0
        && runs.version != row.spec.version
        && is_plain(runs)
        && is_plain(&row.spec)
}

/// Whether a host of a cluster had, before an entry, an order for the update from the history that a restore has lost.
fn has_lost_order(
    state: &State,
    applied: &ApplyResult,
    tenant: &Name,
    row: &Deployment,
    cluster: &Name,
) -> bool {
    let mut hosts = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
    hosts.any(|host| {
        let key = Key::Host(tenant.clone(), host.clone());
        let Some(Row::Host(before)) = row_before(state, applied, &key) else { return false };
        before.newer_jobs.iter().any(|job| {
            job.key.deployment == row.meta.name
                && state.would_run_on(job, host, (row, row.workload_revision))
        })
    })
}

fn part_before(
    state: &State,
    applied: &ApplyResult,
    tenant: &Name,
    row: &Deployment,
    cluster: &Name,
) -> Option<DeploymentCluster> {
    let key = Key::DeploymentCluster(tenant.clone(), row.meta.name.clone(), cluster.clone());
    let Row::DeploymentCluster(part) = row_before(state, applied, &key)? else { return None };
    Some(DeploymentCluster::clone(&part))
}

fn row_before(state: &State, applied: &ApplyResult, key: &Key) -> Option<Row> {
    let change = applied.changes.iter().find(|change| change.key == *key);
    change.map_or_else(|| state.row(key), |change| change.before.clone())
}

/// Whether a job runs the update, is removed by it, or is on a host out of contact.
fn runs(state: &State, key: &JobKey, revision: Revision) -> bool {
    let Some(job) = state.jobs.get(key) else { return true };
    if model::expected_workload(state, key).is_none() {
        return true;
    }
    job.placements.iter().any(|copy| {
        let host = state.host(&key.tenant, &copy.host);
        let lost = host.is_none_or(|host| !matches!(host.contact, Contact::Connected { .. }));
        let current = copy.current.as_ref();
        let updated = copy.scheduled.workload.spec_revision == revision;
        lost || updated && current.is_some_and(|current| current.phase == Phase::Running)
    })
}
