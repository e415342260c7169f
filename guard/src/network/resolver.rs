//! The name server of one container. It answers for the names of its network and its site, and forwards other queries unchanged.
//!
//! The host's name servers are read for each query and asked from the host's network, where 127.0.0.53 has its meaning.
//! Those of `dns.servers` are asked from the container's, so they may be the container itself or one of its group.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::Duration;

use model::{Protocol, internal_name};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::dns::{self, Answer, Query};
use super::ports::new_socket;
use super::server::{Network, inside};
use super::session::Peer;
use super::wiring::SocketPair;
use super::{RESOLVER, tcp, udp};

/// Queries of one container that wait for another server, and its connections over TCP.
const QUERIES_MAX: usize = 256;
const CLIENTS_MAX: usize = 64;
const CLIENT_IDLE_MAX: Duration = Duration::from_secs(10);
/// As many servers as the C library asks.
const SERVERS_MAX: usize = 3;
/// The next server is asked too after this time. All three are then asked within the 5 s that clients wait.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(1);
/// Time for an answer after the last server was asked.
const ANSWER_MAX: Duration = Duration::from_secs(4);

#[derive(Clone)]
struct Resolver {
    network: Arc<Network>,
    peer: Arc<Peer>,
}

/// Serves a container's queries at its sockets.
pub(super) fn start(
    network: &Arc<Network>,
    peer: &Arc<Peer>,
    sockets: SocketPair,
    tasks: &mut JoinSet<()>,
) -> io::Result<()> {
    let resolver = Resolver { network: network.clone(), peer: peer.clone() };
    tasks.spawn(resolver.clone().serve_datagrams(Arc::new(udp::socket(sockets.udp)?)));
    tasks.spawn(resolver.serve_streams(tcp::listener(sockets.tcp)?));
    Ok(())
}

impl Resolver {
    async fn serve_datagrams(self, socket: Arc<UdpSocket>) {
        let mut waiting = JoinSet::new();
        loop {
            let (message, ends) = udp::next(&socket).await;
            let Some(query) = Query::parse(&message) else { continue };
            while waiting.try_join_next().is_some() {}
            let socket = socket.clone();
            // A client that misses the response asks again.
            let respond = move |response: &[u8]| drop(socket.try_send_to(response, ends.client));
            let overload = (waiting.len() >= QUERIES_MAX).then_some(Answer::Failure);
            if let Some(answer) = self.own_answer(&query).or(overload) {
                respond(&query.response(&answer, dns::DATAGRAM_BYTES_MAX));
                continue;
            }
            let resolver = self.clone();
            waiting.spawn(async move {
                respond(&resolver.forward(&query, &message, Protocol::Udp).await)
            });
        }
    }

    async fn serve_streams(self, listener: TcpListener) {
        let mut clients = JoinSet::new();
        loop {
            let (stream, _) = tcp::accept(&listener).await;
            while clients.try_join_next().is_some() {}
            if clients.len() < CLIENTS_MAX {
                clients.spawn(self.clone().serve_stream(stream));
            }
        }
    }

    async fn serve_stream(self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let message = timeout(CLIENT_IDLE_MAX, read_message(&mut stream)).await??;
            let query = Query::parse(&message).ok_or(io::ErrorKind::InvalidData)?;
            let response = match self.own_answer(&query) {
                Some(answer) => query.response(&answer, u16::MAX.into()),
                None => self.forward(&query, &message, Protocol::Tcp).await,
            };
            timeout(CLIENT_IDLE_MAX, write_message(&mut stream, &response)).await??;
        }
    }

    /// The answer, unless another server has to give it.
    fn own_answer(&self, query: &Query) -> Option<Answer> {
        let book = self.network.current_book();
        if let Some(ip) = query.reversed_address().filter(|ip| book.covers(*ip)) {
            let is_known = |name: &&str| !book.resolve(name, &self.peer.addresses).is_empty();
            let name = book.name_of(ip).filter(is_known);
            return Some(name.map_or(Answer::Unknown, |name| Answer::Name(name.into())));
        }
        let addresses = book.resolve(query.name(), &self.peer.addresses);
        if !addresses.is_empty() {
            return Some(Answer::Addresses(addresses));
        }
        let application =
            query.reversed_address().and_then(|ip| self.network.application_at(&self.peer, ip));
        if let Some(key) = application {
            let name = internal_name(&key).filter(|_| self.network.is_serving(&self.peer, &key));
            return Some(name.map_or(Answer::Unknown, Answer::Name));
        }
        if let Some(answer) = self.network.resolve_name(&book, &self.peer, query.name()) {
            return Some(answer);
        }
        // Not a failure, which clients would repeat until their timeout.
        (self.peer.is_internal && self.peer.name_servers.is_empty()).then_some(Answer::Unknown)
    }

    /// The servers to ask, each with whether it is asked from the container's network.
    fn servers(&self) -> Vec<(SocketAddr, bool)> {
        let own = self.peer.name_servers.iter().filter_map(|text| server_address(text));
        let own: Vec<_> = own.filter(|server| server.ip() != RESOLVER).collect();
        let all: Vec<_> = if own.is_empty() {
            let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
            servers_in(&text).into_iter().map(|server| (server, false)).collect()
        } else {
            // A private network has no IPv6.
            let is_inside = |server: SocketAddr| server.is_ipv4() || server.ip().is_loopback();
            own.into_iter().map(|server| (server, is_inside(server))).collect()
        };
        let allowed = all.into_iter().filter(|(_, is_inside)| *is_inside || !self.peer.is_internal);
        allowed.take(SERVERS_MAX).collect()
    }

    /// The first useful response of another server. A slow one can still answer after the next was asked.
    async fn forward(&self, query: &Query, message: &[u8], protocol: Protocol) -> Vec<u8> {
        let (mut servers, mut asked) = (self.servers().into_iter(), JoinSet::new());
        loop {
            if let Some(server) = servers.next() {
                asked.spawn(self.clone().ask(server, (query.clone(), message.to_vec()), protocol));
            }
            let is_last = servers.as_slice().is_empty();
            let patience = if is_last { ANSWER_MAX } else { NEXT_SERVER_AFTER };
            match timeout(patience, asked.join_next()).await {
                Ok(Some(Ok(Ok(response)))) if !dns::is_failure(&response) => return response,
                Ok(None) | Err(_) if is_last => break,
                _ => {}
            }
        }
        query.response(&Answer::Failure, dns::DATAGRAM_BYTES_MAX)
    }

    async fn ask(
        self,
        (server, is_inside): (SocketAddr, bool),
        (query, message): (Query, Vec<u8>),
        protocol: Protocol,
    ) -> io::Result<Vec<u8>> {
        let open = move || new_socket(server.ip(), protocol);
        let socket = if is_inside { inside(&self.peer.namespace, open).await? } else { open()? };
        if protocol == Protocol::Tcp {
            let mut stream = tcp::connect(socket, server).await?;
            write_message(&mut stream, &message).await?;
            return read_message(&mut stream).await;
        }
        let socket = udp::connect(socket, server)?;
        socket.send(&message).await?;
        loop {
            // A closed port is an error, so the next server is asked at once.
            let (response, _) = socket
                .async_io(Interest::READABLE | Interest::ERROR, || udp::receive(&socket))
                .await?;
            if query.is_answered_by(&response) {
                return Ok(response);
            }
        }
    }
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

/// The name servers of a `resolv.conf`. Without any, the C library asks the host itself.
fn servers_in(text: &str) -> Vec<SocketAddr> {
    let named = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        server_address(words.next()?)
    });
    let named: Vec<_> = named.collect();
    if named.is_empty() { vec![(Ipv4Addr::LOCALHOST, dns::PORT).into()] } else { named }
}

/// Reads an address, which may name its link as in `fe80::1%eth0`.
fn server_address(text: &str) -> Option<SocketAddr> {
    let Some((address, link)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse::<IpAddr>().ok()?, dns::PORT));
    };
    let index = link.parse().ok().or_else(|| nix::net::if_::if_nametoindex(link).ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, dns::PORT, 0, index).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_of_the_host_are_read_like_the_c_library_does() {
        let servers = |text| servers_in(text).iter().map(SocketAddr::to_string).collect::<Vec<_>>();
        let text = "# nameserver 192.0.2.9\nnameserver\t127.0.0.53 # stub\nnameserver x\nnameserver fe80::1%lo\n";
        assert_eq!(servers(text), ["127.0.0.53:53", "[fe80::1%1]:53"]);
        assert_eq!(servers("search example.test\n"), ["127.0.0.1:53"]);
    }
}
