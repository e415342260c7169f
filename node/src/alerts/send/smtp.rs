//! Opens a session with the mail relay. lettre's own transport accepts neither a proxy nor a verifier of certificates.

use lettre::transport::smtp::{
    self,
    client::{AsyncSmtpConnection, AsyncTokioStream},
    commands::Starttls,
    extension::ClientId,
};
use node_core::config::MailTls;
use outbound::{ProxiedTcp, Stream, Tls};
use std::{
    io,
    net::SocketAddr,
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

#[derive(Debug, thiserror::Error)]
pub(super) enum RelayError {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Outbound(#[from] outbound::Error),
    #[error(transparent)]
    Smtp(#[from] smtp::Error),
    #[error("the login failed: {0}")]
    Login(smtp::Error),
    #[error("it takes no recipient: {0}")]
    Recipients(smtp::Error),
    #[error("it does not offer STARTTLS")]
    NoStarttls,
    #[error("its answer does not fit the command")]
    OutOfStep,
}

pub(super) async fn open(
    host: &str,
    port: u16,
    mode: MailTls,
    tls: &Tls,
    hello: &ClientId,
) -> Result<AsyncSmtpConnection, RelayError> {
    let tcp = ProxiedTcp::from_env().dial_name(host, port).await?;
    let mut greeting: &'static [u8] = b"";
    if mode == MailTls::Starttls {
        // The plain session has its own handle of the socket. Any bytes that it has read ahead are dropped with it.
        let handle = TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())?;
        let mut plain =
            AsyncSmtpConnection::connect_with_transport(Box::new(handle), hello).await?;
        if !plain.can_starttls() {
            return Err(RelayError::NoStarttls);
        }
        plain.command(Starttls).await?;
        greeting = b"220 ready\r\n";
    }
    let stream: Box<dyn Stream> =
        if mode == MailTls::None { Box::new(tcp) } else { tls.connect(tcp, host).await? };
    let transport = Box::new(Transport { greeting, stream });
    Ok(AsyncSmtpConnection::connect_with_transport(transport, hello).await?)
}

#[derive(Debug)]
struct Transport {
    /// A new session waits for a greeting, which a relay does not repeat after STARTTLS.
    greeting: &'static [u8],
    stream: Box<dyn Stream>,
}

type Polled<T> = Poll<io::Result<T>>;

impl AsyncTokioStream for Transport {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, buffer: &mut ReadBuf) -> Polled<()> {
        if self.greeting.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        Pin::new(&mut self.greeting).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, bytes: &[u8]) -> Polled<usize> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Polled<()> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Polled<()> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
