//! Decides which addresses a tenant may make this node call.
//!
//! Notifiers reach only public addresses that belong to no control node. Companies keep their registries in private
//! networks, so registries reach all but link-local ones, unless their tenant is confined. The settings have the
//! exceptions. The filter judges the addresses that are dialled, never a name: its owner can change the answer.

#[cfg(test)]
mod tests;

use crate::address::Exception;

use crate::{
    NodeContext,
    address::{Scope, canonical, scope},
};
use consensus::Ledger;
use futures::future::join_all;
use model::Name;
use outbound::{ProxiedTcp, Route};
use reqwest::Url;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};
use tokio::{net::lookup_host, time::timeout};

/// Longest wait for an address that an alert can do without: that of a control node, or one that the proxy may look up.
const OPTIONAL_LOOKUP: Duration = Duration::from_secs(2);

/// Why an address is not called. The texts lack the address, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("its address is not public")]
    Private,
    #[error("its address is link-local")]
    LinkLocal,
    #[error("its address is that of a control node")]
    ControlNode,
}

impl Refusal {
    pub const REMEDY: &'static str =
        "to permit it, add its IP address and port to [egress.allow] on every control node";
}

/// Why a name has no address to call.
#[derive(Debug)]
pub enum LookupError {
    Refused(Refusal),
    Failed(io::Error),
}

/// The rules for one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EgressFilter {
    /// Whether only public addresses pass.
    is_strict: bool,
    exceptions: Vec<Exception>,
    /// `host:port` of the ports of all control nodes; empty unless it is strict.
    nodes: Vec<String>,
}

impl EgressFilter {
    pub fn for_notifiers(context: &NodeContext, tenant: &Name) -> Self {
        let mut nodes: Vec<String> = context.ledger.read(|state| {
            let all = state.nodes.iter().map(|(_, node)| node);
            all.flat_map(|node| [node.peer_addr.clone(), node.client_addr.clone()]).collect()
        });
        nodes.extend(context.web.get().cloned());
        Self::strict(context.config.egress.exceptions(tenant), nodes)
    }

    pub fn for_registries(context: &NodeContext, tenant: &Name) -> Self {
        if context.config.egress.confines(tenant) {
            return Self::for_notifiers(context, tenant);
        }
        Self { exceptions: context.config.egress.exceptions(tenant), ..Self::default() }
    }

    /// Identity providers belong to no tenant, and many are in private networks.
    pub fn for_providers(context: &NodeContext) -> Self {
        Self { exceptions: context.config.egress.common_exceptions(), ..Self::default() }
    }

    pub fn strict(exceptions: Vec<Exception>, nodes: Vec<String>) -> Self {
        Self { is_strict: true, exceptions, nodes }
    }

    /// Judges an address. `is_node` says whether a public one belongs to a control node.
    fn judge(&self, address: SocketAddr, is_node: impl Fn(IpAddr) -> bool) -> Result<(), Refusal> {
        if self.exceptions.iter().any(|exception| exception.covers(address)) {
            return Ok(());
        }
        match scope(address.ip()) {
            Scope::LinkLocal => Err(Refusal::LinkLocal),
            _ if !self.is_strict => Ok(()),
            Scope::Private => Err(Refusal::Private),
            Scope::Public if is_node(canonical(address.ip())) => Err(Refusal::ControlNode),
            Scope::Public => Ok(()),
        }
    }

    /// The addresses of a name or an IP address that may be dialled; at least one.
    pub async fn lookup(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
        let found: Vec<_> = lookup_host((host, port)).await.map_err(LookupError::Failed)?.collect();
        let has_public = found.iter().any(|address| scope(address.ip()) == Scope::Public);
        let nodes = if has_public { self.node_addresses().await } else { Vec::new() };
        let mut error = LookupError::Failed(io::ErrorKind::NotFound.into());
        let mut permitted = Vec::new();
        for address in found {
            match self.judge(address, |ip| nodes.contains(&ip) || is_local(ip)) {
                Ok(()) => permitted.push(address),
                Err(refusal) => error = LookupError::Refused(refusal),
            }
        }
        if permitted.is_empty() { Err(error) } else { Ok(permitted) }
    }

    /// The route to a notifier's receiver. The proxy gets its name only if the node cannot look it up, and an
    /// exception lists it.
    pub async fn route(&self, url: &Url) -> Result<Route, LookupError> {
        let (host, port) = host_and_port(url).unwrap_or_default();
        let (network, lookup) = (ProxiedTcp::from_env(), self.lookup(host, port));
        let by_name = network.route_by_proxy(url.scheme(), host, port);
        let addresses = match by_name.filter(|_| self.lists_name(host, port)) {
            None => lookup.await?,
            // The lookup includes that of the control nodes.
            Some(route) => match timeout(OPTIONAL_LOOKUP * 2, lookup).await {
                Ok(Err(LookupError::Failed(_))) | Err(_) => return Ok(route),
                Ok(found) => found?,
            },
        };
        Ok(network.route_to(url.scheme(), host, addresses))
    }

    fn lists_name(&self, host: &str, port: u16) -> bool {
        self.exceptions.iter().any(|exception| exception.names(host, port))
    }

    /// Judges a URL whose host is an IP address: an HTTP client dials that without a lookup.
    pub async fn check_literal(&self, url: &Url) -> Result<(), Refusal> {
        let Some(address) = literal(url) else { return Ok(()) };
        match self.lookup(&address.ip().to_string(), address.port()).await {
            Err(LookupError::Refused(refusal)) => Err(refusal),
            Ok(_) | Err(LookupError::Failed(_)) => Ok(()),
        }
    }

    async fn node_addresses(&self) -> Vec<IpAddr> {
        let lookups = self.nodes.iter().cloned().map(addresses_of);
        join_all(lookups).await.into_iter().flatten().collect()
    }
}

async fn addresses_of(node: String) -> Vec<IpAddr> {
    match timeout(OPTIONAL_LOOKUP, lookup_host(node)).await {
        Ok(Ok(found)) => found.map(|address| canonical(address.ip())).collect(),
        _ => Vec::new(),
    }
}

/// The host of a URL, without the brackets of IPv6, and its port.
fn host_and_port(url: &Url) -> Option<(&str, u16)> {
    Some((url.host_str()?.trim_matches(['[', ']']), url.port_or_known_default()?))
}

/// `Url` has turned forms such as `0x7f.1` and `2130706433` into the usual one.
fn literal(url: &Url) -> Option<SocketAddr> {
    let (host, port) = host_and_port(url)?;
    Some(SocketAddr::new(host.parse().ok()?, port))
}

/// Whether this machine has an address that it does not advertise. The kernel then chooses it as the source too.
/// Connecting a UDP socket sends nothing.
fn is_local(ip: IpAddr) -> bool {
    let any: IpAddr =
        if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((ip, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == ip)
}
