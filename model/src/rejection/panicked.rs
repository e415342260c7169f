//! The rejection of a command whose rule has panicked. It runs no rule itself.

use super::{Code, Outcome, Rejection};
use crate::{ApplyResult, Command, PlantedBug, Stamp, State};

impl Rejection {
    /// The answer to such a command. It is stored and hashed, so it lacks the text of the panic.
    pub fn of_panic() -> Self {
        Code::RulePanicked
            .reject("the control plane failed to process this change, and made none of it")
    }
}

impl State {
    /// Gives such a command its revision and its answer. `self` must be the state from before the command.
    pub fn reject_panicked(&mut self, stamp: &Stamp) -> ApplyResult {
        let (revision, time) = (self.globals.revision.next(), self.time_at(stamp.time));
        (self.globals.revision, self.globals.time) = (revision, time);
        self.globals.clock_behind_ms = time.since_ms(stamp.time).into();
        let mut outcome = Outcome { revision, result: Err(Rejection::of_panic()) };
        if let Some(id) = &stamp.request_id {
            if let Some(first) = self.answer_to(id) {
                outcome = first;
            } else {
                self.requests.put(id.clone(), outcome.clone());
            }
        }
        ApplyResult { outcome, events: Vec::new(), changes: self.take_changes() }
    }
}

pub(crate) fn panic_if_planted(command: &Command) {
    if PlantedBug::PanicInRule.is_planted()
        && let Command::ApplyTenant { draft, .. } = command
    {
        assert!(!draft.name.as_str().starts_with("panic"), "the planted bug");
    }
}
