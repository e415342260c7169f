//! The server's side of a handshake in two steps, so that a crowded port can choose whom it answers first.

use std::sync::Arc;

use rustls::{ServerConfig, server::Acceptor};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::{Peer, ServerStream, TlsError};
use crate::token_login::TOKEN_LOGIN;

/// Operators also offer this protocol name. No server chooses it.
pub(super) const OPERATOR: &[u8] = b"muster-operator";

/// A caller's first message, which has no answer yet.
pub struct Hello<IO>(StartHandshake<IO>);

impl<IO: AsyncRead + AsyncWrite + Unpin> Hello<IO> {
    /// Waits for the first message. The caller sets the deadline.
    pub async fn read(io: IO) -> Result<Self, TlsError> {
        let read = LazyConfigAcceptor::new(Acceptor::default(), io).await;
        read.map(Self).map_err(TlsError::Handshake)
    }

    /// Whether the caller says that it is an operator. Nothing is proven yet, so this must not decide about access.
    pub fn claims_operator(&self) -> bool {
        let is_claim = |name: &[u8]| name == OPERATOR || name == TOKEN_LOGIN;
        self.0.client_hello().alpn().is_some_and(|mut names| names.any(is_claim))
    }

    /// Completes the handshake. `None` is an anonymous caller (client port only). The caller sets the deadline.
    pub async fn answer(
        self,
        config: Arc<ServerConfig>,
    ) -> Result<(ServerStream<IO>, Option<Peer>), TlsError> {
        let stream = self.0.into_stream(config).await.map_err(TlsError::Handshake)?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = certificates.first().map(Peer::from_certificate).transpose()?;
        Ok((stream, peer))
    }
}

/// Both steps of [`Hello`]. The caller sets the deadline.
pub async fn accept<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    config: Arc<ServerConfig>,
) -> Result<(ServerStream<IO>, Option<Peer>), TlsError> {
    Hello::read(io).await?.answer(config).await
}
