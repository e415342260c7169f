//! Carries the connections of `git` to the server: a port on loopback, which is the proxy for HTTPS and the host for SSH.
//!
//! So only addresses that the egress filter has judged are dialled, also by a `git` before 2.37, which cannot be told an
//! address. The relay counts the bytes that arrive, and a `git` that outlives its node loses its connection. TLS and SSH
//! pass through it unopened.

use super::{FetchError, Reason};
use futures::{StreamExt, stream::FuturesUnordered};
use model::GitServer;
use node_core::{
    blocking::aside,
    config::GitConfig,
    egress::{EgressFilter, LookupError},
};
use outbound::{Kind, ProxiedTcp, ProxyFault, Route};
use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

const CONNECTIONS_MAX: usize = 4;
const REQUEST_BYTES_MAX: usize = 4_096;
const CHUNK_BYTES: usize = 64 << 10;
/// Bytes between two checks of the disk. A smaller commit needs none, so a correction arrives on a nearly full disk too.
const CHECK_EVERY: u64 = 1 << 20;

pub(super) struct Relay {
    listener: TcpListener,
    port: u16,
    route: Route,
    is_ssh: bool,
}

/// Counts the bytes of all connections of one `git`.
struct Meter<'a> {
    limits: &'a GitConfig,
    /// The folder in which `git` stores them.
    folder: &'a Path,
    received: AtomicU64,
}

impl Meter<'_> {
    /// Many fetches share the disk of the log, so the limit of each does not protect it.
    async fn add(&self, size: u64) -> Result<(), FetchError> {
        let (bytes_max, free_min) = (self.limits.fetch_bytes_max, self.limits.free_bytes_min);
        let before = self.received.fetch_add(size, Ordering::Relaxed);
        if before + size > bytes_max {
            return Err(Reason::TooLarge.error(
                format!("the server sends more than {bytes_max} bytes"),
                "move large files to another repository, or raise git.fetch_bytes_max on the control nodes",
            ));
        }
        if before / CHECK_EVERY == (before + size) / CHECK_EVERY {
            return Ok(());
        }
        let folder = self.folder.to_owned();
        match aside(move || rustix::fs::statvfs(folder.as_path())).await {
            Ok(Ok(disk)) if disk.f_bavail.saturating_mul(disk.f_frsize) < free_min => {
                Err(Reason::Failed.error(
                    format!("the control node's disk has less than {free_min} bytes free"),
                    "free some space, or lower git.free_bytes_min on the control nodes",
                ))
            }
            _ => Ok(()),
        }
    }
}

fn no_port(error: io::Error) -> FetchError {
    FetchError::local(format!("the control node cannot listen on loopback: {error}"))
}

impl Relay {
    pub(super) async fn open(
        filter: &EgressFilter,
        server: &GitServer,
    ) -> Result<Self, FetchError> {
        let (host, port) = (server.host.trim_matches(['[', ']']), server.port);
        let proxied = ProxiedTcp::from_env().route_by_proxy("https", host, port);
        let proxied = proxied.filter(|_| !server.ssh);
        // A proxy looks up names itself. `Url` also knows the unusual forms of an address, such as `0x7f.1`.
        let parsed = reqwest::Url::parse(&format!("https://{host}")).ok();
        let is_name =
            host.parse::<IpAddr>().is_err() && parsed.is_some_and(|url| url.domain().is_some());
        let mut addresses = Vec::new();
        if !(proxied.is_some() && is_name) {
            addresses = filter.lookup(host, port).await.map_err(|error| match error {
                LookupError::Refused(refusal) => FetchError::refused(refusal),
                LookupError::Failed(_) => FetchError::name_unknown(),
            })?;
        }
        let route = proxied.unwrap_or_else(|| Route::direct(addresses));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(no_port)?;
        let port = listener.local_addr().map_err(no_port)?.port();
        Ok(Self { listener, port, route, is_ssh: server.ssh })
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Relays until the server cannot be reached, or has sent too much for the limits or for the disk of `folder`.
    pub(super) async fn serve(&self, limits: &GitConfig, folder: &Path) -> FetchError {
        let meter = Meter { limits, folder, received: AtomicU64::new(0) };
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(ended) = open.next() => {
                    if let Err(error) = ended {
                        return error;
                    }
                }
                accepted = self.listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                    Ok((git, _)) => open.push(self.carry(git, &meter)),
                    Err(error) => return no_port(error),
                },
            }
        }
    }

    /// A connection that breaks is not an error here: `git` notices that, and may open another.
    async fn carry(&self, mut git: TcpStream, meter: &Meter<'_>) -> Result<(), FetchError> {
        if !self.is_ssh && accept_tunnel(&mut git).await.is_err() {
            return Ok(());
        }
        // The fetch has its own deadline.
        let mut server = self.route.dial_within(Duration::MAX).await.map_err(not_connected)?;
        let _speed = (git.set_nodelay(true), server.set_nodelay(true));
        let ((mut from_git, mut to_git), (mut from_server, mut to_server)) =
            (git.split(), server.split());
        let up = async {
            let _sent = tokio::io::copy(&mut from_git, &mut to_server).await;
            let _closed = to_server.shutdown().await;
            Ok::<(), FetchError>(())
        };
        let down = async {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let Ok(size @ 1..) = from_server.read(&mut chunk).await {
                meter.add(size as u64).await?;
                if to_git.write_all(&chunk[..size]).await.is_err() {
                    break;
                }
            }
            let _closed = to_git.shutdown().await;
            Ok::<(), FetchError>(())
        };
        tokio::try_join!(up, down).map(drop)
    }
}

fn not_connected(error: outbound::Error) -> FetchError {
    FetchError::unreachable(match error.kind {
        Kind::Proxy(fault) => {
            let fault = format!("on the control node, {fault}");
            return Reason::Unreachable.error(fault, ProxyFault::REMEDY);
        }
        Kind::Connection(io::ErrorKind::ConnectionRefused) => "the server refuses the connection",
        _ => "no connection to the server could be made",
    })
}

/// Answers a request `CONNECT`. The host that it names is ignored.
async fn accept_tunnel(git: &mut TcpStream) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        if request.len() == REQUEST_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        request.push(git.read_u8().await?);
    }
    git.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await
}
