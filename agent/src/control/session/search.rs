//! Chooses the node that is asked for the next session, and the time.
//!
//! Nodes are asked in turn. The pause doubles after each round of all known nodes, and a hash of the host's name
//! spreads it, so that a thousand agents that lost the same node do not reconnect at once. While `stop` jobs are about
//! to end, no node is waited for: the next one is asked too.

use std::time::Duration;

use model::PlantedBug;
use planner::retry;
use tokio::time::Instant;

use super::progress::{ANSWER, LeaseProgress};
use crate::config::SessionConfig;
use crate::control::nodes::spread;

/// Nodes that are asked at a time.
const ATTEMPTS_MAX: usize = 3;

/// The position in the rounds over all nodes.
pub(super) struct NodeSearch {
    config: SessionConfig,
    seed: u64,
    incarnation: String,
    /// Counts the nodes that were chosen.
    turn: u64,
    /// Attempts that have failed since the last session.
    failures: u64,
    /// The end of the pause after the last failure.
    not_before: Instant,
    began_at: Instant,
    /// The number of nodes in the last Welcome. They are the first of the known addresses.
    members: usize,
    /// The addresses of the last session's node, and those that were asked since.
    tried: Vec<String>,
    /// The node to ask first.
    pub(super) preferred: Option<String>,
    /// Whether control has rejected this host. Other nodes would do so too.
    pub(super) is_rejected: bool,
}

/// The present state of the agent.
#[derive(Clone, Copy)]
pub(super) struct SearchInput {
    pub(super) has_session: bool,
    pub(super) has_stop_jobs: bool,
    /// Nodes that have been asked and have not answered.
    pub(super) attempts: usize,
}

impl NodeSearch {
    pub(super) fn new(config: SessionConfig, seed: u64, incarnation: String) -> Self {
        let now = Instant::now();
        Self {
            config,
            seed,
            incarnation,
            turn: 0,
            failures: 0,
            not_before: now,
            began_at: now,
            members: 0,
            tried: Vec::new(),
            preferred: None,
            is_rejected: false,
        }
    }

    /// The time of the next attempt; `None` if only an answer or the end of the session can call for one.
    pub(super) fn due(&self, lease: &LeaseProgress, now: SearchInput) -> Option<Instant> {
        let usual = (!now.has_session && now.attempts == 0).then_some(self.not_before);
        let may_hurry = now.has_stop_jobs
            && now.attempts < ATTEMPTS_MAX
            && !self.is_rejected
            && !PlantedBug::StayWithFailedNode.is_planted();
        // A node that refuses at once has not used up the time for an answer.
        let free_at = match now.attempts {
            0 => self.not_before.min(self.began_at + ANSWER),
            _ => self.began_at + ANSWER,
        };
        let hurried = Some(lease.overdue_at().max(free_at))
            .filter(|at| may_hurry && (*at).max(Instant::now()) < lease.ends_at());
        usual.into_iter().chain(hurried).min()
    }

    /// Notes a new session at a node with these addresses, in a cluster of `members` nodes.
    pub(super) fn note_session(&mut self, addrs: [String; 2], members: usize) {
        (self.tried, self.members) = (addrs.into(), members);
        (self.preferred, self.is_rejected) = (None, false);
    }

    /// Begins an attempt. The cluster's other nodes come first, each once, because the remaining addresses may be of
    /// former nodes. Nodes in `busy`, which have the session or an attempt, come last.
    pub(super) fn choose(&mut self, known: &[String], busy: &[&str]) -> Option<String> {
        self.began_at = Instant::now();
        if let Some(addr) = self.preferred.take() {
            return Some(addr);
        }
        let members = &known[..self.members.min(known.len())];
        let is_free = |addr: &String| !busy.contains(&addr.as_str());
        let is_new = |addr: &String| is_free(addr) && !self.tried.contains(addr);
        let untried = match (self.members, self.turn) {
            (0, 0) => self.next_of(known, is_new),
            // After a start the members are not known, but the newest addresses come first.
            (0, turn) => known.iter().find(|addr| is_new(addr)).map(|addr| (turn, addr.clone())),
            _ => self.next_of(members, is_new),
        };
        self.tried.extend(untried.iter().map(|(_, addr)| addr.clone()));
        let other = || self.next_of(known, is_free).or_else(|| self.next_of(known, |_| true));
        let (turn, addr) = untried.or_else(other)?;
        self.turn = turn + 1;
        Some(addr)
    }

    /// The next address in turn that `suits`, with its turn.
    fn next_of(&self, addrs: &[String], suits: impl Fn(&String) -> bool) -> Option<(u64, String)> {
        let count = addrs.len() as u64;
        let at = |turn: u64| &addrs[(self.seed.wrapping_add(turn) % count) as usize];
        let turn = (self.turn..self.turn + count).find(|turn| suits(at(*turn)))?;
        Some((turn, at(turn).clone()))
    }

    /// Notes a failed attempt, and returns the usual pause after it, in ms.
    pub(super) fn note_failure(&mut self, nodes: usize) -> u64 {
        self.failures += 1;
        retry::Backoff::from_millis(self.config.retry_first_ms, self.config.retry_max_ms)
            .pause_ms(self.round(nodes).min(16) as u32)
    }

    /// Notes a session that was of use.
    pub(super) fn note_success(&mut self) {
        self.failures = 0;
    }

    /// The number of rounds over all nodes that have failed.
    pub(super) fn round(&self, nodes: usize) -> u64 {
        self.failures.saturating_sub(1) / nodes.max(1) as u64
    }

    /// Waits about `pause_ms`, and at least `at_least`, before the next attempt.
    pub(super) fn pause(&mut self, pause_ms: u64, at_least: Duration) {
        let pause = Duration::from_millis(spread(pause_ms, self.hash()));
        self.not_before = Instant::now() + pause.max(at_least);
    }

    /// A random-looking number that spreads the pauses of hosts.
    pub(super) fn hash(&self) -> u64 {
        let text = format!("{} {} {}", self.seed, self.turn, self.incarnation);
        retry::stable_hash([text.as_str()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn agent_that_starts_asks_at_most_one_former_address_first() {
        let known = ["a", "b", "c", "old-a", "old-b", "old-c"].map(str::to_owned);
        for seed in 0..6 {
            let mut search = NodeSearch::new(SessionConfig::default(), seed, String::new());
            let asked: Vec<_> = (0..4).filter_map(|_| search.choose(&known, &[])).collect();
            assert_eq!(asked[0], known[seed as usize], "agents spread over the nodes");
            assert!(known[..3].iter().all(|member| asked.contains(member)), "{asked:?}");
        }
    }

    #[tokio::test]
    async fn other_members_are_asked_before_former_addresses_and_the_failed_node() {
        let known = ["a", "b", "c", "old-a", "old-b", "old-c"].map(str::to_owned);
        for seed in 0..6 {
            let mut search = NodeSearch::new(SessionConfig::default(), seed, String::new());
            search.note_session(["old-a", "a"].map(str::to_owned), 3);
            let mut asked: Vec<_> = (0..8).filter_map(|_| search.choose(&known, &[])).collect();
            asked[..2].sort();
            asked[2..].sort();
            assert_eq!(asked[..2], ["b", "c"]);
            assert_eq!(asked[2..], known);
        }
    }
}
