//! The agent's session with control, at any control node.
//!
//! `SessionClient` keeps one session open and forwards control's messages (`stream`). It decides nothing about jobs.
//! When a session ends, it asks the next node (`search`), beside slow `attempts`. In a large fleet, hosts with `stop` jobs go first (`crowd`).
//!
//! Such a host does not wait for the end of a session. When its lease no longer advances (`progress`), it asks other
//! nodes, and keeps the session until one of them admits it. After a broken connection it renews its lease without a
//! session (`bridge`).

mod attempts;
mod bridge;
mod end;
mod orders;
mod pacing;
mod progress;
mod routes;
mod search;
mod stream;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, atomic::AtomicU64};
use std::time::Duration;

use api::network::RpcChannel;
use api::v1::{self, control_message};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use model::{HostProfile, Name, Revision};
use storage::with_causes;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use self::attempts::Attempts;
use self::end::SessionEnd;
pub(crate) use self::orders::KnownOrders;
use self::pacing::ReconnectPacing;
pub(crate) use self::progress::LeaseProgress;
use self::search::{NodeSearch, SearchInput};
use self::stream::AdmittedSession;
use crate::config::SessionConfig;
use crate::contact::{Contact::Unreachable, ContactFile};
use crate::control::{OutboundQueues, RETRY_FIRST_MS, RETRY_MAX_MS, nodes::ControlNodePool};
use crate::credentials::rejoin::AcceptanceNotice;
use crate::driver::Driver;

/// After this long without a session the agent logs a warning with a remedy.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(300);
/// After a round without a session, and in a large fleet, a connection has a head start this many times as long. When a
/// whole fleet connects, further attempts would only lengthen the nodes' queues.
const PATIENCE: u32 = 5;

/// The agent's half of a session's first message.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HelloInfo {
    /// Hardware, capacity and drivers.
    pub(crate) profile: HostProfile,
    /// Revision of the newest orders received.
    pub(crate) newest: Revision,
    /// Whether jobs would end with the lease. It is not sent.
    pub(crate) has_stop_jobs: bool,
}

/// Events that the session sends to the agent's main loop.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are messages")]
pub(crate) enum SessionEvent {
    /// A session started.
    Opened(OutboundQueues, Vec<v1::Peer>),
    /// The fleet of this session has many hosts.
    ManyHosts,
    /// This session is metered.
    Metered,
    /// A renewal is about to be sent.
    Renewing { sequence: u64, at_boot_ms: u64 },
    /// The lease was renewed between two sessions, by a request that was sent at `at_boot_ms`.
    Renewed { at_boot_ms: u64, ttl_ms: u64 },
    /// Control sent a message.
    Received(control_message::Message),
    /// The session ended.
    Closed,
}

/// Connects to control nodes and keeps a session open.
pub(crate) struct SessionClient {
    pub(crate) control_nodes: Arc<ControlNodePool>,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) commands: crate::commands::CommandRunner,
    pub(crate) config: SessionConfig,
    pub(crate) hello_info: watch::Receiver<HelloInfo>,
    pub(crate) events: mpsc::Sender<SessionEvent>,
    /// Receives whether control accepts this machine, if the agent has a join token to use
    /// otherwise.
    pub(crate) notices: Option<mpsc::Sender<AcceptanceNotice>>,
    /// The source of summaries; `None` in a simulation.
    pub(crate) usage: Option<crate::usage::UsageHandle>,
    /// Tenant and host.
    pub(crate) host: (Name, Name),
    /// The agent's data folder, for remedies.
    pub(crate) data: PathBuf,
    pub(crate) contact: ContactFile,
    /// A hash of tenant and host that spreads the pauses of different hosts.
    pub(crate) spread_seed: u64,
    pub(crate) incarnation: String,
    pub(crate) progress: Mutex<LeaseProgress>,
    pub(crate) known_orders: Mutex<KnownOrders>,
    /// Revision of the newest orders that were passed to the main loop. `hello_info` has it only once they are stored.
    pub(crate) forwarded: AtomicU64,
}

/// The session in use.
struct OpenSession<'a> {
    number: u64,
    /// The address that was dialled, and the node's own. The first may stand for several nodes.
    dialled: String,
    addr: String,
    serving: BoxFuture<'a, SessionEnd>,
}

/// The renewals between two sessions.
struct Bridge<'a> {
    addr: String,
    calls: RpcChannel,
    renewing: BoxFuture<'a, ()>,
}

/// The state of [`SessionClient::run`].
struct Connections<'a> {
    client: &'a SessionClient,
    session: Option<OpenSession<'a>>,
    bridge: Option<Bridge<'a>>,
    attempts: Attempts<'a>,
    /// Whether the nodes are probably busy.
    is_patient: bool,
    search: NodeSearch,
    crowd: ReconnectPacing,
    /// Start of the time without a session; `None` after the warning was logged.
    unreachable_since: Option<Instant>,
}

impl SessionClient {
    /// Keeps a session open until the agent ends.
    pub(crate) async fn run(self) {
        let mut connections = Connections {
            client: &self,
            session: None,
            bridge: None,
            attempts: Attempts::default(),
            is_patient: false,
            search: NodeSearch::new(self.spread_seed, self.incarnation.clone()),
            crowd: ReconnectPacing::default(),
            unreachable_since: Some(Instant::now()),
        };
        while connections.step().await.is_some() {}
    }

    fn lease(&self) -> MutexGuard<'_, LeaseProgress> {
        storage::lock(&self.progress)
    }

    fn has_stop_jobs(&self) -> bool {
        self.hello_info.borrow().has_stop_jobs
    }
}

impl Connections<'_> {
    /// Waits for the next event and handles it. Here and below, `None` ends the work.
    async fn step(&mut self) -> Option<()> {
        let now = SearchInput {
            has_session: self.session.is_some(),
            has_stop_jobs: self.client.has_stop_jobs(),
            attempts: self.attempts.awaited(),
            is_connected: self.attempts.is_connected(),
            is_crowded: self.crowd.is_large(),
        };
        self.client.control_nodes.set_urgent(now.has_stop_jobs);
        let lease = self.client.lease().clone();
        let due = self.search.due(&lease, now).filter(|_| !self.attempts.is_full());
        if due.is_some_and(|due| due <= Instant::now()) {
            return self.begin_attempt();
        }
        // Grants and new `stop` jobs do not wake this loop, so it looks again when the lease would be overdue.
        let overdue_at = lease.overdue_at().max(Instant::now() + progress::ANSWER);
        let look_at =
            due.into_iter().chain(self.attempts.next_slow_at()).fold(overdue_at, Instant::min);
        let serving = OptionFuture::from(self.session.as_mut().map(|open| &mut open.serving));
        let renewing = OptionFuture::from(self.bridge.as_mut().map(|bridge| &mut bridge.renewing));
        tokio::select! {
            biased;
            Some(end) = serving => return self.on_session_end(end).await,
            Some((addr, answer)) = self.attempts.next() => {
                return match answer {
                    Ok(admitted) => self.on_admission(addr, admitted).await,
                    Err(SessionEnd::Needless) => Some(()),
                    Err(end) => self.on_failure(&addr, end, false),
                };
            }
            Some(()) = renewing => self.bridge = None,
            () = lease.roused() => {}
            () = sleep_until(look_at) => {}
        }
        Some(())
    }

    fn begin_attempt(&mut self) -> Option<()> {
        let client = self.client;
        let open = self.session.iter().flat_map(|open| [&open.dialled, &open.addr]);
        let busy: Vec<&str> = open.map(String::as_str).chain(self.attempts.addresses()).collect();
        let Some(addr) = self.search.choose(&client.control_nodes.known(), &busy) else {
            tracing::warn!(
                remedy = "restart the agent with --server ADDR",
                "no control node is known: this agent runs disconnected"
            );
            return None;
        };
        if let Some(open) = &self.session {
            tracing::info!(
                addr = open.addr,
                next = addr,
                "the lease renewal is overdue: opening a new session"
            );
        }
        let calls = match &self.bridge {
            // A second attempt needs a connection of its own, which may lead to another node.
            Some(bridge) if bridge.addr == addr && !busy.contains(&addr.as_str()) => {
                Ok(bridge.calls.clone())
            }
            _ => client.control_nodes.calls(&addr),
        };
        let head_start =
            client.control_nodes.head_start() * if self.is_patient { PATIENCE } else { 1 };
        self.attempts.begin(addr, head_start, |attempt| {
            let calls = calls.map_err(|error| SessionEnd::Broken(with_causes(&error)));
            async move { client.ask(calls?, &attempt).await }.boxed()
        });
        Some(())
    }

    async fn on_admission(
        &mut self,
        dialled: String,
        admitted: Box<AdmittedSession>,
    ) -> Option<()> {
        let (client, welcome) = (self.client, &admitted.welcome);
        // Number 0 precedes a rejection.
        let number = welcome.session;
        if self.session.as_ref().is_some_and(|open| (1..open.number).contains(&number)) {
            return Some(());
        }
        (self.bridge, self.is_patient) = (None, false);
        self.attempts.end_needless();
        if self.session.take().is_some() {
            client.events.send(SessionEvent::Closed).await.ok()?;
        }
        tracing::info!(
            addr = dialled,
            way = admitted.way,
            session = number,
            node = welcome.node_id,
            "session open"
        );
        client.lease().begin_session(welcome);
        client.control_nodes.note_time(welcome.time_ms);
        if let Some(usage) = &client.usage {
            usage.begin_session(welcome, client.driver.boottime_ms());
        }
        self.crowd = ReconnectPacing::of(welcome);
        let mut peers = welcome.peers.clone();
        peers.push(v1::Peer { client_addr: welcome.web_url.clone(), ..v1::Peer::default() });
        let opened = SessionEvent::Opened(admitted.out.clone(), peers);
        client.events.send(opened).await.ok()?;
        if self.crowd.has_many_hosts() {
            client.events.send(SessionEvent::ManyHosts).await.ok()?;
        }
        if welcome.metered {
            client.events.send(SessionEvent::Metered).await.ok()?;
        }
        let own = welcome.peers.iter().find(|peer| peer.id == welcome.node_id);
        let addr = own.map_or(&dialled, |peer| &peer.client_addr).clone();
        self.search.note_session(&dialled, &addr, welcome.peers.len());
        let shared = (dialled.as_str(), admitted.calls.clone());
        client.control_nodes.note_session(Some(shared), client.spread_seed);
        let serving = client.serve(admitted, dialled.clone()).boxed();
        self.session = Some(OpenSession { number, dialled, addr, serving });
        Some(())
    }

    async fn on_session_end(&mut self, end: SessionEnd) -> Option<()> {
        let client = self.client;
        let OpenSession { number, dialled, addr, .. } = self.session.take()?;
        client.control_nodes.note_session(None, client.spread_seed);
        client.events.send(SessionEvent::Closed).await.ok()?;
        // A grant follows the orders, so the jobs that the bridge keeps alive are the ordered ones.
        let may_renew = matches!(end, SessionEnd::Broken(_)) && client.lease().is_granted();
        if may_renew
            && client.has_stop_jobs()
            && let Ok(calls) = client.control_nodes.calls(&dialled)
        {
            // A name for several nodes may lead to another one now.
            let own = client.control_nodes.calls(&addr).ok().filter(|_| addr != dialled);
            let first = calls.clone();
            let renewing = async move {
                client.bridge(first, number).await;
                if let Some(own) = own {
                    client.bridge(own, number).await;
                }
            };
            let renewing = renewing.boxed();
            self.bridge = Some(Bridge { addr: dialled.clone(), calls, renewing });
            // One handshake serves both.
            self.search.preferred = Some(dialled.clone());
        }
        // A session with an outdated node does not count as a session.
        let served = !matches!(end, SessionEnd::Behind);
        self.on_failure(&dialled, end, served)
    }

    /// Sets the pause after an attempt, or after a session that has `served`.
    fn on_failure(&mut self, addr: &str, end: SessionEnd, served: bool) -> Option<()> {
        let (client, known) = (self.client, self.client.control_nodes.known());
        let later = if served {
            self.search.note_success();
            RETRY_FIRST_MS
        } else {
            self.search.note_failure(known.len())
        };
        self.warn_if_unreachable(served, &known);
        // A host with `stop` jobs has no time to wait for a node that may be down.
        let has_time = !client.has_stop_jobs();
        let is_patient = self.search.round(known.len()) > 0 || (has_time && self.crowd.is_large());
        self.is_patient = is_patient && self.session.is_none();
        self.search.is_rejected = matches!(end, SessionEnd::Rejected);
        if self.session.is_none() {
            client.contact.note_at(addr, Unreachable { reason: format!("{addr}: {}", end.text()) });
        }
        let pause = match end {
            SessionEnd::Stopped => return None,
            SessionEnd::Rejected | SessionEnd::Superseded => RETRY_MAX_MS,
            SessionEnd::SentAway | SessionEnd::Needless => RETRY_FIRST_MS,
            SessionEnd::Silent => {
                tracing::info!(
                    addr,
                    why = "the node did not grant a lease",
                    "no session with this control node"
                );
                later
            }
            SessionEnd::Broken(why) => {
                tracing::info!(addr, why, "no session with this control node");
                later
            }
            SessionEnd::Behind => {
                tracing::warn!(
                    addr,
                    remedy = "wipe the node if a recovery or restore left it out; if its disk was set back to an older \
                              state, see docs/recovery.md",
                    "ignoring an outdated control node: its state is older than this agent's orders"
                );
                later
            }
        };
        let lease = client.lease().clone();
        let gives_way = served && has_time && lease.is_granted();
        let spare = lease.give_up_at().saturating_duration_since(Instant::now());
        let for_others = self.crowd.giving_way(spare, self.search.hash());
        let pause = if has_time && !served { pause * self.crowd.pause_factor() } else { pause };
        self.search.pause(pause, if gives_way { for_others } else { Duration::ZERO });
        Some(())
    }

    fn warn_if_unreachable(&mut self, served: bool, known: &[String]) {
        if served || self.session.is_some() {
            self.unreachable_since = Some(Instant::now());
        } else if self.unreachable_since.is_some_and(|since| since.elapsed() >= UNREACHABLE_AFTER) {
            self.unreachable_since = None;
            tracing::warn!(
                known = known.join(" "),
                remedy = "if the control nodes were replaced, restart the agent with --server ADDR",
                "no known control node accepts a session: jobs keep running"
            );
        }
    }
}

#[cfg(test)]
mod tests;
