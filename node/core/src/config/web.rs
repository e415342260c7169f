//! Settings of the web port.

use super::{ConfigError, NodeConfig, refused};
use serde::{Deserialize, Serialize};
use std::{net::SocketAddr, path::PathBuf};

/// The web port: the registry, health and metrics, over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebConfig {
    /// The web port listens on this `host:port`, and `none` closes it. If it is empty, the node uses `node.client_addr`
    /// with the port plus 2, so 7402.
    pub addr: String,
    /// Links, the install line and the registry use this address, such as `https://muster.example.com` behind a proxy.
    /// If it is empty, they use the port's own.
    pub public_url: String,
    /// This file has your own certificate chain (PEM). If it is empty, the port uses the node's certificate.
    pub certificate: PathBuf,
    /// This file has the key of `certificate` (PEM).
    pub key: PathBuf,
    /// If true, the port uses HTTPS. False is allowed only on loopback.
    pub tls: bool,
    /// Callers without credentials act as this operator. It is allowed only with `tls = false`.
    pub anonymous: String,
    /// The port holds this many connections, and closes further ones.
    pub connections_max: usize,
    /// The port takes this many uploads of blobs at once, and as many of npm packages.
    pub uploads_max: usize,
    /// The web console is read from this directory at each request. If it is empty, the built-in console is served.
    pub ui: PathBuf,
    /// The program's own web console. It is not a setting.
    #[serde(skip)]
    pub embedded: ConsoleFiles,
}

impl Default for WebConfig {
    fn default() -> Self {
        Self {
            addr: String::new(),
            public_url: String::new(),
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            tls: true,
            anonymous: String::new(),
            connections_max: 1_024,
            uploads_max: 256,
            ui: PathBuf::new(),
            embedded: &[],
        }
    }
}

impl WebConfig {
    /// The address to listen on; `None` if the port stays closed.
    pub fn listen_addr(&self, node: &NodeConfig) -> Option<String> {
        match self.addr.as_str() {
            "none" => None,
            "" => {
                let (host, port) = node.client_addr.rsplit_once(':')?;
                let port: u16 = port.parse().ok()?;
                let port = if port == 0 { 0 } else { port.checked_add(2)? };
                Some(format!("{host}:{port}"))
            }
            addr => Some(addr.to_owned()),
        }
    }

    /// The address for clients: the advertised host, if the port listens on all addresses.
    pub fn advertised(&self, node: &NodeConfig, listening: SocketAddr) -> String {
        let host = node.advertise_client.rsplit_once(':').map(|(host, _)| host);
        match host {
            Some(host) if listening.ip().is_unspecified() => format!("{host}:{}", listening.port()),
            _ => listening.to_string(),
        }
    }

    /// `public_url` without the console's path and a final slash; `None` if it is not set.
    pub fn public_root(&self) -> Option<&str> {
        let root = self.public_url.trim_end_matches('/');
        Some(root.strip_suffix("/ui").unwrap_or(root)).filter(|root| !root.is_empty())
    }

    /// The parts of [`Self::public_root`].
    pub fn public(&self) -> Option<reqwest::Url> {
        reqwest::Url::parse(self.public_root()?).ok()
    }

    /// The address for tunnels to the client port; empty if `public_url` is not the root of an HTTPS server.
    pub fn tunnel_url(&self) -> String {
        let root = self.public().filter(|url| url.scheme() == "https" && url.path() == "/");
        root.map_or_else(String::new, |url| format!("https://{}", url.authority()))
    }

    /// The public `host[:port]` of the registry. There is none if the port is only a path of another server, because
    /// clients ask at its root.
    pub fn public_registry(&self) -> Option<String> {
        self.public().filter(|url| url.path() == "/").map(|url| url.authority().to_owned())
    }

    /// Whether the registry in an image's name is the public one. Another port of its host may be another registry.
    pub fn is_public_registry(&self, registry: &str) -> bool {
        self.public().is_some_and(|own| {
            reqwest::Url::parse(&format!("{}://{registry}", own.scheme()))
                .is_ok_and(|url| url == own)
        })
    }

    pub(super) fn check(&self, node: &NodeConfig) -> Result<(), ConfigError> {
        let positive = [
            ("web.connections_max", self.connections_max as u64),
            ("web.uploads_max", self.uploads_max as u64),
        ];
        if let Some((setting, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(refused(setting, "it must be above 0"));
        }
        if !self.public_url.is_empty() && !is_plain_url(&self.public_url) {
            return Err(refused("web.public_url", "it must look like https://muster.example.com"));
        }
        if self.certificate.as_os_str().is_empty() != self.key.as_os_str().is_empty() {
            return Err(refused("web.key", "certificate and key must be set together"));
        }
        if !self.tls && !self.listen_addr(node).is_none_or(|addr| is_loopback(&addr)) {
            return Err(refused("web.tls", "without HTTPS the port must be on loopback"));
        }
        if !self.anonymous.is_empty() && self.tls {
            return Err(refused("web.anonymous", "it requires web.tls = false"));
        }
        if !self.anonymous.is_empty() && model::Name::new(&self.anonymous).is_err() {
            return Err(refused("web.anonymous", "it must be the name of an operator"));
        }
        Ok(())
    }
}

/// Whether a text is the address of a web server, to which a path can be added.
fn is_plain_url(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_graphic() && !"?#@<>|\"".contains(letter);
    (text.starts_with("https://") || text.starts_with("http://"))
        && text.chars().all(is_plain)
        && reqwest::Url::parse(text).is_ok()
}

/// Whether only this machine reaches an address `host:port`.
fn is_loopback(addr: &str) -> bool {
    let addr: Result<SocketAddr, _> = addr.parse();
    addr.is_ok_and(|addr| addr.ip().is_loopback())
}

/// The files of the console by their paths.
pub type ConsoleFiles = &'static [(&'static str, &'static [u8])];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_beside_the_client_port_unless_it_is_named() {
        let node = |addr: &str| NodeConfig { client_addr: addr.into(), ..NodeConfig::default() };
        let web = |addr: &str| WebConfig { addr: addr.into(), ..WebConfig::default() };
        let listen = |web_addr: &str, addr: &str| web(web_addr).listen_addr(&node(addr));
        assert_eq!(listen("", "127.0.0.1:7400").unwrap(), "127.0.0.1:7402");
        assert_eq!(listen("", "[::1]:7400").unwrap(), "[::1]:7402");
        assert_eq!(listen("", "127.0.0.1:0").unwrap(), "127.0.0.1:0");
        assert_eq!(listen("", "127.0.0.1:65534"), None);
        assert_eq!(listen("none", "127.0.0.1:7400"), None);
        assert_eq!(listen("0.0.0.0:443", "127.0.0.1:7400").unwrap(), "0.0.0.0:443");
    }

    #[test]
    fn public_url_names_the_registry_at_its_own_port_and_root() {
        let web = |url: &str| WebConfig { public_url: url.into(), ..WebConfig::default() };
        let usual = web("https://Muster.example.com:443/ui/");
        assert_eq!(usual.public_registry().unwrap(), "muster.example.com");
        assert!(usual.is_public_registry("muster.example.com"));
        assert!(usual.is_public_registry("muster.example.com:443"));
        assert!(!usual.is_public_registry("muster.example.com:5000"));
        assert_eq!(web("https://[::1]:8443").public_registry().unwrap(), "[::1]:8443");
        for other in [web(""), web("https://example.com/muster")] {
            assert!(other.public_registry().is_none() && !other.is_public_registry("example.com"));
        }
    }

    #[test]
    fn only_loopback_goes_without_https_and_credentials() {
        let check = |tls: bool, anonymous: &str, addr: &str| {
            let (anonymous, addr) = (anonymous.to_owned(), addr.to_owned());
            WebConfig { tls, anonymous, addr, ..WebConfig::default() }.check(&NodeConfig::default())
        };
        check(true, "", "0.0.0.0:1").unwrap();
        check(false, "admin", "127.0.0.1:1").unwrap();
        check(false, "admin", "").unwrap();
        assert!(check(false, "", "0.0.0.0:1").is_err());
        assert!(check(false, "", "edge.example:1").is_err());
        assert!(check(true, "admin", "127.0.0.1:1").is_err());
    }
}
