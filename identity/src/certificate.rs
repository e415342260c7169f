//! A caller's own key and certificate: request, storage and renewal.
//!
//! The key is generated on the machine that uses it and never leaves it: only the request is sent.
//! A renewal keeps the key. Key and certificate are in one file, so that a renewal interrupted by a
//! crash leaves a matching pair, old or new.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::SigningKey;

use crate::error::Error;
use crate::file::{self, FileAccess};
use crate::principal::{Identity, Principal};
use crate::sealing::SealingKeys;
use crate::secret::Secret;
use crate::tls::TrustRoot;
use crate::x509::{self, CertificateFields};

const IDENTITY_FILE: &str = "identity.pem";
const AUTHORITY_FILE: &str = "ca.pem";
const CERTIFICATE_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
/// Number of renewal checks during a certificate's validity. About ten of them are in the last
/// third, in which it is renewed.
const CHECKS_PER_LIFE: u64 = 32;
/// The usual part of a validity that lies before the signing, in ms.
const BACKDATE_MS: u64 = 60 * 60 * 1_000;
/// Shortest and longest time between two checks, in ms.
const CHECK_MS_RANGE: (u64, u64) = (100, 60 * 60 * 1_000);

/// A key and the request for its certificate.
#[derive(Debug)]
pub struct CertificateRequest {
    key_pem: Secret<String>,
    request_pem: String,
}

impl CertificateRequest {
    /// Generates an ECDSA P-256 key and a request. The request names the principal only as a hint:
    /// the authority decides which principal the certificate names.
    pub fn generate(principal: &Principal) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(|source| Error::X509 { attempt: "generate private key", source })?;
        Self::of(&key, principal)
    }

    /// A request for the key in a file, which is generated first if it is missing or damaged.
    pub fn of_file(path: &Path, principal: &Principal) -> Result<Self, Error> {
        let kept = file::read(path, FileAccess::Private).map(Secret::new).ok();
        if let Some(key) = kept.and_then(|pem| KeyPair::from_pem(pem.expose()).ok()) {
            return Self::of(&key, principal);
        }
        let request = Self::generate(principal)?;
        file::write(path, request.key_pem.expose(), FileAccess::Private)?;
        Ok(request)
    }

    /// A request for a new certificate of the bundle's key, so that the holder stays known by its
    /// key.
    pub fn renewing(bundle: &CertificateBundle) -> Result<Self, Error> {
        let key_pem = bundle.key_pem.expose();
        let key = x509::key_from_pem(key_pem, &bundle.certificate, "certificate")?;
        Self::of(&key, &bundle.identity.principal)
    }

    fn of(key: &KeyPair, principal: &Principal) -> Result<Self, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, principal.to_string());
        let request_pem = params
            .serialize_request(key)
            .and_then(|request| request.pem())
            .map_err(|source| Error::X509 { attempt: "write certificate request", source })?;
        Ok(Self { key_pem: Secret::new(key.serialize_pem()), request_pem })
    }

    /// The request as PEM, for `Authority::sign`.
    pub fn request_pem(&self) -> &str {
        &self.request_pem
    }

    /// Combines the key with its signed certificate and the authority's certificate (PEM).
    pub fn complete(self, cert_pem: &str, ca_pem: &str) -> Result<CertificateBundle, Error> {
        CertificateBundle::new(cert_pem, self.key_pem, ca_pem)
    }
}

/// A key, its certificate and the authority's certificate: everything a caller needs for TLS.
/// `Debug` hides the key.
#[derive(Clone)]
pub struct CertificateBundle {
    cert_pem: String,
    key_pem: Secret<String>,
    signer: Arc<dyn SigningKey>,
    certificate: CertificateDer<'static>,
    identity: Identity,
    facts: CertificateFields,
    trust: TrustRoot,
}

impl CertificateBundle {
    /// Combines the three (PEM, each exactly one block). Fails unless key and certificate match,
    /// and certificate and authority name the same cluster. The signature is checked by the other
    /// end of a connection, not here.
    pub fn new(cert_pem: &str, key_pem: Secret<String>, ca_pem: &str) -> Result<Self, Error> {
        let certificate = x509::certificate_from_pem(cert_pem, "certificate")?;
        x509::key_from_pem(key_pem.expose(), &certificate, "certificate")?;
        let identity = Identity::from_certificate(&certificate).map_err(Error::Principal)?;
        let trust = TrustRoot::from_pem(ca_pem)?;
        if *trust.cluster() != identity.cluster {
            return Err(Error::ForeignAuthority);
        }
        let facts = CertificateFields::read(&certificate)?;
        let (cert_pem, signer) = (cert_pem.to_owned(), signer(&key_pem)?);
        Ok(Self { cert_pem, key_pem, signer, certificate, identity, facts, trust })
    }

    /// Writes `ca.pem` (0644), then key and certificate into `identity.pem` (0600) in one step;
    /// durable on return.
    pub fn save(&self, folder: &Path) -> Result<(), Error> {
        let (path, both) = self.private_file(folder);
        file::write(&folder.join(AUTHORITY_FILE), &self.ca_pem(), FileAccess::Public)?;
        file::write(&path, both.expose(), FileAccess::Private)
    }

    /// The path and new text of the one file that a renewal changes, for callers with their own
    /// writer threads. Its mode must be 0600.
    pub fn private_file(&self, folder: &Path) -> (PathBuf, Secret<String>) {
        let both = Secret::new(format!("{}{}", self.key_pem.expose(), self.cert_pem));
        (folder.join(IDENTITY_FILE), both)
    }

    /// Whether this folder contains a saved bundle.
    pub fn exists(folder: &Path) -> bool {
        folder.join(IDENTITY_FILE).exists()
    }

    /// Deletes the key and the certificate of a saved bundle.
    pub fn delete(folder: &Path) -> std::io::Result<()> {
        std::fs::remove_file(folder.join(IDENTITY_FILE))
    }

    /// Loads a saved bundle. Fails if other users may read the key file.
    pub fn load(folder: &Path) -> Result<Self, Error> {
        let both = Secret::new(file::read(&folder.join(IDENTITY_FILE), FileAccess::Private)?);
        let start = both.expose().find(CERTIFICATE_BEGIN).ok_or(Error::Pem { noun: "certificate" });
        let (key, certificate) = both.expose().split_at(start?);
        let ca_pem = file::read(&folder.join(AUTHORITY_FILE), FileAccess::Public)?;
        Self::new(certificate, Secret::new(key.to_owned()), &ca_pem)
    }

    /// The certificate as PEM.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// The private key as PKCS#8 PEM.
    pub fn key_pem(&self) -> &Secret<String> {
        &self.key_pem
    }

    /// The keys that encrypt the holder's own files. They stay the same when the certificate is renewed.
    pub fn sealing_keys(&self) -> SealingKeys {
        SealingKeys::of(self.key_pem.expose().as_bytes())
    }

    /// The authority's certificate as PEM.
    pub fn ca_pem(&self) -> String {
        self.trust.to_pem()
    }

    /// The certificate's principal and cluster.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The authority's public half.
    pub fn trust(&self) -> &TrustRoot {
        &self.trust
    }

    /// Whether `name` is a valid DNS name or IP address that the certificate lacks.
    pub fn lacks_server_name(&self, name: &str) -> bool {
        let (Ok(name), Ok(own)) = (ServerName::try_from(name), (&self.certificate).try_into())
        else {
            return false;
        };
        rustls::client::verify_server_name(&own, &name).is_err()
    }

    /// The certificate's serial.
    pub fn serial(&self) -> u128 {
        self.facts.serial
    }

    /// End of the certificate's validity, Unix milliseconds.
    pub fn not_after_ms(&self) -> u64 {
        self.facts.not_after_ms
    }

    /// Begin and end of the certificate's validity, Unix milliseconds.
    pub fn valid_ms(&self) -> (u64, u64) {
        (self.facts.not_before_ms, self.facts.not_after_ms)
    }

    /// The same of its authority.
    pub fn authority_valid_ms(&self) -> Option<(u64, u64)> {
        crate::unverified::validity(self.trust.authority())
    }

    /// Whether the certificate has expired.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.facts.not_after_ms <= now_ms
    }

    /// Whether it is valid now. It may not be valid yet if the signing node's clock is ahead.
    pub fn is_good(&self, now_ms: u64) -> bool {
        self.facts.not_before_ms <= now_ms && !self.has_ended(now_ms)
    }

    /// Whether the certificate is old enough for a renewal, or not valid yet. A new certificate needs no restart: see
    /// `RotatingCertificate`.
    pub fn renew_due(&self, now_ms: u64) -> bool {
        now_ms.checked_sub(self.facts.not_before_ms).is_none_or(|age| age >= self.renewal_age_ms())
    }

    /// Two thirds of the validity, but between a twelfth and an eighth for an agent: its host may be switched off on
    /// any day, and then has more than ten months of a year left. The random serial spreads the hosts of a fleet.
    fn renewal_age_ms(&self) -> u64 {
        let life_ms = self.life_ms();
        if !matches!(self.identity.principal, Principal::Agent { .. }) {
            return life_ms - life_ms / 3;
        }
        let spread_ms = self.facts.serial % u128::from(life_ms / 24 + 1);
        BACKDATE_MS.min(life_ms / 3) + life_ms / 12 + u64::try_from(spread_ms).unwrap_or(0)
    }

    /// Milliseconds until the next check of `renew_due`: a small part of the certificate's
    /// validity, and an hour at most, because clocks are set and machines sleep.
    pub fn renewal_check_ms(&self) -> u64 {
        (self.life_ms() / CHECKS_PER_LIFE).clamp(CHECK_MS_RANGE.0, CHECK_MS_RANGE.1)
    }

    fn life_ms(&self) -> u64 {
        self.facts.not_after_ms.saturating_sub(self.facts.not_before_ms)
    }

    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The key in the form that TLS needs.
    pub(crate) fn signer(&self) -> Arc<dyn SigningKey> {
        self.signer.clone()
    }
}

fn signer(key_pem: &Secret<String>) -> Result<Arc<dyn SigningKey>, Error> {
    let key = PrivateKeyDer::from_pem_slice(key_pem.expose().as_bytes());
    let key = key.map_err(|_pem| Error::Pem { noun: "private key" })?;
    any_ecdsa_type(&key).map_err(|_kind| Error::Pem { noun: "private key" })
}

impl fmt::Debug for CertificateBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateBundle")
            .field("identity", &self.identity)
            .field("facts", &self.facts)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
