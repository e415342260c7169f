//! Tells the caller of a rollback which version the clusters will run.

use super::data::{DataPlan, migration_warning};
use super::target::{
    RollbackTarget, before_update, choose, failure_of, further_back, restores_targets,
};
use api::v1;
use model::{Deployment, DeploymentSpec, GenerationEvidence, Name, RolloutPhase, State};

/// The result of a rollback and its warnings, from the state before it.
pub fn effect(
    state: &State,
    tenant: &Name,
    name: &Name,
    asked: &v1::RollbackDeploymentRequest,
) -> Option<(v1::RollbackResult, Vec<v1::Warning>)> {
    let row = state.deployment(tenant, name)?;
    let target = choose(state, tenant, row, asked).ok()?;
    let (kept, total) = clusters_with(state, tenant, row, target.spec);
    let stable = before_update(row);
    let takes_back = kept > 0 && stable.is_some_and(|stable| stable.spec.runs_like(target.spec));
    let update = row.rollout.as_deref().filter(|rollout| takes_back && !rollout.has_failed());
    let only_cancels = update.is_some() && kept == total;
    let waits = update.is_some_and(|rollout| {
        rollout.phase == RolloutPhase::Paused || !rollout.waiting.is_empty()
    });

    let (generation, package) = (target.generation, package_of(target.spec));
    let version = format!("{package} with the settings of generation {generation}");
    let (has_other_targets, restores) =
        (target.spec.targets != row.spec.targets, restores_targets(row, asked));
    let kept_targets = (has_other_targets && !restores).then(|| {
        format!("generation {generation} had other targets, and the present ones stay; --with-targets restores them too")
    });
    let text = if *row.spec.stopped {
        format!("the deployment stays stopped; after `muster start {name}` it runs {version}")
    } else if has_other_targets && restores && target.spec.runs_like(&row.spec) {
        format!("the deployment returns to the targets of generation {generation}")
    } else if stable.is_some() && target.spec.runs_like(&row.spec) && !asked.with_data {
        format!("the clusters will run {version} only when the update to it has finished")
    } else if kept == 0 {
        format!("the clusters will run {version}")
    } else if kept == total {
        let hint = way_back(row, target)
            .filter(|_| !only_cancels && !asked.with_data)
            .map(|hint| format!("; {hint}"));
        format!("the clusters stay on {version}{}", hint.unwrap_or_default())
    } else {
        format!("the clusters will run {version}, which is already on {kept} of {total}")
    };
    let adds_data = asked.with_data && generation == row.meta.generation;
    let messages = [
        ("VERSION_FAILED", failed(state, tenant, row, target.spec).filter(|_| !adds_data)),
        ("TARGETS_KEPT", kept_targets),
        ("PASSWORD_RETURNS", returning_passwords(state, tenant, row, target.spec)),
        ("UPDATE_CANCELLED", (only_cancels || waits).then(|| cancelled(row, target, only_cancels))),
    ];
    let warnings = messages.into_iter().filter_map(|(code, message)| {
        Some(v1::Warning {
            resource: asked.resource.clone(),
            code: code.to_owned(),
            message: message?,
        })
    });
    let of_data = if asked.with_data {
        let plan = DataPlan::of(state, tenant, row, None, target.spec);
        let mut warnings = plan.warnings(state, tenant, row);
        warnings.extend(plan.password_warning(state, (tenant, row), [target.spec; 2]));
        warnings
    } else {
        Vec::from_iter(migration_warning(state, (tenant, row), None, [&row.spec, target.spec]))
    };
    let warnings = warnings.chain(of_data).collect();
    Some((v1::RollbackResult { generation, package, only_cancels, text }, warnings))
}

fn package_of(spec: &DeploymentSpec) -> String {
    format!("{}@{}", spec.package, spec.version)
}

/// The number of target clusters that have the version and settings of `spec`, and the number of all.
fn clusters_with(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    spec: &DeploymentSpec,
) -> (usize, usize) {
    let alike: Vec<_> = row
        .specs()
        .filter(|(.., own)| own.runs_like(spec))
        .map(|(revision, ..)| revision)
        .collect();
    let parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let parts = parts.filter(|(_, part)| row.follows_updates(part));
    parts.fold((0, 0), |(kept, total), (_, part)| {
        (kept + usize::from(alike.contains(&row.revision_on(part))), total + 1)
    })
}

/// A password may have been replaced because it had leaked.
fn returning_passwords(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    spec: &DeploymentSpec,
) -> Option<String> {
    let names = Vec::from_iter(state.changed_passwords(tenant, [&row.spec, spec])).join(", ");
    (!names.is_empty()).then(|| {
        format!("this brings back the earlier value of {names}; if that has leaked, deploy the earlier files with the new password")
    })
}

/// Says that a rollback leads to a spec that has failed.
fn failed(state: &State, tenant: &Name, row: &Deployment, spec: &DeploymentSpec) -> Option<String> {
    let (generation, failure) = failure_of(row, spec)?;
    let works_now = spec.runs_like(&row.spec)
        && state.generation_evidence(tenant, row, spec) == GenerationEvidence::Worked;
    let package = package_of(spec);
    (!works_now).then(|| format!("this returns to {package} with the settings that failed in generation {generation}: {failure}"))
}

/// The cancelled update may be the correction of the version that the caller wants to get rid of.
fn cancelled(row: &Deployment, target: RollbackTarget<'_>, only_cancels: bool) -> String {
    let update = format!(
        "the waiting update to generation {} ({})",
        row.meta.generation,
        package_of(&row.spec)
    );
    let running =
        format!("generation {} ({}) keeps running", target.generation, package_of(target.spec));
    let remedy = way_back(row, target)
        .unwrap_or_else(|| "no earlier generation is known to work".to_owned());
    if only_cancels {
        format!("this only cancels {update}, and {running}; {remedy}")
    } else {
        format!("this cancels {update}, and {running} where the update has not arrived; {remedy}")
    }
}

fn way_back(row: &Deployment, target: RollbackTarget<'_>) -> Option<String> {
    let RollbackTarget { generation, spec } = further_back(row, target)?;
    let (name, package) = (&row.meta.name, package_of(spec));
    Some(format!("`muster rollback {name} --to {generation}` goes further back, to {package}"))
}
