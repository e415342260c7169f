//! TLS of the web port: for browsers and other programs that know nothing of muster.
//!
//! They get TLS 1.2 or 1.3, are asked for no certificate, and prove themselves in HTTP. The port presents the node's
//! certificate or the operator's own, which can be replaced while the port is open.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::error::Error;
use crate::rotating_certificate::RotatingCertificate;
use crate::secret::Secret;
use crate::tls::{HTTP1, HTTP2, TimeSource, TlsClock, TlsError, WEB_PORT, provider};

/// The operator's own certificate chain and key. Clones share them.
#[derive(Clone)]
pub struct WebCertificate(Arc<RwLock<Arc<CertifiedKey>>>);

impl WebCertificate {
    /// Reads a chain, the server's certificate first, and its key (both PEM).
    ///
    /// # Errors
    /// When one of them cannot be read, or they do not belong together.
    pub fn new(chain_pem: &str, key_pem: &Secret<String>) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(RwLock::new(Arc::new(read(chain_pem, key_pem)?)))))
    }

    /// Whether both can be read, and the key is not that of the certificate.
    pub fn is_mismatch(chain_pem: &[u8], key_pem: &[u8]) -> bool {
        let chain = CertificateDer::from_pem_slice(chain_pem);
        let (Ok(first), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(key_pem)) else {
            return false;
        };
        let mismatch = rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch);
        CertifiedKey::from_der(vec![first], key, &provider()).err() == Some(mismatch)
    }

    /// Begin and end of the validity of the certificate that is presented, Unix milliseconds.
    pub fn valid_ms(&self) -> Option<(u64, u64)> {
        let own = self.0.read().unwrap_or_else(PoisonError::into_inner);
        own.cert.first().and_then(crate::unverified::validity)
    }

    /// Presents another certificate from the next handshake on.
    ///
    /// # Errors
    /// As [`WebCertificate::new`]; the earlier certificate then stays.
    pub fn replace(&self, chain_pem: &str, key_pem: &Secret<String>) -> Result<(), TlsError> {
        let new = Arc::new(read(chain_pem, key_pem)?);
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(())
    }
}

impl fmt::Debug for WebCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebCertificate").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for WebCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner)))
    }
}

fn read(chain_pem: &str, key_pem: &Secret<String>) -> Result<CertifiedKey, TlsError> {
    let bad = |noun| TlsError::Certificate(Error::Pem { noun });
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect();
    let chain = chain.map_err(|_| bad("certificate"))?;
    if chain.is_empty() {
        return Err(bad("certificate"));
    }
    let key = PrivateKeyDer::from_pem_slice(key_pem.expose().as_bytes());
    let key = key.map_err(|_| bad("private key"))?;
    Ok(CertifiedKey::from_der(chain, key, &provider())?)
}

/// The configuration of the web port. `own` is presented instead of the node's certificate.
///
/// # Errors
/// When the TLS library rejects the configuration.
pub fn web_port_config(
    node: &RotatingCertificate,
    own: Option<WebCertificate>,
    time: Arc<dyn TimeSource>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let certificate: Arc<dyn ResolvesServerCert> = match own {
        Some(own) => Arc::new(own),
        None => Arc::new(node.clone()),
    };
    let mut config = ServerConfig::builder_with_details(provider(), Arc::new(TlsClock(time)))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![WEB_PORT.to_vec(), HTTP2.to_vec(), HTTP1.to_vec()];
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{KeyPair, generate_simple_self_signed};

    #[test]
    fn only_a_matching_pair_replaces_the_certificate() {
        let make = || {
            let made = generate_simple_self_signed(vec!["web.example".to_owned()]).unwrap();
            (made.cert.pem(), Secret::new(made.signing_key.serialize_pem()))
        };
        let ((chain, key), (next_chain, next_key)) = (make(), make());
        let certificate = WebCertificate::new(&chain, &key).unwrap();
        let presented = || certificate.0.read().unwrap().cert[0].clone();
        let first = presented();
        assert!(certificate.replace(&next_chain, &key).is_err());
        assert!(certificate.replace("", &next_key).is_err());
        let other_key = Secret::new(
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
        );
        assert!(certificate.replace(&next_chain, &other_key).is_err());
        assert_eq!(presented(), first);
        certificate.replace(&next_chain, &next_key).unwrap();
        assert_ne!(presented(), first);
    }
}
