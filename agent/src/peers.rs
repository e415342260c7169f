//! The other hosts of a cluster with `peers`: which of them live, which replicas they have, and what they can share.
//!
//! Control lists the hosts with their keys. Each host calls every other one (`watch`) and answers their calls (`server`).
//! Hosts elect nobody, and pass on neither orders nor secrets. Downloads ask them first (`sharing`), and the main loop
//! corrects its routes from the [`SiteView`].

mod server;
mod sharing;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use api::{site, v1};
use bytes::Bytes;
use identity::RotatingCertificate;
use model::{Endpoint, Name, limits::HOST_ADDRESSES_MAX, socket_address};
use serde::{Deserialize, Serialize};
use storage::lock;
use tokio::sync::mpsc;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::downloads::local::LocalContent;
pub(crate) use sharing::{PeerSource, Wish};

/// The port on which agents listen for their peers, unless another program has it.
pub const PORT: u16 = 7403;
/// The time between two calls to a peer, and between two looks at the addresses of this host.
const BEAT: Duration = Duration::from_secs(1);

/// The SHA-256 of an agent's public key.
type PeerKey = [u8; 32];

/// A host that control has listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedPeer {
    pub(crate) name: Name,
    pub(crate) key: PeerKey,
    /// Each with the port.
    pub(crate) addresses: Vec<String>,
    /// Whether it has ever answered. The silence of another one may be that of a firewall.
    pub(crate) was_heard: bool,
    #[serde(skip)]
    pub(crate) in_contact: bool,
}

impl ListedPeer {
    pub(crate) fn of(peer: &v1::HostPeer) -> Option<Self> {
        Some(Self {
            name: Name::new(&peer.name).ok()?,
            key: peer.key[..].try_into().ok()?,
            addresses: with_port(&peer.addresses, peer.port),
            was_heard: false,
            in_contact: peer.in_contact,
        })
    }
}

fn with_port(addresses: &[String], port: u32) -> Vec<String> {
    let valid = addresses.iter().filter(|address| Endpoint::is_address(address));
    valid.take(HOST_ADDRESSES_MAX).map(|address| socket_address(address, port)).collect()
}

/// The last news of a peer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PeerState {
    /// Its ready replicas; `None` if it has fallen silent.
    pub(crate) replicas: Option<Vec<site::ReadyReplica>>,
    pub(crate) since: Instant,
}

/// The knowledge that this host has of its site.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SiteView {
    /// The port on which it listens.
    pub(crate) port: Option<u16>,
    /// Its own addresses.
    pub(crate) addresses: Vec<String>,
    pub(crate) peers: BTreeMap<Name, PeerState>,
    /// The peers that control reaches, and this host does not.
    pub(crate) unreached: BTreeSet<Name>,
}

/// The ways to a peer.
struct KnownPeer {
    added_at: Instant,
    heard_at: Option<Instant>,
    /// The addresses that it has named itself, which are newer than control's.
    addresses: Vec<String>,
    /// Set while it answers.
    link: Option<watch::Link>,
}

struct Shared {
    content: LocalContent,
    /// The name of this host, and its peers; `None` if its cluster has no `peers`.
    list: Sender<Option<(Name, Vec<ListedPeer>)>>,
    replicas: Mutex<Vec<site::ReadyReplica>>,
    view: Sender<SiteView>,
    known: Mutex<BTreeMap<PeerKey, KnownPeer>>,
    wishes: Mutex<Vec<Weak<sharing::OwnWish>>>,
    moves: Mutex<Option<MoveServer>>,
}

/// Begins the answer for a move with this id, to this peer. Returns the way in for the request, and the answer.
pub(crate) type MoveServer =
    Arc<dyn Fn(u64, Name) -> (mpsc::Sender<Bytes>, mpsc::Receiver<Bytes>) + Send + Sync>;

/// The peers of this host. Without a list it opens no port.
#[derive(Clone)]
pub struct Peers(Arc<Shared>);

/// The means to talk to peers.
pub(crate) struct PeerNetwork {
    pub(crate) certificate: RotatingCertificate,
    /// The addresses to listen on. The first free one is taken.
    pub(crate) listen: Vec<String>,
    /// Finds the addresses of this host.
    pub(crate) addresses: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl PeerNetwork {
    /// All interfaces, with IPv6 if the host has it.
    pub(crate) fn all_interfaces() -> Vec<String> {
        let of_port = |port| ["::", "0.0.0.0"].map(|any| socket_address(any, port));
        [PORT, 0].into_iter().flat_map(of_port).collect()
    }
}

impl Peers {
    /// Peers that get the content of this folder of images.
    pub(crate) fn new(images: &Path) -> Self {
        Self(Arc::new(Shared {
            content: LocalContent::new(images),
            list: Sender::new(None),
            replicas: Mutex::default(),
            view: Sender::default(),
            known: Mutex::default(),
            wishes: Mutex::default(),
            moves: Mutex::default(),
        }))
    }

    /// Replaces the list. A host that has left it gets no further answer.
    pub(crate) fn follow(&self, host: &Name, peers: Option<&[ListedPeer]>) {
        let list = peers.map(|peers| (host.clone(), peers.to_vec()));
        self.0.list.send_if_modified(|own| std::mem::replace(own, list) != *own);
    }

    /// Sets the replicas that this host names to its peers.
    pub(crate) fn announce(&self, replicas: Vec<site::ReadyReplica>) {
        *lock(&self.0.replicas) = replicas;
    }

    pub(crate) fn serve_moves(&self, server: MoveServer) {
        *lock(&self.0.moves) = Some(server);
    }

    /// The connection for large transfers to a peer that answers.
    pub(crate) fn client_of(
        &self,
        name: &str,
    ) -> Option<site::site_client::SiteClient<tonic::transport::Channel>> {
        let peer = self.all_listed().into_iter().find(|peer| peer.name.as_str() == name)?;
        Some(lock(&self.0.known).get(&peer.key)?.link.as_ref()?.downloads.clone())
    }

    pub(crate) fn view(&self) -> Receiver<SiteView> {
        self.0.view.subscribe()
    }

    /// Whether the host's cluster has `peers`.
    pub(crate) fn is_enabled(&self) -> bool {
        self.0.list.borrow().is_some()
    }

    fn all_listed(&self) -> Vec<ListedPeer> {
        self.0.list.borrow().as_ref().map(|(_, peers)| peers.clone()).unwrap_or_default()
    }

    fn listed(&self, key: PeerKey) -> Option<ListedPeer> {
        let list = self.0.list.borrow();
        list.as_ref()?.1.iter().find(|peer| peer.key == key).cloned()
    }

    /// Talks to the peers whenever there is a list.
    pub(crate) async fn run(self, network: PeerNetwork) {
        let mut lists = self.0.list.subscribe();
        loop {
            lock(&self.0.known).clear();
            self.0.view.send_replace(SiteView::default());
            let _ = lists.wait_for(Option::is_some).await.is_ok();
            let has_ended = async { lists.wait_for(Option::is_none).await.is_ok() };
            let failure = tokio::select! {
                biased;
                _ = has_ended => continue,
                failure = Box::pin(self.serve(&network)) => failure,
                never = self.watch_all(&network) => match never {},
            };
            tracing::warn!(%failure, "could not listen for peers");
            sleep(30 * BEAT).await;
        }
    }

    /// Keeps one task for each listed peer.
    async fn watch_all(&self, network: &PeerNetwork) -> ! {
        let mut lists = self.0.list.subscribe();
        // Dropping a set ends its task.
        let mut tasks: BTreeMap<(Name, PeerKey), JoinSet<()>> = BTreeMap::new();
        loop {
            let addresses = (network.addresses)();
            let wanted =
                BTreeSet::from_iter(self.all_listed().into_iter().map(|own| (own.name, own.key)));
            let gone = Vec::from_iter(
                tasks.extract_if(.., |peer, _| !wanted.contains(peer)).map(|(peer, _)| peer),
            );
            self.change_view(|view| {
                view.addresses = addresses;
                for (name, key) in &gone {
                    lock(&self.0.known).remove(key);
                    view.peers.remove(name);
                    view.unreached.remove(name);
                }
            });
            for (name, key) in wanted {
                tasks.entry((name, key)).or_insert_with(|| {
                    let (added_at, addresses) = (Instant::now(), Vec::new());
                    let known = KnownPeer { added_at, heard_at: None, addresses, link: None };
                    lock(&self.0.known).insert(key, known);
                    let mut task = JoinSet::new();
                    task.spawn(Box::pin(self.clone().watch(key, network.certificate.clone())));
                    task
                });
            }
            drop(timeout(BEAT, lists.changed()).await);
        }
    }

    fn change_view(&self, change: impl FnOnce(&mut SiteView)) {
        self.0.view.send_if_modified(|view| {
            let before = view.clone();
            change(view);
            *view != before
        });
    }

    fn own_status(&self) -> site::HostStatus {
        let view = self.0.view.borrow();
        let (addresses, port) = (view.addresses.clone(), view.port.map_or(0, u32::from));
        site::HostStatus { addresses, port, replicas: lock(&self.0.replicas).clone() }
    }

    /// Takes the state of a peer, from its call or its answer.
    fn hear(&self, key: PeerKey, status: site::HostStatus) {
        let Some(peer) = self.listed(key) else { return };
        if let Some(known) = lock(&self.0.known).get_mut(&key) {
            known.heard_at = Some(Instant::now());
            known.addresses = with_port(&status.addresses, status.port);
        }
        self.note_state(&peer.name, Some(status.replicas));
    }

    fn note_state(&self, name: &Name, replicas: Option<Vec<site::ReadyReplica>>) {
        self.0.view.send_if_modified(|view| {
            let before = view.peers.get(name).map(|state| &state.replicas);
            if before == Some(&replicas) {
                return false;
            }
            match (before.is_some_and(Option::is_some), replicas.is_some()) {
                (false, true) => tracing::info!(peer = %name, "a peer answers"),
                (_, false) => tracing::warn!(peer = %name, "a peer is silent"),
                (true, true) => {}
            }
            view.peers.insert(name.clone(), PeerState { replicas, since: Instant::now() });
            true
        });
    }
}
