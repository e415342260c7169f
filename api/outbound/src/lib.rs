//! Connections to other services: their proxy, trusted certificates, time limits, credentials and errors.
//!
//! [`Client`] speaks HTTP. A [`Route`] leads to addresses that the caller has checked, and carries any protocol.
//! [`ControlNetwork`] is the network below gRPC.

mod control;
mod error;
mod http;
mod proxy;
mod tls;

pub use control::{ControlNetwork, DialError, Step, TUNNEL_PATH, Tunnel};
pub use error::{Error, Kind, ProxyFault, find_cause};
pub use http::{Client, Limits};
pub use proxy::{ProxiedTcp, Route, is_loopback};
pub use tls::{Stream, Tls};

/// A credential without the byte order mark and the line breaks that a file adds; `None` unless it is UTF-8. Spaces
/// stay, because a password may have them.
pub fn credential(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?;
    Some(text.trim_start_matches('\u{feff}').trim_matches(['\r', '\n']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_from_a_file_equals_the_typed_one() {
        for file in ["sesame", "sesame\n", "sesame\r\n\r\n", "\u{feff}sesame\r\n"] {
            assert_eq!(credential(file.as_bytes()), Some("sesame"), "{file:?}");
        }
        assert_eq!(credential(b" {\n} \n"), Some(" {\n} "));
    }
}
