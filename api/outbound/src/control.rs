//! The ways from agents and the CLI to a control node: directly, through the proxy, or in a tunnel to the web port.
//!
//! A way works only if the caller's mutual TLS succeeds on it, because a proxy that ends TLS accepts every connection.
//! The ways begin one after the other, a slow one continues beside the next, and the first that works is preferred from
//! then on. Each step has its own time limit, so a slow link only takes longer.

mod fault;
mod memory;
mod tunnel;

pub use fault::{DialError, Step};
pub use tunnel::{TUNNEL_PATH, Tunnel};

use crate::{ProxiedTcp, is_loopback, proxy};
use api::network::{
    BoxFuture, ByteStream, Incoming, Network, ServerAddress, Tcp, Wrap, connect_to_any, staggered,
};
use fault::{Fault, within};
use futures::{FutureExt, StreamExt, TryFutureExt, stream::FuturesUnordered};
use memory::{HEAD_START, Memory, STEP_MAX};
use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, sleep_until, timeout},
};

/// Longest lookup. The system waits 5 s for each name server that does not answer.
const LOOKUP_MAX: Duration = Duration::from_secs(35);
/// Time for a lookup and a connection, after which the addresses of the last lookup are tried too.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(250);
/// The first limit of a step for a caller that has to turn to the next server itself.
const STEP_FIRST: Duration = Duration::from_secs(2);

/// A link is fast if TCP connects within this time.
const FAST_LINK: Duration = Duration::from_millis(300);

/// One way to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Path {
    is_proxied: bool,
    /// The port of the tunnel, if the way has one.
    web_port: Option<u16>,
}

/// The network of agents and of the CLI. Its clones share what they have learned.
#[derive(Clone)]
pub struct ControlNetwork {
    proxies: ProxiedTcp,
    is_proxy_first: bool,
    /// Whether connections survive a stall also on a fast link. Others notice a lost node sooner.
    is_patient: bool,
    /// The shortest limit of a step. It grows with the link's delay, and after each timeout.
    step: Duration,
    /// For this long a refused connection fails at once, so that the caller can ask the next node.
    tunnels_after: Duration,
    memory: Arc<Mutex<Memory>>,
    note: Arc<dyn Fn(&TcpStream) + Send + Sync>,
}

impl ControlNetwork {
    /// For an agent, which asks other nodes beside a slow one. It prefers the proxy.
    pub fn for_agent() -> Self {
        Self {
            proxies: ProxiedTcp::from_env(),
            is_proxy_first: true,
            is_patient: true,
            step: STEP_MAX,
            tunnels_after: HEAD_START,
            memory: Arc::default(),
            note: Arc::new(|_| {}),
        }
    }

    /// For a command, which asks one node after the other, and tries again. It prefers a direct connection.
    pub fn for_command() -> Self {
        Self { is_proxy_first: false, is_patient: false, step: STEP_FIRST, ..Self::for_agent() }
    }

    /// This network for a caller that tries only once, and gives each step this time.
    #[must_use]
    pub fn once(self, step: Duration) -> Self {
        Self { step, tunnels_after: Duration::ZERO, ..self }
    }

    /// This network for connections that have to survive a stall.
    #[must_use]
    pub fn patient(&self) -> Self {
        Self { is_patient: true, ..self.clone() }
    }

    /// This network, which shows each new TCP connection to `note`.
    #[must_use]
    pub fn noting(self, note: impl Fn(&TcpStream) + Send + Sync + 'static) -> Self {
        Self { note: Arc::new(note), ..self }
    }

    /// The last time at which a step of a connection to the host of `addr` has ended with an answer.
    pub fn answered_at(&self, addr: &str) -> Option<Instant> {
        lock(&self.memory).answered_at.get(&ServerAddress::host_of(addr)).copied()
    }

    /// The ways to a server, in the order of their attempts.
    fn paths(&self, server: &ServerAddress, preferred: Option<Path>) -> VecDeque<Path> {
        let ports = if server.is_web {
            vec![Some(server.port)]
        } else if is_loopback(&server.host) || ["0.0.0.0", "[::]"].contains(&server.host.as_str()) {
            vec![None]
        } else if server.port == 443 {
            vec![None, Some(443)]
        } else {
            // The port of a reverse proxy, and the default of the web port.
            vec![None, Some(443), Some(server.port.saturating_add(2))]
        };
        let has_proxy = |path: &Path| {
            let addr = format!("{}:{}", server.host, path.web_port.unwrap_or(server.port));
            self.proxies.proxy_for("https", &addr).is_some()
        };
        let order = [self.is_proxy_first, !self.is_proxy_first];
        let all = ports
            .into_iter()
            .flat_map(|web_port| order.map(|is_proxied| Path { is_proxied, web_port }));
        let others =
            all.filter(|path| Some(*path) != preferred && (!path.is_proxied || has_proxy(path)));
        preferred.into_iter().chain(others).collect()
    }

    /// Returns the first connection on which `wrap` succeeds.
    async fn race<T: Send + 'static>(
        self,
        addr: String,
        wrap: Wrap<Box<dyn ByteStream>, T>,
    ) -> io::Result<T> {
        let server = ServerAddress::parse(&addr).map_err(io::Error::other)?;
        let mut plan = lock(&self.memory).plan(&addr, self.step, self.tunnels_after);
        let mut waiting = self.paths(&server, plan.preferred);
        let (mut running, mut faults) = (FuturesUnordered::new(), Vec::<(Path, Fault)>::new());
        let (began, mut begun) = (Instant::now(), Vec::new());
        let mut next_at = began;
        loop {
            let is_guess = |path: &Path| {
                path.web_port.is_some() && !server.is_web && Some(*path) != plan.preferred
            };
            let guesses_from =
                if running.is_empty() { plan.tunnels_from } else { began + plan.tunnels_after };
            let due = waiting
                .front()
                .map(|next| if is_guess(next) { next_at.max(guesses_from) } else { next_at });
            let is_due = due.is_some_and(|due| due <= Instant::now());
            if let Some(path) = waiting.pop_front_if(|_| is_due) {
                let (at, attempt) = (Instant::now(), self.attempt(&server, path, &wrap, plan.step));
                running.push(attempt.map(move |made| (path, at.elapsed(), made)).boxed());
                next_at = at + if begun.is_empty() { plan.lead } else { HEAD_START };
                begun.push(path);
                continue;
            }
            let (path, took, made) = tokio::select! {
                biased;
                ended = running.next() => match ended {
                    Some(ended) => ended,
                    None => break,
                },
                () = sleep_until(due.unwrap_or(next_at)), if due.is_some() => continue,
            };
            let fault = match made {
                Ok(stream) => {
                    lock(&self.memory).note_success(&addr, path, took);
                    return Ok(stream);
                }
                // A control node has answered, and the other ways lead to the same one.
                Err(fault) if fault.step >= Step::Release => {
                    return Err(io::Error::other(fault.alone()));
                }
                Err(fault) => fault,
            };
            next_at = Instant::now();
            // The other ways lead to the same queue, and a tunnel would cost the node a handshake.
            if fault.step == Step::Busy {
                waiting.clear();
            }
            // A reverse proxy or a web port may have the port that the address names.
            let same_port = Path { web_port: Some(server.port), ..path };
            if fault.step == Step::Certificate
                && path.web_port.is_none()
                && !begun.contains(&same_port)
            {
                waiting.retain(|other| *other != same_port);
                waiting.push_front(same_port);
                (plan.tunnels_from, plan.tunnels_after) = (next_at, Duration::ZERO);
            }
            faults.push((path, fault));
        }
        if began.elapsed() >= plan.step {
            lock(&self.memory).note_timeout(&addr);
        }
        Err(io::Error::other(DialError::new(&server, faults)))
    }

    async fn attempt<T>(
        &self,
        server: &ServerAddress,
        path: Path,
        wrap: &Wrap<Box<dyn ByteStream>, T>,
        limit: Duration,
    ) -> Result<T, Fault> {
        let (host, port) = (server.host.as_str(), path.web_port.unwrap_or(server.port));
        let (addr, began) = (format!("{host}:{port}"), Instant::now());
        let tcp = match self.proxies.proxy_for("https", &addr).filter(|_| path.is_proxied) {
            // That takes two round trips, and the proxy's own connection.
            Some(by) => proxy::tunnel(&by, &addr, STEP_MAX.min(limit * 2))
                .await
                .map_err(|error| Step::Proxy.because(error))?,
            None => self.connect_directly(host, port, limit).await?,
        };
        let is_patient = self.is_patient || began.elapsed() > FAST_LINK;
        let options = if is_patient { Tcp::default().patient() } else { Tcp::default() };
        let tcp = options.configure(tcp).map_err(|error| Step::Connection.because(error))?;
        (self.note)(&tcp);
        // The first answer shows how slow the link is.
        let limit = limit.max(STEP_MAX.min(began.elapsed() * 4));
        let answered = || lock(&self.memory).answered_at.insert(host.to_owned(), Instant::now());
        answered();
        let io: Box<dyn ByteStream> = match path.web_port {
            Some(_) => Box::new(Box::pin(tunnel::open(tcp, (host, port), limit)).await?),
            None => Box::new(tcp),
        };
        answered();
        let wrapped = within(limit, wrap(io)).await?;
        answered();
        wrapped.map_err(|error| Fault::of_handshake(&error))
    }

    /// Connects to the addresses of a name. A slow or dead name server delays only the first connection.
    async fn connect_directly(
        &self,
        host: &str,
        port: u16,
        limit: Duration,
    ) -> Result<TcpStream, Fault> {
        let connect = move |ips: Vec<IpAddr>| async move {
            let addresses = ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
            let made = timeout(limit, connect_to_any(addresses)).await;
            made.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map_err(|error| Step::Connection.because(format!("no connection: {error}")))
        };
        let host = host.trim_matches(['[', ']']);
        if let Ok(ip) = host.parse() {
            return connect(vec![ip]).await;
        }
        let earlier = lock(&self.memory).names.get(host).cloned();
        // In a task of its own, so that its result is noted even if the earlier addresses win.
        let lookup = tokio::spawn(self.clone().look_up(host.to_owned()));
        let fresh = async move {
            let found = lookup.await.unwrap_or_else(|error| Err(error.into()));
            let failed =
                |error| Step::Name.because(format!("the lookup of the name failed: {error}"));
            connect(found.map_err(failed)?).await
        };
        let mut attempts = vec![fresh.boxed()];
        attempts.extend(earlier.map(|ips| connect(ips).boxed()));
        let (mut results, mut worst) = (staggered(attempts, LOOKUP_HEAD_START), None::<Fault>);
        while let Some(result) = results.next().await {
            match result {
                Ok(stream) => return Ok(stream),
                Err(fault) => {
                    worst = worst.filter(|worst| worst.step >= fault.step).or(Some(fault))
                }
            }
        }
        Err(worst.unwrap_or_else(|| Step::Name.because("the name has no address")))
    }

    async fn look_up(self, host: String) -> io::Result<Vec<IpAddr>> {
        let found = timeout(LOOKUP_MAX, lookup_host((host.clone(), 0))).await??;
        let found: Vec<_> = found.map(|address| address.ip()).collect();
        let mut memory = lock(&self.memory);
        memory.answered_at.insert(host.clone(), Instant::now());
        memory.names.insert(host, found.clone());
        Ok(found)
    }
}

impl Network for ControlNetwork {
    type Io = Box<dyn ByteStream>;

    const HAS_TUNNELS: bool = true;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<Self::Io>> {
        Box::pin(self.proxies.dial(addr).map_ok(|tcp| Box::new(tcp) as Self::Io))
    }

    fn connect<T: Send + 'static>(
        &self,
        addr: String,
        wrap: Wrap<Self::Io, T>,
        _limit: Duration,
    ) -> BoxFuture<'static, io::Result<T>> {
        Box::pin(self.clone().race(addr, wrap))
    }

    fn way_to(&self, addr: &str) -> Option<&'static str> {
        Some(match lock(&self.memory).way_to(addr)? {
            Path { web_port: Some(_), .. } => "tunnel",
            Path { is_proxied: true, .. } => "proxy",
            Path { .. } => "direct",
        })
    }

    fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Incoming<Self::Io>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
}

#[cfg(test)]
mod tests;
