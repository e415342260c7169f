//! Names the step at which a connection to a control node has failed.

use super::Path;
use crate::{ProxyFault, find_cause};
use api::network::ServerAddress;
use identity::{TlsError, TokenRefusal};
use std::{fmt::Display, io, time::Duration};

/// A step of a connection. If several ways fail, the highest step says most about the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// TCP made no connection, or the connection broke.
    Connection,
    /// The server accepted the connection, and then said nothing.
    Silence,
    /// The name has no address.
    Name,
    /// The proxy made no connection.
    Proxy,
    /// The web port opened no tunnel.
    Tunnel,
    /// Another server than a client port of this control plane has answered.
    Certificate,
    /// The server's certificate has expired by this machine's clock.
    Expiry,
    /// The address of a client port was written like that of a web port.
    Scheme,
    /// The control node has more callers than it can let wait.
    Busy,
    /// The control node is too old for an API token.
    Release,
    /// The control node does not know the caller's API token.
    Token,
}

/// The default client port.
const CLIENT_PORT: u16 = 7400;

impl Step {
    /// The remedy for a fault at this step.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Connection => {
                "check that the control node runs, and that no firewall blocks its port or name; behind a proxy, set HTTPS_PROXY"
            }
            Self::Silence => {
                "check that the control node does not hang, that no firewall blocks its name, and that the network passes large packets (MTU)"
            }
            Self::Name => "check the name, and the name servers in /etc/resolv.conf",
            Self::Proxy => ProxyFault::REMEDY,
            Self::Tunnel => {
                "check that every proxy on the way passes WebSockets to /tunnel: see docs/network-access.md"
            }
            Self::Certificate => {
                "check the address; a proxy that ends or inspects TLS has to pass WebSockets to the web port: see docs/network-access.md"
            }
            Self::Expiry => "check the clocks of this machine and of the control node",
            Self::Scheme => {
                "7400 is usually the client port: write its address without https://, or name the web port, usually 7402"
            }
            Self::Busy => "wait: the control node admits many machines, one after the other",
            Self::Release => {
                "upgrade the control nodes, or unset MUSTER_TOKEN and use `muster login`"
            }
            Self::Token => {
                "check MUSTER_TOKEN and MUSTER_SERVER, or ask an admin for a new token; after a restore, an admin runs `muster token confirm`"
            }
        }
    }

    pub(super) fn because(self, text: impl Display) -> Fault {
        Fault { step: self, text: text.to_string() }
    }
}

/// The failure of one way.
pub(super) struct Fault {
    pub(super) step: Step,
    text: String,
}

impl Fault {
    /// This fault as that of all ways.
    pub(super) fn alone(self) -> DialError {
        DialError { step: self.step, text: self.text }
    }

    /// Classifies the failure of mutual TLS.
    pub(super) fn of_handshake(error: &io::Error) -> Self {
        let (tls, cause) = (find_cause::<TlsError>(error), crate::Error::of(error));
        if let Some(refusal) = find_cause::<TokenRefusal>(error) {
            let step = if *refusal == TokenRefusal::Unknown { Step::Token } else { Step::Release };
            step.because(refusal)
        } else if tls.is_some_and(TlsError::is_busy) {
            Step::Busy.because("the control node is busy")
        } else if tls.is_some_and(TlsError::is_expiry) {
            Step::Expiry.because(cause)
        } else if tls.is_some_and(TlsError::is_other_server) {
            Step::Certificate.because(format!("wrong certificate: {cause}"))
        } else {
            Step::Connection.because(format!("the connection ended during TLS: {cause}"))
        }
    }
}

/// Waits for the answer of a server that has accepted the connection.
pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> Result<T, Fault> {
    tokio::time::timeout(limit, step).await.map_err(|_| {
        let seconds = limit.as_secs();
        Step::Silence
            .because(format!("it accepts connections, but does not answer within {seconds} s"))
    })
}

/// No way leads to a control node. The text names each way and its fault, and has no credential.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct DialError {
    /// The step to check first.
    pub step: Step,
    text: String,
}

impl DialError {
    pub(super) fn new(server: &ServerAddress, mut faults: Vec<(Path, Fault)>) -> Self {
        faults.sort_by_key(|(path, _)| (path.web_port, !path.is_proxied));
        // The other ports are guesses, at which any program may listen.
        let named = faults.iter().filter(|(path, _)| server.is_web || path.web_port.is_none());
        // A site with a working proxy often has no name server for outside names.
        let has_passed =
            named.clone().any(|(path, fault)| path.is_proxied && fault.step != Step::Proxy);
        let steps =
            named.filter(|(path, _)| path.is_proxied || !has_passed).map(|(_, fault)| fault.step);
        let step = match steps.max().unwrap_or(Step::Connection) {
            Step::Tunnel | Step::Certificate if server.is_web && server.port == CLIENT_PORT => {
                Step::Scheme
            }
            step => step,
        };
        let has_proxy = faults.iter().any(|(path, _)| path.is_proxied);
        let (mut seen, mut parts) = (Vec::new(), Vec::new());
        for (path, Fault { step, text }) in faults {
            if seen.contains(&text) {
                continue;
            }
            let tunnel = path.web_port.map(|port| format!("tunnel to port {port}: "));
            let way = match (path.is_proxied, step) {
                (true, Step::Proxy) => "",
                (true, _) => "through the proxy: ",
                (false, _) if has_proxy => "directly: ",
                (false, _) => "",
            };
            parts.push(format!("{}{way}{text}", tunnel.unwrap_or_default()));
            seen.push(text);
        }
        Self { step, text: parts.join("; ") }
    }
}
