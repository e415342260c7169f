//! The members' port of a container in a shared network. It leads the other members to all of its TCP ports.
//!
//! Like an unpublished port it accepts only the hosts of the cluster. The `challenge` then tells their network guards
//! from their jobs, and names the port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Direction, Owner, accept, connect_as, is_of_cluster, relay, reset_on_close};
use crate::network::server::Network;
use crate::network::session::Peer;

mod challenge;

const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Further callers wait in the queue of the listener.
const HANDSHAKES_MAX: usize = 256;

/// A member's request for a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Call {
    /// A shared network of both containers.
    pub(super) network: String,
    /// The called container, as `DEPLOYMENT/APPLICATION/SLOT`.
    pub(super) target: String,
    /// The number in that container.
    pub(super) port: u16,
}

/// Makes a connection to a members' port lead to the called container. Every failure looks like a closed port.
pub(super) async fn call(stream: &mut TcpStream, key: &[u8], call: &Call) -> io::Result<()> {
    let handshake = async {
        stream.set_nodelay(true)?;
        challenge::ask(stream, key, call).await
    };
    match timeout(HANDSHAKE_MAX, handshake).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(io::ErrorKind::ConnectionRefused.into()),
    }
}

/// Relays the members that call a container.
pub(crate) async fn serve_members(network: Arc<Network>, peer: Arc<Peer>, listener: TcpListener) {
    let mut handshakes = JoinSet::new();
    loop {
        while handshakes.try_join_next().is_some() {}
        if handshakes.len() >= HANDSHAKES_MAX {
            handshakes.join_next().await;
        }
        let (client, from) = accept(&listener).await;
        reset_on_close(&client, true);
        if is_of_cluster(&network, &client, from) {
            let admitted = admit(network.clone(), peer.clone(), client, from);
            handshakes.spawn(timeout(HANDSHAKE_MAX, admitted));
        } else {
            peer.note("members", || {
                let client = from.ip();
                format!("rejected {client}, which is no host of the cluster: shared networks are for members only")
            });
        }
    }
}

/// Starts the relay for one caller, or else resets its connection.
async fn admit(
    network: Arc<Network>,
    peer: Arc<Peer>,
    mut client: TcpStream,
    from: SocketAddr,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (key, target) = (network.site.key(), format!("{}/{}", peer.deployment, peer.id));
    let Some((call, proof)) = challenge::hear(&mut client, &key.key, target).await? else {
        peer.note("challenge", || {
            let client = from.ip();
            format!(
                "rejected a call from {client}: it is for another container, or lacks the cluster's key"
            )
        });
        return Ok(());
    };
    if !peer.shared.contains(&call.network)
        || peer.is_closed(&network)
        || !is_serving(&network, &peer)
    {
        return Ok(());
    }
    let Some(owner) = Owner::new(peer.clone(), Direction::Inward) else { return Ok(()) };
    let to = SocketAddr::from((peer.address, call.port));
    let server = connect_as(network.clone(), network.appearance(&peer, from), to).await?;
    reset_on_close(&server, true);
    challenge::confirm(&mut client, proof).await?;
    tokio::spawn(relay(network, owner, client, async { Ok(server) }));
    Ok(())
}

/// Whether this host's table leads members to the container. That of the caller may be older.
fn is_serving(network: &Network, peer: &Peer) -> bool {
    let Some((application, slot)) = peer.id.split_once('/') else { return false };
    let (table, host) = (network.site.table(), network.site.host());
    let key = format!("{}/{application}", peer.deployment);
    let copies = table.serving_members(&key);
    copies.iter().any(|copy| copy.slot == slot && Some(&copy.host) == host.as_ref())
}
