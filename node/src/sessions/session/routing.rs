//! Keeps track of the routing table that an agent has.

use api::v1;
use model::RoutingTable;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Each copy in a table delays the next one this long, because all hosts of a large cluster get every change.
const PAUSE_PER_COPY: Duration = Duration::from_millis(2);
/// Holds for an empty table too: each host that connects outdates the tables of its cluster.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Well below the time for which a copy outlives its routes.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The table last sent.
#[derive(Default)]
pub(super) struct SentTable {
    table: RoutingTable,
    is_outdated: bool,
    pause_until: Option<Instant>,
}

impl SentTable {
    pub(super) fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_outdated && self.pause_until.is_none_or(|until| until <= Instant::now())
    }

    /// Resolves when the table has to be computed again.
    pub(super) async fn due(&self) {
        if !self.is_outdated {
            return std::future::pending().await;
        }
        if let Some(until) = self.pause_until {
            sleep_until(until).await;
        }
    }

    /// Takes the present table, and returns its message if the agent needs it. `full` orders without one empty it.
    pub(super) fn replace(&mut self, table: RoutingTable, full: bool) -> Option<v1::RoutingTable> {
        let copies: usize = table.applications.values().map(|service| service.copies.len()).sum();
        let pause = PAUSE_PER_COPY.saturating_mul(u32::try_from(copies).unwrap_or(u32::MAX));
        self.pause_until = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.is_outdated = false;
        let is_new = if full { table != RoutingTable::default() } else { table != self.table };
        self.table = table;
        is_new.then(|| api::convert::route::table_to_proto(&self.table))
    }
}
