//! Events about restarts of running versions.

use super::StateWriter;
use crate::{
    JobKey, Name, PartChange, RestartPhase, RestartStep, Revision, deployment::restart,
    state::index::DeploymentClusterKey,
};
use std::collections::BTreeMap;

impl StateWriter<'_> {
    pub(super) fn restart_stepped(&mut self, tenant: &Name, deployment: &Name, step: &RestartStep) {
        let row = self.state.deployment(tenant, deployment).filter(|_| step.restart.is_none());
        let ended = row.and_then(|row| row.restart.as_deref());
        let proven = ended.and_then(|own| own.proven_renewal(self.state, tenant, deployment));
        let renewed = row.zip(ended).and_then(|(row, restart)| {
            restart.renews.filter(|copy| row.spec_at(*copy).1.runs_like(row.stable_spec()))
        });
        self.change_deployment(tenant, deployment, |row| {
            if let Some(rollout) = row.rollout.as_deref_mut().filter(|_| renewed.is_some()) {
                rollout.stable = proven.unwrap_or(rollout.stable);
                rollout.unproven_renewal.0 = renewed.filter(|_| proven.is_none());
            }
            row.restart.0 = step.restart.clone().map(Box::new);
        });
        let turns =
            step.clusters.iter().map(|(name, turn)| (name.clone(), PartChange::Restart(*turn)));
        self.change_parts((tenant, deployment), turns.collect());
    }

    /// Gives a cluster its turn in the deployment's restart.
    pub(super) fn restart_reaches(&mut self, at: DeploymentClusterKey, turn: RestartPhase) {
        let row = self.state.deployment(&at.0, &at.1);
        let Some(restart) = row.and_then(|row| row.restart.as_deref()) else { return };
        let id = restart.id;
        let (has_begun, renews) = (turn != RestartPhase::Queued, *restart.renews);
        let jobs = restart.jobs(self.state, &at).filter(|_| has_begun && renews.is_none());
        let begun: Vec<_> = jobs.map(|(key, _)| (key.application.clone(), id)).collect();
        self.change_part(at, |part| {
            if let Some(renewed) = renews.filter(|renewed| has_begun && *part.runs < *renewed) {
                // The cluster keeps the settings that it has, whatever its labels say by now.
                let before = std::mem::replace(&mut part.runs.0, renewed);
                copy_entry(&mut part.pinned.0, before, renewed);
                copy_entry(&mut part.kept_labels.pinned.0, before, renewed);
            }
            let own = part.restart.get_or_insert_default();
            (own.id, own.turn) = (id, turn);
            own.begun.extend(begun);
        });
    }

    pub(super) fn job_restarted(&mut self, key: &JobKey, id: Revision) {
        let (revision, now) = (self.context.revision, self.context.time);
        self.change_job(key, |job| {
            (job.trouble, job.progress_since) = (None, now);
            for copy in job.placements.iter_mut().filter(|copy| restart::is_older(copy, id)) {
                (copy.restarted.0, copy.scheduled.revision) = (id, revision);
                if let Some(current) = &mut copy.current {
                    (current.since, current.stable) = (now, false);
                }
            }
        });
    }
}

pub(super) fn copy_entry<T: Clone>(pins: &mut BTreeMap<Revision, T>, from: Revision, to: Revision) {
    pins.remove(&to);
    pins.extend(pins.get(&from).cloned().map(|entry| (to, entry)));
}
