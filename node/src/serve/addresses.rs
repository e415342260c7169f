//! The addresses of a node. `addr.json` in the data folder has those of its last start, so the next
//! start can tell that the node has moved.

use super::{Environment, ServeError, parts::client_tls};
use crate::{
    keys::{node_identity::NodeIdentity, renewal::Renewal},
    membership::self_registration::OwnAddresses,
};
use api::Network;
use consensus::Peer;
use node_core::{Config, Folders, NodeConfig, Peers};
use serde::{Deserialize, Serialize};
use storage::{Disk, Fault, disk::real::RealDisk, kv::KvFactory};

const FILE_BYTES_MAX: u64 = 16 * 1024;

/// Content of `addr.json`.
#[derive(Serialize)]
struct AddrFile<'a> {
    client: &'a str,
    peer: &'a str,
    web: Option<&'a str>,
    /// The advertised addresses, if set. A later start without addresses uses all values of this
    /// file.
    advertise_client: &'a str,
    advertise_peer: &'a str,
    pid: u32,
}

/// The addresses of one start, with the names that they have in `addr.json`.
#[derive(Deserialize, PartialEq)]
struct Addresses {
    client: String,
    peer: String,
    #[serde(default)]
    advertise_client: String,
    #[serde(default)]
    advertise_peer: String,
}

impl Addresses {
    fn advertised(&self) -> Peer {
        let or_listening = |named: &str, listening: &str| {
            if named.is_empty() { listening.to_owned() } else { named.to_owned() }
        };
        Peer {
            client_addr: or_listening(&self.advertise_client, &self.client),
            peer_addr: or_listening(&self.advertise_peer, &self.peer),
        }
    }
}

/// Finds the addresses at which others reach this node, and prepares a move to them.
///
/// It runs before Raft starts: a copy of a running leader's folder would lead in the same term.
pub(super) async fn own_addresses<F: Network, H: KvFactory>(
    config: &Config,
    env: &Environment<F, H>,
    (node_identity, renewal): (&NodeIdentity, &Renewal<RealDisk>),
    (client, peer): (String, String),
) -> Result<OwnAddresses, ServeError> {
    let advertise_client = config.node.advertise_client.clone();
    let advertise_peer = config.node.advertise_peer.clone();
    let now = Addresses { client, peer, advertise_client, advertise_peer };
    let own = now.advertised();
    let path = Folders::new(&config.node.data).addr_json();
    // A first start has no such file. Without it the other nodes still check a move.
    let text = env.disk.read_file(&path, FILE_BYTES_MAX).await.unwrap_or_default();
    let before = serde_json::from_slice::<Addresses>(&text).ok();
    let Some(before) = before.filter(|before| *before != now) else {
        return Ok(OwnAddresses { peer: own, changed: false });
    };
    let (node, addr) = (node_identity.node.node_id, before.advertised().peer_addr);
    // This process does not answer yet, so any answer comes from another one.
    let tls = client_tls(node_identity, &env.clock)?;
    let peers = Peers::new(env.network.clone(), tls, config.peer_wire, |_| None);
    if peers.probe(node, &addr).await.is_some() {
        return Err(ServeError::Copied { node, addr });
    }
    if before.peer != now.peer && addr == own.peer_addr {
        tracing::warn!(
            listening = now.peer,
            advertised = addr,
            "this node listens at a new address but advertises the old one; if that no longer \
             leads here, start it with --advertise-peer and --advertise-client"
        );
    }
    tracing::info!(from = addr, to = own.peer_addr, "this node has new addresses");
    renewal.renew_names().await;
    Ok(OwnAddresses { peer: own, changed: true })
}

/// Writes the addresses at which the node listens and is advertised.
pub(super) async fn write_addresses(
    disk: &RealDisk,
    folders: &Folders,
    ((client, peer), web, named): (&(String, String), Option<&str>, &NodeConfig),
) -> Result<(), Fault> {
    let (advertise_client, advertise_peer) = (&named.advertise_client, &named.advertise_peer);
    let pid = std::process::id();
    let file = AddrFile { client, peer, web, advertise_client, advertise_peer, pid };
    let text = serde_json::to_vec(&file);
    // A struct of strings and a number always serializes.
    disk.replace_file(&folders.addr_json(), text.unwrap_or_default().into()).await
}
