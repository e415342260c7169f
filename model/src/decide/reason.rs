//! The reason for a change of a deployment, and its urgency.

use super::{Decided, Decision, check};
use crate::{
    DeploymentSpec, Draft, Event, LEVEL_CONSOLE, Name, REASON_ANNOTATION, limits::REASON_MAX_BYTES,
};

impl Decision<'_> {
    /// Applies a deployment. With the annotation for it, its update does not wait for windows.
    pub(super) fn apply_with_notes(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &DeploymentSpec,
    ) -> Decided {
        if self.context.feature_level < crate::LEVEL_INFRASTRUCTURE
            || !draft.annotations.contains_key(crate::NOW_ANNOTATION)
        {
            return self.apply_with_reason(tenant, draft, spec);
        }
        let mut draft = draft.clone();
        draft.annotations.remove(crate::NOW_ANNOTATION);
        let reply = self.apply_with_reason(tenant, &draft, spec)?;
        self.update_now(tenant, &draft.name);
        Ok(reply)
    }

    /// Applies a deployment, and moves the reason from its annotations to the note of a new generation.
    fn apply_with_reason(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &DeploymentSpec,
    ) -> Decided {
        let reason = draft.annotations.get(REASON_ANNOTATION);
        let Some(reason) = reason.filter(|_| self.context.feature_level >= LEVEL_CONSOLE).cloned()
        else {
            return self.apply_deployment(tenant, draft, spec);
        };
        if reason.len() > REASON_MAX_BYTES {
            return Err(check::too_large("reason", reason.len(), REASON_MAX_BYTES));
        }
        let mut draft = draft.clone();
        draft.annotations.remove(REASON_ANNOTATION);
        let replaced = |decision: &Self| {
            let row = decision.state.deployment(tenant, &draft.name)?;
            Some(row.revisions.last().map(|earlier| earlier.generation))
        };
        let before = replaced(self);
        let reply = self.apply_deployment(tenant, &draft, spec)?;
        if replaced(self) != before {
            self.emit(Event::DeploymentExplained {
                tenant: tenant.clone(),
                deployment: draft.name,
                reason,
            });
        }
        Ok(reply)
    }
}
