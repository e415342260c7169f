//! Checks that the services of single jobs and hosts share for callers whose role is limited.

use crate::permissions;
use api::BoxStream;
use consensus::Ledger;
use futures::{StreamExt, stream};
use model::{Class, Key, Name, Rejection, Role, RoleLimits, State};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status::{ROLE, rejected, rejection},
    rows::unknown,
};
use std::{sync::Arc, time::Duration};
use tonic::Status;

/// The present state as a limited caller sees it; `None` for any other caller.
pub(super) async fn narrowed<T>(
    context: &NodeContext,
    call: &AuthorizedCall<T>,
) -> Result<Option<Box<State>>, Status> {
    if context.limits_of(call).is_none() {
        return Ok(None);
    }
    context.linearize(call.deadline).await?;
    Ok(Some(Box::new(context.visible_to(call).await?.0)))
}

/// Whether the caller of an action of the role `support` may do all that the action offers.
pub(super) fn is_operator<T>(context: &NodeContext, call: &AuthorizedCall<T>) -> bool {
    call.tenant().is_some_and(|tenant| {
        context.ledger.read(|state| state.limits_of(&call.caller, tenant, Role::Operator).is_none())
    })
}

/// The rejection of a request that goes beyond the role `support`.
pub(super) fn beyond_support(field: &str, message: &str, remedy: &str) -> Rejection {
    rejection(Class::PermissionDenied, ROLE, message, remedy).at(field)
}

/// Passes `inner` on until a label or a binding hides `target`. Then the stream ends as if that had been deleted.
pub(super) fn while_visible<T: Send + Sync + 'static, M: Send + 'static>(
    context: &NodeContext,
    call: &Arc<AuthorizedCall<T>>,
    target: Key,
    inner: BoxStream<'static, Result<M, Status>>,
) -> BoxStream<'static, Result<M, Status>> {
    if !call.began_limited() {
        return inner;
    }
    let pause = Duration::from_millis(context.config.server.judge_ms);
    let shared = Arc::new((context.clone(), call.clone(), target));
    Box::pin(stream::unfold(Some(inner), move |inner| {
        let shared = shared.clone();
        async move {
            let (mut inner, (context, call, target)) = (inner?, &*shared);
            loop {
                let next = tokio::time::timeout(pause, inner.next()).await;
                let is_hidden = context.ledger.read(|state| {
                    call.limits(state).is_some_and(|limits| !permits(state, &limits, target))
                });
                if is_hidden {
                    return Some((Err(rejected(unknown(target))), None));
                }
                if let Ok(message) = next {
                    return message.map(|message| (message, Some(inner)));
                }
            }
        }
    }))
}

/// Whether `limits` cover the target of a stream. This runs for each message, so it builds no narrowed state.
fn permits(state: &State, limits: &RoleLimits, target: &Key) -> bool {
    let covers = |tenant: &Name, cluster: &Name, deployment: Option<&Name>| {
        let Some(row) = state.cluster(tenant, cluster) else { return false };
        match deployment.filter(|_| !limits.permits_cluster(row)) {
            Some(name) => limits.permits(row, name) && permissions::is_on(state, tenant, name, row),
            None => limits.iter().any(|limit| permissions::covers(state, tenant, limit, row)),
        }
    };
    match target {
        Key::Job(job) => covers(&job.tenant, &job.cluster, Some(&job.deployment)),
        Key::DeploymentCluster(tenant, name, cluster) => covers(tenant, cluster, Some(name)),
        Key::Cluster(tenant, cluster) => covers(tenant, cluster, None),
        Key::Host(tenant, host) => {
            state.cluster_of(tenant, host).is_some_and(|cluster| covers(tenant, cluster, None))
        }
        Key::Deployment(_, name) => limits.iter().any(|limit| limit.lists(name)),
        _ => false,
    }
}
