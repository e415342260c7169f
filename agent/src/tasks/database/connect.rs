//! Connects to PostgreSQL as its admin, with the TLS modes of its own clients.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::{Client, Config, config::SslMode, error::SqlState};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{Error, Request};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Names in statements must not find the functions of a user, and no statement waits long for the locks of one.
const SESSION: &str =
    "SET search_path = pg_catalog; SET lock_timeout = '30s'; SET client_min_messages = warning";

/// A connection to a database; `None` if there is no such database.
pub(super) async fn connect(request: &Request, database: &str) -> Result<Option<Client>, Error> {
    let mode = match request.tls.as_str() {
        "disable" => SslMode::Disable,
        "prefer" => SslMode::Prefer,
        _ => SslMode::Require,
    };
    let mut config = Config::new();
    config
        .host(&request.host)
        .port(request.port)
        .dbname(database)
        .ssl_mode(mode)
        .application_name("muster");
    config.user(&request.admin.name).password(&request.admin.password);
    let connected = tokio::time::timeout(
        CONNECT_TIMEOUT,
        config.connect(MakeRustlsConnect::new(tls(request)?)),
    )
    .await;
    let (client, connection) =
        match connected.map_err(|_| Error::Unreachable("it does not answer".to_owned()))? {
            Err(error) if error.code() == Some(&SqlState::INVALID_CATALOG_NAME) => return Ok(None),
            connected => connected?,
        };
    tokio::spawn(connection);
    client.batch_execute(SESSION).await?;
    Ok(Some(client))
}

fn tls(request: &Request) -> Result<ClientConfig, Error> {
    let rejected =
        |error: &dyn std::error::Error| Error::Rejected(format!("cannot set up TLS: {error}"));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let any = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| rejected(&error))?;
    if request.tls != "verify-full" {
        return Ok(builder.dangerous().with_custom_certificate_verifier(any).with_no_client_auth());
    }
    let mut roots = RootCertStore::empty();
    if request.ca.is_empty() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    for certificate in CertificateDer::pem_slice_iter(request.ca.as_bytes()) {
        roots
            .add(certificate.map_err(|error| rejected(&error))?)
            .map_err(|error| rejected(&error))?;
    }
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// The modes `prefer` and `require` encrypt, but do not identify the server.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
