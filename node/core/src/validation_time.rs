//! The time that the validators of one request may take, in its trial before the log.

use std::{cell::Cell, time::Duration};
use tokio::time::Instant;

/// Enough for ordinary validators on the values of a thousand clusters.
const MATCHES_MAX: Duration = Duration::from_secs(2);

/// The time of all matches so far.
#[derive(Default)]
pub struct ValidationTime(Cell<Duration>);

impl ValidationTime {
    /// A [`model::Matcher`].
    pub fn run(&self, matches: &dyn Fn() -> bool) -> Option<bool> {
        let began = Instant::now();
        let verdict = (self.0.get() < MATCHES_MAX).then(matches)?;
        self.0.set(self.0.get() + began.elapsed());
        Some(verdict)
    }
}
