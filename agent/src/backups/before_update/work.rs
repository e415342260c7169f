//! The phases in which the copy of one deployment is made or restored.

use model::{JobKey, Timestamp};
use std::time::Duration;
use tokio::time::Instant;

use crate::backups::Task;
use crate::reconcile::{DataUsers, DueCopy};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Waiting,
    Drafting,
    /// It waits for idle probes, which have a limit of their own.
    Drafted,
    Stopping,
    Finishing,
    Saving,
}

/// The work on the copy of one deployment.
pub(in crate::backups) struct CopyWork {
    /// The update; `None` if a copy is being restored.
    pub(super) due: Option<DueCopy>,
    pub(super) phase: Phase,
    /// The end of the pause in [`Phase::Waiting`], and otherwise that of the patience.
    pub(super) until: Option<Instant>,
    /// The end of all attempts at an optional copy. Control counts the wait towards the progress deadline.
    pub(super) give_up_at: Option<Instant>,
    pub(super) failures: u32,
    /// The failed attempts that have stopped jobs.
    pub(super) stops: u32,
    /// Whether the jobs were well when it began.
    pub(super) was_well: bool,
    /// The begin of [`Phase::Finishing`].
    pub(super) time: Timestamp,
    /// The local set that it writes.
    pub(in crate::backups) set: Option<String>,
    /// See [`CaptureRequest::base`](crate::backups::CaptureRequest::base).
    pub(in crate::backups) base: Option<String>,
    pub(super) task: Option<Task>,
}

impl CopyWork {
    pub(super) fn new(
        due: Option<&DueCopy>,
        base: Option<String>,
        was_well: bool,
        time: Timestamp,
    ) -> Self {
        Self {
            due: due.cloned(),
            phase: Phase::Waiting,
            until: None,
            give_up_at: due.map(give_up_at),
            failures: 0,
            stops: 0,
            was_well,
            time,
            set: None,
            base,
            task: None,
        }
    }

    pub(super) fn enter(&mut self, phase: Phase, until: Option<Instant>) {
        (self.phase, self.until, self.task) = (phase, until, None);
    }

    pub(super) fn has_expired(&self, is_required: bool) -> bool {
        let phase_end = self.until.filter(|_| self.phase != Phase::Waiting);
        let is_timed = !is_required && !matches!(self.phase, Phase::Drafted | Phase::Saving);
        let work_end = self.give_up_at.filter(|_| is_timed);
        phase_end.into_iter().chain(work_end).any(|end| end <= Instant::now())
    }

    pub(super) fn is_running_or_due(&self) -> bool {
        self.phase != Phase::Waiting
            || self.stops < super::STOPS_MAX && self.until.is_none_or(|end| end <= Instant::now())
    }

    pub(super) fn awaits_idle(&self) -> bool {
        self.due.as_ref().is_some_and(|due| due.awaits_idle)
    }

    pub(super) fn jobs<'a>(&'a self, users: &'a DataUsers) -> &'a [JobKey] {
        self.due.as_ref().map_or(&users.jobs, |due| &due.writers)
    }
}

/// See [`CopyWork::give_up_at`].
pub(super) fn give_up_at(due: &DueCopy) -> Instant {
    Instant::now() + Duration::from_millis(due.deadline_ms / 3)
}
