//! The reason for a change of a deployment, and the urgency of any change.

use super::{Decided, Decision, check, labels::Labelled};
use crate::{
    DeploymentSpec, Draft, Event, NOW_ANNOTATION, Name, ObjectKind, ObjectSpec, REASON_ANNOTATION,
    Rejection, RolloutStep,
    deployment::{queue::kept_back, rollout::update_waits},
    limits::REASON_MAX_BYTES,
    rejection::Code,
};

impl Decision<'_> {
    /// Applies a deployment. With the annotation for it, its update does not wait for windows.
    pub(super) fn apply_with_notes(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &DeploymentSpec,
    ) -> Decided {
        let reply = match self.without_now(draft, 13) {
            None => self.apply_with_values((tenant, draft), spec, false)?,
            Some(draft) => {
                let pins = self.values_of_rollback(tenant, &draft.name, spec);
                let reply = self.apply_with_values((tenant, &draft), spec, true)?;
                let row = self.state.deployment(tenant, &draft.name);
                if row.is_some_and(|row| row.workload_revision == self.context.revision) {
                    pins.into_iter().for_each(|event| self.emit(event));
                }
                self.update_now(tenant, &draft.name);
                self.hurry_passwords(tenant, &draft.name);
                self.end_deferrals(tenant, &draft.name);
                for name in self.with_new_rollout(tenant) {
                    self.update_now(tenant, &name);
                }
                reply
            }
        };
        // A label may have waited for the update that this one takes back.
        self.roll_out_labels(tenant, &draft.name, None);
        Ok(reply)
    }

    /// Only a new version or new settings try failed values of labels again. A rollback is an urgent earlier spec.
    fn apply_with_values(
        &mut self,
        (tenant, draft): (&Name, &Draft),
        spec: &DeploymentSpec,
        is_urgent: bool,
    ) -> Decided {
        let keeps = self.state.deployment(tenant, &draft.name).is_some_and(|row| {
            let mut earlier = row.revisions.iter();
            row.spec != *spec
                && (row.spec.runs_like(spec)
                    || is_urgent && earlier.any(|own| own.spec.runs_like(spec)))
        });
        let apply = |decision: &mut Self| decision.apply_as_asked(tenant, draft, spec);
        if keeps { self.with_working_values((tenant, &draft.name), apply) } else { apply(self) }
    }

    /// Applies another resource. With that annotation, the updates that it causes do not wait for windows.
    pub(super) fn with_urgency(
        &mut self,
        (tenant, draft): (&Name, &Draft),
        labelled: Labelled,
        apply: impl FnOnce(&mut Self, &Draft) -> Decided,
    ) -> Decided {
        let Some(draft) = self.without_now(draft, 15) else {
            return apply(self, draft);
        };
        // A deployment in steps would begin its update later, without the urgency.
        if self.state.pending_work(tenant).is_some_and(|work| work.since == self.context.revision) {
            self.at_once(tenant);
        }
        let first = self.events.len();
        let urgent = self.urgent_rollouts(tenant);
        let reply = apply(self, &draft)?;
        self.pin_values_urgently();
        let reached = labelled.clusters(&self.state, tenant, &draft.name);
        self.check_only_own_values(first, &urgent, &reached)?;
        for event in &self.events[first..] {
            let (deployment, cluster, entries) = match event {
                Event::EntriesPinned { deployment, cluster, pinned, .. } => {
                    (deployment, cluster, Some(pinned))
                }
                Event::ValuesPinned { deployment, cluster, .. }
                | Event::ValuesFailed { deployment, cluster, .. } => (deployment, cluster, None),
                _ => continue,
            };
            let waits = |row: &crate::Deployment| match entries {
                Some(pinned) => pinned.contains_key(&row.workload_revision),
                None => self
                    .state
                    .target(tenant, row, cluster)
                    .is_some_and(|part| part.pins_values(row.workload_revision)),
            };
            if let Some(row) = self.state.deployment(tenant, deployment)
                && row.workload_revision != self.context.revision
                && row.pins.of(cluster).is_none()
                && waits(row)
            {
                return Err(other_update(deployment, "the labels would wait for its end"));
            }
        }
        let new = self.with_new_rollout(tenant);
        if matches!(labelled, Labelled::Object(ObjectKind::Secret)) {
            self.hurry_secrets(tenant, &new)?;
        } else {
            self.hurry_restarts(tenant, &new)?;
        }
        if self.events.len() > first {
            self.hurry_database_labels(tenant);
        }
        // Among other documents, an unchanged one is not the reason for the urgency.
        if !self.is_before(16)
            && !self.has_many_documents
            && let crate::Reply::Done { resource, changed: false, .. } = &reply
        {
            let before = self.events.len();
            self.release_labels(tenant, &reached)?;
            return super::done(resource.clone(), self.events.len() > before);
        }
        Ok(reply)
    }

    /// Lets rollouts ignore windows, unless one would bring a cluster an update that a window or freeze keeps from it.
    pub(super) fn hurry_restarts(
        &mut self,
        tenant: &Name,
        deployments: &[Name],
    ) -> check::CheckResult {
        for name in deployments {
            let row = self.state.deployment(tenant, name);
            let now = self.context.time;
            if let Some(cluster) = row.and_then(|row| kept_back(&self.state, (tenant, row), now)) {
                let effect = format!("it would reach cluster {cluster} despite a freeze or window");
                return Err(other_update(name, &effect));
            }
            if row.is_some_and(|row| row.restart.as_ref().is_some_and(|own| own.renews.is_some())) {
                self.restart_now(tenant, name);
            }
            self.update_now(tenant, name);
            self.end_deferrals(tenant, name);
        }
        Ok(())
    }

    /// Lets changed secrets ignore windows. Where an update waits, they go ahead of it in the versions that run.
    fn hurry_secrets(&mut self, tenant: &Name, deployments: &[Name]) -> check::CheckResult {
        for name in deployments {
            let (state, now) = (&self.state, self.context.time);
            let waiting = state.deployment(tenant, name).filter(|row| {
                !self.is_before(18)
                    && update_waits(state, tenant, row, now)
                    && kept_back(state, (tenant, row), now).is_some()
            });
            let rollout = waiting.and_then(|row| row.rollout.as_deref());
            // After the first wave it is too late for a renewal.
            let Some(rollout) = rollout.filter(|own| *own.is_unused || !own.renewals.is_empty())
            else {
                self.hurry_restarts(tenant, std::slice::from_ref(name))?;
                continue;
            };
            if !*rollout.has_urgent_secrets {
                let (tenant, deployment) = (tenant.clone(), name.clone());
                let step = Box::new(RolloutStep::HurrySecrets);
                self.emit(Event::RolloutStepped { tenant, deployment, step });
            }
            // The restart is the renewal, or has to end before it.
            self.restart_now(tenant, name);
            self.end_deferrals(tenant, name);
        }
        Ok(())
    }

    /// Applies a resource of a simple kind. An urgent secret also hurries the updates that still replace its earlier values.
    pub(super) fn apply_urgent_object(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &ObjectSpec,
    ) -> Decided {
        if matches!(spec, ObjectSpec::Secret(_)) && self.without_now(draft, 15).is_some() {
            self.check_only_own_secret(tenant, &draft.name)?;
        }
        // Only the labels on all clusters tell which updates are urgent, and whether they may be.
        if matches!(spec, ObjectSpec::Region(_) | ObjectSpec::Site(_))
            && self.without_now(draft, 15).is_some()
        {
            self.at_once(tenant);
        }
        let apply = |decision: &mut Self, draft: &Draft| decision.apply_object(tenant, draft, spec);
        let reply = self.with_urgency((tenant, draft), Labelled::Object(spec.kind()), apply)?;
        if matches!(spec, ObjectSpec::Task(_))
            && self.without_now(draft, 16).is_some()
            && self.hurry_schedule(tenant, &draft.name)
            && let crate::Reply::Done { resource, .. } = reply
        {
            return super::done(resource, true);
        }
        if matches!(spec, ObjectSpec::Secret(_)) && self.without_now(draft, 15).is_some() {
            let users = self.users_of_previous_values(tenant, &draft.name);
            self.hurry_pins(tenant, &users);
            self.hurry_secrets(tenant, &users)?;
        }
        if self.without_now(draft, 16).is_some()
            && self.hurry_databases(tenant, spec.kind(), &draft.name)?
            && let crate::Reply::Done { resource, .. } = reply
        {
            return super::done(resource, true);
        }
        Ok(reply)
    }

    /// The draft without the annotation for urgency, if it has one that counts.
    fn without_now(&self, draft: &Draft, level: u32) -> Option<Draft> {
        let is_urgent = !self.is_before(level) && draft.annotations.contains_key(NOW_ANNOTATION);
        let mut draft = is_urgent.then(|| draft.clone())?;
        draft.annotations.remove(NOW_ANNOTATION);
        Some(draft)
    }

    /// The deployments whose rollouts this command has begun.
    fn with_new_rollout(&self, tenant: &Name) -> Vec<Name> {
        let new = self
            .state
            .deployments_of(tenant)
            .filter(|row| !self.is_before(15) && row.workload_revision == self.context.revision);
        new.map(|row| row.meta.name.clone()).collect()
    }

    /// Applies a deployment for a person or a Git source, who may thereby choose its version after a restore.
    fn apply_as_asked(&mut self, tenant: &Name, draft: &Draft, spec: &DeploymentSpec) -> Decided {
        let before = self.state.deployments.get_arc(&(tenant.clone(), draft.name.clone())).cloned();
        let mut draft = draft.clone();
        let is_whole =
            !self.is_before(16) && draft.annotations.remove(crate::REDEPLOY_ANNOTATION).is_some();
        let target = (!self.is_before(17))
            .then(|| draft.annotations.remove(crate::ROLLBACK_ANNOTATION)?.parse().ok());
        let has_canary = self.take_canary(tenant, &mut draft, spec)?;
        let mut reply = self.apply_with_reason(tenant, &draft, spec)?;
        if has_canary {
            self.check_providers_unchanged(tenant, &draft.name)?;
        }
        if let Some(generation) = target.flatten() {
            self.note_rollback(tenant, &draft.name, generation);
        }
        let accepts =
            before.as_ref().is_some_and(|row| row.undone_failure().is_some() && row.spec == *spec);
        if accepts {
            let (tenant, deployment) = (tenant.clone(), draft.name.clone());
            self.emit(Event::DeploymentRolledBack { tenant, deployment, is_accepted: true });
        }
        if let Some(before) = before
            && (self.follow_choice((tenant, &before), spec, is_whole)? || accepts)
            && let crate::Reply::Done { changed, .. } = &mut reply
        {
            *changed = true;
        }
        Ok(reply)
    }

    /// Notes that the generation which this command has made returns to the `target` one.
    fn note_rollback(&mut self, tenant: &Name, deployment: &Name, target: u64) {
        let row = self.state.deployment(tenant, deployment);
        let row = row.filter(|row| *row.note.revision == self.context.revision);
        // The return to an update that was never promoted is a correction, and needs approval like one.
        let row = row.filter(|row| {
            let mut all = row.revisions.iter();
            !row.has_approval_ahead()
                || row.revisions.first().is_some_and(|oldest| oldest.generation > target)
                || all.any(|own| own.note.has_worked() && own.spec.runs_like(&row.spec))
        });
        let mut earlier = row.into_iter().flat_map(|row| &row.revisions);
        if let Some(first) = earlier.find(|earlier| earlier.generation > target) {
            let (tenant, deployment, since) =
                (tenant.clone(), deployment.clone(), *first.note.revision);
            self.emit(Event::RollbackNoted { tenant, deployment, since });
        }
    }

    /// Applies a deployment, and moves the reason from its annotations to the note of a new generation.
    fn apply_with_reason(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &DeploymentSpec,
    ) -> Decided {
        let reason = draft.annotations.get(REASON_ANNOTATION);
        let Some(reason) = reason.filter(|_| !self.is_before(11)).cloned() else {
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

pub(super) fn other_update(deployment: &Name, effect: &str) -> Rejection {
    let message = format!("deployment {deployment} has an unfinished update, and {effect}");
    let remedy = format!(
        "take it back with `muster rollback {deployment}`, or finish it with `muster rollout resume {deployment} --now`; or leave out --now"
    );
    Rejection { remedy, ..Code::UpdateUnfinished.reject(message).at("now") }
}
