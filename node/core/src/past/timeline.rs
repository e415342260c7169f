//! Finds moments in the journal, and reads ranges of it. Times never go back, so a binary search finds a time.
//!
//! The oldest entries are removed at any moment, and a rebuilt journal begins at its snapshot. A restore changes rows
//! outside the journal, so nothing before it counts.

use super::Moment;
use crate::{
    NodeContext,
    journal::{JournalEntry, JournalReader, JournalScope},
};
use api::status::history::{begins_later, not_ready};
use consensus::{AnyLedger, Ledger, WatchError};
use model::{Revision, State, Timestamp};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Tries to read the oldest entry before it is removed.
const TRIES_MAX: usize = 8;

/// A revision with the time of its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub revision: Revision,
    pub time: Timestamp,
}

/// The place of a moment in the journal.
pub enum Found {
    /// This revision was in force.
    At(Point),
    /// The history begins later, with this revision.
    Before(Point),
}

/// The history that leads to one state.
pub struct Timeline {
    ledger: AnyLedger,
    stop: CancellationToken,
    restored_at: Revision,
    newest: Point,
}

impl Timeline {
    pub fn new(context: &NodeContext, state: &State) -> Self {
        Self {
            ledger: context.ledger.clone(),
            stop: context.stop.clone(),
            restored_at: *state.globals.restored_at,
            newest: Point { revision: state.globals.revision, time: state.globals.time },
        }
    }

    /// The earliest revision whose state can be shown.
    pub fn oldest(&self) -> Result<Point, Status> {
        self.first_from(Revision(0))
    }

    /// The newest revision that can be read. The state is ahead of the journal while an entry is stored.
    pub fn stored(&self) -> Revision {
        self.newest.revision.min(*self.ledger.applied().borrow())
    }

    /// The revision in force at a moment.
    ///
    /// # Errors
    /// `COMPACTED` if the history begins later.
    pub fn at(&self, moment: Moment) -> Result<Point, Status> {
        match self.find(moment)? {
            Found::At(point) => Ok(point),
            Found::Before(oldest) => Err(begins_later(oldest.revision, oldest.time)),
        }
    }

    /// Finds a moment. One in the future is at the newest revision.
    pub fn find(&self, moment: Moment) -> Result<Found, Status> {
        let time = match moment {
            Moment::Revision(revision) => {
                let found = self.first_from(revision)?;
                let is_gone = found.revision > revision;
                return Ok(if is_gone { Found::Before(found) } else { Found::At(found) });
            }
            Moment::Time(time) if time >= self.newest.time => return Ok(Found::At(self.newest)),
            Moment::Time(time) => time,
        };
        let (mut low, mut high) = (self.oldest()?, self.newest.revision.0);
        if low.time > time {
            return Ok(Found::Before(low));
        }
        while low.revision.0 + 1 < high {
            let middle = Revision(u64::midpoint(low.revision.0, high));
            let found = self.first_from(middle)?;
            if found.time <= time {
                low = found;
            } else if found.revision == middle {
                high = middle.0;
            } else {
                return Ok(Found::Before(found));
            }
        }
        Ok(Found::At(low))
    }

    /// The first revision from this one on that the history has.
    pub fn first_from(&self, revision: Revision) -> Result<Point, Status> {
        let mut after = Revision(revision.0.saturating_sub(1)).max(self.restored_at);
        for _ in 0..TRIES_MAX {
            let revision = after.next();
            if revision >= self.newest.revision {
                return Ok(self.newest);
            }
            // The commands of the entry that is being stored all have the same time.
            let mut point = Point { revision, time: self.newest.time };
            if revision > self.stored() {
                return Ok(point);
            }
            let scope = JournalScope::everything();
            match self.read(&scope, (after, revision), |entry| point.time = entry.time) {
                Ok(()) => return Ok(point),
                Err(WatchError::Compacted { oldest }) => {
                    after = after.max(Revision(oldest.0.saturating_sub(1)));
                }
                Err(WatchError::Lagged { .. }) => {}
                Err(WatchError::Stopped) => return Err(api::status::stopped()),
            }
        }
        Err(not_ready())
    }

    /// Visits all entries after one revision up to another, the oldest first, or fails.
    pub fn read(
        &self,
        scope: &JournalScope,
        (after, last): (Revision, Revision),
        mut visit: impl FnMut(JournalEntry),
    ) -> Result<(), WatchError> {
        if after < self.restored_at {
            return Err(WatchError::Compacted { oldest: self.restored_at.next() });
        }
        let mut reader = JournalReader::open(&self.ledger, scope.clone(), after)?;
        let mut resumed_at = None;
        while reader.position() < last {
            if self.stop.is_cancelled() {
                return Err(WatchError::Stopped);
            }
            let position = reader.position();
            match reader.try_next() {
                Some(Ok(entry)) => visit(entry),
                // The recent entries in memory have moved on, but the store may still have the next one.
                Some(Err(WatchError::Lagged { .. })) if resumed_at != Some(position) => {
                    resumed_at = Some(position);
                    reader.return_to(position)?;
                }
                Some(Err(error)) => return Err(error),
                None => return Err(WatchError::Lagged { resume_revision: position }),
            }
        }
        Ok(())
    }

    /// The answer to a caller whose read has failed.
    pub fn status_of(&self, error: WatchError) -> Status {
        match error {
            WatchError::Compacted { oldest } => match self.first_from(oldest) {
                Ok(oldest) => begins_later(oldest.revision, oldest.time),
                Err(status) => status,
            },
            WatchError::Lagged { .. } => not_ready(),
            WatchError::Stopped => api::status::stopped(),
        }
    }
}
