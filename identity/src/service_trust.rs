//! TLS to another service, which may have its own certificate authority, or a self-signed certificate.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::tls::{ClientStream, provider};
use crate::unverified::AnyServer;

/// A configuration that trusts the certificates of the system and those in `pem`.
///
/// # Errors
/// A text for people, if `pem` cannot be read or no certificate is trusted.
pub fn service_config(pem: &str) -> Result<ClientConfig, String> {
    trusting(pem, true)
}

/// Opens a connection to the server with this name or IP address in its certificate. The caller sets the deadline.
///
/// # Errors
/// The name is invalid, or the handshake fails.
pub async fn connect_by_name<IO>(
    stream: IO,
    config: Arc<ClientConfig>,
    host: &str,
) -> io::Result<ClientStream<IO>>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, stream).await
}

/// Verifies a database server as PostgreSQL's clients do: with these `authorities` in PEM, or with the system's if the
/// text is empty. With `None` the connection is encrypted, but any server is accepted.
///
/// # Errors
/// A text for people, if a certificate cannot be read.
pub fn database_config(authorities: Option<&str>) -> Result<ClientConfig, String> {
    if let Some(pem) = authorities {
        return trusting(pem, pem.is_empty());
    }
    let mut config = trusting("", false)?;
    config.dangerous().set_certificate_verifier(Arc::new(AnyServer));
    Ok(config)
}

/// If this error itself rejects a server's certificate: the reason, which names no host, and the remedy, unless that is
/// to trust an authority.
pub fn certificate_fault(
    error: &(dyn std::error::Error + 'static),
) -> Option<(String, Option<&'static str>)> {
    use CertificateError as Fault;
    const UNKNOWN: &str = "is self-signed or from an unknown authority";
    const NAMELESS: &str =
        "has no subjectAltName, which `openssl req` adds with `-addext subjectAltName=DNS:NAME`";
    let Error::InvalidCertificate(fault) = error.downcast_ref::<Error>()? else { return None };
    let replace = Some("give the server a new certificate");
    let (reason, remedy) = match fault {
        Fault::UnknownIssuer | Fault::BadSignature => (UNKNOWN, None),
        // rustls does not export the type of this cause.
        Fault::Other(cause) if format!("{cause:?}").contains("CaUsedAsEndEntity") => {
            (UNKNOWN, None)
        }
        Fault::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            (NAMELESS, replace)
        }
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            ("is for another name", Some("use a name that the certificate has, or replace it"))
        }
        Fault::Expired | Fault::ExpiredContext { .. } => ("has expired", replace),
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            ("is not valid yet", Some("check the clocks"))
        }
        other => return Some((format!("the certificate is invalid: {other}"), replace)),
    };
    Some((format!("the certificate {reason}"), remedy))
}

/// For tests of clients: a certificate in PEM as `openssl req -x509` makes it, and a server that presents it.
pub fn self_signed_server(name: &str) -> Option<(String, Arc<rustls::ServerConfig>)> {
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).ok()?;
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let own = params.self_signed(&key).ok()?;
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let builder = rustls::ServerConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().ok()?.with_no_client_auth();
    Some((own.pem(), Arc::new(builder.with_single_cert(vec![own.der().clone()], key).ok()?)))
}

fn trusting(pem: &str, system_too: bool) -> Result<ClientConfig, String> {
    let pem = pem.trim_start_matches('\u{feff}');
    let own: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let mut trusted = own.map_err(|error| format!("its ca is not PEM: {error}"))?;
    let mut roots = RootCertStore::empty();
    for certificate in &trusted {
        roots
            .add(certificate.clone())
            .map_err(|error| format!("its ca is not a certificate: {error}"))?;
    }
    let system =
        if system_too { rustls_native_certs::load_native_certs().certs } else { Vec::new() };
    roots.add_parsable_certificates(system.iter().cloned());
    trusted.extend(system);
    let mut all_groups = Arc::unwrap_or_clone(provider());
    // Some services accept no other key exchange.
    all_groups.kx_groups.push(rustls::crypto::ring::kx_group::SECP384R1);
    let builder = ClientConfig::builder_with_provider(all_groups.into())
        .with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    if roots.is_empty() {
        // Plain HTTP works without them.
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    }
    let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let verifier = Verifier { chains: chains.map_err(|error| error.to_string())?, trusted };
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Also accepts a server that presents a trusted certificate itself. `openssl req -x509` marks a certificate as an
/// authority, and webpki rejects those for servers.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.trusted.iter().any(|trusted| trusted == own) {
            return self.chains.verify_server_cert(own, intermediates, name, ocsp, now);
        }
        verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(own).map_err(|_| CertificateError::BadEncoding)?;
        if u64::try_from(parsed.validity().not_after.timestamp())
            .is_ok_and(|end| now.as_secs() <= end)
        {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::Expired.into())
        }
    }

    crate::listed_keys::signature_checks!();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn self_signed(name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self_signed_server(name).unwrap().0.as_bytes()).unwrap()
    }

    #[test]
    fn self_signed_certificate_is_accepted_only_if_trusted_valid_and_of_that_name() {
        let (own, other) = (self_signed("reg.example.com"), self_signed("reg.example.com"));
        let mut roots = RootCertStore::empty();
        roots.add(own.clone()).unwrap();
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .unwrap();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let nameless = rcgen::CertificateParams::default().self_signed(&key).unwrap().der().clone();
        let verifier = Verifier { chains, trusted: vec![own.clone(), nameless.clone()] };
        let fault = |certificate, name: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier
                .verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], now)
                .err()
                .map(|error| certificate_fault(&error).unwrap().0)
        };
        assert_eq!(fault(&own, "reg.example.com", 2030), None);
        assert!(fault(&other, "reg.example.com", 2030).unwrap().contains("self-signed"));
        assert!(fault(&own, "other.example.com", 2030).unwrap().contains("another name"));
        assert!(fault(&own, "reg.example.com", 5000).unwrap().contains("expired"));
        assert!(fault(&nameless, "reg.example.com", 2030).unwrap().contains("-addext"));
    }
}
