//! Events about the canary of an update, and about the clusters that wait behind an approval.

use super::StateWriter;
use crate::{
    Deployment, EarlierSpec, Name, PartChange, Restart, Revision,
    deployment::rollout::spec_to_renew,
};
use std::collections::BTreeSet;

impl StateWriter<'_> {
    /// Begins a restart that takes the clusters from an earlier spec to a copy of it with the present secrets.
    ///
    /// Hosts choose the values of secrets by the revision of a spec, and take a lower revision for a return. So the copy
    /// gets the unused revision of the update, and the update gets a new one.
    pub(super) fn stable_renewed(&mut self, tenant: &Name, row: &Deployment) {
        let Some(rollout) = row.rollout.as_deref() else { return };
        let (name, revision) = (&row.meta.name, self.context.revision);
        let renewed = spec_to_renew(self.state, tenant, row, self.context.time);
        let (generation, earlier) = row.spec_at(renewed.unwrap_or(rollout.stable));
        let (restarts, restarts_of) = (row.spec.restarts, row.spec.restarts_of.clone());
        let spec = crate::DeploymentSpec { restarts, restarts_of, ..earlier.clone() };
        let copy = EarlierSpec { revision: row.workload_revision, generation, spec };
        let renews = Some(copy.revision).into();
        let now = *rollout.now || *rollout.has_urgent_secrets;
        let restart = Restart { id: revision, now, renews, ..Restart::default() };
        let renews_others = !self.is_before(18);
        // In two writes, so that the index drops the workloads of that revision first.
        self.change_deployment(tenant, name, |row| row.workload_revision = revision);
        self.change_deployment(tenant, name, |row| {
            row.restart.0 = Some(Box::new(restart));
            if let Some(rollout) = row.rollout.as_deref_mut() {
                rollout.is_unused.0 = renews_others;
                rollout.renewals.extend(renews_others.then_some(copy.revision));
                rollout.earlier.push(copy);
            }
        });
    }

    /// Stores the canary of the update that the same command applies. Its guard has to see the row's earlier revision.
    pub(super) fn canary_set(&mut self, tenant: &Name, name: &Name, clusters: &BTreeSet<Name>) {
        if let Some(row) = self.state.deployment(tenant, name) {
            let row = Deployment { canary: Some(clusters.clone()).into(), ..row.clone() };
            self.state.put_deployment((tenant.clone(), name.clone()), Some(row));
        }
    }

    /// The correction of a failed update has its canary, until an operator accepts the rollback.
    pub(super) fn rolled_back(&mut self, tenant: &Name, name: &Name, is_accepted: bool) {
        self.change_deployment(tenant, name, |row| {
            row.note.0.is_automatic_rollback.0 = !is_accepted;
            row.canary.take_if(|_| is_accepted);
        });
    }

    /// Applies a step that concerns a finished update. Returns whether it is one.
    pub(super) fn probation_ended(
        &mut self,
        tenant: &Name,
        row: &Deployment,
        step: &crate::RolloutStep,
    ) -> bool {
        let name = &row.meta.name;
        // With nothing left to pause, a halt means that the update cannot be taken back.
        let is_at_rest = row.rollout.as_ref().is_none_or(|rollout| rollout.has_failed());
        match step {
            crate::RolloutStep::TakeBack { reason } => self.update_taken_back(tenant, name, reason),
            crate::RolloutStep::Halt { .. } if is_at_rest => {
                self.change_deployment(tenant, name, |row| row.finished_update.0 = None);
            }
            _ => return false,
        }
        true
    }

    /// Marks the generation that the same command has rolled back as failed, so that no later rollback chooses it.
    fn update_taken_back(&mut self, tenant: &Name, name: &Name, reason: &str) {
        self.change_deployment(tenant, name, |row| {
            row.finished_update.0 = None;
            let Some(last) = row.revisions.last().map(|last| last.spec.clone()) else { return };
            let earlier = row.revisions.iter_mut().rev();
            for failed in earlier.take_while(|earlier| earlier.spec.runs_like(&last)) {
                reason.clone_into(&mut failed.note.0.failure);
                failed.note.0.evidence.0 = crate::GenerationEvidence::Failed;
            }
        });
    }

    pub(super) fn rollback_noted(&mut self, tenant: &Name, name: &Name, since: Revision) {
        self.change_deployment(tenant, name, |row| {
            (row.note.0.takes_back.0, row.canary.0) = (Some(since), None);
        });
    }

    /// Takes back the first wave of a secret that came in the same command as an update with an approval. Its clusters
    /// have the revision that the update is about to get, and would run it unasked.
    pub(super) fn unbegin_restart(&mut self, tenant: &Name, row: &Deployment) {
        let (name, revision) = (&row.meta.name, self.context.revision);
        let Some(rollout) = row.rollout.as_deref().filter(|_| row.workload_revision == revision)
        else {
            return;
        };
        let parts = self.state.deployment_clusters_of(tenant, name);
        let begun = parts.filter(|(_, part)| part.targeted && row.revision_on(part) == revision);
        let changes = Vec::from_iter(begun.map(|(at, _)| {
            let jobs = self.state.jobs_of_deployment_cluster(tenant, name, &at.2);
            let known = |at: &Revision| rollout.earlier.iter().any(|own| own.revision == *at);
            let runs = jobs.map(|(_, job)| job.workload.spec_revision).filter(known).max();
            let runs = runs.unwrap_or(row.pins.way_back(&at.2, rollout.stable));
            (at.clone(), PartChange::Release { runs, awaited: Some(false), clears_wave: true })
        }));
        changes.into_iter().for_each(|(at, change)| self.apply_to_part(at, &change));
    }
}
