//! Paces the work that sessions give to the log, so that renewals of leases and operators do not wait behind it.
//!
//! Renewals need no turn. Under overload, new sessions of hosts with `stop` jobs go first, then other new sessions, and
//! then reports and losses. A report also needs a turn of the ledger's [`consensus::Throttle`], and keeps both until this
//! node has applied it, so a slow node adds no work.

use std::{sync::Mutex, time::Duration};
use storage::lock;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep_until, timeout_at},
};
use tonic::Status;

/// Sessions that begin at a time. With fewer, handshakes would be faster than sessions begin, and be wasted.
const BEGINNING_MAX: usize = 128;
/// The same for hosts with `stop` jobs, which end with their lease. They do not wait behind the others.
const URGENT_MAX: usize = 64;
/// Reports that are proposed at a time.
const REPORTS_MAX: usize = 64;
/// A node with this many sessions proposes reports in rounds, because an entry in the log costs far more than a command.
const ROUNDS_FROM_SESSIONS: u32 = 64;
/// Each session adds this to the time between two rounds.
const ROUND_PER_SESSION: Duration = Duration::from_millis(2);
/// Well below the time for which a copy outlives its routes.
const ROUND_MAX: Duration = Duration::from_millis(500);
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

/// The turns of one node.
pub struct SessionLimiter {
    beginning: Semaphore,
    urgent: Semaphore,
    reports: Semaphore,
    /// The time of the last round of reports, or of the one that reports wait for.
    round_at: Mutex<Instant>,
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
            beginning: Semaphore::new(BEGINNING_MAX),
            urgent: Semaphore::new(URGENT_MAX),
            reports: Semaphore::new(REPORTS_MAX),
            round_at: Mutex::new(now),
            losses: Semaphore::new(LOSSES_MAX),
            crowd: Mutex::new(ConnectBurst { counted_since: now, agents: 0, until: now }),
        }
    }

    /// Waits for the turn of a new session.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED at the deadline; the agent tries again later.
    pub async fn begin(
        &self,
        is_urgent: bool,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>, Status> {
        self.note_agent();
        let turns = if is_urgent { &self.urgent } else { &self.beginning };
        let turn = timeout_at(deadline, turns.acquire()).await;
        turn.ok().and_then(Result::ok).ok_or_else(api::status::overloaded)
    }

    /// Waits for the next round of reports, so that those of many sessions share an entry. After a quiet time a round
    /// begins at once.
    pub(crate) async fn next_round(&self, sessions: usize) {
        let sessions = u32::try_from(sessions).unwrap_or(u32::MAX);
        if sessions < ROUNDS_FROM_SESSIONS {
            return;
        }
        let now = Instant::now();
        let round_at = {
            let mut round_at = lock(&self.round_at);
            if *round_at < now {
                *round_at = now.max(*round_at + (ROUND_PER_SESSION * sessions).min(ROUND_MAX));
            }
            *round_at
        };
        if round_at > now {
            sleep_until(round_at).await;
        }
    }

    /// Waits for the turn of a report.
    pub(crate) async fn report(&self) -> Option<SemaphorePermit<'_>> {
        self.after_new_sessions(&self.reports).await
    }

    /// Waits for the turn of a loss.
    pub(crate) async fn loss(&self) -> Option<SemaphorePermit<'_>> {
        self.after_new_sessions(&self.losses).await
    }

    /// Takes a turn, and lets the sessions go first that are waiting then: their hosts get no lease.
    async fn after_new_sessions<'a>(&self, turns: &'a Semaphore) -> Option<SemaphorePermit<'a>> {
        let turn = turns.acquire().await.ok();
        drop(self.beginning.acquire().await);
        turn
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
    use futures::poll;
    use std::{collections::BTreeSet, pin::pin};

    #[tokio::test(start_paused = true)]
    async fn sessions_beyond_the_limit_wait_until_their_deadline() {
        let (admission, deadline) =
            (SessionLimiter::new(), Instant::now() + Duration::from_secs(1));
        let mut turns = Vec::new();
        for _ in 0..BEGINNING_MAX {
            turns.push(admission.begin(false, deadline).await.unwrap());
        }
        let late = admission.begin(false, deadline).await.unwrap_err();
        assert_eq!((late.code(), Instant::now()), (tonic::Code::ResourceExhausted, deadline));
    }

    #[tokio::test(start_paused = true)]
    async fn hosts_with_stop_jobs_come_before_waiting_sessions_and_those_before_reports_and_losses()
    {
        let (admission, deadline) =
            (SessionLimiter::new(), Instant::now() + Duration::from_secs(1));
        let mut turns = Vec::new();
        for _ in 0..BEGINNING_MAX {
            turns.push(admission.begin(false, deadline).await.unwrap());
        }
        // The task has used up its budget, so each poll would be pending.
        tokio::task::yield_now().await;
        let mut session = pin!(admission.begin(false, deadline));
        let (mut report, mut loss) = (pin!(admission.report()), pin!(admission.loss()));
        assert!(poll!(&mut session).is_pending());
        assert!(poll!(pin!(admission.begin(true, deadline))).is_ready());
        assert!(poll!(&mut report).is_pending() && poll!(&mut loss).is_pending());
        turns.pop();
        assert!(poll!(&mut report).is_pending());
        drop(session.await.unwrap());
        assert!(report.await.is_some() && loss.await.is_some());
    }

    /// Lets a report arrive every `gap_ms`. Returns the number of rounds, and the longest wait in ms.
    async fn rounds(sessions: usize, gap_ms: u64) -> (usize, u128) {
        let admission = &SessionLimiter::new();
        let began = Instant::now() + Duration::from_secs(1);
        let reports = (0..100).map(|number| async move {
            let arrived = began + Duration::from_millis(gap_ms * number);
            sleep_until(arrived).await;
            admission.next_round(sessions).await;
            (Instant::now(), arrived.elapsed().as_millis())
        });
        let (times, waits): (BTreeSet<Instant>, Vec<u128>) =
            futures::future::join_all(reports).await.into_iter().unzip();
        (times.len(), waits.into_iter().max().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn only_frequent_reports_of_many_sessions_wait_for_each_other() {
        assert_eq!(rounds(63, 20).await, (100, 0));
        assert_eq!(rounds(5_000, 600).await, (100, 0));
        assert_eq!(rounds(100, 20).await, (11, 180));
        assert_eq!(rounds(5_000, 20).await, (5, 480));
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
