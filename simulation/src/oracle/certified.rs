//! Nothing uncertified runs in production, unless it was certified when that cluster got it, or a failed update
//! returned to it. Then its deployment is flagged.

use super::OracleResult;
use model::{ApplyResult, Certification, Cluster, Digest, Event, Name, RolloutStep, State};
use std::collections::BTreeMap;

/// The image that each production cluster has, by tenant, deployment and cluster.
pub(super) type AdmittedImages = BTreeMap<(Name, Name, Name), Digest>;

pub(super) fn in_production(
    admitted: &mut AdmittedImages,
    state: &State,
    applied: &ApplyResult,
) -> OracleResult {
    let before = std::mem::take(admitted);
    let has_steps = applied.events.iter().any(|event| matches!(event, Event::Work(_)));
    let is_production =
        |tenant, cluster| state.cluster(tenant, cluster).is_some_and(Cluster::is_production);
    for (at, part) in state
        .deployment_clusters
        .iter()
        .filter(|(at, part)| part.targeted && is_production(&at.0, &at.2))
    {
        let Some(row) = state.deployment(&at.0, &at.1).filter(|row| row.meta.deletion.is_none())
        else {
            continue;
        };
        let key = row.spec_on(part).release(&at.0);
        let package = state.packages.get(&key.package());
        let Some(image) =
            package.and_then(|package| package.applications.first()?.artifacts.values().next())
        else {
            continue;
        };
        let release = state.releases.get(&key);
        let is_certified =
            release.is_none_or(|release| release.by_tenant == Certification::Certified);
        let has_release = applied.events.iter().any(
            |event| matches!(event, Event::ReleaseStored { key: stored, .. } if *stored == key),
        );
        if !is_certified && state.is_in_steps(&at.0, &at.1) {
            // Its jobs wait for the last step, which is judged for all of them.
            let known = if has_release { Some(image) } else { before.get(at) };
            admitted.extend(known.map(|image| (at.clone(), *image)));
            continue;
        }
        admitted.insert(at.clone(), *image);
        if is_certified {
            continue;
        }
        let returned = applied.events.iter().any(|event| match event {
            Event::RolloutStepped { deployment, step, .. } => {
                *deployment == at.1 && matches!(**step, RolloutStep::Fail { .. })
            }
            Event::PinChanged { deployment, change, .. } => {
                *deployment == at.1 && matches!(**change, model::PinChange::Returned(_))
            }
            _ => false,
        });
        let is_stable = row.rollout.as_ref().is_none_or(|own| own.stable == row.revision_on(part));
        // The steps of a return end later than its failure, and a revocation finishes the steps that began before it.
        let has_stepped = has_steps && (is_stable && before.contains_key(at) || has_release);
        if before.get(at) != Some(image) && !returned && !has_stepped {
            return Err(format!("production cluster {} gets {key}, which is not certified", at.2));
        }
        if !row.status.text.contains("UNCERTIFIED") {
            return Err(format!("deployment {} has {key} on {} without a flag", at.1, at.2));
        }
    }
    for event in applied.events.iter().filter(|_| !state.releases.is_empty()) {
        let (Event::JobCreated { key, .. } | Event::JobUpdated { key, .. }) = event else {
            continue;
        };
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        // A provider leaves a cluster with its last user's job, which may be later in the same entry.
        let image = admitted.get(&at).or(before.get(&at));
        if is_production(&key.tenant, &key.cluster)
            && state.jobs.get(key).map(|job| &job.workload.image) != image
        {
            return Err(format!("job {key} gets an image that was not admitted to its cluster"));
        }
    }
    Ok(())
}
