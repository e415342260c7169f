//! TLS between the hosts of a cluster. Each end accepts only keys that control has listed.
//!
//! The authority's signature would admit the hosts of every tenant, and needs a correct clock. So nothing of a
//! certificate counts but its key, which the handshake proves.

use std::fmt;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};

use crate::rotating_certificate::RotatingCertificate;
use crate::tls::{HTTP2, TlsError, provider};
use crate::x509::CertificateFields;

/// The keys that one end accepts.
pub struct ListedKeys {
    is_listed: Box<dyn Fn([u8; 32]) -> bool + Send + Sync>,
}

impl fmt::Debug for ListedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ListedKeys")
    }
}

impl ListedKeys {
    /// `is_listed` gets the SHA-256 of the other end's key at each handshake.
    pub fn new(is_listed: impl Fn([u8; 32]) -> bool + Send + Sync + 'static) -> Self {
        Self { is_listed: Box::new(is_listed) }
    }

    /// The configuration for [`accept`](crate::accept). Callers need a certificate.
    pub fn server_config(self, own: &RotatingCertificate) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::new(self))
            .with_cert_resolver(Arc::new(own.clone()));
        config.alpn_protocols = vec![HTTP2.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// The configuration for [`connect`](crate::connect).
    pub fn client_config(self, own: &RotatingCertificate) -> Result<Arc<ClientConfig>, TlsError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_client_cert_resolver(Arc::new(own.clone()));
        config.alpn_protocols = vec![HTTP2.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        match CertificateFields::read(certificate) {
            Ok(fields) if (self.is_listed)(fields.key_sha256) => Ok(()),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// The checks of the handshake's signature, which are the same for all verifiers.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &crate::tls::algorithms())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &crate::tls::algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            crate::tls::algorithms().supported_schemes()
        }
    };
}
pub(crate) use signature_checks;

impl ClientCertVerifier for ListedKeys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

impl ServerCertVerifier for ListedKeys {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}
