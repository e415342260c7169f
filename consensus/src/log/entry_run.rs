//! Applies the commands of an entry, and rejects those whose rule panics.
//!
//! A panic leaves a broken state behind. A fork before each command would make each of them copy the paths that it
//! writes, so there is only one, from before the entry. After a panic the earlier commands are applied to it again, and
//! only the rest of that entry has a fork for each command.

use super::entry::{AppliedCommand, QueuedCommand};
use crate::RulePanic;
use model::{Command, State, Timestamp};
use std::{
    any::Any,
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

/// This many characters of a panic's message are kept.
const MESSAGE_CHARS_MAX: usize = 300;

/// An entry whose commands are being applied.
pub(crate) struct EntryRun {
    /// The state after the commands so far.
    pub(crate) state: State,
    pub(crate) steps: Vec<AppliedCommand>,
    /// The positions of the commands that are rejected for a panic, now or in an earlier run.
    pub(crate) rejected: BTreeSet<usize>,
    /// The last panic of this run.
    pub(crate) panic: Option<RulePanic>,
    /// The state before the entry, until the first panic.
    before: Option<State>,
    time: Timestamp,
    feature_level: u32,
}

impl EntryRun {
    /// The commands at the positions `rejected` will not run: they have panicked before.
    pub(crate) fn new(
        state: State,
        time: Timestamp,
        feature_level: u32,
        rejected: BTreeSet<usize>,
    ) -> Self {
        let before = Some(state.clone());
        Self { state, steps: Vec::new(), rejected, panic: None, before, time, feature_level }
    }

    /// Applies the next command.
    pub(crate) fn apply(&mut self, queued: QueuedCommand) {
        let stamp = queued.stamp(self.time, self.feature_level);
        let applied = if self.rejected.contains(&self.steps.len()) {
            self.state.reject_panicked(&stamp)
        } else {
            let fork = self.before.is_none().then(|| self.state.clone());
            match catch_unwind(AssertUnwindSafe(|| self.state.apply(&stamp, &queued.command))) {
                Ok(applied) => applied,
                Err(payload) => {
                    self.restore(fork);
                    let applied = self.state.reject_panicked(&stamp);
                    self.note_panic(&queued.command, &*payload);
                    applied
                }
            }
        };
        let (revision, time) = (self.state.globals.revision, self.state.globals.time);
        self.steps.push(AppliedCommand { revision, time, queued, applied });
    }

    /// Returns to the state after the last command that has finished.
    fn restore(&mut self, fork: Option<State>) {
        if let Some(fork) = fork {
            self.state = fork;
        } else if let Some(before) = self.before.take() {
            self.state = before;
            std::mem::take(&mut self.steps).into_iter().for_each(|step| self.apply(step.queued));
        }
    }

    fn note_panic(&mut self, command: &Command, payload: &(dyn Any + Send)) {
        self.rejected.insert(self.steps.len());
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        self.panic = Some(RulePanic {
            at: self.state.globals.time,
            revision: self.state.globals.revision,
            command: format!("{command:?}")
                .chars()
                .take_while(char::is_ascii_alphanumeric)
                .collect(),
            message: message.unwrap_or_default().chars().take(MESSAGE_CHARS_MAX).collect(),
        });
    }
}
