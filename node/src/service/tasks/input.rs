//! Passes the standard input of a task to its host. The control nodes store nothing of it.

use super::OwnerState;
use crate::service::exec::work_on;
use api::{reason::bad_field, v1};
use futures::{TryStreamExt, stream};
use model::TaskState;
use node_core::{
    access::{AuthorizedCall, Further},
    audit,
    grpc_status::rejected,
};
use node_sessions::Sessions;
use tonic::Status;

pub(super) async fn send(
    sessions: &Sessions,
    (call, further): (&AuthorizedCall<v1::TaskInput>, Further<v1::TaskInput>),
    found: &OwnerState,
) -> Result<v1::Outcome, Status> {
    let waiting = found.targets().find_map(|(_, row)| {
        let order = row
            .order
            .as_ref()
            .filter(|order| *order.has_input && row.state == TaskState::Pending)?;
        Some((order.uid, row.host.clone()?))
    });
    let (uid, host) = waiting.ok_or_else(|| {
        let message = format!("no host is waiting for the input of {}", found.owner);
        rejected(bad_field("resource", message, "see its state with `muster describe`"))
    })?;
    let node = node_core::rows::node_of_agent(&found.state, &found.tenant, &host)?;
    let first = v1::ExecInput {
        job: Some(v1::JobKey { tenant: found.tenant.to_string(), ..Default::default() }),
        host: Some(host.to_string()),
        input_of: uid.to_string(),
        ..Default::default()
    };
    let cut_off = || Status::aborted("the input was interrupted, and the task did not receive it");
    // The state is `None` after the last part.
    let parts =
        stream::try_unfold(Some((Some(call.request.clone()), further)), move |rest| async move {
            let Some((first, mut further)) = rest else { return Ok(None) };
            let part = match first {
                Some(first) => first,
                None => further.try_next().await?.ok_or_else(cut_off)?,
            };
            let v1::TaskInput { data, end, .. } = part;
            Ok(Some((
                v1::ExecInput { data, end, ..Default::default() },
                (!end).then_some((None, further)),
            )))
        });
    let place = (found.tenant.clone(), host);
    let output = work_on(sessions, (&place, node), first, Box::pin(parts)).await?;
    let entry = audit::Entry::new("task.input", &call.request.resource).with("host", &place.1);
    audit::note(sessions.context(), &call.caller, entry);
    let mut output = sessions.context().while_granted_to_end(call, output);
    while let Some(message) = output.try_next().await? {
        if message.exit_code == Some(0) {
            let (resource, revision) =
                (call.request.resource.clone(), found.state.globals.revision.0);
            return Ok(v1::Outcome { resource, changed: true, revision, ..Default::default() });
        }
    }
    Err(cut_off())
}
