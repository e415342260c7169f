//! Keeps a failed value of one site's secret out of the rollouts of other secrets and of labels, which it would fail too.

use super::Values;
use crate::{
    Deployment, Event, Name, ObjectKind, PreviousValue, Revision, RolloutPhase, decide::Decision,
};

impl Decision<'_> {
    /// Gives this command's revision the working values that the revision `base` has in the place of failed ones.
    pub(in crate::decide) fn keep_out_failed_values(
        &mut self,
        (tenant, row): (&Name, &Deployment),
        base: Revision,
        changed: &Values,
    ) {
        let (state, until) = (&self.state, Revision(self.context.revision.0 + 1));
        let held = row.rollout.as_deref().filter(|rollout| rollout.phase == RolloutPhase::Held);
        let failed_on = held.and_then(|rollout| rollout.failed_on());
        // Such a value is new on the cluster that has failed, or even the newest spec does not have it.
        let has_failed = |name: &Name, old: &PreviousValue| {
            let (value, only) = ((name.clone(), old.key.clone()), Some(name));
            let on = failed_on.as_ref().filter(|_| old.until <= row.workload_revision);
            base < old.until
                && (on.is_some() || row.workload_revision < old.until)
                && !changed.contains(&value)
                && state.site_secrets_at((tenant, row), base, (only, on)).iter().any(|own| own.1 == value)
                // Another user may run well with the new value.
                && state.users_with(tenant, only).get(name).is_some_and(|users| users.len() == 1)
        };
        let secrets = state.objects.range((tenant.clone(), ObjectKind::Secret, Name::first())..);
        let mut events = Vec::new();
        for ((.., name), secret) in
            secrets.take_while(|(at, _)| at.0 == *tenant && at.1 == ObjectKind::Secret)
        {
            let mut previous: Vec<PreviousValue> = Vec::new();
            for old in secret.previous.iter() {
                if !previous.iter().any(|own| own.key == old.key && own.until == until) {
                    let until = if has_failed(name, old) { until } else { old.until };
                    previous.push(PreviousValue { until, ..old.clone() });
                }
            }
            if previous[..] != secret.previous[..] {
                events.push(Event::SecretValuesKept {
                    tenant: tenant.clone(),
                    name: name.clone(),
                    previous,
                });
            }
        }
        events.into_iter().for_each(|event| self.emit(event));
    }
}
