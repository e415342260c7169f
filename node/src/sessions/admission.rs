//! Paces the work that sessions give to the log, so that renewals of leases and operators do not wait behind it.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};
use tonic::Status;

/// Sessions that begin at a time. With the reports and the actors' proposals they fit on the connection to the leader.
const BEGINNING_MAX: usize = 64;
/// Reports that are proposed at a time.
const REPORTS_MAX: usize = 128;
/// A node is crowded while this many agents arrive within [`CROWD_WINDOW`], and for as long afterwards.
const CROWD_AGENTS: u32 = 256;
const CROWD_WINDOW: Duration = Duration::from_secs(10);
/// A crowded node waits this much longer before it declares a host lost: the host may be in the crowd.
const CROWD_PATIENCE: Duration = Duration::from_secs(60);

/// The turns of one node.
pub(super) struct Admission {
    beginning: Semaphore,
    reports: Semaphore,
    crowd: Mutex<Crowd>,
}

struct Crowd {
    counted_since: Instant,
    arrivals: u32,
    until: Instant,
}

impl Admission {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            beginning: Semaphore::new(BEGINNING_MAX),
            reports: Semaphore::new(REPORTS_MAX),
            crowd: Mutex::new(Crowd { counted_since: now, arrivals: 0, until: now }),
        }
    }

    /// Waits for the turn of a new session.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED at the deadline; the agent tries again later.
    pub(super) async fn begin(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, Status> {
        self.note_arrival();
        let turn = timeout_at(deadline, self.beginning.acquire()).await;
        turn.ok().and_then(Result::ok).ok_or_else(api::status::overloaded)
    }

    /// Waits for the turn of a report.
    pub(super) async fn report(&self) -> Option<SemaphorePermit<'_>> {
        self.reports.acquire().await.ok()
    }

    /// The time by which a loss has to be delayed now. A later loss is always safe.
    pub(super) fn patience(&self) -> Duration {
        let until = self.crowd.lock().unwrap_or_else(PoisonError::into_inner).until;
        if Instant::now() < until { CROWD_PATIENCE } else { Duration::ZERO }
    }

    fn note_arrival(&self) {
        let now = Instant::now();
        let mut crowd = self.crowd.lock().unwrap_or_else(PoisonError::into_inner);
        if now > crowd.counted_since + CROWD_WINDOW {
            (crowd.counted_since, crowd.arrivals) = (now, 0);
        }
        crowd.arrivals += 1;
        if crowd.arrivals >= CROWD_AGENTS {
            crowd.until = crowd.counted_since + CROWD_WINDOW * 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sessions_beyond_the_limit_wait_until_their_deadline() {
        let (admission, deadline) = (Admission::new(), Instant::now() + Duration::from_secs(1));
        let mut turns = Vec::new();
        for _ in 0..BEGINNING_MAX {
            turns.push(admission.begin(deadline).await.unwrap());
        }
        let late = admission.begin(deadline).await.unwrap_err();
        assert_eq!((late.code(), Instant::now()), (tonic::Code::ResourceExhausted, deadline));
        assert!(admission.report().await.is_some(), "reports have turns of their own");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_crowd_delays_losses_and_only_while_it_lasts() {
        let admission = Admission::new();
        for _ in 0..CROWD_AGENTS * 2 {
            admission.note_arrival();
            tokio::time::advance(Duration::from_millis(100)).await;
            assert_eq!(admission.patience(), Duration::ZERO);
        }
        (0..CROWD_AGENTS).for_each(|_| admission.note_arrival());
        assert_eq!(admission.patience(), CROWD_PATIENCE);
        tokio::time::advance(CROWD_WINDOW * 2).await;
        assert_eq!(admission.patience(), Duration::ZERO);
    }
}
