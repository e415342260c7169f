//! Carries one TCP connection between an operator and an agent, in the call that commands use.

use super::{Output, relay};
use crate::service::limited::{narrowed, while_visible};
use api::{BoxStream, reason::bad_field, status::ClientError, v1};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{Command, ForwardRoute, ForwardTarget, Key, NodeId, PortForward, State};
use node_core::{
    NodeContext,
    access::{AuthorizedCall, Further},
    grpc_status::rejected,
    rows::{name_in, node_of_agent},
};
use node_sessions::{ExecInputs, Sessions};
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::Status;

pub(super) type ForwardOutput = BoxStream<'static, Result<v1::PortForwardOutput, Status>>;
type Call = AuthorizedCall<v1::PortForwardInput>;

/// The target of `Exec.Forward`.
pub(super) fn job_target(asked: &v1::PortForwardInput) -> Result<ForwardTarget, Status> {
    if !asked.address.is_empty() {
        let remedy = "call Exec.Tunnel for a device";
        return Err(rejected(bad_field("address", "a job has no address", remedy)));
    }
    if asked.jobs.len().max(asked.port.len()) > model::limits::TEXT_MAX_BYTES {
        let remedy = "name a job as `muster get jobs` shows it, and one of its ports";
        return Err(rejected(bad_field("jobs", "the job or its port is too long", remedy)));
    }
    let host = (!asked.host.is_empty()).then(|| name_in("host", &asked.host)).transpose()?;
    Ok(ForwardTarget::Job { jobs: asked.jobs.clone(), host, port: asked.port.clone() })
}

/// The target of `Exec.Tunnel`.
pub(super) fn device_target(asked: &v1::PortForwardInput) -> Result<ForwardTarget, Status> {
    if !asked.jobs.is_empty() || !asked.port.is_empty() || !asked.pod.is_empty() {
        let remedy = "write the port into `address`, or call Exec.Forward for a job";
        return Err(rejected(bad_field("jobs", "a device has only an address", remedy)));
    }
    let (host, address) = (name_in("host", &asked.host)?, asked.address.clone());
    Ok(ForwardTarget::Device { host, address })
}

/// Records a forward if that is due, and connects the caller with the agent.
pub(super) async fn open(
    sessions: &Sessions,
    (call, further): (Call, Further<v1::PortForwardInput>),
    target: ForwardTarget,
) -> Result<ForwardOutput, Status> {
    let (context, call) = (sessions.context(), Arc::new(call));
    let tenant = name_in("tenant", &call.request.tenant)?;
    let (continues, pod) = (call.request.continues, call.request.pod.clone().into());
    let forward = PortForward { tenant: tenant.clone(), target, continues, pod };
    if let Some(visible) = narrowed(context, &*call).await? {
        visible.forward_route(&forward).map_err(rejected)?;
    }
    let find = || context.ledger.read(|state| locate(state, &forward));
    let (route, node) = match find() {
        Ok(found) => found,
        // The local state may be outdated.
        Err(_) => {
            context.linearize(call.deadline).await?;
            find()?
        }
    };
    // The node with the session counts its own.
    let is_relayed = node != context.node_id;
    let slot = is_relayed.then(|| sessions.forward_slot(&tenant)).transpose()?;
    record(context, &call, forward, &route).await?;
    let first = v1::ExecInput {
        job: Some(v1::JobKey { tenant: tenant.to_string(), ..Default::default() }),
        host: Some(route.host.to_string()),
        forward: Some(v1::PortForwardTarget {
            job: route.job.as_ref().map(api::convert::job::key_to_proto),
            device: route.device.clone(),
            port: route.port.into(),
            check_only: call.request.check_only,
            pod: route.pod.clone(),
        }),
        ..Default::default()
    };
    // The input stays open after its last message: the agent would reset its call, and with it the data that is on its way.
    let host = Key::Host(tenant.clone(), route.host.clone());
    let further = while_visible(context, &call, host.clone(), further);
    let data = input_data(call.request.clone(), further);
    let (over, ended) = oneshot::channel::<!>();
    let input = stream::once(future::ready(Ok(first))).chain(data).chain(stream::pending());
    let input: ExecInputs = Box::pin(input.take_until(ended));
    let output = if is_relayed {
        // Over a connection of its own: streams that nobody reads would stall all others on a shared one.
        relay(context.peers.own_channel(node)?, input).await?
    } else {
        sessions.forward(&(tenant, route.host.clone()), input)?
    };
    let output = output_data(route, output).inspect(move |_| {
        let _held = (&over, &slot);
    });
    Ok(context.while_granted(&*call, while_visible(context, &call, host, output.boxed())))
}

/// The route of a forward, and the node with the session of its host.
fn locate(state: &State, forward: &PortForward) -> Result<(ForwardRoute, NodeId), Status> {
    let route = state.forward_route(forward).map_err(rejected)?;
    let node = node_of_agent(state, &forward.tenant, &route.host)?;
    Ok((route, node))
}

/// Returns when the log has a record that covers this connection.
async fn record(
    context: &NodeContext,
    call: &Call,
    mut forward: PortForward,
    route: &ForwardRoute,
) -> Result<(), Status> {
    let now = context.clock.now();
    let has_record =
        |state: &State| state.has_forward_record((&forward.tenant, route), &call.caller, now);
    if forward.continues && context.ledger.read(has_record) {
        return Ok(());
    }
    if let Some(key) = &route.job {
        // The log must not choose another job than this node has.
        let (host, port) = (Some(route.host.clone()), route.port.to_string());
        forward.target = ForwardTarget::Job { jobs: key.to_string(), host, port };
    }
    let command = Command::ForwardPort(Box::new(forward));
    context.decided(call.caller.clone(), None, command, call.deadline).await.map(drop)
}

/// The caller's data up to its end. A request that stops before that end is an error, which resets the connection.
fn input_data(first: v1::PortForwardInput, further: Further<v1::PortForwardInput>) -> ExecInputs {
    // The state is `None` after the last part.
    let begin = (!first.check_only).then_some((Some(first), further));
    Box::pin(stream::try_unfold(begin, |rest| async move {
        let Some((first, mut further)) = rest else { return Ok(None) };
        let gone = || Status::cancelled("the operator disconnected");
        let v1::PortForwardInput { data, end, .. } = match first {
            Some(first) => first,
            None => further.try_next().await?.ok_or_else(gone)?,
        };
        let part = v1::ExecInput { data, end, ..Default::default() };
        Ok::<_, Status>(Some((part, (!end).then_some((None, further)))))
    }))
}

/// The agent's messages as those of a forward. They end with `complete` or with an error.
fn output_data(route: ForwardRoute, output: Output) -> ForwardOutput {
    Box::pin(stream::try_unfold(Some((route, output)), |rest| async move {
        let Some((route, mut output)) = rest else { return Ok(None) };
        let message = match output.next().await {
            Some(Ok(message)) => message,
            Some(Err(status)) => return Err(explained(&route, Some(status))),
            None => return Err(explained(&route, None)),
        };
        let opened = message.opened.then(|| v1::PortForwardOpened {
            host: route.host.to_string(),
            job: route.job.as_ref().map(ToString::to_string).unwrap_or_default(),
            port: route.port.into(),
        });
        let (data, end, complete) = (message.data, message.end, message.exit_code.is_some());
        let part = v1::PortForwardOutput { opened, data, end, complete, written: message.written };
        Ok::<_, Status>(Some((part, (!complete).then_some((route, output)))))
    }))
}

/// The error for an agent's call that has ended early.
fn explained(route: &ForwardRoute, status: Option<Status>) -> Status {
    let why = status.clone().map(|status| ClientError::from(status).reason).unwrap_or_default();
    match status {
        Some(status) if !why.is_empty() => status,
        _ => {
            let message = format!("the connection to host {} broke", route.host);
            rejected(api::forward::failed(message, "connect again"))
        }
    }
}
