//! The pause and the deadline of every loop that reads until something has happened.

use crate::command::Session;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time that is left of a wait.
pub(in crate::command) struct Poll<'a> {
    session: &'a Session,
    deadline: Instant,
    /// The begin of the last read.
    read_at: Instant,
}

impl<'a> Poll<'a> {
    pub(in crate::command) fn new(session: &'a Session, span: Duration) -> Self {
        Self::until(session, Instant::now() + span)
    }

    pub(in crate::command) fn until(session: &'a Session, deadline: Instant) -> Self {
        Self { session, deadline, read_at: Instant::now() }
    }

    /// Pauses before the next read. Returns false if the time is over.
    pub(in crate::command) async fn again(&mut self) -> bool {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        // A read of a large fleet takes the node some time, which the change needs more.
        let pause = (self.read_at.elapsed() * 10).min(left).clamp(PAUSE_MIN, PAUSE_MAX);
        self.session.client.renew().await;
        sleep(pause).await;
        self.read_at = Instant::now();
        true
    }
}
