//! TLS at both ends: only TLS 1.3, only ring, no session resumption (every connection proves its
//! certificate again). It runs over any byte stream, so that a simulation can use its own.
//!
//! Client port: a certificate is optional. A caller without one or an API token is anonymous and may only fetch the
//! authority's certificate and enrol. An invalid certificate ends the handshake. Peer port: only
//! this cluster's control nodes may connect. Clients accept only a node of their cluster,
//! identified by its URI, whatever address they dialled.
//!
//! **A handshake has no deadline here: the caller must wrap `accept` and `connect` in a timeout**,
//! or a silent peer occupies its slot for ever. With TLS 1.3 a client's `connect` succeeds before
//! the server has checked the client's certificate: a rejection shows at the first read.

mod hello;

pub use hello::{Claim, Hello, accept, urgent};

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::error::Error;
use crate::principal::{Identity, Principal};
use crate::rotating_certificate::RotatingCertificate;
use crate::token::sha256;
use crate::token_login::TOKEN_LOGIN;
use crate::verifier::{CallerVerifier, ExpectedPeer, ServerVerifier, TrustAnchor, presented};
use crate::x509::{self, CertificateFields};
use model::Name;

/// The name of HTTP/2 in a TLS handshake.
pub const HTTP2: &[u8] = b"h2";
/// The name of HTTP/1.1.
pub const HTTP1: &[u8] = b"http/1.1";
/// Callers of a client port also offer this name, and only a web port chooses it. Both present the node's certificate.
pub(crate) const WEB_PORT: &[u8] = b"muster-web-port";

/// The server's end of an encrypted stream.
pub type ServerStream<IO> = tokio_rustls::server::TlsStream<IO>;
/// The client's end of an encrypted stream.
pub type ClientStream<IO> = tokio_rustls::client::TlsStream<IO>;

/// An encrypted connection could not be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// Key, certificate or authority cannot be used.
    #[error("cannot use the certificate for TLS")]
    Certificate(#[source] Error),
    /// The TLS library rejected the configuration.
    #[error("cannot configure TLS")]
    Config(#[source] rustls::Error),
    /// The verifier of callers could not be built.
    #[error("cannot configure client certificate verification")]
    Verifier(#[source] VerifierBuilderError),
    /// One end rejected the other, or the peer spoke no TLS or hung up.
    #[error("cannot complete the TLS handshake")]
    Handshake(#[source] io::Error),
    /// The handshake succeeded without a required certificate.
    #[error("peer presented no certificate")]
    NoCertificate,
    /// A web port or another program has answered.
    #[error("the server is not the client port of a control node")]
    OtherServer,
}

impl TlsError {
    /// Whether the server's certificate has expired by this machine's clock.
    pub fn is_expiry(&self) -> bool {
        use rustls::CertificateError::{Expired, ExpiredContext};
        matches!(
            self.refusal(),
            Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. }))
        )
    }

    /// Whether a server has answered, but not as a client port of this control plane does.
    pub fn is_other_server(&self) -> bool {
        matches!(self, Self::OtherServer) || self.refusal().is_some() && !self.is_expiry()
    }

    fn refusal(&self) -> Option<&rustls::Error> {
        let Self::Handshake(error) = self else { return None };
        error.get_ref()?.downcast_ref()
    }
}

impl From<Error> for TlsError {
    fn from(error: Error) -> Self {
        Self::Certificate(error)
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Config(error)
    }
}

/// The clock for checks of certificates: the node's or a simulation's. Any `Fn() -> u64` works.
pub trait TimeSource: Send + Sync + 'static {
    /// Unix milliseconds.
    fn now_ms(&self) -> u64;
}

impl<F: Fn() -> u64 + Send + Sync + 'static> TimeSource for F {
    fn now_ms(&self) -> u64 {
        self()
    }
}

/// The public half of an authority: the cluster and the certificate that signs its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustRoot {
    cluster: Name,
    authority: CertificateDer<'static>,
}

impl TrustRoot {
    /// Reads an authority's certificate (exactly one PEM block).
    pub fn from_pem(ca_pem: &str) -> Result<Self, Error> {
        let authority = x509::certificate_from_pem(ca_pem, "authority certificate")?;
        Ok(Self { cluster: x509::cluster_of_authority(&authority)?, authority })
    }

    /// The authority's certificate as PEM.
    pub fn to_pem(&self) -> String {
        x509::certificate_to_pem(&self.authority)
    }

    /// SHA-256 of the authority's certificate (DER).
    pub fn sha256(&self) -> [u8; 32] {
        sha256(&self.authority)
    }

    /// The cluster's id.
    pub fn cluster(&self) -> &Name {
        &self.cluster
    }

    pub(crate) fn new(cluster: Name, authority: CertificateDer<'static>) -> Self {
        Self { cluster, authority }
    }

    pub(crate) fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    pub(crate) fn roots(&self) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.clone())?;
        Ok(roots)
    }
}

/// The authenticated other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Principal, in this connection's cluster.
    pub principal: Principal,
    /// Its certificate's serial, for revocation.
    pub serial: u128,
    /// Start of its certificate's validity, Unix milliseconds.
    pub not_before_ms: u64,
    /// End of its certificate's validity, Unix milliseconds. Close the connection before.
    pub not_after_ms: u64,
    /// SHA-256 of its proven public key, as in `key_sha256`.
    pub key_sha256: [u8; 32],
}

impl Peer {
    pub(crate) fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let identity = Identity::from_certificate(certificate).map_err(Error::Principal)?;
        let CertificateFields { serial, not_before_ms, not_after_ms, key_sha256 } =
            CertificateFields::read(certificate)?;
        Ok(Self { principal: identity.principal, serial, not_before_ms, not_after_ms, key_sha256 })
    }
}

/// The server of a connection by [`connect_pinned`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedPeer {
    /// The node that answered.
    pub peer: Peer,
    /// The authority that it presented, which has the expected hash: trust it from now on.
    pub trust: TrustRoot,
}

/// The configuration of the client port (h2 and http/1.1; certificate optional). `certificate` must
/// be a node's; each handshake presents the current one.
pub fn client_port_config(
    certificate: impl Into<RotatingCertificate>,
    time: Arc<dyn TimeSource>,
) -> Result<Arc<ServerConfig>, TlsError> {
    server_config(certificate.into(), time, false)
}

/// The configuration of the peer port (h2; only this cluster's nodes may connect).
pub fn peer_port_config(
    certificate: impl Into<RotatingCertificate>,
    time: Arc<dyn TimeSource>,
) -> Result<Arc<ServerConfig>, TlsError> {
    server_config(certificate.into(), time, true)
}

/// The configuration for dialling either port (h2). Accepts only nodes of the trusted cluster, and
/// presents the current `certificate`, if there is one. For one particular node, compare
/// `Peer::principal` after `connect`.
pub fn client_config(
    trust: &TrustRoot,
    certificate: Option<impl Into<RotatingCertificate>>,
    time: Arc<dyn TimeSource>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let expected = ExpectedPeer { cluster: Some(trust.cluster.clone()), nodes_only: true };
    dialling_config(TrustAnchor::Known(trust.roots()?), expected, certificate.map(Into::into), time)
}

/// Opens one connection; returns the node that answered. The caller sets the deadline.
pub async fn connect<IO>(
    io: IO,
    config: Arc<ClientConfig>,
) -> Result<(ClientStream<IO>, Peer), TlsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    connect_at(io, config, "").await
}

/// As [`connect`], and sends the name of `host`, by which firewalls and balancers choose. The name is not checked,
/// because the identity is in the URI.
pub async fn connect_at<IO>(
    io: IO,
    config: Arc<ClientConfig>,
    host: &str,
) -> Result<(ClientStream<IO>, Peer), TlsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let stream = handshake(io, config, host).await?;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = certificates.first().ok_or(TlsError::NoCertificate)?;
    let peer = Peer::from_certificate(certificate)?;
    Ok((stream, peer))
}

/// The client's side of a handshake. An IP address is not sent as the server's name.
pub(crate) async fn handshake<IO>(
    io: IO,
    config: Arc<ClientConfig>,
    host: &str,
) -> Result<ClientStream<IO>, TlsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned())
        .unwrap_or(ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()));
    let stream = TlsConnector::from(config).connect(name, io).await.map_err(TlsError::Handshake)?;
    if stream.get_ref().1.alpn_protocol() == Some(WEB_PORT) {
        return Err(TlsError::OtherServer);
    }
    Ok(stream)
}

/// Opens a connection to a control node. With an `id`, an answer by another node is an error. The
/// caller sets the deadline.
pub async fn connect_to_node<IO>(
    io: IO,
    config: Arc<ClientConfig>,
    id: Option<u64>,
) -> io::Result<ClientStream<IO>>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let (stream, peer) = connect(io, config).await.map_err(io::Error::other)?;
    match peer.principal {
        Principal::Node { id: found } if id.is_none_or(|id| id == found) => Ok(stream),
        other => Err(io::Error::other(format!("{other} answered instead"))),
    }
}

/// Opens the first connection of a joining party. The server must present the authority with this
/// SHA-256 (from the join token) and be a node signed by it. The caller stays anonymous and sets
/// the deadline.
pub async fn connect_pinned<IO>(
    io: IO,
    authority_sha256: [u8; 32],
    time: Arc<dyn TimeSource>,
    host: &str,
) -> Result<(ClientStream<IO>, PinnedPeer), TlsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let expected = ExpectedPeer { cluster: None, nodes_only: true };
    let config = dialling_config(TrustAnchor::Pinned(authority_sha256), expected, None, time)?;
    let (stream, peer) = connect_at(io, config, host).await?;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let authority = presented(certificates, &authority_sha256).ok_or(TlsError::NoCertificate)?;
    let authority = authority.clone().into_owned();
    let trust = TrustRoot { cluster: x509::cluster_of_authority(&authority)?, authority };
    Ok((stream, PinnedPeer { peer, trust }))
}

fn server_config(
    certificate: RotatingCertificate,
    time: Arc<dyn TimeSource>,
    peers_only: bool,
) -> Result<Arc<ServerConfig>, TlsError> {
    let trust = certificate.current().trust().clone();
    let roots = Arc::new(trust.roots()?);
    let chain = WebPkiClientVerifier::builder_with_provider(roots, provider());
    let chain = if peers_only { chain } else { chain.allow_unauthenticated() };
    let chain = chain.build().map_err(TlsError::Verifier)?;
    let expected = ExpectedPeer { cluster: Some(trust.cluster.clone()), nodes_only: peers_only };
    let mut config = ServerConfig::builder_with_details(provider(), Arc::new(TlsClock(time)))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(CallerVerifier { chain, expected }))
        .with_cert_resolver(Arc::new(certificate));
    config.alpn_protocols = vec![HTTP2.to_vec()];
    if !peers_only {
        config.alpn_protocols = vec![TOKEN_LOGIN.to_vec(), HTTP2.to_vec(), HTTP1.to_vec()];
    }
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn dialling_config(
    anchor: TrustAnchor,
    expected: ExpectedPeer,
    certificate: Option<RotatingCertificate>,
    time: Arc<dyn TimeSource>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_details(provider, Arc::new(TlsClock(time)))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier {
            anchor,
            expected,
            algorithms,
        }));
    let own = certificate.as_ref().map(RotatingCertificate::current);
    let claim = hello::claim_name(own.as_ref().map(|own| &own.identity().principal));
    let mut config = match certificate {
        None => builder.with_no_client_auth(),
        Some(certificate) => builder.with_client_cert_resolver(Arc::new(certificate)),
    };
    config.alpn_protocols = vec![HTTP2.to_vec(), WEB_PORT.to_vec()];
    config.alpn_protocols.extend(claim);
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Passed to every builder, so that none is installed for the whole process.
#[expect(deprecated, reason = "the post-quantum provider would bring a second crypto library")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    // A server of rustls insists on P-384 if both ends have it, which makes a handshake several times as costly.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

pub(crate) fn algorithms() -> rustls::crypto::WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

pub(crate) struct TlsClock(pub(crate) Arc<dyn TimeSource>);

impl fmt::Debug for TlsClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsClock")
    }
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.now_ms())))
    }
}

#[cfg(test)]
mod tests;
