//! TLS without a check of the server. A diagnosis needs it, because a machine that has not joined knows no authority,
//! and an expired certificate must be readable to be reported. So does a tunnel, whose content is mutual TLS. Send
//! nothing secret over such a connection.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::principal::Identity;
use crate::tls::{ClientStream, HTTP2, TlsError, WEB_PORT, handshake, provider};

/// The claims of a server's certificates. Nothing proves them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnverifiedServer {
    /// `None` if the certificate is not one of muster.
    pub identity: Option<Identity>,
    /// Begin and end of its validity, Unix milliseconds.
    pub valid_ms: (u64, u64),
    /// The end of the authority that the server presents, Unix milliseconds.
    pub authority_ends_ms: Option<u64>,
}

/// Opens a connection to `host`, whoever answers, as an anonymous caller that asks for this protocol. With
/// [`HTTP2`] the server has to claim that it is a client port. The caller sets the deadline.
pub async fn connect_unverified<IO>(
    io: IO,
    protocol: &[u8],
    host: &str,
) -> Result<(ClientStream<IO>, UnverifiedServer), TlsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    config.alpn_protocols.extend((protocol == HTTP2).then(|| WEB_PORT.to_vec()));
    let stream = handshake(io, Arc::new(config), host).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let own = chain.first().ok_or(TlsError::NoCertificate)?;
    let server = UnverifiedServer {
        identity: Identity::from_certificate(own).ok(),
        valid_ms: validity(own).ok_or(TlsError::NoCertificate)?,
        authority_ends_ms: chain.get(1).and_then(validity).map(|(_, end)| end),
    };
    if protocol == HTTP2 && !server.identity.as_ref().is_some_and(|own| own.principal.is_node()) {
        return Err(TlsError::OtherServer);
    }
    Ok((stream, server))
}

/// Reads only the dates: the serials of other authorities are too long for `CertificateFields`.
pub(crate) fn validity(certificate: &CertificateDer<'_>) -> Option<(u64, u64)> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
    let dates = parsed.validity();
    Some((ms(dates.not_before.timestamp()), ms(dates.not_after.timestamp())))
}

/// Accepts any certificate whose key the server has.
#[derive(Debug)]
pub(crate) struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _own: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    crate::listed_keys::signature_checks!();
}
