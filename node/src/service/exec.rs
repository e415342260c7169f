//! Runs commands in jobs and forwards ports for operators, while they are authorized.

mod forward;

use super::logs::{locate, pods};
use api::{
    BoxStream,
    reason::bad_field,
    v1::{self, exec_server::Exec as Service, peer_relay_client::PeerRelayClient},
};
use futures::{StreamExt, future, stream};
use model::{Command, ExecRecord, NodeId};
use node_core::{grpc_status::rejected, rows::HostKey};
use node_sessions::{ExecInputs, Sessions};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, transport::Channel};

/// The service.
pub(crate) struct Exec(pub(crate) Sessions);

#[tonic::async_trait]
impl Service for Exec {
    type RunStream = Output;
    type ForwardStream = forward::ForwardOutput;
    type TunnelStream = forward::ForwardOutput;

    async fn forward(
        &self,
        request: Request<Streaming<v1::PortForwardInput>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (call, further) = self.0.context().granted_by_first(request).await?;
        let target = forward::job_target(&call.request)?;
        Box::pin(forward::open(&self.0, (call, further), target)).await.map(Response::new)
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<v1::PortForwardInput>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let (call, further) = self.0.context().granted_by_first_within_limits(request).await?;
        let target = forward::device_target(&call.request)?;
        Box::pin(forward::open(&self.0, (call, further), target)).await.map(Response::new)
    }

    async fn run(
        &self,
        request: Request<Streaming<v1::ExecInput>>,
    ) -> Result<Response<Self::RunStream>, Status> {
        let context = self.0.context();
        let (call, further) = context.granted_by_first(request).await?;
        let mut asked = call.request.clone();
        let key = api::convert::job::key_from_proto("job", asked.job.clone()).map_err(rejected)?;
        if asked.command.first().is_none_or(String::is_empty) {
            let bad = bad_field("command", "no command was given", "name a program of the job");
            return Err(rejected(bad));
        }
        let (host, node) = locate(context, &key, asked.host.as_deref(), call.deadline).await?;
        (asked.volume_task, asked.input_of, asked.forward) = (None, String::new(), None);
        asked.lists_pods = false;
        if asked.pod.is_some() {
            pods::check(context, &key, asked.pod.as_ref())?;
        }
        // Recorded first: no command runs that nobody knows about.
        let command = Command::ExecJob { key, host: host.1.clone(), command: recorded(&asked) };
        context.decided(call.caller.clone(), None, command, call.deadline).await?;
        asked.host = Some(host.1.to_string());
        // The input ends with the output, so that nobody types on who may not any more.
        let (over, ended) = oneshot::channel::<!>();
        let input = stream::once(future::ready(Ok(asked))).chain(further).take_until(ended);
        let output = run_on(&self.0, (&host, node), Box::pin(input)).await?;
        let output = output.map(move |message| {
            let _over = &over;
            message
        });
        Ok(Response::new(context.while_granted_to_end(&call, output.boxed())))
    }
}

/// The program behind the flags that say where it runs, and as whom.
fn recorded(asked: &v1::ExecInput) -> String {
    let v1::PodContainer { pod, container, .. } = asked.pod.clone().unwrap_or_default();
    let values = [asked.user.as_str(), pod.as_str(), container.as_str()];
    let given = ExecRecord::FLAGS.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
    let flags = given.flat_map(|(flag, value)| [flag, value]);
    ExecRecord::program_of(flags.chain(asked.command.first().map(String::as_str)))
}

type Output = BoxStream<'static, Result<v1::ExecOutput, Status>>;

/// Connects `input` with the agent of a host, whose session is on `node`.
pub(super) async fn run_on(
    sessions: &Sessions,
    (host, node): (&HostKey, NodeId),
    input: ExecInputs,
) -> Result<Output, Status> {
    if node == sessions.context().node_id {
        sessions.exec(host, input)
    } else {
        relay(sessions.context().peers.channel(node)?, input).await
    }
}

/// Like [`run_on`], for work of the agent itself, which `first` names.
pub(super) async fn work_on(
    sessions: &Sessions,
    place: (&HostKey, NodeId),
    first: v1::ExecInput,
    input: ExecInputs,
) -> Result<Output, Status> {
    // The agent ends its call with its input, and that resets the call with the output that is still on its way.
    let read = tokio_util::sync::CancellationToken::new();
    let open = stream::pending().take_until(read.clone().cancelled_owned());
    let input = stream::once(future::ready(Ok(first))).chain(input).chain(open);
    let reading = read.drop_guard();
    let output = run_on(sessions, place, Box::pin(input)).await?;
    Ok(Box::pin(output.inspect(move |_| {
        let _reading = &reading;
    })))
}

/// Runs a command through the node that has the host's session.
async fn relay(node: Channel, mut input: ExecInputs) -> Result<Output, Status> {
    let (forward, forwarded) = mpsc::channel(1);
    tokio::spawn(async move {
        // An error means that the operator has gone, as does the end.
        while let Some(Ok(message)) = input.next().await {
            if forward.send(message).await.is_err() {
                return;
            }
        }
    });
    let output = PeerRelayClient::new(node).exec(ReceiverStream::new(forwarded)).await?;
    Ok(output.into_inner().boxed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_program_is_recorded_and_shown() {
        let record = |user: &str, words: &[&str]| {
            let command = words.iter().map(|word| (*word).to_owned()).collect();
            recorded(&v1::ExecInput { user: user.to_owned(), command, ..Default::default() })
        };
        assert_eq!(record("root", &["mysql", "-phunter2"]), "--user root mysql");
        assert_eq!(record("", &["PASSWORD=hunter2", "psql"]), "");
        assert_eq!(record("", &["psql -p hunter2"]), "");
        let stored = "--pod db-0 /bin/sh -c \"echo hunter2\"";
        assert_eq!(ExecRecord::program_of(stored.split(' ')), "--pod db-0 /bin/sh");
    }
}
