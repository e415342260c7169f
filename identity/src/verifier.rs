//! Checks during a handshake: is the caller a member of this cluster, and is the server one of its
//! nodes?
//!
//! webpki checks chains, signatures and dates. This module adds the identity: the URI in the
//! certificate must name this cluster, and a node where only nodes are accepted. DNS names are
//! ignored.
//!
//! A certificate that is not valid yet is accepted: the authority signs for the present only, so a clock
//! is wrong, that of the signing node or the one here (many hosts start in 1970). An expired certificate
//! is rejected.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::principal::{Identity, PrincipalError};
use crate::token::sha256;
use model::Name;

/// Why a certificate with a valid chain is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("certificate has no valid identity")]
    Identity(#[source] PrincipalError),
    #[error("certificate belongs to another control plane")]
    ForeignCluster,
    #[error("certificate does not identify a control node")]
    NotNode,
    #[error("server did not present an authority with the expected hash")]
    NoPinnedAuthority,
}

impl From<VerifyError> for Error {
    fn from(refusal: VerifyError) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}

/// The accepted identities.
#[derive(Debug, Clone)]
pub(crate) struct ExpectedPeer {
    /// The only accepted cluster; `None` only when the authority was pinned by hash.
    pub(crate) cluster: Option<Name>,
    pub(crate) nodes_only: bool,
}

impl ExpectedPeer {
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), VerifyError> {
        let identity = Identity::from_certificate(certificate).map_err(VerifyError::Identity)?;
        if self.cluster.as_ref().is_some_and(|cluster| *cluster != identity.cluster) {
            return Err(VerifyError::ForeignCluster);
        }
        if self.nodes_only && !identity.principal.is_node() {
            return Err(VerifyError::NotNode);
        }
        Ok(())
    }
}

/// Runs a check of a certificate at the time `now`, or at the beginning of its validity if that is later.
fn check_from_beginning<T>(
    now: UnixTime,
    check: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    match check(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before, ..
        })) => check(not_before),
        checked => checked,
    }
}

/// A server's check of its callers: webpki's checks, then the identity.
#[derive(Debug)]
pub(crate) struct CallerVerifier {
    pub(crate) chain: Arc<dyn ClientCertVerifier>,
    pub(crate) expected: ExpectedPeer,
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chain.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = check_from_beginning(now, |now| {
            self.chain.verify_client_cert(end_entity, intermediates, now)
        })?;
        self.expected.check(end_entity)?;
        Ok(verified)
    }

    crate::listed_keys::signature_checks!();
}

/// How a client recognises the authority.
#[derive(Debug)]
pub(crate) enum TrustAnchor {
    /// By its certificate.
    Known(RootCertStore),
    /// By the SHA-256 of its certificate, which the server must send.
    Pinned([u8; 32]),
}

/// A client's check of its server: signed by the authority, and a node.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) anchor: TrustAnchor,
    pub(crate) expected: ExpectedPeer,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let pinned;
        let roots = match &self.anchor {
            TrustAnchor::Known(roots) => roots,
            TrustAnchor::Pinned(hash) => {
                let authority =
                    presented(intermediates, hash).ok_or(VerifyError::NoPinnedAuthority)?;
                let mut roots = RootCertStore::empty();
                roots.add(authority.clone().into_owned())?;
                pinned = roots;
                &pinned
            }
        };
        check_from_beginning(now, |now| {
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )
        })?;
        self.expected.check(end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    crate::listed_keys::signature_checks!();
}

/// The certificate with this SHA-256 among the peer's.
pub(crate) fn presented<'a, 'b>(
    certificates: &'a [CertificateDer<'b>],
    hash: &[u8; 32],
) -> Option<&'a CertificateDer<'b>> {
    certificates.iter().find(|certificate| sha256(certificate) == *hash)
}
