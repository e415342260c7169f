//! The agent's side of its connection. It dials one node after the other, renews its lease, takes orders and
//! sends reports, one message of reports in flight.

use super::{
    event::SimEvent,
    network::{Connection, LinkDirection},
    settings::ModelSettings,
    simulation::ModelSimulation,
};
use agent::agent_state::{OrderSet, StateRecord};
use model::Report;

/// The agent hangs up when no welcome came for this long, in ms.
const WELCOME_MS: u64 = 8_000;
/// The agent tries another node after this long without a grant, in ms.
const PATIENCE_MS: u64 = ModelSettings::TTL_MS / 2;
/// Reports are sent again after this long without an answer, in ms: a lossy connection may have lost them.
const TAKEN_MS: u64 = 3_000;
/// Most reports in one message.
const REPORTS_MAX: usize = 64;

/// A message from an agent to a node.
#[derive(Clone, Debug)]
pub(crate) enum AgentMessage {
    Hello,
    Renew { sequence: u64 },
    Reports { sequence: u64, items: Vec<Report> },
}

/// A message from a node to an agent.
#[derive(Clone, Debug)]
pub(crate) enum NodeMessage {
    Welcome,
    Orders(OrderSet),
    Granted { sequence: u64, ttl_ms: u64 },
    Taken { sequence: u64 },
    Goodbye,
}

/// The agent's connection to a node.
#[derive(Debug, Default)]
pub(crate) struct AgentLink {
    /// Number of the open connection, and since when it is open.
    pub(crate) connection: Option<(u64, u64)>,
    pub(crate) welcomed: bool,
    /// Time of the last grant, or of the welcome.
    granted_at: u64,
    renew_at: u64,
    sequence: u64,
    /// Time of the next dial.
    dial_at: u64,
    /// Of the message of reports in flight: its sequence, the number of its last report, and when it was
    /// sent.
    in_flight: Option<(u64, u64, u64)>,
    reports: u64,
}

impl ModelSimulation {
    /// Dials, renews the lease or hangs up, whichever is due.
    pub(crate) fn tend_link(&mut self, host: usize) {
        let now = self.now;
        let Some(agent) = &self.hosts[host].agent else { return };
        match agent.link.connection {
            None if agent.link.dial_at <= now => self.dial(host),
            None => {}
            Some((_, since)) if !agent.link.welcomed && now >= since + WELCOME_MS => {
                self.hang_up(host, 200);
            }
            Some(_) if !agent.link.welcomed => {}
            Some(_) if now >= agent.link.granted_at + PATIENCE_MS => self.hang_up(host, 200),
            Some((connection, _)) if now >= agent.link.renew_at => {
                self.send_renewal(host, connection)
            }
            Some(_) => {}
        }
        let Some(agent) = &mut self.hosts[host].agent else { return };
        if agent.link.in_flight.is_some_and(|(_, _, since)| now >= since + TAKEN_MS) {
            agent.link.in_flight = None;
        }
        self.send_reports(host);
    }

    fn dial(&mut self, host: usize) {
        let node = self.rng.index(self.nodes.len());
        let reached = self.nodes[node].up && self.network.reach(host, node);
        if !reached {
            let pause = self.rng.range(200, 3_000);
            self.hang_up(host, pause);
            return;
        }
        let messages = self.settings.faults.messages && !self.healing;
        let connection = self.network.next_connection;
        self.network.next_connection += 1;
        let lossy = messages && self.rng.permille(300);
        self.network.connections.insert(
            connection,
            Connection {
                host,
                node,
                agent: self.hosts[host].incarnation,
                server: self.nodes[node].incarnation,
                lossy,
                broken: false,
                last_up: 0,
                last_down: 0,
                numbers: Default::default(),
            },
        );
        let now = self.now;
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.link.connection = Some((connection, now));
            agent.link.welcomed = false;
            agent.link.in_flight = None;
        }
        self.say(connection, AgentMessage::Hello);
    }

    /// Ends the session. The next dial comes after `pause_ms`, give or take half of it.
    pub(crate) fn hang_up(&mut self, host: usize, pause_ms: u64) {
        let now = self.now;
        let spread = self.rng.range(0, pause_ms);
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.stirred |= agent.heard;
        agent.heard = false;
        agent.link.welcomed = false;
        agent.link.in_flight = None;
        agent.link.dial_at = now + pause_ms / 2 + spread;
        if let Some((connection, _)) = agent.link.connection.take()
            && let Some(link) = self.network.connections.get_mut(&connection)
        {
            link.broken = true;
        }
    }

    fn send_renewal(&mut self, host: usize, connection: u64) {
        let now = self.now;
        let edge = &mut self.hosts[host];
        let boot = edge.machine.boot_ms(now);
        let Some(agent) = &mut edge.agent else { return };
        agent.link.sequence += 1;
        agent.link.renew_at = now + ModelSettings::RENEW_MS;
        let sequence = agent.link.sequence;
        agent.lease.sent(sequence, boot);
        self.say(connection, AgentMessage::Renew { sequence });
    }

    /// Sends unconfirmed reports, if none are in flight.
    pub(crate) fn send_reports(&mut self, host: usize) {
        let now = self.now;
        let Some(agent) = &mut self.hosts[host].agent else { return };
        let Some((connection, _)) = agent.link.connection.filter(|_| agent.link.welcomed) else {
            return;
        };
        if agent.link.in_flight.is_some() {
            return;
        }
        let mut items = Vec::new();
        let mut through = 0;
        for (number, report) in agent.memory.unsent().take(REPORTS_MAX) {
            items.push(report.clone());
            through = number;
        }
        if items.is_empty() {
            return;
        }
        agent.link.reports += 1;
        let sequence = agent.link.reports;
        agent.link.in_flight = Some((sequence, through, now));
        self.say(connection, AgentMessage::Reports { sequence, items });
    }

    /// Handles a message from the node.
    pub(crate) fn hear_node(&mut self, connection: u64, message: NodeMessage) {
        let Some(link) = self.network.connections.get(&connection) else { return };
        let (host, incarnation) = (link.host, link.agent);
        let now = self.now;
        if !self.is_alive(host, incarnation) {
            return;
        }
        let edge = &mut self.hosts[host];
        let Some(agent) = &mut edge.agent else { return };
        if agent.link.connection.is_none_or(|(current, _)| current != connection) {
            return;
        }
        match message {
            NodeMessage::Welcome => {
                if !agent.link.welcomed {
                    agent.link.welcomed = true;
                    agent.link.granted_at = now;
                    agent.link.sequence = 0;
                    agent.heard = false;
                    agent.stirred = true;
                    agent.lease.begin_session();
                    self.send_renewal(host, connection);
                    self.rounds(host);
                }
            }
            NodeMessage::Orders(orders) if agent.link.welcomed => self.obey(host, &orders),
            NodeMessage::Orders(_) => {}
            NodeMessage::Granted { sequence, ttl_ms } => {
                agent.link.granted_at = now;
                if let Some(until) = agent.lease.granted(sequence, ttl_ms) {
                    agent.stirred = true;
                    edge.machine.renew(now, until);
                    self.rounds(host);
                }
            }
            NodeMessage::Taken { sequence } => {
                let taken = agent.link.in_flight.filter(|(sent, _, _)| *sent == sequence);
                if let Some((_, through, _)) = taken {
                    agent.link.in_flight = None;
                    if self.remember(host, &[StateRecord::Sent { through }]) {
                        self.rounds(host);
                    }
                }
            }
            NodeMessage::Goodbye => self.hang_up(host, 1_500),
        }
    }

    /// Sends a message to the node.
    pub(crate) fn say(&mut self, connection: u64, message: AgentMessage) {
        let now = self.now;
        let healing = self.healing;
        let Some(link) = self.network.connections.get_mut(&connection) else { return };
        let lossy = link.lossy && !healing;
        let delay = self.rng.range(2, if lossy { 400 } else { 60 });
        let at = if lossy { now + delay } else { link.last_up.max(now + delay) };
        link.last_up = link.last_up.max(at);
        let (host, node) = (link.host, link.node);
        if link.broken || (lossy && self.rng.permille(40)) {
            return;
        }
        if !self.network.passes(LinkDirection::Up(host, node)) {
            if let Some(link) = self.network.connections.get_mut(&connection) {
                link.broken = true;
            }
            return;
        }
        if lossy && self.rng.permille(60) {
            let again = now + self.rng.range(2, 6_000);
            let message = Box::new(message.clone());
            self.at(again, SimEvent::Up { connection, message });
        }
        self.at(at, SimEvent::Up { connection, message: Box::new(message) });
    }
}
