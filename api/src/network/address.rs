//! The address of a control node, as `--server` has it.

/// A text is not a `host:port`.
#[derive(Debug, thiserror::Error)]
#[error("an address must be host:port")]
pub struct AddressError(#[source] pub(super) Option<tonic::transport::Error>);

/// `HOST:PORT` of a client port, or `https://HOST[:PORT]` of a web port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAddress {
    /// A name or an IP address. One of IPv6 has its brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Whether it is that of a web port.
    pub is_web: bool,
}

impl ServerAddress {
    /// Reads an address.
    ///
    /// # Errors
    /// It has another scheme, a login or a path, or it is that of a client port and lacks the port.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let url = text.strip_prefix("https://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        let authority = url.unwrap_or(text);
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()),
            None => (authority, url.map(|_| 443)),
        };
        let is_allowed =
            |letter: char| letter.is_ascii_alphanumeric() || "-_.:[]%".contains(letter);
        match port {
            Some(port) if !host.is_empty() && host.chars().all(is_allowed) => {
                Ok(Self { host: host.to_owned(), port, is_web: url.is_some() })
            }
            _ => Err(AddressError(None)),
        }
    }

    /// The host of an address, for TLS; empty if the text is not an address.
    pub fn host_of(text: &str) -> String {
        Self::parse(text).map_or_else(|_| String::new(), |address| address.host)
    }

    /// Whether a text is the address of a web port.
    pub fn is_web(text: &str) -> bool {
        text.starts_with("https://")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_a_web_port_has_a_default_port() {
        let read = |text| ServerAddress::parse(text).ok().map(|at| (at.host, at.port, at.is_web));
        for (text, host, port, is_web) in [
            ("a.test:7400", "a.test", 7400, false),
            ("[fd00::1]:7400", "[fd00::1]", 7400, false),
            ("https://a.test", "a.test", 443, true),
            ("https://[fd00::1]/", "[fd00::1]", 443, true),
            ("https://a.test:8443/", "a.test", 8443, true),
        ] {
            assert_eq!(read(text), Some((host.to_owned(), port, is_web)));
        }
        for text in [
            "a.test",
            ":1",
            "http://a:1",
            "https://a/ui",
            "https://",
            "ann:hush@a:1",
            "a:1\r\nX: y:1",
            "a:70000",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
