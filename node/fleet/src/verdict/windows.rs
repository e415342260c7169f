//! The changes that take effect while an update waits for its window.

use super::verdict;
use crate::FleetView;
use api::v1::{AwaitedChange, Verdict, VerdictReason as Reason, VerdictState::Done, WaitGoal};
use model::Deployment;

/// The change with the goal that it has unless an update waits.
pub(super) fn with_plain_goal(change: &AwaitedChange) -> AwaitedChange {
    let goal = match change.goal() {
        WaitGoal::Secret => WaitGoal::Run,
        WaitGoal::Rollback => WaitGoal::Update,
        other => other,
    };
    AwaitedChange { goal: goal.into(), ..change.clone() }
}

impl FleetView<'_> {
    /// Ends the wait for a secret or a rollback that has reached all sites. `of_update` is the verdict on the newest spec.
    pub(super) fn before_window(
        self,
        row: &Deployment,
        goal: WaitGoal,
        of_update: Verdict,
    ) -> Verdict {
        let has_arrived = match goal {
            _ if of_update.reason() != Reason::Waiting => false,
            WaitGoal::Secret => self.state.has_secrets_before_window(self.tenant, row),
            WaitGoal::Rollback => self.state.is_rolled_back_before_window(self.tenant, row),
            _ => false,
        };
        if has_arrived { verdict(Done, Reason::Running, of_update.text) } else { of_update }
    }
}
