//! Identity: the cluster's certificate authority, certificates, join tokens, and TLS at both ends.
//!
//! Reading order: `principal` (identities), `authority` and `certificate` (their proof), `token` (a
//! new member's way to its first certificate), `rotating_certificate` (the certificate in use), `tls`
//! (checks of certificates), `api_token` and `token_login` (programs),
//! `pass` and `web_certificate` (the web port), `secret` and `mask` (values that must never be printed), `sealing` (encryption of
//! secrets), `id_token` and `login` (single sign-on), `cosign` (signatures of images).
//!
//! Time and randomness are arguments: this crate reads no clock, and gets random bytes only from
//! `Entropy`. Key generation and signing inside the TLS and X.509 libraries use the operating
//! system's generator.

mod age;
mod api_token;
mod authority;
mod certificate;
pub mod cosign;
mod entropy;
mod error;
mod file;
mod id_token;
mod listed_keys;
mod login;
mod mask;
mod pass;
mod principal;
mod rotating_certificate;
mod sealing;
mod secret;
mod served_certificate;
mod service_trust;
#[cfg(test)]
mod testing;
mod tls;
mod token;
mod token_login;
mod unverified;
mod verifier;
mod web_certificate;
mod x509;

pub use crate::age::AgeKey;
pub use crate::api_token::{ApiToken, basic_authorization, password_of};
pub use crate::authority::{Authority, AuthorityConfig, CertificateSpec, is_server_name};
pub use crate::certificate::{CertificateBundle, CertificateRequest};
pub use crate::entropy::{Entropy, EntropyError, SystemEntropy, random_serial};
pub use crate::error::{Error, PEM_BYTES_MAX};
pub use crate::id_token::{
    ExpectedToken, ID_TOKEN_BYTES_MAX, IdToken, IdTokenError, KeySet, TestSigner, is_same_issuer,
};
pub use crate::listed_keys::ListedKeys;
pub use crate::login::{login_code, read_login_code, request_key_sha256};
pub use crate::mask::Mask;
pub use crate::pass::token_of_pass;
pub use crate::principal::{IDENTITY_BYTES_MAX, Identity, Principal, PrincipalError};
pub use crate::rotating_certificate::RotatingCertificate;
pub use crate::sealing::{HmacSha256, SealingKey, SealingKeys, hmac_sha256};
pub use crate::secret::Secret;
pub use crate::served_certificate::ServedCertificate;
pub use crate::service_trust::{
    certificate_fault, connect_by_name, database_config, self_signed_server, service_config,
};
pub use crate::tls::{
    Claim, ClientStream, HTTP1, HTTP2, Hello, Peer, PinnedPeer, ServerStream, TimeSource, TlsError,
    TrustRoot, accept, client_config, client_port_config, connect, connect_at, connect_pinned,
    connect_to_node, peer_port_config, urgent,
};
pub use crate::token::{JoinToken, TOKEN_BYTES, TokenError, TokenHash};
pub use crate::token_login::{
    TokenGrant, TokenRefusal, accept_token, connect_with_token, read_token_id,
};
pub use crate::unverified::{UnverifiedServer, connect_unverified};
pub use crate::web_certificate::{WebCertificate, web_port_config};
pub use crate::x509::key_sha256;
pub use model::{BadName, Name};
pub use rustls::{ClientConfig, ServerConfig};
