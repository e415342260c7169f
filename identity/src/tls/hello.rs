//! The server's side of a handshake in two steps, so that a crowded port can choose whom it answers first.

use std::sync::Arc;

use rustls::{AlertDescription, ClientConfig, ServerConfig, server::Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::{Peer, ServerStream, TlsError};
use crate::principal::Principal;
use crate::token_login::TOKEN_LOGIN;

/// Callers also offer one of these protocol names. No server chooses them.
const OPERATOR: &[u8] = b"muster-operator";
const HOST: &[u8] = b"muster-host";
const NEWCOMER: &[u8] = b"muster-newcomer";
/// The alert of a port that has no turn for a caller. TLS does not assign this number, so no proxy sends it.
const BUSY: u8 = 224;

/// The kind of caller that a first message names. Nothing is proven yet, so this must not decide about access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// An operator, a person, or a program with an API token.
    Operator,
    /// An agent with a certificate, which has time to wait.
    Host,
    /// A caller without a certificate, such as a machine that joins.
    Newcomer,
    /// A control node, an [`urgent`] agent, or a caller that says nothing.
    Other,
}

/// The protocol name with which the holder of a certificate, or a caller without one, makes its claim.
pub(super) fn claim_name(principal: Option<&Principal>) -> Option<Vec<u8>> {
    match principal {
        Some(Principal::Operator { .. } | Principal::Person { .. }) => Some(OPERATOR.to_vec()),
        Some(Principal::Agent { .. }) => Some(HOST.to_vec()),
        Some(Principal::Node { .. }) => None,
        None => Some(NEWCOMER.to_vec()),
    }
}

/// The configuration of an agent that must not wait behind the sessions of other hosts.
pub fn urgent(mut config: Arc<ClientConfig>) -> Arc<ClientConfig> {
    Arc::make_mut(&mut config).alpn_protocols.retain(|name| name.as_slice() != HOST);
    config
}

impl TlsError {
    /// Whether the port has said that too many callers wait.
    pub fn is_busy(&self) -> bool {
        matches!(
            self.refusal(),
            Some(rustls::Error::AlertReceived(AlertDescription::Unknown(BUSY)))
        )
    }
}

/// A caller's first message, which has no answer yet.
pub struct Hello<IO>(StartHandshake<IO>);

impl<IO: AsyncRead + AsyncWrite + Unpin> Hello<IO> {
    /// Waits for the first message. The caller sets the deadline.
    pub async fn read(io: IO) -> Result<Self, TlsError> {
        let read = LazyConfigAcceptor::new(Acceptor::default(), io).await;
        read.map(Self).map_err(TlsError::Handshake)
    }

    /// The kind of caller that it says it is.
    pub fn claim(&self) -> Claim {
        let of_name = |name: &[u8]| match name {
            OPERATOR | TOKEN_LOGIN => Some(Claim::Operator),
            HOST => Some(Claim::Host),
            NEWCOMER => Some(Claim::Newcomer),
            _ => None,
        };
        let claim = self.0.client_hello().alpn().and_then(|mut names| names.find_map(of_name));
        claim.unwrap_or(Claim::Other)
    }

    /// Resolves when the caller has given up. One that still waits sends nothing.
    pub async fn hung_up(&mut self) {
        drop(self.0.io.read(&mut [0_u8; 1]).await);
    }

    /// Says that the port is busy, to the callers that would not take that for another server. The caller sets the
    /// deadline.
    pub async fn tell_busy(&mut self) {
        if matches!(self.claim(), Claim::Host | Claim::Newcomer) {
            // A record with a fatal alert.
            drop(self.0.io.write_all(&[21, 3, 3, 0, 2, 2, BUSY]).await);
            drop(self.0.io.flush().await);
        }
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
