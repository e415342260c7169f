//! Keeps track of the routing table that an agent has.

use api::v1;
use model::{Revision, RoutingTable};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Each copy in a table delays the next one this long, because all hosts of a large cluster get every change.
const PAUSE_PER_COPY: Duration = Duration::from_millis(2);
/// Holds for an empty table too: each host that connects outdates the tables of its cluster.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Well below the time for which a copy outlives its routes.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An agent of an earlier release confirms no table. It has written one if it renews its lease this much later.
const WRITTEN_AFTER: Duration = Duration::from_secs(3);
/// Each host of a cluster delays the next confirmation this long, so that a cluster makes at most 50 in a second.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(20);

/// The table last sent.
#[derive(Default)]
pub(super) struct SentTable {
    table: RoutingTable,
    is_outdated: bool,
    pause_until: Option<Instant>,
    /// The newest revision that is known to have this table.
    revision: Revision,
    /// The revision in its message and the time of that, until the agent has confirmed it.
    unconfirmed: Option<(Revision, Instant)>,
    confirmed_at: Option<Instant>,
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

    pub(super) fn mark_written(&mut self, revision: Revision) {
        self.unconfirmed.take_if(|(sent, _)| *sent == revision);
    }

    /// The revision of the agent's files, if they are certain to be as new as `wanted`. `answers`: it confirms tables.
    pub(super) fn written_since(&mut self, wanted: Revision, answers: bool) -> Option<Revision> {
        self.is_outdated |= self.revision < wanted;
        let is_written =
            self.unconfirmed.is_none_or(|(_, at)| !answers && at.elapsed() >= WRITTEN_AFTER);
        (is_written && self.revision >= wanted).then_some(self.revision)
    }

    /// Whether it is time for a confirmation, which may read the rows of all hosts of the cluster.
    pub(super) fn may_confirm(&mut self, members: usize) -> bool {
        let pause = PAUSE_PER_MEMBER.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX));
        let is_due = self.confirmed_at.is_none_or(|at| at.elapsed() >= pause);
        if is_due {
            self.confirmed_at = Some(Instant::now());
        }
        is_due
    }

    /// Takes the present table, and returns its message if the agent needs it. `full` orders without one empty it.
    pub(super) fn replace(
        &mut self,
        (table, revision): (RoutingTable, Revision),
        full: bool,
    ) -> Option<v1::RoutingTable> {
        let copies: usize = table.applications.values().map(|service| service.copies.len()).sum();
        let pause = PAUSE_PER_COPY.saturating_mul(u32::try_from(copies).unwrap_or(u32::MAX));
        self.pause_until = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.is_outdated = false;
        let is_new = if full { table != RoutingTable::default() } else { table != self.table };
        (self.table, self.revision) = (table, revision);
        if is_new || full {
            self.unconfirmed = is_new.then(|| (revision, Instant::now()));
        }
        is_new.then(|| v1::RoutingTable {
            revision: revision.0,
            ..api::convert::route::table_to_proto(&self.table)
        })
    }
}
