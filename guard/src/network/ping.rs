//! Relays echo requests outwards. Each has a socket of the host for itself, so none outlives an address of the host.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::Protocol;
use nix::sys::socket::{SockProtocol, SockType, setsockopt, sockopt};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::packet::{ECHO_REPLY, ECHO_REQUEST, IcmpError, Packet, QUOTED_BYTES};
use super::raw::{self, RawSockets};
use super::server::Network;
use super::session::Peer;
use super::udp;

/// As long as `ping` waits.
const REPLY_MAX: Duration = Duration::from_secs(10);
/// The size of requests that count as one against a container's bound.
const REQUEST_BYTES: usize = 2 << 10;
pub(super) const NOT_PERMITTED: &str = "ping does not leave private networks: \
    net.ipv4.ping_group_range lacks the agent's group, and the agent lacks the capability NET_RAW";

/// A socket of the host, and whether it is raw. Many hosts give ping sockets to nobody, not even to root.
pub(super) fn open() -> io::Result<(std::net::UdpSocket, bool)> {
    let open = |kind| raw::open(kind, SockProtocol::Icmp);
    let plain = open(SockType::Datagram).map(|socket| (socket.into(), false));
    Ok(plain.or_else(|_| open(SockType::Raw).map(|socket| (socket.into(), true)))?)
}

pub(super) async fn relay_outwards(network: Arc<Network>, raw: Arc<RawSockets>) {
    loop {
        let Some(request) = Packet::parse(udp::next(&raw.icmp).await.0) else { continue };
        if request.payload()[..2] != [ECHO_REQUEST, 0] {
            continue;
        }
        let (from, to) = request.ends();
        if storage::lock(&network.book).is_gateway(*to.ip()) {
            raw.echo(&request, &request.payload()[6..]);
            continue;
        }
        let sender = storage::lock(&network.peers).get(from.ip()).cloned();
        if let Some(peer) = sender
            && let Some(key) = network.application_at(&peer, *to.ip())
        {
            if network.is_serving(&peer, &key) {
                raw.echo(&request, &request.payload()[6..]);
            } else {
                network.report(&request, Some(IcmpError::HOST_UNREACHABLE), None);
            }
            continue;
        }
        // Only the ways to a stand-in depend on the protocol.
        let peer = match network.way_out(from, to, Protocol::Udp) {
            Ok((peer, _)) => peer,
            Err(error) => {
                network.report(&request, error, None);
                continue;
            }
        };
        let weight = request.payload().len().div_ceil(REQUEST_BYTES) as u32;
        let Ok(permit) = peer.pings.clone().try_acquire_many_owned(weight) else { continue };
        let (network, raw) = (network.clone(), raw.clone());
        tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(REPLY_MAX, relay(&network, &raw, &peer, &request)).await
            {
                network.report(&request, IcmpError::of(&error), None);
            }
            drop(permit);
        });
    }
}

async fn relay(
    network: &Network,
    raw: &RawSockets,
    peer: &Peer,
    request: &Packet,
) -> io::Result<()> {
    let (socket, is_raw) = open().inspect_err(|error| {
        if error.kind() == io::ErrorKind::PermissionDenied {
            peer.note("ping", || NOT_PERMITTED.to_owned());
        }
    })?;
    let sent = request.payload();
    setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?;
    // So `mtr` and `traceroute -I` find the routers.
    socket.set_ttl(request.time_to_live().into())?;
    socket.connect(SocketAddr::from((*request.ends().1.ip(), 0)))?;
    socket.send(sent)?;
    let socket = UdpSocket::from_std(socket)?;
    // A ping socket chooses an identifier of its own, and gets only what has it. A raw one gets all from this address.
    let compared = if is_raw { 4 } else { 6 };
    loop {
        match udp::next_or_bounce(&socket).await {
            Ok((bytes, _)) => {
                let packet = is_raw.then(|| Packet::parse(bytes.clone())).flatten();
                let reply = packet.as_ref().map_or(&bytes[..], Packet::payload);
                // Some hosts shorten the data.
                if reply.len() >= QUOTED_BYTES
                    && reply[0] == ECHO_REPLY
                    && sent[compared..].starts_with(&reply[compared..])
                {
                    raw.echo(request, &reply[6..]);
                    return Ok(());
                }
            }
            Err(bounce) if bounce.quoted[compared..] == sent[compared..QUOTED_BYTES] => {
                network.report(request, Some(bounce.error), bounce.router);
                return Ok(());
            }
            Err(_) => {}
        }
    }
}
