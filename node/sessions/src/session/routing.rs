//! Keeps track of the routing table that an agent has.

use crate::route_tables::{RouteTables, TableVersion};
use api::v1;
use model::{Revision, State};
use node_core::rows::HostKey;
use std::{
    mem::{replace, take},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Each copy in a table delays the next one this long, because all hosts of a large cluster get every change.
const PAUSE_PER_COPY: Duration = Duration::from_millis(2);
/// Holds for an empty table too: each host that connects outdates the tables of its cluster.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Well below the time for which a copy outlives its routes.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Each host of a cluster delays the next confirmation this long, so that a cluster makes at most 50 in a second.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(20);

/// A whole table, the changes since the last one, or neither.
type RoutingUpdate = (Option<v1::RoutingTable>, Option<Box<v1::RoutingChanges>>);

/// The table last sent.
#[derive(Default)]
pub(super) struct SentTable {
    /// The newest version that is known to equal the agent's table.
    version: Arc<TableVersion>,
    /// The revision in the last message.
    sent_at: Revision,
    /// Whether the agent has asked for the whole table.
    is_lost: bool,
    is_outdated: bool,
    /// The next table has to be at least this new.
    needed: Revision,
    pause_until: Option<Instant>,
    /// The revision in its message, until the agent has confirmed it.
    unconfirmed: Option<Revision>,
    confirmed_at: Option<Instant>,
}

impl SentTable {
    /// Notes that the table may have changed at a revision.
    pub(super) fn mark_outdated(&mut self, revision: Revision) {
        (self.is_outdated, self.needed) = (true, self.needed.max(revision));
    }

    pub(super) fn mark_lost(&mut self) {
        (self.is_outdated, self.is_lost) = (true, true);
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
        self.unconfirmed.take_if(|sent| *sent == revision);
    }

    /// The revision of the agent's files, if they are certain to be as new as `wanted`.
    pub(super) fn written_since(&mut self, wanted: Revision) -> Option<Revision> {
        let revision = self.version.revision;
        if revision < wanted {
            self.mark_outdated(wanted);
        }
        (self.unconfirmed.is_none() && revision >= wanted).then_some(revision)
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
    pub(super) fn update(
        &mut self,
        tables: &RouteTables,
        (state, host): (&State, &HostKey),
        full: bool,
    ) -> RoutingUpdate {
        let needed =
            if full { state.globals.revision } else { self.needed.max(self.version.revision) };
        let base = replace(&mut self.version, tables.of_host(state, host, needed));
        let (table, revision) = (&self.version.table, self.version.revision);
        let copies: usize = table.applications.values().map(|service| service.copies.len()).sum();
        let pause = PAUSE_PER_COPY.saturating_mul(u32::try_from(copies).unwrap_or(u32::MAX));
        self.pause_until = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.is_outdated = false;
        let whole = || v1::RoutingTable { revision: revision.0, ..table.clone() };
        let update: RoutingUpdate = if take(&mut self.is_lost) {
            (Some(whole()), None)
        } else if full || base.is_empty() {
            ((!self.version.is_empty()).then(whole), None)
        } else {
            match self.version.changes_since(&base) {
                Some(mut changes) => {
                    (changes.base_revision, changes.revision) = (self.sent_at.0, revision.0);
                    (None, Some(Box::new(changes)))
                }
                None => (None, None),
            }
        };
        if update.0.is_some() || update.1.is_some() {
            (self.sent_at, self.unconfirmed) = (revision, Some(revision));
        } else if full {
            self.unconfirmed = None;
        }
        update
    }
}
