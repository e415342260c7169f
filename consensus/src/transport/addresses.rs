//! Sends every call to the current address of its node.
//!
//! Openraft keeps the client of a member, with its address, for as long as one node leads. So the
//! address is looked up again for each call.
//!
//! A new address enters the membership only with a majority, and the node that has moved may be
//! needed for that majority. So an address that a node announces is used before it is recorded.
//!
//! A wrong address cannot make one node count as another, which is the danger that openraft names
//! for changed addresses: the transport checks the id of the node that answers.

use crate::{CallTarget, Method, Peer, Transport, TransportError};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::NodeId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::time::Instant;

/// An announced address is used for this long. A node repeats it until it is recorded.
const ANNOUNCED_FOR: Duration = Duration::from_secs(60);

type Lookup = dyn Fn(NodeId) -> Option<Peer> + Send + Sync;

/// The addresses of the members.
#[derive(Default)]
pub(crate) struct Addresses {
    /// Reads the membership. Unset until Raft runs.
    membership: OnceLock<Box<Lookup>>,
    announced: Mutex<BTreeMap<NodeId, Announcement>>,
}

struct Announcement {
    peer: Peer,
    /// The addresses in the membership at that time. Any later ones take precedence.
    replaces: Peer,
    at: Instant,
}

impl Addresses {
    /// Sets the function that finds a node in the membership.
    pub(crate) fn follow(&self, lookup: impl Fn(NodeId) -> Option<Peer> + Send + Sync + 'static) {
        self.membership.get_or_init(|| Box::new(lookup));
    }

    /// Notes the addresses that a member has announced. Has no effect for other nodes.
    pub(crate) fn announce(&self, id: NodeId, peer: Peer) {
        let Some(replaces) = self.recorded(id) else { return };
        let mut announced = storage::lock(&self.announced);
        announced.insert(id, Announcement { peer, replaces, at: Instant::now() });
    }

    fn recorded(&self, id: NodeId) -> Option<Peer> {
        self.membership.get().and_then(|lookup| lookup(id))
    }

    fn current(&self, id: NodeId) -> Option<Peer> {
        let mut announced = storage::lock(&self.announced);
        announced.retain(|node, announcement| {
            announcement.at.elapsed() < ANNOUNCED_FOR
                && self.recorded(*node).as_ref() == Some(&announcement.replaces)
        });
        let peer = announced.get(&id).map(|announcement| announcement.peer.clone());
        peer.or_else(|| self.recorded(id))
    }
}

/// Passes calls on to `wire`, with the current addresses of their targets.
pub(crate) struct ResolvingTransport {
    pub(crate) wire: Arc<dyn Transport>,
    pub(crate) addresses: Arc<Addresses>,
}

impl Transport for ResolvingTransport {
    fn call(
        &self,
        to: &CallTarget,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let peer = self.addresses.current(to.id).unwrap_or_else(|| to.peer.clone());
        self.wire.call(&CallTarget { id: to.id, peer, lane: to.lane }, method, body, deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn at(host: &str) -> Peer {
        Peer { peer_addr: format!("{host}:7401"), client_addr: format!("{host}:7400") }
    }

    #[tokio::test(start_paused = true)]
    async fn announced_address_is_used_until_it_expires_or_the_membership_changes() {
        let (addresses, recorded) = (Addresses::default(), Arc::new(Mutex::new(at("a"))));
        let membership = recorded.clone();
        addresses.follow(move |id| (id == NODE).then(|| membership.lock().unwrap().clone()));
        addresses.announce(NodeId(9), at("b"));
        assert_eq!(addresses.current(NodeId(9)), None);

        addresses.announce(NODE, at("b"));
        assert_eq!(addresses.current(NODE), Some(at("b")));
        tokio::time::advance(ANNOUNCED_FOR).await;
        assert_eq!(addresses.current(NODE), Some(at("a")));

        addresses.announce(NODE, at("b"));
        for host in ["c", "a"] {
            *recorded.lock().unwrap() = at(host);
            assert_eq!(addresses.current(NODE), Some(at(host)));
        }
    }
}
