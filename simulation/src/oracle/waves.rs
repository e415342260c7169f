//! An update goes to more clusters only while those that have it run, or are out of contact.

use super::OracleResult;
use model::{
    ApplyResult, Contact, Event, JobKey, Key, Name, Phase, Revision, RolloutStep, Row, State,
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
        // A wave that waits for a window was checked when it was queued.
        let was_queued = |cluster: &Name| {
            let key = Key::DeploymentCluster(tenant.clone(), deployment.clone(), cluster.clone());
            let change = applied.changes.iter().find(|change| change.key == key);
            // The cluster may get the wave in a later step.
            let before = change.map_or_else(|| state.row(&key), |change| change.before.clone());
            matches!(before, Some(Row::DeploymentCluster(part)) if part.queued.is_some())
        };
        if !clusters.is_empty() && clusters.iter().copied().all(was_queued) {
            continue;
        }
        let Some(row) = state.deployment(tenant, deployment) else { continue };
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
