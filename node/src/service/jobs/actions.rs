//! The commands of restarts and retries, within the role of their caller.

use crate::service::limited::{beyond_support, is_operator};
use api::{convert, reason::bad_field, v1};
use model::{
    Command, InfrastructureCommand, JobKey, Key, Name, Placement, Rejection, RestartScope, Slot,
    State,
};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status::rejected,
    rows::{name_in, unknown},
};
use tonic::Status;

const ASK: &str = "ask somebody with the role operator";

pub(super) async fn retry(
    context: &NodeContext,
    call: &AuthorizedCall<v1::RetryJobRequest>,
) -> Result<Command, Status> {
    let command = convert::command::retry_job(&call.request).map_err(rejected)?;
    if let Command::RetryJob { key } = &command
        && !is_operator(context, call)
    {
        context.linearize(call.deadline).await?;
        let (state, _) = context.visible_to(call).await?;
        check_service(&state, key).and_then(|()| check_no_update(&state, key)).map_err(rejected)?;
    }
    Ok(command)
}

pub(super) async fn restart(
    context: &NodeContext,
    call: &AuthorizedCall<v1::RestartJobRequest>,
) -> Result<Command, Status> {
    let asked = &call.request;
    let name = |field: &str, text: &Option<String>| {
        text.as_deref().map(|text| name_in(field, text)).transpose()
    };
    let scope = RestartScope {
        cluster: name("cluster", &asked.cluster)?,
        application: name("application", &asked.application)?,
        ..RestartScope::default()
    };
    let key = api::resource::parse("resource", &asked.resource).map_err(rejected)?;
    if let Key::Deployment(tenant, deployment) = key {
        context.linearize(call.deadline).await?;
        let (state, _) = context.visible_to(call).await?;
        return of_deployment(&state, (tenant, deployment), scope).map_err(rejected);
    }
    let command = convert::command::restart_job(asked).map_err(rejected)?;
    if scope != RestartScope::default() {
        let message = "cluster and application apply to a deployment, and this names a job";
        return Err(rejected(bad_field("resource", message, "omit them, or name the deployment")));
    }
    if let Key::Job(key) = &key
        && !is_operator(context, call)
    {
        context.linearize(call.deadline).await?;
        check_service(&context.visible_to(call).await?.0, key).map_err(rejected)?;
    }
    Ok(command)
}

/// The restart of the running versions. All clusters of a deployment share it, so the caller needs them all.
fn of_deployment(
    state: &State,
    (tenant, deployment): (Name, Name),
    scope: RestartScope,
) -> Result<Command, Rejection> {
    if state.deployment(&tenant, &deployment).is_none() {
        return Err(unknown(&Key::Deployment(tenant, deployment)));
    }
    if state.narrowed_to().is_some_and(|limits| !limits.permits_deployment(&deployment)) {
        let message = "a role that is limited to some clusters restarts single jobs";
        let remedy = format!(
            "run `muster restart JOB`; `muster describe deployment {deployment}` lists them"
        );
        return Err(beyond_support("resource", message, &remedy));
    }
    let restart = InfrastructureCommand::Restart { tenant, deployment, scope, now: false };
    Ok(Command::Infrastructure(Box::new(restart)))
}

/// Rejects a job that `state` lacks, and the run of a task or migration, which may change data again.
fn check_service(state: &State, key: &JobKey) -> Result<(), Rejection> {
    if !state.jobs.contains(key) {
        return Err(unknown(&Key::Job(key.clone())));
    }
    if matches!(key.slot, Slot::Run(_)) {
        let message = "the role support cannot run a task or a migration again";
        return Err(beyond_support("resource", message, ASK));
    }
    Ok(())
}

/// Rejects the retry of a job that runs an earlier version than its order has. It would try that update again.
fn check_no_update(state: &State, key: &JobKey) -> Result<(), Rejection> {
    let is_behind = |copy: &Placement| {
        let ordered = copy.scheduled.workload.spec_revision;
        copy.current.as_ref().is_some_and(|current| current.spec_revision < ordered)
    };
    if state.jobs.get(key).is_some_and(|job| job.placements.iter().any(is_behind)) {
        let message =
            format!("job {key} has not finished an update, which the role support cannot repeat");
        return Err(beyond_support("resource", &message, ASK));
    }
    Ok(())
}
