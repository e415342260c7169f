//! Relays TCP connections between the host's network and a private one.
//!
//! `splice` moves the data through a pipe without copying it. A connection has a pipe only while data is in it, so an
//! idle one costs two sockets. The end of each direction is passed on by itself, and so is a reset.

use std::io::{self, PipeReader, PipeWriter, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::Protocol;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::sys::socket::{MsgFlags, Shutdown, recv, setsockopt, shutdown, sockopt};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use super::ports::new_socket;
use super::server::{Network, RETRY, choose_source, inside};
use super::session::Peer;

/// The size of a pipe: the most that an ordinary user may ask for.
const PIPE_BYTES: i32 = 1 << 20;
const SPARE_PIPES_MAX: usize = 8;
/// After moving this much at once, a connection lets the others run.
const TURN_BYTES: usize = 64 << 10;
const CONNECT_MAX: Duration = Duration::from_secs(60);
/// Time to deliver the data that came before a reset.
const LAST_WORDS: Duration = Duration::from_millis(500);
/// A silent peer is asked after this time, and given up after so many further questions at this interval.
const KEEPALIVE_SECONDS: u32 = 300;
const KEEPALIVE_PROBES: u32 = 6;
const KEEPALIVE_INTERVAL_SECONDS: u32 = 20;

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

/// Connects a socket from [`new_socket`].
pub(super) async fn connect(socket: OwnedFd, to: SocketAddr) -> io::Result<TcpStream> {
    choose_source(&socket, to)?;
    timeout(CONNECT_MAX, TcpSocket::from_std_stream(socket.into()).connect(to)).await?
}

/// Relays the clients of a published port to a port of a container.
pub(super) async fn relay_inwards(
    network: Arc<Network>,
    peer: Arc<Peer>,
    listener: TcpListener,
    target: u16,
) {
    let address = IpAddr::from(peer.address);
    loop {
        let (client, _) = accept(&listener).await;
        let Ok(permit) = peer.inward.connections.clone().try_acquire_owned() else {
            reset_on_close(&client, true);
            continue;
        };
        let namespace = network.namespace.clone();
        let server = async move {
            let socket = inside(&namespace, move || new_socket(address, Protocol::Tcp)).await?;
            connect(socket, SocketAddr::new(address, target)).await
        };
        tokio::spawn(relay(network.clone(), (peer.clone(), permit), client, server));
    }
}

/// Relays the connections that containers make to addresses outside their network.
pub(super) async fn relay_outwards(network: Arc<Network>, listener: TcpListener) {
    loop {
        let (client, from) = accept(&listener).await;
        // The socket is transparent, so its own address is the one that the container asked for.
        let way = client.local_addr().ok().and_then(|to| network.way_out(from, to));
        let way = way.and_then(|(peer, targets)| {
            let permit = peer.outward.connections.clone().try_acquire_owned().ok()?;
            Some(((peer, permit), targets))
        });
        match way {
            Some((owner, targets)) => {
                tokio::spawn(relay(network.clone(), owner, client, connect_any(targets)));
            }
            None => reset_on_close(&client, true),
        }
    }
}

async fn connect_any(targets: Vec<SocketAddr>) -> io::Result<TcpStream> {
    for target in targets {
        if let Ok(stream) = connect(new_socket(target.ip(), Protocol::Tcp)?, target).await {
            return Ok(stream);
        }
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Runs one connection to its end. Every failure reaches both sides as a reset, never as the end of the data. So does
/// the death of this process.
async fn relay(
    network: Arc<Network>,
    (peer, _permit): (Arc<Peer>, OwnedSemaphorePermit),
    client: TcpStream,
    server: impl Future<Output = io::Result<TcpStream>>,
) {
    let relayed = async {
        reset_on_close(&client, true);
        let Ok(server) = server.await else { return };
        reset_on_close(&server, true);
        let is_complete = exchange((&network.pipes, &peer), &client, &server).await.is_ok();
        reset_on_close(&client, !is_complete);
        reset_on_close(&server, !is_complete);
    };
    let mut is_gone = peer.is_gone.subscribe();
    tokio::select! {
        () = relayed => {}
        _ = is_gone.wait_for(|is_gone| *is_gone) => {}
    }
}

fn reset_on_close(stream: &TcpStream, resets: bool) {
    // Fails only for a descriptor that is no socket.
    let _ =
        setsockopt(stream, sockopt::Linger, &libc::linger { l_onoff: resets.into(), l_linger: 0 });
}

async fn exchange(
    shared: (&Pipes, &Peer),
    client: &TcpStream,
    server: &TcpStream,
) -> io::Result<()> {
    for stream in [client, server] {
        // The sender has chosen its packets, and a second delay would add to its own.
        stream.set_nodelay(true)?;
        setsockopt(stream, sockopt::OobInline, &true)?;
        setsockopt(stream, sockopt::KeepAlive, &true)?;
        setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
        setsockopt(stream, sockopt::TcpKeepCount, &KEEPALIVE_PROBES)?;
        setsockopt(stream, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL_SECONDS)?;
    }
    let is_broken = AtomicBool::new(false);
    let both = async {
        let there = pump(shared, (client, server), &is_broken);
        tokio::try_join!(there, pump(shared, (server, client), &is_broken)).map(drop)
    };
    // A socket that has sent its end is no longer read, so its failure would go unnoticed.
    let failed = async {
        tokio::select! {
            _ = client.ready(Interest::ERROR) => {}
            _ = server.ready(Interest::ERROR) => {}
        }
        sleep(LAST_WORDS).await;
    };
    tokio::select! {
        ended = both => ended,
        () = failed => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

/// Moves the data of one direction, and then its end.
async fn pump(
    (pipes, peer): (&Pipes, &Peer),
    (from, to): (&TcpStream, &TcpStream),
    is_broken: &AtomicBool,
) -> io::Result<()> {
    while let Some((pipe, bytes)) = from.async_io(Interest::READABLE, || pipes.fill(from)).await? {
        let mut left = bytes;
        while left > 0 {
            match to.async_io(Interest::WRITABLE, || splice(&pipe.reader, to, left)).await {
                Ok(moved) => left -= moved,
                Err(error) => {
                    // The other direction may still have an answer that explains the reset.
                    is_broken.store(true, Ordering::Relaxed);
                    sleep(LAST_WORDS).await;
                    return Err(error);
                }
            }
            peer.has_moved.store(true, Ordering::Relaxed);
        }
        pipes.give_back(pipe);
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
    Ok(())
}

struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

/// Empty pipes that connections share.
#[derive(Default)]
pub(super) struct Pipes(Mutex<Vec<Pipe>>);

impl Pipes {
    /// A pipe with the data that a socket has, and their size; `None` at the end of its data.
    fn fill(&self, from: &TcpStream) -> io::Result<Option<(Pipe, usize)>> {
        let spare = storage::lock(&self.0).pop();
        let mut pipe = spare.map_or_else(Self::create, Ok)?;
        let filled = match splice(from, &pipe.writer, PIPE_BYTES as usize) {
            Ok(bytes @ 1..) => Ok(bytes),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            // `splice` stops before a byte of urgent data as if nothing followed. `recv` passes it.
            _ => {
                let mut buffer = [0; 2 << 10];
                let read = recv(from.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT);
                read.map_err(io::Error::from).and_then(|bytes| pipe.writer.write(&buffer[..bytes]))
            }
        };
        if let Ok(bytes @ 1..) = filled {
            return Ok(Some((pipe, bytes)));
        }
        self.give_back(pipe);
        filled.map(|_| None)
    }

    fn create() -> io::Result<Pipe> {
        let (reader, writer) = io::pipe()?;
        // A user who has too many large pipes gets a small one, which is only slower.
        let _ = fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
        Ok(Pipe { reader, writer })
    }

    fn give_back(&self, pipe: Pipe) {
        let mut spare = storage::lock(&self.0);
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
