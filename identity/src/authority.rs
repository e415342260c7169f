//! The cluster's certificate authority. The first node creates it, and every voter has a copy.
//!
//! Its certificate names the cluster (`spiffe://<cluster>`) and is public; join tokens contain its
//! SHA-256. Its key is never in the log, a snapshot or a backup: it is a file of mode 0600, and is
//! sent only over the peer port to a joining node. The caller decides which principal a certificate
//! names: of a request the authority uses only the public key.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
};
use rustls::pki_types::pem::SectionKind;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use crate::entropy::Entropy;
use crate::error::Error;
use crate::file::{self, FileAccess};
use crate::principal::{Identity, Principal, authority_uri};
use crate::sealing::SealingKeys;
use crate::secret::Secret;
use crate::tls::{Peer, TrustRoot, provider};
use crate::token::sha256;
use crate::x509::{self, CertificateFields};
use model::Name;

const CERTIFICATE_FILE: &str = "authority.pem";
const KEY_FILE: &str = "authority.key";
/// An uncompressed P-256 point.
const PUBLIC_KEY_BYTES: usize = 65;
/// The last millisecond that X.509 can express (end of the year 9999).
const TIME_MS_MAX: u64 = 253_402_300_799_000;
/// DNS names and addresses one certificate may carry.
const SERVER_NAMES_MAX: usize = 32;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// A validity without a practical end.
const LASTING_MS: u64 = 365_000 * DAY_MS;

/// Validity of certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorityConfig {
    /// The certificate of a new authority lasts this long. Only programs other than muster check that date.
    pub authority_validity_ms: u64,
    /// The certificates that it signs last this long. The minimum is 10 s and twice `backdate_ms`.
    pub certificate_validity_ms: u64,
    /// A certificate is valid from this long before it was signed, for hosts with a slow clock.
    pub backdate_ms: u64,
}

impl Default for AuthorityConfig {
    fn default() -> Self {
        Self {
            authority_validity_ms: LASTING_MS,
            certificate_validity_ms: 365 * DAY_MS,
            backdate_ms: DAY_MS / 24,
        }
    }
}

/// The content of a new certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSpec {
    /// Principal.
    pub principal: Principal,
    /// Serial, not 0 and unique within the cluster: see `random_serial`.
    pub serial: u128,
    /// Time of signing, Unix milliseconds.
    pub now_ms: u64,
    /// DNS names and IP addresses for programs that check them (curl, browsers); at most 32, for
    /// nodes only. Muster's own clients check the identity and ignore them.
    pub server_names: Vec<String>,
}

/// A cluster's certificate authority with its key. `Debug` hides the key.
pub struct Authority {
    cluster: Name,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    config: AuthorityConfig,
}

impl Authority {
    /// Creates an authority (ECDSA P-256) for a cluster. `now_ms` is in Unix milliseconds;
    /// `entropy` provides the serial.
    pub fn generate(
        cluster: Name,
        now_ms: u64,
        entropy: &dyn Entropy,
        config: AuthorityConfig,
    ) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(|source| Error::X509 { attempt: "generate authority key", source })?;
        Self::of_key(key, (cluster, now_ms), entropy, config)
    }

    /// Like [`Authority::generate`], with a key that exists (PEM): a simulation needs the same one each time.
    pub fn generate_with(
        key_pem: &str,
        (cluster, now_ms): (Name, u64),
        entropy: &dyn Entropy,
        config: AuthorityConfig,
    ) -> Result<Self, Error> {
        let key = KeyPair::from_pem(key_pem)
            .map_err(|source| Error::X509 { attempt: "read authority key", source })?;
        Self::of_key(key, (cluster, now_ms), entropy, config)
    }

    fn of_key(
        key: KeyPair,
        (cluster, now_ms): (Name, u64),
        entropy: &dyn Entropy,
        config: AuthorityConfig,
    ) -> Result<Self, Error> {
        let end_ms = now_ms.checked_add(config.authority_validity_ms).ok_or(Error::Validity)?;
        let valid_ms = (now_ms.saturating_sub(config.backdate_ms), end_ms);
        Self::new(self_signed(&key, &cluster, valid_ms, entropy)?, key, config)
    }

    /// The certificate (PEM) for programs that check its date. If it ends within a century, this is a copy with the same
    /// name and key that does not. muster keeps the first one, because its hash is the identity of the control plane.
    pub fn lasting_certificate_pem(
        &self,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<String, Error> {
        let fields = CertificateFields::read(&self.certificate)?;
        if fields.not_after_ms > now_ms.saturating_add(LASTING_MS / 10) {
            return Ok(self.certificate_pem());
        }
        let valid_ms = (fields.not_before_ms, now_ms.saturating_add(LASTING_MS));
        let copy = self_signed(self.issuer.key(), &self.cluster, valid_ms, entropy)?;
        Ok(x509::certificate_to_pem(&copy))
    }

    /// An authority from another voter: the certificate and `export_key` of the sender (PEM).
    pub fn import(
        certificate_pem: &str,
        key_pem: &Secret<String>,
        config: AuthorityConfig,
    ) -> Result<Self, Error> {
        let certificate = x509::certificate_from_pem(certificate_pem, "authority certificate")?;
        let key = x509::key_from_pem(key_pem.expose(), &certificate, "authority certificate")?;
        Self::new(certificate, key, config)
    }

    /// The private key (PKCS#8 PEM). Send it only over the peer port, to a joining node.
    pub fn export_key(&self) -> Secret<String> {
        Secret::new(self.issuer.key().serialize_pem())
    }

    /// Whether this folder contains a saved authority.
    pub fn exists(folder: &Path) -> bool {
        folder.join(KEY_FILE).exists()
    }

    /// Writes `authority.pem` (0644), then `authority.key` (0600), both durable on return.
    pub fn save(&self, folder: &Path) -> Result<(), Error> {
        file::write(&folder.join(CERTIFICATE_FILE), &self.certificate_pem(), FileAccess::Public)?;
        file::write(&folder.join(KEY_FILE), self.export_key().expose(), FileAccess::Private)
    }

    /// Loads a saved authority. Fails if other users may read the key file.
    pub fn load(folder: &Path, config: AuthorityConfig) -> Result<Self, Error> {
        let certificate = file::read(&folder.join(CERTIFICATE_FILE), FileAccess::Public)?;
        let key = Secret::new(file::read(&folder.join(KEY_FILE), FileAccess::Private)?);
        Self::import(&certificate, &key, config)
    }

    /// The keys that encrypt the secrets of this cluster. Every voter has the same.
    pub fn sealing_keys(&self) -> SealingKeys {
        SealingKeys::of(self.issuer.key().serialized_der())
    }

    /// Signs the payload of a DSSE envelope: ECDSA P-256 with SHA-256, in ASN.1. The signed text begins with `DSSEv1`,
    /// so it is never a certificate.
    pub fn sign_statement(&self, payload_type: &str, payload: &str) -> Result<Vec<u8>, Error> {
        let text =
            format!("DSSEv1 {} {payload_type} {} {payload}", payload_type.len(), payload.len());
        rcgen::SigningKey::sign(self.issuer.key(), text.as_bytes())
            .map_err(|source| Error::X509 { attempt: "sign statement", source })
    }

    /// The key that verifies statements, as a `SubjectPublicKeyInfo` in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.issuer.key().subject_public_key_info()
    }

    /// The cluster's id.
    pub fn cluster(&self) -> &Name {
        &self.cluster
    }

    /// The public certificate as PEM.
    pub fn certificate_pem(&self) -> String {
        x509::certificate_to_pem(&self.certificate)
    }

    /// SHA-256 of the certificate (DER), as in join tokens.
    pub fn sha256(&self) -> [u8; 32] {
        sha256(&self.certificate)
    }

    /// The public half, with which clients recognise this cluster's nodes.
    pub fn trust(&self) -> TrustRoot {
        TrustRoot::new(self.cluster.clone(), self.certificate.clone())
    }

    /// Signs a certificate (PEM) for the public key of a request (PEM). The request's signature is
    /// checked and its key must be ECDSA P-256; everything else it asks for is ignored.
    pub fn sign(&self, request_pem: &str, issue: &CertificateSpec) -> Result<String, Error> {
        self.sign_until(request_pem, issue, u64::MAX)
    }

    /// [`Authority::sign`] for a certificate that ends at `end_ms` (Unix milliseconds) at the latest.
    pub fn sign_until(
        &self,
        request_pem: &str,
        issue: &CertificateSpec,
        end_ms: u64,
    ) -> Result<String, Error> {
        let request = read_request(request_pem)?;
        let certificate = self
            .leaf(issue, end_ms)?
            .signed_by(&request.public_key, &self.issuer)
            .map_err(|source| Error::X509 { attempt: "sign certificate", source })?;
        Ok(x509::certificate_to_pem(certificate.der()))
    }

    /// The holder of a certificate (PEM) that this authority has signed, whether or not it has expired. A certificate
    /// is public, so the caller also needs a proof of its key.
    pub fn holder_of(&self, cert_pem: &str) -> Option<Peer> {
        let certificate = x509::certificate_from_pem(cert_pem, "certificate").ok()?;
        let holder = Peer::from_certificate(&certificate).ok()?;
        let roots = Arc::new(self.trust().roots().ok()?);
        let chain = WebPkiClientVerifier::builder_with_provider(roots, provider()).build().ok()?;
        let last_second = UnixTime::since_unix_epoch(Duration::from_millis(holder.not_after_ms));
        chain.verify_client_cert(&certificate, &[], last_second).ok().map(|_| holder)
    }

    fn leaf(&self, issue: &CertificateSpec, end_ms: u64) -> Result<CertificateParams, Error> {
        let identity =
            Identity { cluster: self.cluster.clone(), principal: issue.principal.clone() };
        let mut params = parameters(issue.principal.to_string(), issue.serial)?;
        let wanted = issue.now_ms.checked_add(self.config.certificate_validity_ms);
        let not_after_ms = wanted.ok_or(Error::Validity)?.min(end_ms);
        if not_after_ms <= issue.now_ms {
            return Err(Error::Validity);
        }
        let not_before_ms = issue.now_ms.saturating_sub(self.config.backdate_ms);
        set_validity(&mut params, not_before_ms, not_after_ms)?;
        params.subject_alt_names = vec![SanType::URI(ia5(identity.to_string())?)];
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if issue.principal.is_node() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        for (position, name) in issue.server_names.iter().enumerate() {
            let refused = || Error::ServerName { name: name.clone() };
            let node = issue.principal.is_node();
            if !node || position >= SERVER_NAMES_MAX {
                return Err(refused());
            }
            params.subject_alt_names.push(server_name(name).ok_or_else(refused)?);
        }
        Ok(params)
    }

    fn new(
        certificate: CertificateDer<'static>,
        key: KeyPair,
        config: AuthorityConfig,
    ) -> Result<Self, Error> {
        let cluster = x509::cluster_of_authority(&certificate)?;
        CertificateFields::read(&certificate)?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key)
            .map_err(|source| Error::X509 { attempt: "read authority certificate", source })?;
        Ok(Self { cluster, certificate, issuer, config })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("cluster", &self.cluster)
            .field("sha256", &hex::encode(self.sha256()))
            .finish_non_exhaustive()
    }
}

/// Reads a request (PEM) that its key has signed. The key must be ECDSA P-256.
pub(crate) fn read_request(request_pem: &str) -> Result<CertificateSigningRequestParams, Error> {
    const NOUN: &str = "certificate request";
    let der: CertificateSigningRequestDer<'_> =
        x509::only_block(request_pem, SectionKind::Csr, NOUN)?.into();
    let request = CertificateSigningRequestParams::from_der(&der)
        .map_err(|source| Error::X509 { attempt: "read certificate request", source })?;
    let key = &request.public_key;
    if *key.algorithm() != PKCS_ECDSA_P256_SHA256 || key.der_bytes().len() != PUBLIC_KEY_BYTES {
        return Err(Error::KeyKind);
    }
    Ok(request)
}

fn self_signed(
    key: &KeyPair,
    cluster: &Name,
    (begin_ms, end_ms): (u64, u64),
    entropy: &dyn Entropy,
) -> Result<CertificateDer<'static>, Error> {
    let serial = crate::entropy::random_serial(entropy).map_err(Error::Entropy)?;
    let mut params = parameters(format!("muster authority {cluster}"), serial)?;
    set_validity(&mut params, begin_ms, end_ms)?;
    params.subject_alt_names = vec![SanType::URI(ia5(authority_uri(cluster))?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params
        .self_signed(key)
        .map_err(|source| Error::X509 { attempt: "sign authority certificate", source })?;
    Ok(certificate.der().clone())
}

fn parameters(common_name: String, serial: u128) -> Result<CertificateParams, Error> {
    if serial == 0 {
        return Err(Error::Serial);
    }
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let bytes = serial.to_be_bytes();
    let leading = bytes.iter().take_while(|byte| **byte == 0).count();
    params.serial_number = Some(SerialNumber::from_slice(&bytes[leading..]));
    Ok(params)
}

fn set_validity(
    params: &mut CertificateParams,
    not_before_ms: u64,
    not_after_ms: u64,
) -> Result<(), Error> {
    if not_before_ms >= not_after_ms || not_after_ms > TIME_MS_MAX {
        return Err(Error::Validity);
    }
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_millis(not_before_ms);
    params.not_after = epoch + Duration::from_millis(not_after_ms);
    Ok(())
}

fn ia5(text: String) -> Result<rcgen::string::Ia5String, Error> {
    text.try_into().map_err(|source| Error::X509 { attempt: "write identity", source })
}

/// Whether a node's certificate can have this name or address.
pub fn is_server_name(text: &str) -> bool {
    server_name(text).is_some()
}

/// An IP address, or a DNS name as rustls understands it (no wildcards).
fn server_name(text: &str) -> Option<SanType> {
    if let Ok(address) = text.parse() {
        return Some(SanType::IpAddress(address));
    }
    rustls::pki_types::DnsName::try_from(text).ok()?;
    text.try_into().ok().map(SanType::DnsName)
}

#[cfg(test)]
mod tests;
