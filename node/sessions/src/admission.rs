//! Paces the work that sessions give to the log, so that renewals of leases and operators do not wait behind it.
//!
//! Renewals wait for nothing, and new sessions only for a round. Reports and losses take turns, so that few of them are
//! ahead in the log. A report also needs a turn of the ledger's [`consensus::Throttle`], and keeps both until this node has
//! applied it, so a slow node adds no work.

use crate::Sessions;
use consensus::Ledger;
use model::Timestamp;
use std::{sync::Mutex, time::Duration};
use storage::lock;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};

/// Reports that are proposed at a time.
const REPORTS_MAX: usize = 64;
/// Losses that are proposed at a time. Each changes all deployments of its host, and so does the host's return.
const LOSSES_MAX: usize = 16;
/// A node is crowded while this many agents arrive or fall silent within [`CROWD_WINDOW`], and for as long afterwards.
const CROWD_AGENTS: u32 = 256;
const CROWD_WINDOW: Duration = Duration::from_secs(10);
/// A crowded node waits this much longer before it declares a host lost: the host may be in the crowd.
const CROWD_PATIENCE: Duration = Duration::from_secs(60);

/// The longest delay of a loss in a fleet of this size.
pub(crate) fn longest_patience(hosts: usize) -> Duration {
    if hosts >= CROWD_AGENTS as usize { CROWD_PATIENCE } else { Duration::ZERO }
}

/// The time until the next round. A log entry costs far more than a command, so in a large fleet the new sessions and
/// reports of all nodes share one in each round. Nodes whose clocks differ need one each.
fn until_round(hosts: usize, now: Timestamp) -> Duration {
    // The longest is well below the time for which a copy outlives its routes.
    let every_ms = match hosts {
        ..200 => return Duration::ZERO,
        200..750 => 250,
        750.. => 500,
    };
    Duration::from_millis(now.0.next_multiple_of(every_ms) - now.0)
}

impl Sessions {
    /// Waits for the next round of proposals.
    pub(crate) async fn next_round(&self) {
        let context = self.context();
        let wait = until_round(context.ledger.read(|state| state.hosts.len()), context.clock.now());
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }
}

/// The turns of one node.
pub(crate) struct SessionLimiter {
    reports: Semaphore,
    losses: Semaphore,
    crowd: Mutex<ConnectBurst>,
}

struct ConnectBurst {
    counted_since: Instant,
    agents: u32,
    until: Instant,
}

impl SessionLimiter {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self {
            reports: Semaphore::new(REPORTS_MAX),
            losses: Semaphore::new(LOSSES_MAX),
            crowd: Mutex::new(ConnectBurst { counted_since: now, agents: 0, until: now }),
        }
    }

    /// Waits for the turn of a report.
    pub(crate) async fn report(&self) -> Option<SemaphorePermit<'_>> {
        self.reports.acquire().await.ok()
    }

    /// Waits for the turn of a loss.
    pub(crate) async fn loss(&self) -> Option<SemaphorePermit<'_>> {
        self.losses.acquire().await.ok()
    }

    /// The time by which a loss has to be delayed now. A later loss is always safe.
    pub(crate) fn patience(&self) -> Duration {
        let until = lock(&self.crowd).until;
        if Instant::now() < until { CROWD_PATIENCE } else { Duration::ZERO }
    }

    /// Counts an agent that arrives, or whose loss is due.
    pub(crate) fn note_agent(&self) {
        let now = Instant::now();
        let mut crowd = lock(&self.crowd);
        if now > crowd.counted_since + CROWD_WINDOW {
            (crowd.counted_since, crowd.agents) = (now, 0);
        }
        crowd.agents += 1;
        if crowd.agents >= CROWD_AGENTS {
            crowd.until = crowd.counted_since + CROWD_WINDOW * 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_of_a_large_fleet_begin_at_the_same_time_on_all_nodes() {
        let waits = [(199, 7_020), (200, 7_020), (1_000, 7_020), (1_000, 7_499), (1_000, 7_500)];
        let waits = waits.map(|(hosts, now)| until_round(hosts, Timestamp(now)).as_millis());
        assert_eq!(waits, [0, 230, 480, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_crowd_delays_losses_and_only_while_it_lasts() {
        let admission = SessionLimiter::new();
        for _ in 0..CROWD_AGENTS * 2 {
            admission.note_agent();
            tokio::time::advance(Duration::from_millis(100)).await;
            assert_eq!(admission.patience(), Duration::ZERO);
        }
        (0..CROWD_AGENTS).for_each(|_| admission.note_agent());
        assert_eq!(admission.patience(), CROWD_PATIENCE);
        tokio::time::advance(CROWD_WINDOW * 2).await;
        assert_eq!(admission.patience(), Duration::ZERO);
    }
}
