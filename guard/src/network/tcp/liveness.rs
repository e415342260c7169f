//! Lets a container notice that the peer of an open connection has died.
//!
//! The relay's kernel acknowledges the container's data and keepalive probes whether the peer lives or not. So the outer
//! socket sends probes as early as the container does, and the inner socket is silent while the peer leaves data
//! unanswered. `TCP_USER_TIMEOUT` is of no use here: it would also end the connection to a printer without paper.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::network::netlink::TcpState;
use crate::network::raw;
use crate::network::server::inside;
use crate::network::session::Peer;

/// A silent peer is asked after this time at the latest, and given up after so many questions. The kernel does not
/// tell the program's count and interval, so these are generous: a short break of the link must not end the connection.
pub(super) const IDLE_SECONDS_MAX: u32 = 300;
const PROBES: u32 = 9;
const PROBE_INTERVAL_SECONDS_MAX: u32 = 20;
/// Pauses before the looks at the container's socket. Programs set keepalive at the start, but traffic can hide its timer.
const LOOKS_AFTER: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(9)];
/// The interval of looks at the outer socket, while it has data to deliver.
const DELIVERY_INTERVAL: Duration = Duration::from_secs(1);
/// A peer is silent after so many retransmissions in a row. Their pauses grow with the link's delay.
const UNANSWERED_MIN: u8 = 3;

pub(super) fn keep_alive(stream: &TcpStream, idle_seconds: u32) -> io::Result<()> {
    let interval = idle_seconds.min(PROBE_INTERVAL_SECONDS_MAX);
    setsockopt(stream, sockopt::TcpKeepIdle, &idle_seconds)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &interval)?;
    setsockopt(stream, sockopt::TcpKeepCount, &PROBES)?;
    Ok(setsockopt(stream, sockopt::KeepAlive, &true)?)
}

/// Returns when the connection has to be reset. `has_sent` tells of new data in the outer socket.
pub(super) async fn watch(
    peer: &Peer,
    (inner, outer): (&TcpStream, &TcpStream),
    has_sent: &Notify,
) {
    let keepalive = async {
        // The default time stays.
        drop(copy_keepalive(peer, inner, outer).await);
        std::future::pending().await
    };
    tokio::select! {
        () = keepalive => {}
        () = pass_on_silence(inner, outer, has_sent) => {}
    }
}

async fn copy_keepalive(peer: &Peer, inner: &TcpStream, outer: &TcpStream) -> io::Result<()> {
    let began = Instant::now();
    for pause in LOOKS_AFTER {
        sleep(pause).await;
        let (own, remote) = (inner.peer_addr()?, inner.local_addr()?);
        let state = inside(&peer.namespace, move || Ok(TcpState::of(own, remote))).await??;
        if let Some(left) = state.keepalive_in {
            // The timer was started with the connection or later, so this is never much too short.
            let idle_seconds = (began.elapsed() + left).as_secs_f32().round() as u32;
            return keep_alive(outer, idle_seconds.clamp(1, IDLE_SECONDS_MAX));
        }
    }
    Ok(())
}

/// Returns if the host has lost the address of the outer socket.
async fn pass_on_silence(inner: &TcpStream, outer: &TcpStream, has_sent: &Notify) {
    loop {
        has_sent.notified().await;
        let mut muted = None;
        loop {
            sleep(DELIVERY_INTERVAL).await;
            if !has_undelivered_data(outer) {
                break;
            }
            let (Ok(own), Ok(remote)) = (outer.local_addr(), outer.peer_addr()) else { break };
            let Ok(TcpState { unanswered, .. }) = TcpState::of(own, remote) else { break };
            if unanswered < UNANSWERED_MIN {
                muted = None;
            } else if has_moved(own, remote) {
                return;
            } else if muted.is_none() {
                muted = raw::mute(inner).ok().map(|()| Muted(inner));
            }
        }
    }
}

/// Much cheaper than [`TcpState`], and the only question for most connections.
#[expect(unsafe_code, reason = "no library has this ioctl")]
fn has_undelivered_data(stream: &TcpStream) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the call writes one `int`.
    unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    bytes > 0
}

/// Whether the host has lost an address, and reaches the peer from another. Without any, it may get the same again.
fn has_moved(mut own: SocketAddr, remote: SocketAddr) -> bool {
    own.set_port(0);
    let is_lost =
        UdpSocket::bind(own).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable);
    let any = if own.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    is_lost && UdpSocket::bind(any).and_then(|socket| socket.connect(remote)).is_ok()
}

struct Muted<'a>(&'a TcpStream);

impl Drop for Muted<'_> {
    fn drop(&mut self) {
        // Fails only without a filter.
        drop(SockRef::from(self.0).detach_filter());
    }
}
