//! Rules up to feature level 16.

use crate::{Context, Deployment, DeploymentSpec, evolve::workload_fields};

/// The restart during a held update kept only these fields of the newest spec.
pub(crate) fn serving_spec(context: &Context, row: &Deployment) -> DeploymentSpec {
    let DeploymentSpec { targets, strategy, stopped, follows_certified, .. } = row.spec.clone();
    let serving = row.stable_spec().clone();
    let stopped_on = if context.is_before(15) { &serving } else { &row.spec }.stopped_on.clone();
    DeploymentSpec { stopped_on, targets, strategy, stopped, follows_certified, ..serving }
}

/// Only the fields of a spec said whether it returns to the proven one.
pub(crate) fn is_stable(stable: &DeploymentSpec, new: &DeploymentSpec) -> bool {
    workload_fields(stable, &[]) == workload_fields(new, &[])
}
