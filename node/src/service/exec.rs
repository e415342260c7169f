//! Runs commands in jobs and forwards ports for operators, while they are authorized.

mod forward;

use super::logs::{locate, pods};
use api::{
    BoxStream,
    reason::bad_field,
    v1::{self, exec_server::Exec as Service, peer_relay_client::PeerRelayClient},
};
use futures::{StreamExt, future, stream};
use model::{Command, NodeId};
use node_core::{grpc_status::rejected, rows::HostKey};
use node_sessions::{ExecInputs, Sessions};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, transport::Channel};

/// Most bytes of a command that the log records.
const COMMAND_BYTES_MAX: usize = 800;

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
        let (call, further) = self.0.context().granted_by_first(request).await?;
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
        let command = recorded(&with_flags(&asked));
        let command = Command::ExecJob { key, host: host.1.clone(), command };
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

/// The command behind the flags that say where it runs, and as whom.
fn with_flags(asked: &v1::ExecInput) -> Vec<String> {
    let v1::PodContainer { pod, container, .. } = asked.pod.clone().unwrap_or_default();
    let flags = [("--user", asked.user.clone()), ("--pod", pod), ("--container", container)];
    let given = flags.into_iter().filter(|(_, value)| !value.is_empty());
    given.flat_map(|(flag, value)| [flag.to_owned(), value]).chain(asked.command.clone()).collect()
}

/// The command as the log records it: quoted, without line breaks, and cut with its length and digest.
fn recorded(command: &[String]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    let quoted = command.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            word.clone()
        } else {
            format!("{word:?}")
        }
    });
    let text = quoted.collect::<Vec<_>>().join(" ");
    if text.len() <= COMMAND_BYTES_MAX {
        return text;
    }
    let begin = &text[..text.floor_char_boundary(COMMAND_BYTES_MAX)];
    let digest = artifact::Digest::of(text.as_bytes());
    format!("{begin}... ({} bytes, {digest})", text.len())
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
    use super::recorded;

    #[test]
    fn recorded_command_shows_its_words_and_hides_nothing() {
        let words = |list: &[&str]| list.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(recorded(&words(&["ls", "-l", "/a b", "x\ny"])), r#"ls -l "/a b" "x\ny""#);
        let long = format!("{}rm", " ".repeat(2_000));
        let (one, other) =
            (recorded(&words(&["sh", "-c", &long])), recorded(&words(&["sh", &long])));
        assert!(one.len() < 1_000 && one.contains("(2010 bytes, sha256:") && one != other, "{one}");
    }
}
