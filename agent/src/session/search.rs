//! Chooses the node that is asked for the next session, and the time.
//!
//! Nodes are asked in turn. The pause doubles after each round of all known nodes, and a hash of the host's name
//! spreads it, so that a thousand agents that lost the same node do not reconnect at once. While `stop` jobs are about
//! to end, no node is waited for: the next one is asked too.
//!
//! An address that has worked and is not a node's own may be a balancer's, and the only one that the site reaches. It
//! is asked in a pair with each node. The address of a web port that has not worked yet is the last resort.

use std::time::Duration;

use api::network::ServerAddress;
use model::PlantedBug;
use planner::retry;
use tokio::time::Instant;

use super::progress::{ANSWER, LeaseProgress};
use crate::control::nodes::spread;
use crate::control::{RETRY_FIRST_MS, RETRY_MAX_MS};

/// Nodes that are asked at a time.
const ATTEMPTS_MAX: usize = 3;
/// After this many nodes a web port is asked too, because `stop` jobs have no time for more.
const NODES_BEFORE_WEB: usize = 3;
/// Time between the attempts of a pair.
const PAIR_GAP: Duration = Duration::from_millis(250);
/// A host that has reached a client port tries a tunnel only this often. Otherwise an outage of the nodes would move
/// much of the fleet into tunnels.
const WEB_EVERY: Duration = Duration::from_secs(45);

/// The position in the rounds over all nodes.
pub(super) struct NodeSearch {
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
    /// Whether so many nodes have been asked since the last session that the client ports may be closed.
    has_asked_enough: bool,
    /// The next time at which a web port may be asked.
    web_at: Instant,
    /// The address that may lead to any node.
    shared: Option<String>,
    /// Whether the last attempt was the first of a pair.
    is_pair_open: bool,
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
    /// Attempts that are waited for: see `Attempts::awaited`.
    pub(super) attempts: usize,
    /// Whether one of them has a connection.
    pub(super) is_connected: bool,
    /// Whether further handshakes would delay thousands of other hosts.
    pub(super) is_crowded: bool,
}

impl NodeSearch {
    pub(super) fn new(seed: u64, incarnation: String) -> Self {
        let now = Instant::now();
        Self {
            seed,
            incarnation,
            turn: 0,
            failures: 0,
            not_before: now,
            began_at: now,
            members: 0,
            tried: Vec::new(),
            has_asked_enough: false,
            web_at: now,
            shared: None,
            is_pair_open: false,
            preferred: None,
            is_rejected: false,
        }
    }

    /// The time of the next attempt; `None` if only an answer or the end of the session can call for one.
    pub(super) fn due(&self, lease: &LeaseProgress, now: SearchInput) -> Option<Instant> {
        let usual = (!now.has_session && now.attempts == 0).then_some(self.not_before);
        let may_leave = !self.is_rejected && !PlantedBug::StayWithFailedNode.is_planted();
        let may_hurry = may_leave
            && now.has_stop_jobs
            && now.attempts < ATTEMPTS_MAX + usize::from(self.shared.is_some());
        let is_web = self.shared.as_deref().is_some_and(ServerAddress::is_web);
        let is_paired = self.is_pair_open && !self.is_rejected;
        let second =
            (is_paired && (is_web || !now.is_crowded) && !now.has_session && !now.is_connected)
                .then_some(self.began_at + PAIR_GAP);
        // A node that refuses at once has not used up the time for an answer.
        let answered_at = self.began_at + if is_paired { PAIR_GAP } else { ANSWER };
        let free_at =
            if now.attempts == 0 { self.not_before.min(answered_at) } else { answered_at };
        let hurried = Some(lease.overdue_at().max(free_at))
            .filter(|at| may_hurry && (*at).max(Instant::now()) < lease.ends_at());
        let late_at = if now.is_crowded { lease.give_up_at() } else { lease.late_at() };
        let late = (may_leave && now.has_session && now.attempts == 0)
            .then(|| late_at.max(self.not_before));
        [usual, second, hurried, late].into_iter().flatten().min()
    }

    /// Notes a new session at the `dialled` address with the node whose `own` address is given, in a cluster of
    /// `members` nodes.
    pub(super) fn note_session(&mut self, dialled: &str, own: &str, members: usize) {
        (self.tried, self.members) = (vec![dialled.to_owned(), own.to_owned()], members);
        self.shared = (dialled != own).then(|| dialled.to_owned());
        (self.preferred, self.is_rejected) = (None, false);
        (self.has_asked_enough, self.is_pair_open) = (false, false);
    }

    /// Begins an attempt. The addresses in `busy` have the session or an attempt.
    pub(super) fn choose(&mut self, known: &[String], busy: &[&str]) -> Option<String> {
        self.began_at = Instant::now();
        let mut is_second = std::mem::take(&mut self.is_pair_open);
        if let Some(addr) = self.preferred.take() {
            self.is_pair_open =
                self.shared.as_ref() == Some(&addr) && !ServerAddress::is_web(&addr);
            return Some(addr);
        }
        // The agent may have joined another control plane.
        self.shared.take_if(|shared| !known.contains(shared));
        let is_web = |addr: &&String| ServerAddress::is_web(addr);
        if self.shared.is_none() && known.first().is_some_and(|first| is_web(&first)) {
            (self.shared, is_second) = (known.first().cloned(), true);
        }
        let webs = known.iter().filter(|addr| is_web(addr) && self.shared.as_ref() != Some(addr));
        let web = webs.cycle().nth(self.failures as usize % known.len().max(1));
        let has_asked_enough = self.has_asked_enough || known.iter().all(|addr| is_web(&addr));
        if let Some(web) = web.filter(|_| has_asked_enough && self.web_at <= self.began_at) {
            // Before the first session nothing speaks for the client ports.
            self.web_at = self.began_at + if self.members == 0 { ANSWER * 5 } else { WEB_EVERY };
            self.is_pair_open = is_second;
            return Some(web.clone());
        }
        let is_other = |addr: &&String| !is_web(addr) && self.shared.as_ref() != Some(addr);
        let others: Vec<String> = known.iter().filter(is_other).cloned().collect();
        if let Some(shared) = &self.shared {
            self.is_pair_open = !is_second && !others.is_empty();
            if others.is_empty() || is_second == is_web(&shared) {
                return Some(shared.clone());
            }
        }
        self.next_node(&others, busy)
    }

    /// The cluster's other nodes come first, each once, because the remaining addresses may be of former nodes. Busy
    /// ones come last.
    fn next_node(&mut self, known: &[String], busy: &[&str]) -> Option<String> {
        let count = if self.members == 0 { known.len() } else { self.members.min(known.len()) };
        let members = &known[..count];
        let is_free = |addr: &String| !busy.contains(&addr.as_str());
        let is_new = |addr: &String| is_free(addr) && !self.tried.contains(addr);
        let untried = match (self.members, self.turn) {
            // After a start the members are not known, but the newest addresses come first.
            (0, turn @ 1..) => {
                known.iter().find(|addr| is_new(addr)).map(|addr| (turn, addr.clone()))
            }
            _ => self.next_of(members, is_new),
        };
        self.tried.extend(untried.iter().map(|(_, addr)| addr.clone()));
        let asked = members.iter().filter(|addr| self.tried.contains(addr)).count();
        // After a start the addresses may be those of former nodes.
        self.has_asked_enough = asked == count || self.members > 0 && asked >= NODES_BEFORE_WEB;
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
        retry::Backoff::from_millis(RETRY_FIRST_MS, RETRY_MAX_MS)
            .pause_ms(self.round(nodes).min(16) as u32)
    }

    /// Notes a session that was of use.
    pub(super) fn note_success(&mut self) {
        self.failures = 0;
        self.web_at = Instant::now() + WEB_EVERY / 3;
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
            let mut search = NodeSearch::new(seed, String::new());
            let asked: Vec<_> = (0..4).filter_map(|_| search.choose(&known, &[])).collect();
            assert_eq!(asked[0], known[seed as usize], "agents spread over the nodes");
            assert!(known[..3].iter().all(|member| asked.contains(member)), "{asked:?}");
        }
    }

    #[tokio::test]
    async fn other_members_are_asked_before_former_addresses_and_the_failed_node() {
        let known = ["a", "b", "c", "old-a", "old-b", "old-c"].map(str::to_owned);
        for seed in 0..6 {
            let mut search = NodeSearch::new(seed, String::new());
            search.note_session("a", "a", 3);
            let mut asked: Vec<_> = (0..8).filter_map(|_| search.choose(&known, &[])).collect();
            asked[..2].sort();
            asked[2..].sort();
            assert_eq!(asked[..2], ["b", "c"]);
            assert_eq!(asked[2..], known);
        }
    }

    #[tokio::test]
    async fn address_that_worked_is_asked_beside_each_node() {
        let known = ["a", "b", "c", "balancer"].map(str::to_owned);
        let mut search = NodeSearch::new(0, String::new());
        search.note_session("balancer", "a", 3);
        let asked: Vec<_> =
            (0..5).filter_map(|_| search.choose(&known, &["balancer", "a"])).collect();
        assert_eq!(asked, ["balancer", "b", "balancer", "c", "balancer"]);
    }

    #[tokio::test]
    async fn web_port_does_not_wait_for_more_than_three_nodes() {
        let known = ["a", "b", "c", "d", "e", "https://w"].map(str::to_owned);
        let mut search = NodeSearch::new(0, String::new());
        search.note_session("a", "a", 5);
        let asked: Vec<_> = (0..5).filter_map(|_| search.choose(&known, &[])).collect();
        assert_eq!(asked, ["b", "c", "https://w", "d", "e"]);
    }

    #[tokio::test]
    async fn web_port_is_asked_only_after_all_nodes() {
        let known = ["a", "b", "https://w"].map(str::to_owned);
        for seed in 0..3 {
            let mut search = NodeSearch::new(seed, String::new());
            let is_web = |_| search.choose(&known, &[]).unwrap() == "https://w";
            assert_eq!((0..5).map(is_web).collect::<Vec<_>>(), [false, false, true, false, false]);
        }
    }
}
