//! The control nodes that an agent knows, and connections to them.
//!
//! Any control node serves any request. The list starts with the addresses from the command line.
//! Each session adds the cluster's current addresses, and the agent saves the list to disk.

use std::sync::{Arc, Mutex, PoisonError};

use api::Network;
use api::network::{AddressError, GrpcConfig, RpcChannel};
use identity::{RotatingCertificate, TimeSource, TlsError};

type Dial = dyn Fn(&str) -> Result<RpcChannel, AddressError> + Send + Sync;

/// Known addresses and a way to connect to them. The session and image downloads share it.
pub struct ControlNodePool {
    known: Mutex<Vec<String>>,
    dial: Box<Dial>,
    known_max: usize,
}

impl ControlNodePool {
    /// Connects over `network` with the agent's current certificate, and only to nodes of the
    /// agent's own cluster. Keeps at most `known_max` addresses.
    ///
    /// # Errors
    /// When the certificate cannot be used.
    pub fn new<F: Network>(
        network: F,
        certificate: impl Into<RotatingCertificate>,
        (time, wire): (Arc<dyn TimeSource>, GrpcConfig),
        (addresses, known_max): (Vec<String>, usize),
    ) -> Result<Self, TlsError> {
        let certificate = certificate.into();
        // Built for each connection, because an agent that joins another cluster trusts that
        // cluster from then on.
        let tls = move || {
            identity::client_config(certificate.current().trust(), Some(&certificate), time.clone())
        };
        tls()?;
        let dial = move |addr: &str| {
            let tls = tls.clone();
            let wrap = move |io: F::Io| {
                let tls = tls();
                Box::pin(async move {
                    let tls = tls.map_err(std::io::Error::other)?;
                    identity::connect_to_node(io, tls, None).await
                }) as api::BoxFuture<'static, _>
            };
            api::network::channel(&network, addr, wrap, wire).map(api::network::rpc_channel)
        };
        Ok(Self::with_dial(dial, (addresses, known_max)))
    }

    /// Connects to an address with `dial`. Keeps at most `known_max` addresses.
    pub fn with_dial(
        dial: impl Fn(&str) -> Result<RpcChannel, AddressError> + Send + Sync + 'static,
        (addresses, known_max): (Vec<String>, usize),
    ) -> Self {
        let nodes = Self { known: Mutex::default(), dial: Box::new(dial), known_max };
        nodes.learn(addresses);
        nodes
    }

    /// All known addresses, most recently learned first.
    pub fn known(&self) -> Vec<String> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds addresses at the front.
    pub fn learn(&self, addresses: Vec<String>) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<String> = Vec::new();
        for addr in addresses.into_iter().chain(known.iter().cloned()) {
            if !addr.is_empty() && !all.contains(&addr) && all.len() < self.known_max {
                all.push(addr);
            }
        }
        *known = all;
    }

    /// Replaces all known addresses.
    pub(crate) fn reset(&self, addresses: Vec<String>) {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.learn(addresses);
    }

    /// A client for one control node. It connects on first use.
    ///
    /// # Errors
    /// When the address is malformed.
    pub fn calls(&self, addr: &str) -> Result<RpcChannel, AddressError> {
        (self.dial)(addr)
    }
}
