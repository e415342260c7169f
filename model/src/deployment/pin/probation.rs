//! Pins a cluster again if the update after its unpin fails its probation, and its host returns.
//!
//! The pin has ended by then. Otherwise the failure of a later update would return the cluster to it too.

use super::PinChange;
use crate::{
    Deployment, DeploymentSpec, Name, REGRESSION, State,
    deployment::{rollout::probation::describe, workload::applications},
    limits::{PINNED_VERSIONS_MAX, PINS_MAX},
    named_secrets,
};

/// A cluster that runs the version of its former pin again, with the change that sets it and the failure.
pub(crate) fn return_to_ended_pin(
    state: &State,
    tenant: &Name,
    row: &Deployment,
) -> Option<(Name, PinChange, String)> {
    state.jobs_with_errors(tenant, &row.meta.name, None).find_map(|(key, job)| {
        let part = state.target(tenant, row, &key.cluster)?;
        let period = part.pinned_periods.last()?;
        let (ended, until, runs) = (period.ended.as_deref()?, period.until?, row.revision_on(part));
        let error = job.placements.iter().find_map(|copy| {
            let is_earlier = copy.current.as_ref()?.spec_revision < until;
            copy.failed_probation(runs).filter(|error| is_earlier && error.reason == REGRESSION)
        })?;
        let PinChange::Set { generation, spec, takes_back, reason } = &ended.again else {
            return None;
        };
        // After a further update, the pin has outdated passwords, or the other applications have left its version.
        let (history, running) = (row.spec_history(Some(part)), row.spec_on(part));
        let first = history.iter().rposition(|(since, _)| *since <= until)?;
        if row.pins.sites.contains_key(&key.cluster)
            || !history[first..].iter().all(|(_, own)| own.runs_like(running))
            || state.has_same_programs(tenant, [&**spec, running], None)
        {
            return None;
        }
        let at = (tenant.clone(), row.meta.name.clone(), key.cluster.clone());
        let spec = state.spec_for_pin(&at, row, runs, spec);
        let has_room = row.pins.sites.len() < PINS_MAX
            && row.pins.versions_with(&key.cluster, &spec) <= PINNED_VERSIONS_MAX;
        if !has_room || !can_run(state, (tenant, row), &spec) {
            return None;
        }
        let (generation, takes_back, reason) = (*generation, *takes_back, reason.clone());
        let change = PinChange::Set { generation, spec: Box::new(spec), takes_back, reason };
        Some((key.cluster.clone(), change, describe(&key.cluster, &key.application, error)))
    })
}

/// Whether all that a spec needs still exists. Nothing has kept it since the end of the pin.
fn can_run(state: &State, (tenant, row): (&Name, &Deployment), spec: &DeploymentSpec) -> bool {
    let all = applications(state, tenant, spec);
    let mut secrets = named_secrets(all.iter().flat_map(|(_, workload)| workload.env.values()));
    let mut required = state.requirements_of(tenant, spec).into_iter();
    !all.is_empty()
        && secrets.all(|(name, key)| {
            state.secret(tenant, name).is_some_and(|secret| secret.values.contains_key(key))
        })
        && required.all(|needed| row.links.providers.contains_key(&needed.package))
        && !state.has_halted_secret(tenant, row)
}
