//! A byte stream inside a WebSocket, which passes proxies that end or inspect TLS.
//!
//! It carries the mutual TLS of the client port unchanged. So the outer TLS needs no check: whoever ends it can neither
//! read nor forge the content.

use super::fault::{Fault, Step, within};
use futures::{SinkExt, StreamExt};
use hyper::body::Bytes;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{
        Error, Message,
        protocol::{Role, WebSocketConfig},
    },
};

/// The path of tunnels on the web port.
pub const TUNNEL_PATH: &str = "/tunnel";
/// Largest message, in bytes. A record of TLS fits.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// One end of a tunnel.
pub struct Tunnel<Io> {
    socket: WebSocketStream<Io>,
    unread: Bytes,
}

/// A node has thousands of tunnels, so their buffers are small. Answers to pings pile up if the caller reads nothing.
fn config() -> Option<WebSocketConfig> {
    let config = WebSocketConfig::default()
        .read_buffer_size(4 << 10)
        .write_buffer_size(0)
        .max_write_buffer_size(4 * MESSAGE_BYTES_MAX);
    Some(config.max_message_size(Some(MESSAGE_BYTES_MAX)).max_frame_size(Some(MESSAGE_BYTES_MAX)))
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Tunnel<Io> {
    /// The node's end, over a connection that has been upgraded.
    pub async fn accept(io: Io) -> Self {
        let socket = WebSocketStream::from_raw_socket(io, Role::Server, config()).await;
        Self { socket, unread: Bytes::new() }
    }
}

/// Opens the caller's end over a connection to a web port. Each step has `limit`.
pub(super) async fn open(
    tcp: TcpStream,
    (host, port): (&str, u16),
    limit: Duration,
) -> Result<Tunnel<identity::ClientStream<TcpStream>>, Fault> {
    let secured = Box::pin(identity::connect_unverified(tcp, identity::HTTP1, host));
    let secured = within(limit, secured).await?;
    let (tls, _) = secured.map_err(|error| Step::Tunnel.because(storage::with_causes(&error)))?;
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    let url = format!("wss://{host}{port}{TUNNEL_PATH}");
    match within(limit, Box::pin(client_async_with_config(url, tls, config()))).await? {
        Ok((socket, _)) => Ok(Tunnel { socket, unread: Bytes::new() }),
        Err(Error::Http(answer)) => {
            let status = answer.status().as_u16();
            Err(Step::Tunnel
                .because(format!("the request for a WebSocket got the answer {status}")))
        }
        Err(Error::Io(error)) => Err(Step::Tunnel.because(error)),
        Err(_) => Err(Step::Tunnel.because("the answer is not that of a WebSocket")),
    }
}

fn broken(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::new(io::ErrorKind::ConnectionReset, other.to_string()),
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncRead for Tunnel<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.socket.poll_next_unpin(cx)).transpose().map_err(broken)? {
                Some(Message::Binary(bytes)) => self.unread = bytes,
                Some(Message::Ping(_) | Message::Pong(_)) => {}
                Some(Message::Close(_)) | None => return Poll::Ready(Ok(())),
                Some(Message::Text(_) | Message::Frame(_)) => {
                    return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
                }
            }
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Tunnel<Io> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(broken)?;
        let part = &bytes[..bytes.len().min(MESSAGE_BYTES_MAX)];
        let sent = self.socket.start_send_unpin(Message::Binary(Bytes::copy_from_slice(part)));
        Poll::Ready(sent.map(|()| part.len()).map_err(broken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(broken)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(cx).map_err(broken)
    }
}
