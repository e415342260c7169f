//! Notes where the agent's connections to control lead, so that the host's address needs no lookup of a name.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use outbound::ControlNetwork;
use tokio::net::TcpStream;

/// The other end of the last connection: a control node, a balancer or a proxy.
#[derive(Clone, Debug)]
pub(crate) struct LastPeer {
    peer: Arc<Mutex<Option<IpAddr>>>,
    /// Without this file, the host would have another address after each start until it has connected.
    path: Arc<PathBuf>,
}

impl LastPeer {
    pub(crate) fn new(data: &Path) -> Self {
        let path = data.join("last-peer");
        let peer = std::fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        Self { peer: Arc::new(Mutex::new(peer)), path: Arc::new(path) }
    }

    /// The agent's network, whose connections are noted here.
    pub(crate) fn network(&self) -> ControlNetwork {
        let own = self.clone();
        ControlNetwork::for_agent().noting(move |stream| own.note(stream))
    }

    pub(crate) fn peer(&self) -> Option<IpAddr> {
        *storage::lock(&self.peer)
    }

    /// Keeps the first of the peers with one route, so that nodes that take turns cause no writes.
    fn note(&self, stream: &TcpStream) {
        let (Ok(own), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else { return };
        if self.peer().and_then(super::addresses::source) != Some(own.ip()) {
            *storage::lock(&self.peer) = Some(peer.ip());
            drop(std::fs::write(&*self.path, peer.ip().to_string()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::network::{Network, plain};

    #[tokio::test]
    async fn peer_behind_a_name_is_known_after_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let start = || LastPeer::new(data.path());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(start().peer(), None);
        let (network, addr) = (start().network(), format!("localhost:{}", address.port()));
        assert!(network.connect(addr, Arc::new(plain), Default::default()).await.is_ok());
        assert_eq!(start().peer(), Some(address.ip()));
    }
}
