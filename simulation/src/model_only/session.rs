//! The node's side of a host's session. The session begins when `ConnectHost` is committed. The node sends
//! orders from its own state, grants leases while it has a quorum, and proposes the agent's reports.

use super::{
    agent_link::{AgentMessage, NodeMessage},
    event::SimEvent,
    ledger::Proposer,
    network::LinkDirection,
    settings::{EnvironmentBug, ModelSettings},
    simulation::ModelSimulation,
};
use crate::names::{name, operator};
use agent::agent_state::OrderSet;
use model::{
    Assignment, Caller, Command, Digest, Host, HostState, JobKey, Outcome, Reply, Report,
    ReportNumber, Revision, SessionStatus, TokenKind, VolumeCommand, session_status,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A session that may lose messages gets all orders again this often, in ms.
const SWEEP_MS: u64 = 4_000;

/// Lifetime of a join token, in ms.
const TOKEN_MS: u64 = 60_000;

/// The key of a host's machine.
fn key_of(host: usize) -> Digest {
    Digest([host as u8; 32])
}

/// The parts of each order whose change its host has to get.
type Marks = BTreeMap<JobKey, (Assignment, Revision, model::UpdateRules)>;

fn marks_of(orders: &[model::Order]) -> Marks {
    let mark =
        |order: &model::Order| (order.assignment, order.scheduled.revision, order.rules.clone());
    orders.iter().map(|order| (order.key.clone(), mark(order))).collect()
}

/// A session at its node.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) connection: u64,
    /// The session's number; 0 if it was rejected: then the host gets its last orders and is disconnected.
    pub(crate) number: u64,
    /// Orders are sent once the node's state has this revision.
    pub(crate) from: Revision,
    /// Time of the last renewal.
    pub(crate) renewed_at: u64,
    /// Sequence of the newest message of reports that was taken.
    reported: u64,
    /// Number of the next report.
    next: ReportNumber,
    /// The orders that were sent; `None` before the first full set.
    told: Option<Marks>,
    kept: Vec<(JobKey, Option<Assignment>)>,
    told_at: u64,
}

impl ModelSimulation {
    /// Handles a message from an agent.
    pub(crate) fn hear_host(&mut self, connection: u64, message: AgentMessage) {
        let Some(link) = self.network.connections.get_mut(&connection) else { return };
        let (host, node) = (link.host, link.node);
        let server = link.server;
        if !self.nodes[node].up || self.nodes[node].incarnation != server {
            return;
        }
        match message {
            AgentMessage::Hello => {
                self.join_if_new((node, host), connection);
                let (tenant, name) = self.hosts[host].at.clone();
                if self.hosts[host].is_wiped {
                    // A real node waits for this answer. Here the agent dials again.
                    let caller = Caller::Agent { tenant: tenant.clone(), host: name.clone() };
                    let recheck = Box::new(VolumeCommand::Recheck { tenant, host: name });
                    self.propose(node, (caller, Command::Volume(recheck)), Proposer::Background);
                    return;
                }
                let command = Command::ConnectHost {
                    tenant,
                    host: name,
                    node: self.nodes[node].id,
                    agent_key: key_of(host),
                    profile: Box::new(self.hosts[host].profile()),
                };
                let caller = Caller::Node(self.nodes[node].id);
                self.propose(node, (caller, command), Proposer::Connect { connection });
            }
            AgentMessage::Renew { sequence } => self.renew(node, host, connection, sequence),
            AgentMessage::Reports { sequence, items } => {
                let session = self.nodes[node].sessions.get_mut(&host);
                let session = session
                    .filter(|session| session.connection == connection && session.number != 0);
                if let Some(session) = session.filter(|session| session.reported < sequence) {
                    session.reported = sequence;
                    // A repeated hello begins a second session, which no real stream has. A repeated message must not
                    // count there as newer than the reports that followed it.
                    let first = *link.numbers.entry(sequence).or_insert(session.next);
                    session.next.item += items.len() as u32;
                    let origin = Proposer::Reports { connection, sequence };
                    self.report((node, host), first, items, origin);
                }
            }
        }
    }

    /// Creates a token for a machine that has not joined as its host yet, and uses it. If the session comes
    /// first, it is rejected and the agent dials again.
    fn join_if_new(&mut self, (node, host): (usize, usize), connection: u64) {
        let (tenant, named) = self.hosts[host].at.clone();
        let row = self.nodes[node].state.host(&tenant, &named);
        let welcome = |row: &&Host| row.agent_key.is_none() && row.state != HostState::Untrusted;
        let Some(row) = row.filter(welcome) else { return };
        let awaited = row.is_waiting_for_machine().then(|| named.clone());
        let rules = model::JoinRules { host: awaited.into(), ..Default::default() }.into();
        let (id, secret_hash) = (name(&format!("token-{connection}")), "0".repeat(64));
        let expires_at = self.nodes[node].wall(self.now).plus_ms(TOKEN_MS);
        let kind = TokenKind::Agent { rules, tenant };
        let (token, hash) = (id.clone(), secret_hash.clone());
        let create = Command::CreateToken { id, kind, secret_hash, expires_at, uses: 1 };
        self.propose(node, (operator(), create), Proposer::Background);
        let (host, key) = (Some(named), key_of(host));
        let join = Command::UseToken {
            id: token,
            secret_hash: hash,
            host,
            key,
            machine: Default::default(),
        };
        self.propose(node, (Caller::Node(self.nodes[node].id), join), Proposer::Background);
    }

    fn session_of(&self, node: usize, host: usize, connection: u64) -> Option<&Session> {
        self.nodes[node].sessions.get(&host).filter(|session| session.connection == connection)
    }

    fn report(
        &mut self,
        (node, host): (usize, usize),
        first: ReportNumber,
        items: Vec<Report>,
        origin: Proposer,
    ) {
        let (tenant, name) = self.hosts[host].at.clone();
        let caller = Caller::Agent { tenant: tenant.clone(), host: name.clone() };
        let command = Command::ReportJobs { tenant, host: name, first, items };
        self.propose(node, (caller, command), origin);
    }

    /// Grants a lease, at most for as long as the node's last quorum confirmation allows.
    fn renew(&mut self, node: usize, host: usize, connection: u64, sequence: u64) {
        let now = self.now;
        let (tenant, name) = self.hosts[host].at.clone();
        let replica = &mut self.nodes[node];
        let session =
            replica.sessions.get_mut(&host).filter(|session| session.connection == connection);
        let Some(session) = session.filter(|session| session.number != 0) else { return };
        session.renewed_at = now;
        let may = replica.state.may_renew(replica.id, (&tenant, &name), session.number);
        let blind = matches!(
            self.settings.plant,
            Some(EnvironmentBug::LeaseWithoutQuorum | EnvironmentBug::ConfirmLostNode)
        );
        let ago = replica.quorum_at.map(|at| Duration::from_millis(now.saturating_sub(at)));
        if let Some(granted) = ModelSettings::TIMES.grant(ago).filter(|_| may || blind) {
            let ttl_ms = granted.as_millis() as u64;
            self.tell(connection, NodeMessage::Granted { sequence, ttl_ms });
            self.tend_volumes(node, host);
        }
    }

    /// Opens the session, once `ConnectHost` has its answer.
    pub(crate) fn connect_answered(&mut self, node: usize, connection: u64, outcome: &Outcome) {
        let Some(link) = self.network.connections.get(&connection) else { return };
        let host = link.host;
        let number = match &outcome.result {
            Ok(Reply::Session(number)) => *number,
            Ok(_) => return,
            // The host is unknown, not trusted or deleted: its session only tells it that it has no orders.
            Err(_) => 0,
        };
        let newer = self.nodes[node].sessions.get(&host);
        if newer.is_some_and(|session| session.number > number && number > 0) {
            return;
        }
        // The agent's hello may arrive twice: reports that were taken stay taken.
        let before = newer.filter(|session| session.connection == connection);
        let reported = before.map_or(0, |session| session.reported);
        let session = Session {
            connection,
            number,
            from: outcome.revision,
            renewed_at: self.now,
            reported,
            next: ReportNumber { session: number as u32, item: 1 },
            told: None,
            kept: Vec::new(),
            told_at: 0,
        };
        self.nodes[node].sessions.insert(host, session);
        self.tell(connection, NodeMessage::Welcome);
        self.tell_orders(node, host);
    }

    /// Confirms reports to the agent, once they are committed.
    pub(crate) fn reports_answered(&mut self, node: usize, connection: u64, sequence: u64) {
        let Some(link) = self.network.connections.get(&connection) else { return };
        let host = link.host;
        if self.session_of(node, host, connection).is_some() {
            self.tell(connection, NodeMessage::Taken { sequence });
        }
    }

    /// Sends new orders to the hosts that a newly applied entry concerns, or ends their sessions.
    pub(crate) fn after_applying(&mut self, node: usize, touched: &BTreeSet<usize>) {
        let held: Vec<usize> = self.nodes[node].sessions.keys().copied().collect();
        for host in held {
            let waits = self.nodes[node]
                .sessions
                .get(&host)
                .is_some_and(|session| session.told.is_none() || !session.kept.is_empty());
            if waits || touched.contains(&host) {
                self.tell_orders(node, host);
            }
        }
    }

    /// Sends all orders again to sessions that may have lost some.
    pub(crate) fn sweep_sessions(&mut self) {
        for node in 0..self.nodes.len() {
            let lossy = |connection: &u64| {
                self.network.connections.get(connection).is_some_and(|link| link.lossy)
            };
            let due: Vec<usize> = self.nodes[node]
                .sessions
                .iter()
                .filter(|(_, session)| {
                    lossy(&session.connection) && session.told_at + SWEEP_MS <= self.now
                })
                .map(|(host, _)| *host)
                .collect();
            for host in due {
                if let Some(session) = self.nodes[node].sessions.get_mut(&host) {
                    session.told = None;
                }
                self.tell_orders(node, host);
            }
        }
    }

    /// Sends a host its changed orders, or all of them, if its session is the current one.
    fn tell_orders(&mut self, node: usize, host: usize) {
        let (tenant, name) = self.hosts[host].at.clone();
        let replica = &self.nodes[node];
        let Some(session) = replica.sessions.get(&host) else { return };
        let fresh = replica.state.globals.revision >= session.from;
        if !fresh && self.settings.plant != Some(EnvironmentBug::StaleFirstOrders) {
            return;
        }
        let row = replica.state.host(&tenant, &name);
        // A rejected session only gets its last orders.
        let status = match session.number {
            0 => SessionStatus::Distrusted,
            number => session_status(row, replica.id, number),
        };
        let superseded =
            status == SessionStatus::Superseded || (status == SessionStatus::Lost && row.is_some());
        if fresh && superseded {
            let connection = session.connection;
            self.nodes[node].sessions.remove(&host);
            self.tell(connection, NodeMessage::Goodbye);
            return;
        }
        if session.number != 0 && replica.state.owes_data(&tenant, &name) {
            return;
        }
        let is_first = session.number != 0 && session.told.is_none();
        if is_first && replica.state.awaits_neighbours(&tenant, &name) {
            return;
        }
        let lossy = self
            .network
            .connections
            .get(&session.connection)
            .is_none_or(|connection| connection.lossy);
        let revision = replica.state.globals.revision;
        let orders = replica.state.orders(&tenant, &name);
        let now_told = marks_of(&orders);
        let (connection, kept) = (session.connection, replica.state.kept_copies(&tenant, &name));
        let message = match session.told.as_ref().filter(|_| session.kept == kept) {
            Some(told) if *told == now_told => None,
            Some(told) if !lossy => {
                let news = |key: &JobKey| told.get(key) != now_told.get(key);
                let gone = told.keys().filter(|key| !now_told.contains_key(*key)).cloned();
                Some(OrderSet {
                    revision,
                    full: false,
                    gone: gone.collect(),
                    kept: Vec::new(),
                    orders: orders.into_iter().filter(|order| news(&order.key)).collect(),
                })
            }
            _ => {
                let kept = kept.iter().map(|(key, _)| key.clone()).collect();
                Some(OrderSet { revision, full: true, orders, gone: Vec::new(), kept })
            }
        };
        let ended = fresh && (status == SessionStatus::Distrusted || row.is_none());
        let at = self.now;
        if let Some(session) = self.nodes[node].sessions.get_mut(&host) {
            (session.told, session.kept, session.told_at) = (Some(now_told), kept, at);
        }
        if let Some(orders) = message {
            self.tell(connection, NodeMessage::Orders(orders));
        }
        if ended {
            self.nodes[node].sessions.remove(&host);
            self.tell(connection, NodeMessage::Goodbye);
        }
    }

    /// Sends a message to the agent.
    pub(crate) fn tell(&mut self, connection: u64, message: NodeMessage) {
        let healing = self.healing;
        let now = self.now;
        let Some(link) = self.network.connections.get_mut(&connection) else { return };
        let lossy = link.lossy && !healing;
        let delay = self.rng.range(2, if lossy { 400 } else { 60 });
        let at = if lossy { now + delay } else { link.last_down.max(now + delay) };
        let (host, node) = (link.host, link.node);
        link.last_down = link.last_down.max(at);
        if link.broken || (lossy && self.rng.permille(40)) {
            return;
        }
        if !self.network.passes(LinkDirection::Down(node, host)) {
            if let Some(link) = self.network.connections.get_mut(&connection) {
                link.broken = true;
            }
            return;
        }
        if lossy && self.rng.permille(60) {
            let again = now + self.rng.range(2, 6_000);
            let message = Box::new(message.clone());
            self.at(again, SimEvent::Down { connection, message });
        }
        self.at(at, SimEvent::Down { connection, message: Box::new(message) });
    }
}
