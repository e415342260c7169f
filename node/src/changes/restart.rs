//! Restarts of deployments that do not run their newest spec everywhere.

use model::{Command, InfrastructureCommand, Name, Rejection, RestartScope, State};

/// The command that restarts the running versions, in place of a patch that only counts one more restart. In a new spec
/// that restart would wait with the update.
pub(super) fn of_running_versions(state: &State, command: &Command) -> Option<Command> {
    let Command::ApplyDeployment { tenant, draft, spec } = command else { return None };
    let row = state.deployment(tenant, &draft.name)?;
    let (mut counted, mut scope) = (row.spec.clone(), RestartScope::default());
    match spec.restarts_of.iter().find(|(key, count)| counted.restarts_of.get(*key) != Some(count))
    {
        Some((key, count)) => {
            counted.restarts_of.insert(key.clone(), *count);
            let part = |text: &str| (text != "*").then(|| Name::new(text)).transpose().ok();
            let (cluster, application) = key.split_once('/')?;
            (scope.cluster, scope.application) = (part(cluster)?, part(application)?);
        }
        None => counted.restarts.0 = counted.restarts.checked_add(1)?,
    }
    let is_restart = counted == **spec
        && (&draft.labels, &draft.annotations) == (&row.meta.labels, &row.meta.annotations)
        && state.is_behind(tenant, row);
    let (tenant, deployment) = (tenant.clone(), draft.name.clone());
    let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
    is_restart.then(|| Command::Infrastructure(Box::new(restart)))
}

/// Rejects the restart of a deployment whose update is held. It would try that update again, and not restart the
/// version that runs.
pub(super) fn check_not_held(state: &State, command: &Command) -> Result<(), Rejection> {
    let Command::ApplyDeployment { tenant, draft, spec } = command else { return Ok(()) };
    let Some(row) = state.deployment(tenant, &draft.name) else { return Ok(()) };
    let held = row.rollout.as_ref().filter(|rollout| rollout.phase == model::RolloutPhase::Held);
    let is_restart = (spec.restarts, &spec.restarts_of)
        != (row.spec.restarts, &row.spec.restarts_of)
        && spec.runs_like(&row.spec);
    if !is_restart || held.is_none_or(|rollout| row.spec_at(rollout.stable).1.runs_like(&row.spec))
    {
        return Ok(());
    }
    let name = &draft.name;
    let message = format!("an update of {name} is held, and a restart would try it again");
    let remedy = format!(
        "run `muster rollback {name}` first, or try the update again with `muster rollout resume {name}`"
    );
    Err(node_core::grpc_status::rejection(
        model::Class::FailedPrecondition,
        "UPDATE_IS_HELD",
        &message,
        &remedy,
    ))
}
