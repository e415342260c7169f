//! The network: blocked links, and the connections of agents.
//!
//! A connection behaves like TCP: messages arrive in order and none is lost until it breaks; then nothing
//! arrives any more. Under message faults some connections also lose, repeat and reorder single messages.

use model::ReportNumber;
use std::collections::{BTreeMap, BTreeSet};

/// One direction of a link. Between control nodes this is the direction of calls: a node that no other node
/// can call may still call others and get their answers, as behind a firewall or with a hanging disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkDirection {
    /// Calls of one control node to another.
    Nodes(usize, usize),
    /// From a host to a node.
    Up(usize, usize),
    /// From a node to a host.
    Down(usize, usize),
}

/// A connection of an agent to a node.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) host: usize,
    pub(crate) node: usize,
    /// Incarnations of agent and node when the connection was opened. It ends with either.
    pub(crate) agent: u64,
    pub(crate) server: u64,
    /// Loses, repeats and reorders messages.
    pub(crate) lossy: bool,
    /// No message arrives any more.
    pub(crate) broken: bool,
    /// Arrival time of the last message in each direction.
    pub(crate) last_up: u64,
    pub(crate) last_down: u64,
    /// The number of the first report in each message that the node took, by the message's sequence.
    pub(crate) numbers: BTreeMap<u64, ReportNumber>,
}

/// Blocked links, and open connections.
#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Blocked directions, each with the number of faults that block it.
    blocked: BTreeMap<LinkDirection, u32>,
    pub(crate) connections: BTreeMap<u64, Connection>,
    pub(crate) next_connection: u64,
}

impl Network {
    /// Whether messages pass in this direction.
    pub(crate) fn passes(&self, link: LinkDirection) -> bool {
        !self.blocked.contains_key(&link)
    }

    /// Whether a node can call another and hear its answer.
    pub(crate) fn calls(&self, from: usize, to: usize) -> bool {
        from == to || self.passes(LinkDirection::Nodes(from, to))
    }

    /// Whether a host and a node can exchange messages.
    pub(crate) fn reach(&self, host: usize, node: usize) -> bool {
        self.passes(LinkDirection::Up(host, node)) && self.passes(LinkDirection::Down(node, host))
    }

    pub(crate) fn block(&mut self, link: LinkDirection) {
        *self.blocked.entry(link).or_default() += 1;
    }

    pub(crate) fn unblock(&mut self, link: LinkDirection) {
        if let Some(faults) = self.blocked.get_mut(&link) {
            *faults -= 1;
            if *faults == 0 {
                self.blocked.remove(&link);
            }
        }
    }

    pub(crate) fn mend_all(&mut self) {
        self.blocked.clear();
    }

    /// The nodes that a host can exchange messages with.
    pub(crate) fn reachable(&self, host: usize, nodes: usize) -> BTreeSet<usize> {
        (0..nodes).filter(|node| self.reach(host, *node)).collect()
    }
}
