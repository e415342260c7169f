//! One forwarded connection.

use crate::{command::Session, failure::Failure, node_channel::NodeChannel, retry::CallKind};
use api::{
    forward::{PART_BYTES, close_in_order, failed},
    limits::{HOST_WAIT_MAX, PODS_WAIT_MAX},
    rpc, v1,
};
use std::{cell::Cell, io::ErrorKind, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::TcpStream,
    sync::{Notify, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Messages that wait for the control node.
const PARTS_AHEAD: usize = 4;
/// Timeout of a try while other servers have not been tried. It covers the record, and a new connection.
const TRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a client to read the data that came before a failure.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Time to deliver the data of a client that has gone. Its progress cannot be seen from here, so this suffices for the
/// 4 MiB that can be on their way, at 128 kbit/s.
const LAST_DATA: Duration = Duration::from_secs(300);

/// A connection that the agent has opened. Dropping it before it is complete resets the other end.
pub(super) struct Connection {
    pub(super) opened: v1::PortForwardOpened,
    pub(super) input: mpsc::Sender<v1::PortForwardInput>,
    pub(super) output: Streaming<v1::PortForwardOutput>,
}

impl Connection {
    /// Opens a connection through any control node.
    pub(super) async fn open(
        session: &Session,
        first: &v1::PortForwardInput,
    ) -> Result<Self, Failure> {
        let client = &session.client;
        let send = |shared: NodeChannel, limit: Duration| {
            // On a shared connection, a few clients that stop reading would stall all others.
            let channel = client.own_channel().unwrap_or(shared);
            async move {
                let (input, messages) = mpsc::channel(PARTS_AHEAD);
                // Cannot fail: the queue is new.
                drop(input.try_send(first.clone()));
                let messages: api::BoxStream<'static, v1::PortForwardInput> =
                    Box::pin(ReceiverStream::new(messages));
                let output = if first.address.is_empty() {
                    channel.send(rpc::exec::Forward, messages, Some(limit)).await?
                } else {
                    channel.send(rpc::exec::Tunnel, messages, Some(limit)).await?
                };
                Ok::<_, tonic::Status>((input, output))
            }
        };
        // No data has been sent yet, so another node may be tried whatever became of this try.
        let tried = client.retry(CallKind::Read, Some(TRY_TIMEOUT), client.timeout, send);
        let (input, mut output) = Box::pin(tried).await?;
        let for_pod = if first.pod.is_empty() { Duration::ZERO } else { PODS_WAIT_MAX };
        let answer = timeout(client.timeout + HOST_WAIT_MAX + for_pod, receive(&mut output)).await;
        let answer = answer.map_err(|_| broken("the host did not answer in time"))??;
        Ok(Self { opened: answer.opened.unwrap_or_default(), input, output })
    }

    /// Carries the data of a client until both directions have ended. A client that goes away is not a failure.
    pub(super) async fn carry(self, mut client: TcpStream) -> Result<(), Failure> {
        let Self { input, mut output, .. } = self;
        let (mut from, mut to) = client.split();
        let (has_data, is_reset) = (Cell::new(false), Cell::new(false));
        let (is_gone, is_written) = (Notify::new(), Notify::new());
        // Ends only if the client resets the connection.
        let upload = async {
            let mut buffer = vec![0; PART_BYTES];
            while let Ok(count) = from.read(&mut buffer).await {
                // A socket reports a reset once. After a write has got that error, it looks like an orderly end.
                if count == 0 && is_reset.get() {
                    return;
                }
                // If this fails, the output says why.
                drop(input.send(part(&buffer[..count])).await);
                if count == 0 {
                    // A socket that has ended is no longer read, so its failure would go unnoticed.
                    drop(from.ready(Interest::ERROR).await);
                    is_gone.notify_one();
                    std::future::pending::<()>().await;
                }
            }
        };
        let download = async {
            loop {
                let next = receive(&mut output).await?;
                has_data.set(has_data.get() || !next.data.is_empty());
                if let Err(error) = to.write_all(&next.data).await {
                    is_reset.set(is_reset.get() || error.kind() == ErrorKind::ConnectionReset);
                    is_gone.notify_one();
                }
                if next.end {
                    close_in_order(to.as_ref());
                    drop(to.shutdown().await);
                }
                if next.written {
                    is_written.notify_one();
                }
                if next.complete {
                    return Ok::<_, Failure>(());
                }
            }
        };
        // A client may send and close without reading. Its data is delivered all the same.
        let left = async {
            is_gone.notified().await;
            timeout(LAST_DATA, is_written.notified()).await
        };
        let ended = tokio::select! {
            ended = download => ended,
            () = upload => Ok(()),
            _ = left => Ok(()),
        };
        if ended.is_err() && has_data.get() {
            // Closing discards what the client has not received yet.
            drop(timeout(LAST_WORDS, tokio::io::copy(&mut client, &mut tokio::io::sink())).await);
        }
        ended
    }
}

/// The message for the result of a read: without data it is the end.
pub(super) fn part(data: &[u8]) -> v1::PortForwardInput {
    v1::PortForwardInput { end: data.is_empty(), data: data.to_vec().into(), ..Default::default() }
}

/// The next message. Do not call it after the one with `complete`.
pub(super) async fn receive(
    output: &mut Streaming<v1::PortForwardOutput>,
) -> Result<v1::PortForwardOutput, Failure> {
    match output.message().await.map_err(|status| Failure::from_status(&status)) {
        Ok(Some(message)) => Ok(message),
        Err(failure) if !failure.reason.is_empty() => Err(failure),
        Ok(None) | Err(_) => Err(broken("the connection to the control node broke")),
    }
}

fn broken(message: &str) -> Failure {
    Failure::from_status(&api::status::rejected(&failed(message, "connect again")))
}
