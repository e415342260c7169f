//! Remembers which ways have worked, and chooses the order and the times of the next attempts.

use super::Path;
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use tokio::time::Instant;

/// Time that an attempt has before the next one begins beside it.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);
/// Longest wait for one answer.
pub(super) const STEP_MAX: Duration = Duration::from_secs(20);
/// Once a client port has answered, tunnels wait this long. The silence is then more likely that of a failed or busy
/// node, and a whole fleet would add to its load.
const TUNNELS_AFTER: Duration = Duration::from_secs(10);
/// Most time that an earlier slow connection adds to a limit.
const SLOWNESS_MAX: Duration = Duration::from_secs(5);
/// After this time all ways are compared again, so that a tunnel does not outlast its cause.
const PREFERRED_FOR: Duration = Duration::from_secs(3_600);

/// The results of earlier connections of this process.
#[derive(Default)]
pub(super) struct Memory {
    servers: BTreeMap<String, Server>,
    /// The result of the last lookup of each name.
    pub(super) names: BTreeMap<String, Vec<IpAddr>>,
    /// The last answer in a connection to each host.
    pub(super) answered_at: BTreeMap<String, Instant>,
    /// The way of the last connection to any server, and its duration.
    last: Option<(Path, Duration)>,
    /// The beginning of the first attempt since that connection.
    unanswered_since: Option<Instant>,
}

#[derive(Default)]
struct Server {
    /// The way that works, and since when it is preferred.
    way: Option<(Path, Instant)>,
    /// Connections that have failed by silence since then.
    timeouts: u32,
}

/// The order and times of the attempts at one server.
pub(super) struct Plan {
    pub(super) preferred: Option<Path>,
    /// The head start of the first attempt.
    pub(super) lead: Duration,
    /// The time from which tunnels follow attempts that have failed.
    pub(super) tunnels_from: Instant,
    /// The head start of an attempt that has not failed before tunnels.
    pub(super) tunnels_after: Duration,
    /// The limit of each step.
    pub(super) step: Duration,
}

impl Memory {
    /// Begins a connection. A step has at least `step`. Unless a way is known, tunnels wait for `tunnels_after`.
    pub(super) fn plan(&mut self, addr: &str, step: Duration, tunnels_after: Duration) -> Plan {
        let server = self.servers.entry(addr.to_owned()).or_default();
        let preferred = server.way.filter(|(_, since)| since.elapsed() < PREFERRED_FOR);
        let slowness = self.last.map_or(Duration::ZERO, |(_, took)| took.min(SLOWNESS_MAX));
        let wait = match self.last {
            Some((Path { web_port: Some(_), .. }, _)) => Duration::ZERO,
            Some(_) if !tunnels_after.is_zero() => TUNNELS_AFTER + slowness,
            _ => tunnels_after,
        };
        let grown = (step + slowness).saturating_mul(1 + server.timeouts.saturating_mul(2));
        Plan {
            preferred: preferred.map(|(path, _)| path),
            lead: HEAD_START + preferred.map_or(Duration::ZERO, |_| slowness * 3),
            tunnels_from: *self.unanswered_since.get_or_insert_with(Instant::now) + wait,
            tunnels_after: wait,
            step: grown.min(STEP_MAX.max(step)),
        }
    }

    pub(super) fn note_success(&mut self, addr: &str, path: Path, took: Duration) {
        let server = self.servers.entry(addr.to_owned()).or_default();
        let same =
            server.way.filter(|(way, since)| *way == path && since.elapsed() < PREFERRED_FOR);
        *server = Server { way: same.or(Some((path, Instant::now()))), timeouts: 0 };
        (self.last, self.unanswered_since) = (Some((path, took)), None);
    }

    pub(super) fn note_timeout(&mut self, addr: &str) {
        let server = self.servers.entry(addr.to_owned()).or_default();
        server.timeouts = server.timeouts.saturating_add(1);
    }

    pub(super) fn way_to(&self, addr: &str) -> Option<Path> {
        self.servers.get(addr)?.way.map(|(path, _)| path)
    }
}
