//! Asks agents for the pods of charts. The state has none, because they change far more often than jobs.

use super::locate;
use crate::service::exec::work_on;
use api::{reason::bad_field, v1};
use consensus::Ledger;
use futures::{TryStreamExt, stream};
use model::{DriverKind, JobKey, is_pod_name};
use node_core::{NodeContext, grpc_status::rejected, rows::node_of_agent};
use node_sessions::Sessions;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Rejects a job without pods, and invalid names.
pub(in crate::service) fn check(
    context: &NodeContext,
    key: &JobKey,
    pod: Option<&v1::PodContainer>,
) -> Result<(), Status> {
    let driver = context.ledger.read(|state| state.jobs.get(key).map(|job| job.workload.driver));
    let is_valid = |place: &v1::PodContainer| {
        is_pod_name(&place.pod) && (place.container.is_empty() || is_pod_name(&place.container))
    };
    let (message, remedy) = if driver != Some(DriverKind::Helm) {
        (format!("{key} is not a chart, so it has no pods"), "leave out the pod")
    } else if !pod.is_none_or(is_valid) {
        let message = "this is not the name of a pod or of its container".to_owned();
        (message, "see the names with `muster describe job`")
    } else {
        return Ok(());
    };
    Err(rejected(bad_field("pod", message, remedy)))
}

pub(super) async fn list(
    sessions: &Sessions,
    asked: v1::ListPodsRequest,
    deadline: Instant,
) -> Result<v1::PodList, Status> {
    let key = api::convert::job::key_from_proto("job", asked.job.clone()).map_err(rejected)?;
    let (host, node) = locate(sessions.context(), &key, None, deadline).await?;
    check(sessions.context(), &key, None)?;
    let first = v1::ExecInput {
        job: asked.job,
        host: Some(host.1.to_string()),
        lists_pods: true,
        ..Default::default()
    };
    let answer = async {
        let mut output = work_on(sessions, (&host, node), first, Box::pin(stream::empty())).await?;
        while let Some(message) = output.try_next().await? {
            if let Some(pods) = message.pods {
                return Ok(Some(pods));
            }
        }
        Ok::<_, Status>(None)
    };
    if let Some(pods) = timeout_at(deadline, answer).await.unwrap_or(Ok(None))? {
        return Ok(pods);
    }
    sessions.context().ledger.read(|state| node_of_agent(state, &host.0, &host.1))?;
    let message = format!("the Kubernetes of host {} did not list the pods in time", host.1);
    Err(api::status::host_silent(&message))
}
