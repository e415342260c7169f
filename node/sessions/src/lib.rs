//! The agent sessions of this node.
//!
//! [`Sessions`] stores them by host; each runs as a task of its own (`session`). `notifier` wakes
//! sessions when the state of their host changes. `reaper` ends contacts in the log when no node
//! holds their session, and `admission` paces what all of them propose. `quorum` lets this node grant leases (`renewal`).
//! Leases are kept in memory only, by the rules of `model::LeaseTimes`; the
//! log records only when a host connects and when it is lost. `logs` transfers job output from a
//! session to its reader, `exec` connects operators with their commands in jobs. `relay` passes on the
//! calls of agents that belong to another node.

#![expect(missing_docs, reason = "items are public only for the other layers of the node")]

mod admission;
mod duplicate_agents;
mod exec;
mod fleet_lease;
pub mod last_lines;
mod logs;
mod notifier;
mod object_use;
mod quorum;
mod reaper;
mod relay;
mod renewal;
mod route_tables;
pub mod service;
mod session;
mod stop_waits;
mod usage;
pub mod usage_keeper;

use api::v1;
use consensus::Ledger;
use model::{Digest, Host, LeaseTimes, Revision, SessionStatus};
use node_core::{
    NodeContext, config::SessionsConfig, grpc_status, inspect_tree::InspectTree, rows::HostKey,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::lock;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tonic::{Status, Streaming};
use tracing::Instrument;

pub use exec::ExecInputs;
pub(crate) use logs::LogStream;
use logs::SessionCommand;
pub use quorum::recent_outage_end;

/// At this interval the node looks for hosts whose session no node holds, and repeats failed writes.
pub const SWEEP: Duration = Duration::from_millis(500);
/// A write on an agent's behalf may take this long.
const PROPOSE_TIME: Duration = Duration::from_secs(10);
/// An agent that reads nothing for this long is disconnected.
const SEND_TIME: Duration = Duration::from_secs(10);
/// This many messages may wait for an agent.
const QUEUE_MESSAGES_MAX: usize = 64;
/// An agent pauses when this many parts of a log wait for their reader.
const LOG_PARTS_MAX: usize = 64;

/// Messages to an agent.
type AgentSender = mpsc::Sender<ToAgent>;

/// Boxed, because even an empty queue has room for 32.
type ToAgent = Result<Box<v1::ControlMessage>, Status>;

/// The reason to end a session; the first one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndReason {
    /// The host has a newer session.
    Superseded,
    /// The state lists the host as lost, so its agent must connect again.
    Lost,
    /// The host is distrusted. Its agent stops all jobs, and the host is lost when its lease ends.
    Distrusted,
}

impl EndReason {
    /// The reason to end a session, from its status in the state.
    fn of(status: SessionStatus) -> Option<Self> {
        match status {
            SessionStatus::Superseded => Some(Self::Superseded),
            SessionStatus::Lost => Some(Self::Lost),
            SessionStatus::Distrusted => Some(Self::Distrusted),
            SessionStatus::InForce | SessionStatus::Unknown => None,
        }
    }
}

/// A session, or a disconnected one whose lease has not ended.
struct SessionEntry {
    /// Number of the session.
    session: u64,
    /// Notified when the state of the host may have changed.
    wake: Arc<Notify>,
    /// The newest revision at which the routing table of its cluster may have changed.
    reroute: watch::Sender<Revision>,
    objects: Arc<object_use::ObjectUse>,
    end: watch::Sender<Option<EndReason>>,
    /// Requests for job logs and commands; `None` after the agent disconnected.
    commands: Option<mpsc::Sender<SessionCommand>>,
    /// Whether the agent answers requests for its usage.
    keeps_usage: bool,
    renewals: renewal::OutsideRenewals,
}

struct Inner {
    context: NodeContext,
    entries: Mutex<BTreeMap<HostKey, SessionEntry>>,
    slots: Arc<Semaphore>,
    log_slots: Arc<node_core::limits::FairPool>,
    forward_slots: Arc<node_core::limits::FairPool>,
    admission: admission::SessionLimiter,
    log_ids: AtomicU64,
    /// Calls of agents that another node has not accepted yet, by that node: one that hangs holds up no other.
    relays_opening: Mutex<BTreeMap<model::NodeId, Arc<Semaphore>>>,
    usage_calls: usage::UsageCalls,
    copies: duplicate_agents::DuplicateAgents,
    execs: exec::ExecCalls,
    route_tables: route_tables::RouteTables,
}

/// The sessions of this node. Clones share them.
#[derive(Clone)]
pub struct Sessions {
    inner: Arc<Inner>,
}

model::thread_safe!(Sessions: inner);

impl Sessions {
    /// Starts without sessions, and with the tasks for all of them, which end with the node.
    pub fn start(context: NodeContext) -> Self {
        context.ledger.leases().set_ttl(Duration::from_millis(context.config.lease.base_ttl_ms()));
        let config = &context.config.sessions;
        // Each relayed forward takes a connection of the peer port, and Raft needs that port too.
        let forwards_max = config.forwards_max.min(context.config.server.peer_connections_max / 2);
        let inner = Inner {
            entries: Mutex::default(),
            slots: Arc::new(Semaphore::new(node_core::config::permits(config.sessions_max))),
            log_slots: node_core::limits::FairPool::new(config.logs_max),
            forward_slots: node_core::limits::FairPool::new(forwards_max),
            admission: admission::SessionLimiter::new(),
            log_ids: AtomicU64::new(1),
            relays_opening: Mutex::default(),
            usage_calls: usage::UsageCalls::new(),
            copies: duplicate_agents::DuplicateAgents::default(),
            execs: exec::ExecCalls::default(),
            route_tables: route_tables::RouteTables::default(),
            context,
        };
        let sessions = Self { inner: Arc::new(inner) };
        let context = sessions.context();
        context.background("last-seen").start(context, |node| node.last_seen.run(node.ledger));
        context.background("session-wakeups").start(&sessions, notifier::run);
        context.background("quorum").start(&sessions, quorum::run);
        context.background("usage").start(context, usage_keeper::run);
        context.background("lost-hosts").start(&sessions, reaper::run);
        let waits = context.background("stop-waits").while_leader(&context.ledger);
        waits.start(&sessions, stop_waits::run);
        sessions
    }

    /// Number of route tables built so far.
    pub fn route_tables_built(&self) -> u64 {
        self.inner.route_tables.built.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Number of connected agents.
    pub fn count(&self) -> u32 {
        let live = self.entries().values().filter(|entry| entry.commands.is_some()).count();
        u32::try_from(live).unwrap_or(u32::MAX)
    }

    /// The tree of sessions for `muster inspect`.
    pub fn inspect(&self) -> InspectTree {
        let mut all = InspectTree::default().with("live", self.count());
        for ((tenant, host), entry) in self.entries().iter() {
            let shown = all.at(&format!("{tenant}/{host}"));
            let facts = [
                ("session", entry.session.to_string()),
                ("live", entry.commands.is_some().to_string()),
            ];
            shown.values.extend(facts.map(|(name, value)| (name.to_owned(), value)));
        }
        all
    }

    pub fn context(&self) -> &NodeContext {
        &self.inner.context
    }

    /// The name of another machine that uses a copy of this host's agent folder.
    pub fn machine_with_copy(&self, host: &HostKey) -> Option<String> {
        self.inner.copies.hostname(host)
    }

    fn config(&self) -> &SessionsConfig {
        &self.inner.context.config.sessions
    }

    /// Duration of this node's leases in a small fleet.
    fn times(&self) -> LeaseTimes {
        let config = &self.inner.context.config.lease;
        let (ttl, grace) = (config.base_ttl_ms(), config.grace_ms(config.base_ttl_ms()));
        LeaseTimes { ttl: Duration::from_millis(ttl), grace: Duration::from_millis(grace) }
    }

    /// Time from the last renewal until a host is declared lost.
    fn lost_after(&self) -> Duration {
        self.loss_wait(false).silence
    }

    /// The time that a metered session may be silent for beyond [`Sessions::times`].
    fn longer_silence(&self, metered: bool) -> Duration {
        if metered { self.times().ttl * (Host::METERED_FACTOR - 1) } else { Duration::ZERO }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<HostKey, SessionEntry>> {
        lock(&self.inner.entries)
    }

    /// Begins the session of a host. The receiver returns the messages to the agent.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when this node has reached its limit of sessions.
    pub fn open(
        &self,
        host: HostKey,
        (agent_key, issued_at): (Digest, model::Timestamp),
        inbound: Streaming<v1::AgentMessage>,
        turn: Option<node_core::limits::PortTurn>,
    ) -> Result<mpsc::Receiver<ToAgent>, Status> {
        let slot = self.inner.slots.clone().try_acquire_owned();
        let slot = slot.map_err(|_full| grpc_status::of_ledger(&consensus::Error::Overloaded))?;
        let (out, receiver) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let session =
            session::Session::new(self.clone(), (host, agent_key, issued_at), inbound, out);
        let running = async move {
            session.run(turn).await;
            drop(slot);
        };
        tokio::spawn(running.in_current_span());
        Ok(receiver)
    }

    /// Makes this the current session of its host, unless there is a newer one.
    fn register(&self, host: &HostKey, entry: SessionEntry) -> bool {
        let mut entries = self.entries();
        if let Some(before) = entries.get(host) {
            if before.session >= entry.session {
                return false;
            }
            before.end.send_replace(Some(EndReason::Superseded));
        }
        entries.insert(host.clone(), entry);
        true
    }

    /// Marks the agent as disconnected. The entry stays until the lease ends.
    fn mark_disconnected(&self, host: &HostKey, session: u64) {
        if let Some(entry) = self.entries().get_mut(host)
            && entry.session == session
        {
            entry.commands = None;
        }
    }

    /// Removes the entry of a session.
    fn remove_entry(&self, host: &HostKey, session: u64) {
        let mut entries = self.entries();
        if entries.get(host).is_some_and(|entry| entry.session == session) {
            entries.remove(host);
        }
    }

    /// Reads job output from a host with a session on this node.
    ///
    /// # Errors
    /// UNAVAILABLE `HOST_NOT_CONNECTED`; RESOURCE_EXHAUSTED when the node has reached its limit of
    /// log readers.
    pub async fn read_logs(
        &self,
        host: &HostKey,
        asked: &v1::ReadLogsRequest,
    ) -> Result<LogStream, Status> {
        let (commands, slot, id) = self.request_to(host)?;
        let key = api::convert::job::key_from_proto("job", asked.job.clone()).ok();
        let has_moved = |state: &model::State| {
            let job = key.as_ref().and_then(|key| state.jobs.get(key));
            job.is_some_and(|job| job.placements.iter().all(|copy| copy.host != host.1))
        };
        let former = self.context().ledger.read(has_moved);
        LogStream::begin(id, (asked, former), commands, (slot, LOG_PARTS_MAX)).await
    }

    /// The session of a host, a slot for an operator's request to it, and the request's id.
    fn request_to(
        &self,
        host: &HostKey,
    ) -> Result<(mpsc::Sender<SessionCommand>, node_core::limits::PoolShare, u64), Status> {
        self.request_in(&self.inner.log_slots, host)
    }

    /// The same, with one of these slots.
    fn request_in(
        &self,
        slots: &Arc<node_core::limits::FairPool>,
        host: &HostKey,
    ) -> Result<(mpsc::Sender<SessionCommand>, node_core::limits::PoolShare, u64), Status> {
        let disconnected = || api::status::host_disconnected(self.lost_after());
        let commands = self.commands_of(host).ok_or_else(disconnected)?;
        Ok((commands, slots.one_for(&host.0)?, self.request_id()))
    }

    /// The queue of a host's session, while its agent is connected.
    fn commands_of(&self, host: &HostKey) -> Option<mpsc::Sender<SessionCommand>> {
        self.entries().get(host)?.commands.clone()
    }

    /// An id for a request to an agent. It differs from those of other nodes, because requests outlive sessions.
    pub fn request_id(&self) -> u64 {
        let number = self.inner.log_ids.fetch_add(1, Ordering::Relaxed);
        relay::request_id(self.context().node_id, number)
    }
}
