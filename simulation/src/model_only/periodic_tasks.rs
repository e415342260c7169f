//! Periodic tasks of the leader and the nodes: confirming the quorum, elections, marking nodes as dead or
//! alive, and declaring hosts lost whose lease is over.

use super::{
    event::SimEvent,
    ledger::Proposer,
    settings::{EnvironmentBug, ModelSettings},
    simulation::ModelSimulation,
};
use model::{Caller, Command, Contact, Heartbeats};
use std::time::Duration;

/// Time between two runs of the periodic tasks, in ms.
const BEAT_MS: u64 = 250;
/// A leader without a majority is replaced after this long, in ms.
const ELECTION_MS: u64 = 1_500;
/// The leader marks a node as dead after this long without an answer.
const NODE_LOST: Duration = Duration::from_secs(3);

impl ModelSimulation {
    /// Runs all periodic tasks once.
    pub(crate) fn beat(&mut self) {
        self.lead();
        if let Some(leader) = self.log.leader {
            self.confirm(leader);
            self.schedule_applies(leader);
            if self.nodes[leader].up {
                self.mark_nodes(leader);
                self.lose_hosts_of_lost_nodes(leader);
                self.end_stop_waits(leader);
            }
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].up {
                self.lose_hosts(node);
            }
        }
        self.at(self.now + BEAT_MS, SimEvent::Beat);
    }

    fn lead(&mut self) {
        let good = |world: &Self, node: usize| world.nodes[node].up && world.has_majority(node);
        if self.log.leader.is_some_and(|leader| good(self, leader)) {
            self.log.headless_since = None;
            return;
        }
        let since = *self.log.headless_since.get_or_insert(self.now);
        if self.log.leader.is_some() && self.now < since + ELECTION_MS {
            return;
        }
        let able: Vec<usize> = (0..self.nodes.len()).filter(|node| good(self, *node)).collect();
        if let Some(node) = self.rng.pick(&able).copied() {
            self.elect(node);
        }
    }

    /// The leader sends heartbeats, and each node asks the leader whether a majority follows it.
    fn confirm(&mut self, leader: usize) {
        let led = self.nodes[leader].up && self.has_majority(leader);
        // The nodes asked 40 ms ago.
        let asked_at = self.now.saturating_sub(40);
        for node in 0..self.nodes.len() {
            let both = self.nodes[node].up && self.nodes[leader].up;
            if both && self.network.calls(leader, node) {
                self.nodes[node].heard_at = self.now;
                self.nodes[node].exchange_at = self.now;
            }
            let asks = both && self.network.calls(node, leader);
            match self.settings.plant {
                Some(EnvironmentBug::LeaseWithoutQuorum) if self.nodes[node].up => {
                    self.nodes[node].quorum_at = Some(asked_at);
                }
                Some(EnvironmentBug::ConfirmLostNode) if asks && led => {
                    self.nodes[node].quorum_at = Some(asked_at);
                }
                Some(EnvironmentBug::ConfirmLostNode) => {}
                _ if asks && led => self.confirm_to(leader, node, asked_at),
                _ => {}
            }
            let replica = &mut self.nodes[node];
            if let Some((at, _)) = replica.confirming.filter(|(_, index)| *index <= replica.applied)
            {
                replica.quorum_at = replica.quorum_at.max(Some(at));
                replica.confirming = None;
            }
        }
    }

    /// The leader confirms its quorum to a node that counts as alive. The node may grant leases again once it
    /// has applied everything that is committed now.
    fn confirm_to(&mut self, leader: usize, node: usize, asked_at: u64) {
        let id = self.nodes[node].id;
        if self.nodes[leader].state.is_alive(id) {
            self.nodes[node].exchange_at = self.now;
            let index = self.log.committed.len();
            self.nodes[node].confirming.get_or_insert((asked_at, index));
        }
    }

    /// Time since the leader heard of a node, at most the time since its election.
    fn silence(&self, node: usize) -> Duration {
        self.since(self.nodes[node].exchange_at.max(self.log.elected_at))
    }

    fn since(&self, at: u64) -> Duration {
        Duration::from_millis(self.now - at)
    }

    fn mark_nodes(&mut self, leader: usize) {
        let mut marks = Vec::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let heard = node.heard_at > self.log.elected_at;
            let silence = self.since(node.heard_at.max(self.log.elected_at));
            let alive = if number == leader {
                Some(true)
            } else {
                Heartbeats { silence, heard }.alive(NODE_LOST)
            };
            let Some(row) = self.nodes[leader].state.nodes.get(&node.id) else { continue };
            if let Some(alive) = alive.filter(|alive| *alive != row.alive) {
                marks.push(Command::MarkNode { id: node.id, alive });
            }
        }
        for command in marks {
            if self.may_repeat(leader, &format!("{command:?}")) {
                self.propose(leader, (Caller::System, command), Proposer::Background);
            }
        }
    }

    /// The leader declares hosts lost whose session is at a dead node.
    fn lose_hosts_of_lost_nodes(&mut self, leader: usize) {
        let state = &self.nodes[leader].state;
        let mut losses = Vec::new();
        for ((tenant, host), row) in state.hosts.iter() {
            let Contact::Connected { node, session, .. } = row.contact else { continue };
            let Some(number) = self.nodes.iter().position(|replica| replica.id == node) else {
                continue;
            };
            // With this planted bug only heartbeats count.
            let silence = match self.settings.plant {
                Some(EnvironmentBug::ConfirmLostNode) => {
                    self.since(self.nodes[number].heard_at.max(self.log.elected_at))
                }
                _ => self.silence(number),
            };
            // The host may have come to this node with a lease that another node granted.
            let seen = self.host_numbers.get(&(tenant.clone(), host.clone())).and_then(|number| {
                let (known, since) = self.nodes[leader].contacts.get(number)?;
                (*known == session).then(|| self.since(*since))
            });
            let silence = silence.min(seen.unwrap_or_default());
            if !state.is_alive(node) && ModelSettings::TIMES.is_over(silence) {
                losses.push((tenant.clone(), host.clone(), session));
            }
        }
        self.propose_losses(leader, losses);
    }

    /// Declares hosts lost whose session is at this node by the state, and whose lease is over.
    fn lose_hosts(&mut self, node: usize) {
        let mut losses = Vec::new();
        let mut orphans = std::mem::take(&mut self.nodes[node].orphans);
        let mut contacts = std::mem::take(&mut self.nodes[node].contacts);
        let replica = &self.nodes[node];
        for ((tenant, name), row) in replica.state.hosts.iter() {
            let Some(host) = self.host_numbers.get(&(tenant.clone(), name.clone())) else {
                continue;
            };
            let session = row.contact.session();
            let contact = contacts.entry(*host).or_insert((session, self.now));
            if contact.0 != session {
                *contact = (session, self.now);
            }
            let held = match row.contact {
                Contact::Connected { node, session, .. } if node == replica.id => Some(session),
                _ => None,
            };
            let Some(session) = held else {
                orphans.remove(host);
                continue;
            };
            let own = replica.sessions.get(host).filter(|own| own.number == session);
            let since = match own {
                Some(own) => own.renewed_at,
                None => {
                    let orphan = orphans.entry(*host).or_insert((session, self.now));
                    if orphan.0 != session {
                        *orphan = (session, self.now);
                    }
                    orphan.1
                }
            };
            if own.is_some() {
                orphans.remove(host);
            }
            if ModelSettings::TIMES.is_over(self.since(since)) {
                losses.push((tenant.clone(), name.clone(), session));
            }
        }
        self.nodes[node].orphans = orphans;
        self.nodes[node].contacts = contacts;
        self.propose_losses(node, losses);
    }

    /// The leader ends the waits for `stop` jobs of lost hosts. It counts from when it first saw the loss.
    fn end_stop_waits(&mut self, leader: usize) {
        let before = std::mem::take(&mut self.losses_seen);
        let replica = &self.nodes[leader];
        let (state, caller, reign) =
            (&replica.state, Caller::Node(replica.id), (self.log.term, replica.incarnation));
        let waits: Vec<_> =
            state.hosts.iter().filter_map(|(at, _)| state.next_stop_wait(&at.0, &at.1)).collect();
        for wait in waits {
            let loss = (reign, wait.uid, wait.session);
            let since = before.get(&loss).copied().unwrap_or(self.now);
            self.losses_seen.insert(loss, since);
            let is_hasty = self.settings.plant == Some(EnvironmentBug::EndStopWaitEarly);
            let is_due = is_hasty || self.now - since >= wait.due_after_ms();
            if is_due && self.may_repeat(leader, &format!("{wait:?}")) {
                let command = Command::EndStopWait(Box::new(wait));
                self.propose(leader, (caller.clone(), command), Proposer::Background);
            }
        }
    }

    fn propose_losses(&mut self, via: usize, losses: Vec<(model::Name, model::Name, u64)>) {
        for (tenant, host, session) in losses {
            if self.may_repeat(via, &format!("{tenant}/{host} {session}")) {
                let command =
                    Command::LoseHost { tenant, host, session, lease_ms: Default::default() };
                let caller = Caller::Node(self.nodes[via].id);
                self.propose(via, (caller, command), Proposer::Background);
            }
        }
    }

    /// Whether a task may propose this now: at most once in 2 s.
    fn may_repeat(&mut self, node: usize, what: &str) -> bool {
        let now = self.now;
        self.proposed.retain(|_, at| *at + 2_000 > now);
        let key = (node, what.to_owned());
        if self.proposed.contains_key(&key) {
            return false;
        }
        self.proposed.insert(key, now);
        true
    }
}
