//! The control nodes that an agent knows, and connections to them.
//!
//! Any control node serves any request. The list starts with the addresses from the command line.
//! Each session adds the cluster's current addresses, and the agent saves the list to disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::Network;
use api::network::{AddressError, GrpcConfig, RpcChannel, ServerAddress};
use identity::{RotatingCertificate, TimeSource, TlsError};
use tokio::{sync::watch, time::Instant};

type Dial = dyn Fn(&str) -> Result<RpcChannel, AddressError> + Send + Sync;

type WayTo = dyn Fn(&str) -> Option<&'static str> + Send + Sync;

/// Longest connection attempt on a network without limits of its own, in ms.
const CONNECT_MS_MAX: u64 = 30_000;

/// The node of the session.
#[derive(Default)]
struct OwnNode {
    /// Its address and the session's connection.
    session: Option<(String, RpcChannel)>,
    /// A number that differs between hosts.
    seed: u64,
    /// The time of the last session's node in ms since 1970, and when it was told.
    time: Option<(u64, Instant)>,
}

/// Known addresses and a way to connect to them. The session and image downloads share it.
pub struct ControlNodePool {
    known: Mutex<Vec<String>>,
    own: Mutex<OwnNode>,
    /// Time for a connection before the next node is asked too.
    head_start: Duration,
    way_to: Box<WayTo>,
    dial: Box<Dial>,
    is_urgent: Arc<AtomicBool>,
    known_max: usize,
    /// Counts the beginnings and ends of sessions.
    sessions: watch::Sender<u64>,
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
        let (certificate, wire) = (certificate.into(), wire.for_agents());
        let is_urgent = Arc::new(AtomicBool::new(false));
        let hurries = is_urgent.clone();
        // Built for each connection, because an agent that joins another cluster trusts that
        // cluster from then on.
        let tls = move || {
            let own = certificate.current();
            let tls = identity::client_config(own.trust(), Some(&certificate), time.clone());
            if hurries.load(Ordering::Relaxed) { tls.map(identity::urgent) } else { tls }
        };
        tls()?;
        let head_start = Duration::from_millis(wire.connect_timeout_ms);
        let wire = GrpcConfig { connect_timeout_ms: CONNECT_MS_MAX, ..wire };
        let ways = network.clone();
        let dial = move |addr: &str| {
            let (tls, host) = (tls.clone(), ServerAddress::host_of(addr));
            let wrap = move |io: F::Io| {
                let (tls, host) = (tls(), host.clone());
                Box::pin(async move {
                    let tls = tls.map_err(std::io::Error::other)?;
                    let connected = identity::connect_at(io, tls, &host).await;
                    connected.map(|(stream, _node)| stream).map_err(std::io::Error::other)
                }) as api::BoxFuture<'static, _>
            };
            api::network::channel(&network, addr, wrap, wire).map(api::network::rpc_channel)
        };
        let way_to = Box::new(move |addr: &str| ways.way_to(addr));
        Ok(Self { head_start, way_to, is_urgent, ..Self::with_dial(dial, (addresses, known_max)) })
    }

    /// Connects to an address with `dial`. Keeps at most `known_max` addresses.
    pub fn with_dial(
        dial: impl Fn(&str) -> Result<RpcChannel, AddressError> + Send + Sync + 'static,
        (addresses, known_max): (Vec<String>, usize),
    ) -> Self {
        let nodes = Self {
            known: Mutex::default(),
            head_start: Duration::from_millis(GrpcConfig::default().connect_timeout_ms),
            way_to: Box::new(|_| None),
            own: Mutex::default(),
            dial: Box::new(dial),
            is_urgent: Arc::default(),
            known_max,
            sessions: watch::Sender::new(0),
        };
        nodes.learn(addresses);
        nodes
    }

    /// All known addresses, most recently learned first.
    pub fn known(&self) -> Vec<String> {
        storage::lock(&self.known).clone()
    }

    fn own(&self) -> MutexGuard<'_, OwnNode> {
        storage::lock(&self.own)
    }

    /// Notes the node and the connection of a new session, or its end. `seed` spreads this host's pauses.
    pub(crate) fn note_session(&self, session: Option<(&str, RpcChannel)>, seed: u64) {
        let mut own = self.own();
        (own.session, own.seed) = (session.map(|(addr, calls)| (addr.to_owned(), calls)), seed);
        self.sessions.send_modify(|changes| *changes += 1);
    }

    /// Changes when a session begins or ends; 0 before the first.
    pub(crate) fn session_changes(&self) -> watch::Receiver<u64> {
        self.sessions.subscribe()
    }

    /// Notes the time that a node has told.
    pub(crate) fn note_time(&self, time_ms: u64) {
        self.own().time = Some((time_ms, Instant::now()));
    }

    /// The present time by the clock of the last session's node, in ms since 1970.
    pub(crate) fn time_ms(&self) -> Option<u64> {
        let (time_ms, told_at) = self.own().time?;
        Some(time_ms.saturating_add(u64::try_from(told_at.elapsed().as_millis()).ok()?))
    }

    /// Sets whether later connections pass the hosts that wait at a crowded node.
    pub(crate) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    pub(crate) fn head_start(&self) -> Duration {
        self.head_start
    }

    /// See [`Network::way_to`].
    pub(crate) fn way_to(&self, addr: &str) -> Option<&'static str> {
        (self.way_to)(addr)
    }

    /// The connection of the session.
    pub(crate) fn session_calls(&self) -> Option<RpcChannel> {
        self.own().session.as_ref().map(|(_, calls)| calls.clone())
    }

    /// All known addresses, first that of the session: it is reachable, and sessions are spread evenly.
    pub(crate) fn own_first(&self) -> Vec<String> {
        let (mut known, own) = (self.known(), self.own());
        known.sort_by_key(|addr| own.session.as_ref().is_none_or(|(own, _)| own != addr));
        known
    }

    /// This host's pause, between 50 % and 150 % of `pause_ms`.
    pub(crate) fn spread(&self, pause_ms: u64) -> u64 {
        spread(pause_ms, self.own().seed)
    }

    /// Adds addresses at the front.
    pub fn learn(&self, addresses: Vec<String>) {
        let mut known = storage::lock(&self.known);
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
        storage::lock(&self.known).clear();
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

/// A pause between 50 % and 150 % of `pause_ms`, chosen by a hash.
pub(crate) fn spread(pause_ms: u64, hash: u64) -> u64 {
    pause_ms / 2 + hash % (pause_ms + 1)
}
