//! The simulated network: reachability, delays and losses.
//!
//! Calls between control nodes are single messages ([`message_transport`](super::message_transport)): they
//! may overtake each other, be lost, repeated, or held until a link is repaired. Sessions of agents are
//! streams ([`session_stream`](super::session_stream)): complete and in order until they break. All choices
//! come from one stream of random numbers.

use super::{
    byte_transport::NodePorts, logs::RaftLogOracle, recorder::Recorder, slow_links::SlowLinks,
};
use crate::rng::Rng;
use consensus::{PeerService, RaftLedger};
use model::NodeId;
use node::LocalPort;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use storage::disk::simulated::SimulatedDisk;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// One in this many answers about log entries is checked against the disk; votes are always checked.
const PROMISES: u64 = 40;

/// A machine on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    /// A control node.
    Node(NodeId),
    /// An edge host.
    Edge(usize),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Edge(number) => write!(f, "e{number}"),
        }
    }
}

/// The time at which a link repairs itself; `None`: only at the end of all faults.
pub(super) type RepairTime = Option<Instant>;

type Links = BTreeMap<(Endpoint, Endpoint), RepairTime>;

/// A running control node.
#[derive(Clone)]
pub(super) struct ReachableNode {
    /// The incarnation of the node.
    pub(super) life: u64,
    pub(super) peers: PeerService,
    pub(super) port: LocalPort,
    pub(super) ledger: RaftLedger,
    pub(super) disk: SimulatedDisk,
    /// Its two ports on the byte wire.
    pub(super) listening: Option<NodePorts>,
}

/// Probabilities of message faults, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FaultRates {
    pub(super) lost: u64,
    pub(super) repeated: u64,
    /// Messages with a long delay.
    pub(super) late: u64,
}

struct Inner {
    rng: Rng,
    odds: FaultRates,
    cut: Links,
    /// Rejected calls from one node to another. Calls in the other direction still get answers.
    refused: Links,
    /// Paused machines: messages from and to them are held.
    paused: BTreeSet<Endpoint>,
    /// Extra delay of links, in ms.
    slow: BTreeMap<(Endpoint, Endpoint), (u64, RepairTime)>,
    reachable: BTreeMap<NodeId, ReachableNode>,
    lives: BTreeMap<Endpoint, u64>,
    connections: BTreeMap<u64, ((Endpoint, Endpoint), CancellationToken)>,
    next_connection: u64,
    /// Time of the last message from each edge host.
    sent: BTreeMap<usize, Instant>,
    /// Number of answers that promise something, to choose those that are checked.
    promises: u64,
}

/// The network. Clones share it.
#[derive(Clone)]
pub(super) struct Net {
    inner: Arc<Mutex<Inner>>,
    /// Changes when a link is repaired.
    mended: watch::Sender<u64>,
    pub(super) recorder: Recorder,
    /// The oracle of the nodes' logs.
    pub(super) logs: RaftLogOracle,
    pub(super) slow_links: SlowLinks,
}

/// The fate of a message.
pub(super) enum Delivery {
    /// It arrives after this delay.
    Arrives(Duration),
    /// It is lost.
    Lost,
}

impl Net {
    pub(super) fn new(seed: u64, recorder: Recorder, slow_links: SlowLinks) -> Self {
        let inner = Inner {
            rng: Rng::new(seed ^ 0x6e65_7477),
            odds: FaultRates::default(),
            cut: Links::new(),
            refused: Links::new(),
            paused: BTreeSet::new(),
            slow: BTreeMap::new(),
            reachable: BTreeMap::new(),
            lives: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_connection: 1,
            sent: BTreeMap::new(),
            promises: 0,
        };
        let (logs, mended) = (RaftLogOracle::new(recorder.clone()), watch::Sender::new(0));
        Self { inner: Arc::new(Mutex::new(inner)), mended, recorder, logs, slow_links }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_odds(&self, odds: FaultRates) {
        self.inner().odds = odds;
    }

    /// Cuts a link in one direction: messages are held or lost. The longer of two cuts counts.
    pub(super) fn cut(&self, from: Endpoint, to: Endpoint, until: RepairTime) {
        spoil(&mut self.inner().cut, (from, to), until);
    }

    /// Rejects the calls of one node to another, like a firewall or a wrong address.
    pub(super) fn refuse(&self, from: Endpoint, to: Endpoint, until: RepairTime) {
        spoil(&mut self.inner().refused, (from, to), until);
        // On the byte wire this node has open connections.
        self.reset(|link| *link == (from, to));
    }

    /// Whether calls in this direction are rejected now.
    pub(super) fn is_refused(&self, from: Endpoint, to: Endpoint) -> bool {
        self.inner().refused.contains_key(&(from, to))
    }

    pub(super) fn slow(&self, from: Endpoint, to: Endpoint, (ms, until): (u64, RepairTime)) {
        self.inner().slow.insert((from, to), (ms, until));
    }

    /// Repairs the links whose faults are over.
    pub(super) fn mend_due(&self) {
        let now = Instant::now();
        self.mend(|until| until.is_some_and(|until| until <= now));
    }

    /// Repairs all links.
    pub(super) fn mend_all(&self) {
        self.slow_links.end(None);
        self.mend(|_| true);
    }

    fn mend(&self, which: impl Fn(RepairTime) -> bool) {
        let mut inner = self.inner();
        inner.cut.retain(|_, until| !which(*until));
        inner.refused.retain(|_, until| !which(*until));
        inner.slow.retain(|_, (_, until)| !which(*until));
        drop(inner);
        self.mended.send_modify(|count| *count += 1);
    }

    /// Whether no message arrives in this direction now.
    pub(super) fn is_cut(&self, from: Endpoint, to: Endpoint) -> bool {
        let inner = self.inner();
        inner.cut.contains_key(&(from, to))
            || inner.paused.contains(&from)
            || inner.paused.contains(&to)
    }

    /// The links that are cut or reject calls.
    pub(super) fn broken_links(&self) -> Vec<(Endpoint, Endpoint)> {
        let inner = self.inner();
        inner.cut.keys().chain(inner.refused.keys()).copied().collect()
    }

    /// The number of the present incarnation of each machine.
    pub(super) fn incarnations(&self) -> BTreeMap<Endpoint, u64> {
        self.inner().lives.clone()
    }

    /// Whether messages in this direction are always held and never lost, because an end is paused.
    pub(super) fn is_held(&self, from: Endpoint, to: Endpoint) -> bool {
        let inner = self.inner();
        inner.paused.contains(&from) || inner.paused.contains(&to)
    }

    /// Pauses a machine.
    pub(super) fn freeze(&self, place: Endpoint) {
        self.inner().paused.insert(place);
    }

    /// Resumes a machine, or all of them.
    pub(super) fn resume(&self, place: Option<Endpoint>) {
        let goes_on = |endpoint: &Endpoint| place.is_none_or(|place| place == *endpoint);
        self.inner().paused.retain(|endpoint| !goes_on(endpoint));
        self.mended.send_modify(|count| *count += 1);
    }

    /// Waits until messages arrive in this direction.
    pub(super) async fn until_mended(&self, from: Endpoint, to: Endpoint) {
        let mut mended = self.mended.subscribe();
        while self.is_cut(from, to) {
            if mended.changed().await.is_err() {
                return;
            }
        }
    }

    /// Adds a running node.
    pub(super) fn open(&self, id: NodeId, node: ReachableNode) {
        self.inner().reachable.insert(id, node);
    }

    /// Ends the incarnation at this endpoint: its messages are dropped, and its connections break. Returns
    /// the number of the next incarnation.
    pub(super) fn fence(&self, place: Endpoint) -> u64 {
        let mut inner = self.inner();
        if let Endpoint::Node(id) = place {
            inner.reachable.remove(&id);
        }
        let life = inner.lives.entry(place).or_default();
        *life += 1;
        let life = *life;
        drop(inner);
        self.reset(|(from, to)| *from == place || *to == place);
        life
    }

    /// Whether an endpoint still has this incarnation.
    pub(super) fn lives(&self, place: Endpoint, life: u64) -> bool {
        self.inner().lives.get(&place).copied().unwrap_or_default() == life
    }

    pub(super) fn reachable_node(&self, id: NodeId) -> Option<ReachableNode> {
        self.inner().reachable.get(&id).cloned()
    }

    /// The running nodes with their ledgers, without paused nodes.
    pub(super) fn ledgers(&self) -> Vec<(NodeId, RaftLedger)> {
        let inner = self.inner();
        let answers = |id: &NodeId| !inner.paused.contains(&Endpoint::Node(*id));
        let reachable = inner.reachable.iter().filter(|(id, _)| answers(id));
        reachable.map(|(id, node)| (*id, node.ledger.clone())).collect()
    }

    /// The client ports of the running nodes, without paused nodes.
    pub(super) fn ports(&self) -> Vec<LocalPort> {
        let inner = self.inner();
        let reachable =
            inner.reachable.iter().filter(|(id, _)| !inner.paused.contains(&Endpoint::Node(**id)));
        reachable.map(|(_, node)| node.port.clone()).collect()
    }

    /// Draws the fate of a message on a working link.
    pub(super) fn travel(&self, from: Endpoint, to: Endpoint) -> Delivery {
        let mut inner = self.inner();
        let odds = inner.odds;
        if inner.rng.permille(odds.lost) {
            return Delivery::Lost;
        }
        Delivery::Arrives(inner.pause(from, to))
    }

    /// Draws the delay of a message that is not lost.
    pub(super) fn pause(&self, from: Endpoint, to: Endpoint) -> Duration {
        self.inner().pause(from, to)
    }

    pub(super) fn is_repeated(&self) -> bool {
        let mut inner = self.inner();
        let odds = inner.odds;
        inner.rng.permille(odds.repeated)
    }

    /// Whether to check the next answer about log entries against the disk.
    pub(super) fn is_checked(&self) -> bool {
        let mut inner = self.inner();
        inner.promises += 1;
        inner.promises.is_multiple_of(PROMISES)
    }

    pub(super) fn permille(&self, chance: u64) -> bool {
        self.inner().rng.permille(chance)
    }

    /// Notes that an edge host sends something.
    pub(super) fn note_sent(&self, edge: usize) {
        self.inner().sent.insert(edge, Instant::now());
    }

    /// Time of the last message from an edge host; `None` on the byte wire.
    pub(super) fn sent_at(&self, edge: usize) -> Option<Instant> {
        self.inner().sent.get(&edge).copied()
    }

    /// Opens a connection. The token is cancelled when it breaks.
    pub(super) fn connect(&self, from: Endpoint, to: Endpoint) -> CancellationToken {
        let mut inner = self.inner();
        let number = inner.next_connection;
        inner.next_connection += 1;
        inner.connections.retain(|_, (_, broken)| !broken.is_cancelled());
        let broken = CancellationToken::new();
        inner.connections.insert(number, ((from, to), broken.clone()));
        broken
    }

    /// Breaks connections.
    pub(super) fn reset(&self, which: impl Fn(&(Endpoint, Endpoint)) -> bool) {
        let mut inner = self.inner();
        let mut broken = Vec::new();
        inner.connections.retain(|_, (link, token)| {
            let breaks = which(link);
            if breaks {
                broken.push(token.clone());
            }
            !breaks
        });
        drop(inner);
        broken.into_iter().for_each(|token| token.cancel());
    }

    /// Delays something that is never lost by itself. `false` if the link stayed cut for `patience`.
    pub(super) async fn trip(&self, (from, to): (Endpoint, Endpoint), patience: Duration) -> bool {
        sleep(self.pause(from, to)).await;
        if !self.is_cut(from, to) {
            return true;
        }
        tokio::time::timeout(patience, self.until_mended(from, to)).await.is_ok()
    }
}

/// Spoils a link until `until`, or longer if it was spoiled for longer already.
fn spoil(links: &mut Links, link: (Endpoint, Endpoint), until: RepairTime) {
    let known = links.entry(link).or_insert(until);
    *known = known.zip(until).map(|(known, until)| known.max(until));
}

impl Inner {
    fn pause(&mut self, from: Endpoint, to: Endpoint) -> Duration {
        let extra = self.slow.get(&(from, to)).map_or(0, |(ms, _)| *ms);
        let odds = self.odds;
        let late = if self.rng.permille(odds.late) { self.rng.range(5, 60) } else { 0 };
        let usual = self.rng.range(150, 1_500);
        Duration::from_micros(usual) + Duration::from_millis(extra + late)
    }
}
