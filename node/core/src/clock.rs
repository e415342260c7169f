//! Reads the machine's wall clock. No other module does.

use model::{Clock, Timestamp};
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// The machine's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
    fn now(&self) -> Timestamp {
        // A clock before 1970 reads as 1970.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

impl identity::TimeSource for SystemClock {
    fn now_ms(&self) -> u64 {
        self.now().0
    }
}

/// The clock as a time source for TLS.
pub fn time(clock: &Arc<dyn Clock>) -> Arc<dyn identity::TimeSource> {
    let clock = clock.clone();
    Arc::new(move || clock.now().0)
}
