//! Relays TCP connections between the host's network and a private one.
//!
//! Small messages are copied, which takes the fewest system calls. `splice` moves bulk data through a pipe without copying
//! it. A connection has a buffer or a pipe only while data is in it, so an idle one costs two sockets. The end of each
//! direction is passed on by itself, and so is a reset.

use std::io::{self, PipeReader, PipeWriter};
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::pin::pin;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::Protocol;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::sys::socket::{MsgFlags, Shutdown, recv, send, setsockopt, shutdown, sockopt};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{sleep, timeout};

use self::woken::when_woken;
use super::ports::{HostPort, transparent};
use super::server::{Network, RETRY, choose_source, inside};
use super::session::Peer;

mod listening;
mod liveness;
mod loopback;
mod members;
mod outwards;
#[cfg(test)]
mod tests;
mod woken;

pub(super) use loopback::SharedLoopback;
pub(super) use members::serve_members;
pub(super) use outwards::relay_outwards;

/// The size of a pipe: the most that an ordinary user may ask for.
const PIPE_BYTES: i32 = 1 << 20;
const SPARE_PIPES_MAX: usize = 8;
/// After a read of this size, the next one goes through a pipe.
const BULK_BYTES: usize = 16 << 10;
/// The most that is copied at once. A smaller limit would split messages that arrive in one packet.
const COPY_BYTES: usize = 64 << 10;
/// After moving this much at once, a connection lets the others run.
const TURN_BYTES: usize = 64 << 10;
const CONNECT_MAX: Duration = Duration::from_secs(60);
/// Time to deliver the data that came before a reset.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// Whether the container is the server or the client of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Inward,
    Outward,
}

/// A connection's share of its container's bound.
struct Owner {
    peer: Arc<Peer>,
    direction: Direction,
    _permit: OwnedSemaphorePermit,
}

impl Owner {
    fn new(peer: Arc<Peer>, direction: Direction) -> Option<Self> {
        let traffic = if direction == Direction::Inward { &peer.inward } else { &peer.outward };
        let permit = traffic.connections.clone().try_acquire_owned().ok()?;
        Some(Self { peer, direction, _permit: permit })
    }
}

pub(super) fn listener(socket: OwnedFd) -> io::Result<TcpListener> {
    TcpListener::from_std(socket.into())
}

pub(super) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// Connects a socket that does not block.
pub(super) async fn connect(socket: OwnedFd, to: SocketAddr) -> io::Result<TcpStream> {
    choose_source(&socket, to)?;
    timeout(CONNECT_MAX, TcpSocket::from_std_stream(socket.into()).connect(to)).await?
}

/// Relays the clients of a published port to a port of a container.
pub(super) async fn relay_inwards(
    network: Arc<Network>,
    peer: Arc<Peer>,
    listener: TcpListener,
    port: HostPort,
) {
    let to = SocketAddr::from((peer.address, port.target));
    loop {
        let (client, from) = accept(&listener).await;
        reset_on_close(&client, true);
        if peer.is_closed(&network) {
            continue;
        }
        if port.cluster_only && !is_of_cluster(&network, &client, from) {
            peer.note("unpublished", || {
                let (client, target) = (from.ip(), port.target);
                format!("rejected {client}, which is no host of the cluster: port {target} is not published")
            });
            continue;
        }
        let Some(owner) = Owner::new(peer.clone(), Direction::Inward) else { continue };
        if peer.shares_loopback && from.ip().is_loopback() {
            let server = loopback::connect_to(peer.clone(), Direction::Inward, port.target);
            tokio::spawn(relay(network.clone(), owner, client, server));
        } else {
            let server = connect_as(network.clone(), network.appearance(&peer, from), to);
            tokio::spawn(relay(network.clone(), owner, client, server));
        }
    }
}

/// Whether a client is on this host, or on another one of the cluster.
fn is_of_cluster(network: &Network, client: &TcpStream, from: SocketAddr) -> bool {
    // A program of this host connects from the address that it connects to.
    let is_local = client.local_addr().is_ok_and(|local| local.ip() == from.ip());
    from.ip().is_loopback() || is_local || network.is_of_cluster(from.ip())
}

/// Connects to a container from an address, and from another port if that one is in use.
async fn connect_as(
    network: Arc<Network>,
    from: SocketAddrV4,
    to: SocketAddr,
) -> io::Result<TcpStream> {
    use io::ErrorKind::{AddrInUse, AddrNotAvailable};
    let namespace = &network.namespace;
    let attempt = |from| async move {
        connect(inside(namespace, move || transparent(from, Protocol::Tcp)).await?, to).await
    };
    match attempt(from).await {
        Err(error) if matches!(error.kind(), AddrInUse | AddrNotAvailable) => {
            attempt(SocketAddrV4::new(*from.ip(), 0)).await
        }
        connected => connected,
    }
}

/// Runs one connection to its end. Every failure reaches both sides as a reset, never as the end of the data. So does
/// the death of this process. The client has [`reset_on_close`] already.
async fn relay(
    network: Arc<Network>,
    owner: Owner,
    client: TcpStream,
    server: impl Future<Output = io::Result<TcpStream>>,
) {
    let relayed = async {
        let Ok(server) = server.await else { return };
        reset_on_close(&server, true);
        let is_inward = owner.direction == Direction::Inward;
        let (inner, outer) = if is_inward { (&server, &client) } else { (&client, &server) };
        let is_complete = exchange((&network.buffers, &owner.peer), inner, outer).await.is_ok();
        reset_on_close(&client, !is_complete);
        reset_on_close(&server, !is_complete);
    };
    let mut is_gone = owner.peer.is_gone.subscribe();
    let gone = pin!(async { drop(is_gone.wait_for(|is_gone| *is_gone).await) });
    tokio::select! {
        () = relayed => {}
        () = when_woken(gone) => {}
    }
}

fn reset_on_close(stream: &TcpStream, resets: bool) {
    // Fails only for a descriptor that is no socket.
    let _ =
        setsockopt(stream, sockopt::Linger, &libc::linger { l_onoff: resets.into(), l_linger: 0 });
}

/// `inner` is connected to the container, and `outer` to its peer.
async fn exchange(
    shared: (&Buffers, &Peer),
    inner: &TcpStream,
    outer: &TcpStream,
) -> io::Result<()> {
    for stream in [inner, outer] {
        // The sender has chosen its packets, and a second delay would add to its own.
        stream.set_nodelay(true)?;
        setsockopt(stream, sockopt::OobInline, &true)?;
        liveness::keep_alive(stream, liveness::IDLE_SECONDS_MAX)?;
    }
    let (is_broken, has_sent) = (AtomicBool::new(false), Notify::new());
    let both = async {
        let outwards = pump(shared, (inner, outer), &is_broken, Some(&has_sent));
        tokio::try_join!(outwards, pump(shared, (outer, inner), &is_broken, None)).map(drop)
    };
    // A socket that has sent its end is no longer read, so its failure would go unnoticed.
    let failed = pin!(async {
        tokio::select! {
            _ = inner.ready(Interest::ERROR) => {}
            _ = outer.ready(Interest::ERROR) => {}
            () = liveness::watch(shared.1, (inner, outer), &has_sent) => {}
        }
        sleep(LAST_WORDS).await;
    });
    tokio::select! {
        ended = both => ended,
        () = when_woken(failed) => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

/// Moves the data of one direction, and then its end.
async fn pump(
    (buffers, peer): (&Buffers, &Peer),
    (from, to): (&TcpStream, &TcpStream),
    is_broken: &AtomicBool,
    has_sent: Option<&Notify>,
) -> io::Result<()> {
    let mut is_bulk = false;
    while let (data, bytes @ 1..) =
        from.async_io(Interest::READABLE, || buffers.fill(from, is_bulk)).await?
    {
        let mut left = bytes;
        while left > 0 {
            match to.async_io(Interest::WRITABLE, || data.send_last(left, to)).await {
                Ok(moved) => left -= moved,
                Err(error) => {
                    // The other direction may still have an answer that explains the reset.
                    is_broken.store(true, Ordering::Relaxed);
                    sleep(LAST_WORDS).await;
                    return Err(error);
                }
            }
            peer.has_moved.store(true, Ordering::Relaxed);
            has_sent.inspect(|sent| sent.notify_one());
        }
        if let Data::Piped(pipe) = data {
            buffers.give_back(pipe);
        }
        is_bulk = bytes >= BULK_BYTES;
        if bytes >= TURN_BYTES {
            tokio::task::yield_now().await;
        }
    }
    // A socket reports a reset once. After the other direction has got that error, it looks like an orderly end.
    if is_broken.load(Ordering::Relaxed) {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    // Fails after a reset, which the other direction or `exchange` notices.
    let _ = shutdown(to.as_raw_fd(), Shutdown::Write);
    has_sent.inspect(|sent| sent.notify_one());
    Ok(())
}

struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

/// Data on its way from one socket to the other.
enum Data {
    Copied(Vec<u8>),
    Piped(Pipe),
}

impl Data {
    /// Sends some of the bytes that are left. Returns their number.
    fn send_last(&self, left: usize, to: &TcpStream) -> io::Result<usize> {
        match self {
            Self::Copied(all) => {
                Ok(send(to.as_raw_fd(), &all[all.len() - left..], MsgFlags::MSG_DONTWAIT)?)
            }
            Self::Piped(pipe) => splice(&pipe.reader, to, left),
        }
    }
}

/// The empty pipes and the buffer for reads, which all connections share.
#[derive(Default)]
pub(super) struct Buffers {
    pipes: Mutex<Vec<Pipe>>,
    read: Mutex<Vec<u8>>,
}

impl Buffers {
    /// The data that a socket has, and their size, which is 0 at its end.
    fn fill(&self, from: &TcpStream, is_bulk: bool) -> io::Result<(Data, usize)> {
        if is_bulk {
            let spare = storage::lock(&self.pipes).pop();
            let pipe = spare.map_or_else(Self::create, Ok)?;
            match splice(from, &pipe.writer, PIPE_BYTES as usize) {
                Ok(bytes @ 1..) => return Ok((Data::Piped(pipe), bytes)),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                // `splice` stops before a byte of urgent data as if nothing followed. `recv` passes it.
                _ => self.give_back(pipe),
            }
        }
        let mut buffer = storage::lock(&self.read);
        buffer.resize(COPY_BYTES, 0);
        // This too stops before urgent data, so a short read does not show that the socket is empty.
        let bytes = recv(from.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT)?;
        Ok((Data::Copied(buffer[..bytes].to_vec()), bytes))
    }

    fn create() -> io::Result<Pipe> {
        let (reader, writer) = io::pipe()?;
        // A user who has too many large pipes gets a small one, which is only slower.
        let _ = fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
        Ok(Pipe { reader, writer })
    }

    fn give_back(&self, pipe: Pipe) {
        let mut spare = storage::lock(&self.pipes);
        if spare.len() < SPARE_PIPES_MAX {
            spare.push(pipe);
        }
    }
}

#[expect(unsafe_code, reason = "the standard library has no splice that does not block")]
fn splice(from: impl AsFd, to: impl AsFd, bytes_max: usize) -> io::Result<usize> {
    let (from, to) = (from.as_fd().as_raw_fd(), to.as_fd().as_raw_fd());
    let flags = libc::SPLICE_F_MOVE | libc::SPLICE_F_NONBLOCK;
    // SAFETY: both descriptors are open during the call, and without offsets it uses no memory of this process.
    let moved =
        unsafe { libc::splice(from, ptr::null_mut(), to, ptr::null_mut(), bytes_max, flags) };
    usize::try_from(moved).map_err(|_| io::Error::last_os_error())
}
