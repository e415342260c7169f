//! Passes: texts with which the holder of a certificate proves itself where it can show only a password, as to the web
//! port.
//!
//! `MSTP.CERTIFICATE.UNTIL.REPOSITORY.SIGNATURE`: the certificate, the end of the pass in Unix milliseconds, the only
//! repository that it pulls from (empty: all rights of its holder), and the signature of the certificate's key. The
//! authority's certificate is enough to check it; no state is kept.
//!
//! The pass of an API token has the token's id in place of the certificate, and a MAC as its signature. It ends with
//! the token.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use crate::certificate::CertificateBundle;
use crate::error::Error;
use crate::sealing::{SealingKeys, hmac_sha256};
use crate::secret::Secret;
use crate::tls::{Peer, TrustRoot, provider};
use crate::token::TokenHash;
use crate::token_login::{TokenGrant, pass_key};
use crate::verifier::{CallerVerifier, ExpectedPeer};
use crate::x509;
use model::Name;

const PREFIX: &str = "MSTP.";
/// Longest pass that is read.
const BYTES_MAX: usize = 16 * 1024;

/// The text that is signed: no other signature of the key can stand for a pass.
fn signed(until_ms: &str, repository: &str) -> Vec<u8> {
    format!("muster pass until {until_ms} for {repository}").into_bytes()
}

impl CertificateBundle {
    /// Signs a text with the certificate's key: ECDSA P-256 with SHA-256, in ASN.1.
    ///
    /// # Errors
    /// When the key cannot sign.
    fn sign(&self, text: &[u8]) -> Result<Vec<u8>, Error> {
        let signer = self.signer().choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
        let signature = signer.and_then(|signer| signer.sign(text).ok());
        signature.ok_or(Error::Pem { noun: "private key" })
    }

    /// A pass that ends at this time, or with the certificate. With a repository it only pulls from there.
    ///
    /// # Errors
    /// When the key cannot sign.
    pub fn pass(&self, until_ms: u64, repository: Option<&str>) -> Result<Secret<String>, Error> {
        let until = until_ms.min(self.not_after_ms()).to_string();
        let repository = URL_SAFE_NO_PAD.encode(repository.unwrap_or_default());
        let signature = URL_SAFE_NO_PAD.encode(self.sign(&signed(&until, &repository))?);
        let certificate = URL_SAFE_NO_PAD.encode(self.certificate());
        Ok(Secret::new(format!("{PREFIX}{certificate}.{until}.{repository}.{signature}")))
    }
}

impl TrustRoot {
    /// The holder of a valid pass, and the repository to which the pass is limited.
    pub fn holder_of(&self, pass: &str, now_ms: u64) -> Option<(Peer, Option<String>)> {
        let [certificate, until, repository, signature] = fields(pass, now_ms)?;
        let certificate = CertificateDer::from(URL_SAFE_NO_PAD.decode(certificate).ok()?);
        let chain =
            WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots().ok()?), provider());
        let expected = ExpectedPeer { cluster: Some(self.cluster().clone()), nodes_only: false };
        let verifier = CallerVerifier { chain: chain.build().ok()?, expected };
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        verifier.verify_client_cert(&certificate, &[], now).ok()?;
        let key = x509::public_key(&certificate)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key);
        key.verify(&signed(until, repository), &signature).ok()?;
        let only = repository_of(repository)?;
        Some((Peer::from_certificate(&certificate).ok()?, (!only.is_empty()).then_some(only)))
    }
}

impl TokenGrant {
    /// A pass that ends at this time, or with the token. With a repository it only pulls from there.
    pub fn pass(&self, until_ms: u64, repository: Option<&str>) -> Secret<String> {
        let (id, until) = (&self.id, until_ms.to_string());
        let repository = URL_SAFE_NO_PAD.encode(repository.unwrap_or_default());
        let mac = hmac_sha256(self.pass_key.expose(), &signed(&until, &repository));
        Secret::new(format!("{PREFIX}{id}.{until}.{repository}.{}", URL_SAFE_NO_PAD.encode(mac)))
    }
}

/// The id of the API token of a valid pass, and the repository to which the pass is limited. `stored` finds the hash
/// of a token that has not ended.
pub fn token_of_pass(
    pass: &str,
    now_ms: u64,
    keys: &SealingKeys,
    stored: impl FnOnce(&Name) -> Option<TokenHash>,
) -> Option<(Name, Option<String>)> {
    let [id, until, repository, mac] = fields(pass, now_ms)?;
    let id = Name::new(id).ok()?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &pass_key(keys, &stored(&id)?));
    hmac::verify(&key, &signed(until, repository), &URL_SAFE_NO_PAD.decode(mac).ok()?).ok()?;
    let only = repository_of(repository)?;
    Some((id, (!only.is_empty()).then_some(only)))
}

/// The fields of a pass that has not ended.
fn fields(pass: &str, now_ms: u64) -> Option<[&str; 4]> {
    let fields = pass.strip_prefix(PREFIX).filter(|_| pass.len() <= BYTES_MAX)?;
    let fields: [&str; 4] = fields.split('.').collect::<Vec<_>>().try_into().ok()?;
    (fields[1].parse::<u64>().ok()? > now_ms).then_some(fields)
}

fn repository_of(field: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(field).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use crate::testing::{DAY_MS, NOW_MS, agent, authority, bundle};

    #[test]
    fn pass_proves_its_holder_until_it_ends() {
        let own = authority("c1");
        let bundle = bundle(&own, &agent("acme", "north"));
        let pass = bundle.pass(NOW_MS + 1_000, None).unwrap();
        let trust = bundle.trust();
        let (holder, _) = trust.holder_of(pass.expose(), NOW_MS).unwrap();
        assert_eq!(holder.principal, agent("acme", "north"));
        assert_eq!(trust.holder_of(pass.expose(), NOW_MS + 1_000), None, "it has ended");
        let later =
            pass.expose().replace(&(NOW_MS + 1_000).to_string(), &(NOW_MS + 2_000).to_string());
        assert_eq!(trust.holder_of(&later, NOW_MS), None, "its end is signed");
        let other = crate::testing::bundle(&authority("c1"), &agent("acme", "north"));
        assert_eq!(other.trust().holder_of(pass.expose(), NOW_MS), None, "another authority");
        let long = bundle.pass(NOW_MS + 10_000 * DAY_MS, None).unwrap();
        assert_eq!(trust.holder_of(long.expose(), bundle.not_after_ms()), None);
        for bad in ["", "MSTP.", "MSTP.a.b.c", "MSTA.a.b"] {
            assert_eq!(trust.holder_of(bad, NOW_MS), None, "{bad}");
        }
    }
}
