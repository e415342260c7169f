//! Proposes the next steps of updates that go over the clusters of their deployments.

use model::{Command, Name, State, Timestamp, pin_step, restart_step, rollout_step};

use crate::sync_jobs::deployments_of;

/// Returns `AdvanceRollout` for each deployment of a tenant whose rollout, restart or pins can take a step at `now`.
pub fn advance_rollouts(state: &State, tenant: &Name, now: Timestamp) -> Vec<Command> {
    let deployments = deployments_of(state, tenant).into_iter();
    let going_on = deployments.filter(|deployment| {
        rollout_step(state, tenant, deployment, now).is_some()
            || restart_step(state, tenant, deployment, now).is_some()
            || pin_step(state, tenant, deployment, now).is_some()
    });
    let advance = |deployment: &Name| Command::AdvanceRollout {
        tenant: tenant.clone(),
        deployment: deployment.clone(),
    };
    going_on.map(advance).collect()
}
