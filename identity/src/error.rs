//! Errors about keys and certificates: files, PEM text, X.509 content.
//!
//! A failed handshake is a `TlsError`, an invalid token a `TokenError`.

use std::io;
use std::path::PathBuf;

use crate::entropy::EntropyError;
use crate::principal::PrincipalError;
use model::BadName;

/// The longest PEM text read from a file or the network, in bytes.
pub const PEM_BYTES_MAX: usize = 16 * 1024;

/// A key, certificate or certificate request could not be made, read or trusted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file could not be read or written.
    #[error("cannot {action} file {}", path.display())]
    File {
        /// The attempted action, a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// Other users may read a private file; its mode must be 0600 or stricter.
    #[error("file {} has mode {mode:o}, a private key needs 600", path.display())]
    FileMode {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A text is longer than its limit.
    #[error("{noun} is longer than {bytes_max} bytes")]
    TooLong {
        /// The noun that was read.
        noun: &'static str,
        /// The limit.
        bytes_max: usize,
    },
    /// A text is not exactly one PEM block of the expected kind.
    #[error("{noun} is not exactly one PEM block of that kind")]
    Pem {
        /// The expected noun.
        noun: &'static str,
    },
    /// Bytes are not an X.509 structure of the expected kind.
    #[error("{noun} is not well-formed X.509")]
    Malformed {
        /// The expected noun.
        noun: &'static str,
    },
    /// The X.509 library failed to generate, sign or read something.
    #[error("cannot {attempt}")]
    X509 {
        /// The attempted action, verb and noun.
        attempt: &'static str,
        /// The library's reason.
        #[source]
        source: rcgen::Error,
    },
    /// A private key and a certificate do not belong together.
    #[error("private key does not belong to the {noun}")]
    KeyMismatch {
        /// The owner of the certificate.
        noun: &'static str,
    },
    /// A certificate request uses a key that is not ECDSA P-256.
    #[error("certificate request has a key other than ECDSA P-256")]
    KeyKind,
    /// A certificate that should be an authority's is not, or the reverse.
    #[error("certificate does not belong to the authority of a control plane")]
    NotAuthority,
    /// A certificate and the authority beside it name different clusters.
    #[error("certificate and its authority belong to different control planes")]
    ForeignAuthority,
    /// A certificate was asked for with serial 0, or carries one of more than 16 bytes.
    #[error("certificate serial must be a number of 1 to 16 bytes, not 0")]
    Serial,
    /// A time or validity is outside the range of certificates (1970 to 9999), or empty.
    #[error("certificate validity is empty or outside the years 1970 to 9999")]
    Validity,
    /// A server name is neither a DNS name nor an IP address, there are too many, or the
    /// principal is no node.
    #[error("certificate cannot carry server name {name:?}")]
    ServerName {
        /// The invalid name.
        name: String,
    },
    /// There were no random bytes for a serial.
    #[error("cannot choose a certificate serial")]
    Entropy(#[source] EntropyError),
    /// A certificate names no valid principal.
    #[error("certificate has no valid identity")]
    Principal(#[source] PrincipalError),
    /// An authority's certificate names no valid cluster.
    #[error("authority certificate has no valid control plane id")]
    Cluster(#[source] BadName),
}
