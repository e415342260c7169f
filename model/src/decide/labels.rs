//! Turns a change of labels into rollouts of the deployments whose overrides select by them, or whose placeholders name them.

mod failed;
mod urgent;
mod values;

pub(super) use urgent::Labelled;
pub(super) use values::EarlierValues;

use super::Decision;
use crate::{
    Cluster, Deployment, DeploymentSpec, Event, Name, PlantedBug, Revision, RolloutPhase,
    RolloutStep, Work,
};

impl Decision<'_> {
    /// A spec that came with the labels has this revision and keeps nothing, although their steps have later ones.
    fn revision_of_labels(&self, tenant: &Name) -> Revision {
        let pending = self.state.pending_work(tenant).filter(|pending| pending.has(&Work::Labels));
        pending.map_or(self.context.revision, |pending| pending.since)
    }

    /// Keeps the running jobs of a cluster on their settings. Returns the deployments that would have changed.
    pub(super) fn pin_entries(&mut self, tenant: &Name, before: &Cluster) -> Vec<Name> {
        if self.is_before(15) {
            return Vec::new();
        }
        let (state, cluster) = (&self.state, &before.meta.name);
        let applies = !PlantedBug::RelabelAtOnce.is_planted();
        let Some(after) = state.cluster(tenant, cluster).filter(|_| applies) else {
            return Vec::new();
        };
        let now = self.revision_of_labels(tenant);
        let changed = state.deployments_on(tenant, cluster).filter_map(|name| {
            let row = state.deployment(tenant, name)?;
            let part = state.target(tenant, row, cluster)?;
            let mut pinned = row.pins_after(part, (before, after), now);
            let mut jobs = state.jobs_of_deployment_cluster(tenant, name, cluster);
            if !pinned.is_empty() && !jobs.any(|(_, job)| job.active && !job.placements.is_empty())
            {
                pinned.clear();
            }
            (pinned != *part.pinned).then(|| (name.clone(), pinned))
        });
        let mut waiting = Vec::new();
        for (deployment, pinned) in changed.collect::<Vec<_>>() {
            waiting.push(deployment.clone());
            let (tenant, cluster) = (tenant.clone(), cluster.clone());
            self.emit(Event::EntriesPinned { tenant, deployment, cluster, pinned });
        }
        waiting
    }

    /// The events that keep clusters on their settings in the restart `spec`, while their labels are held or wait.
    pub(super) fn pins_of_restart(
        &self,
        tenant: &Name,
        row: &Deployment,
        spec: &DeploymentSpec,
    ) -> Vec<Event> {
        let parts = self.state.deployment_clusters_of(tenant, &row.meta.name);
        let events = parts.filter(|(_, part)| !part.pinned.is_empty()).filter_map(|(at, part)| {
            let mut known = [row.revision_on(part), row.workload_revision].into_iter();
            let like =
                known.find(|revision| row.spec_at(*revision).1.on_clusters == spec.on_clusters)?;
            let mut pinned = part.pinned.0.clone();
            pinned.insert(self.context.revision, part.pinned.get(&like)?.clone());
            let (tenant, deployment, cluster) = at.clone();
            Some(Event::EntriesPinned { tenant, deployment, cluster, pinned })
        });
        events.chain(self.values_of_restart(tenant, row, spec)).collect()
    }

    /// Begins a rollout if one cluster, or any, keeps entries or values of the newest spec. It waits for the end of another
    /// update, whose version would share its urgency and its failure, and for the deployment's last step.
    /// A label that corrects that update does not wait.
    pub(super) fn roll_out_labels(&mut self, tenant: &Name, name: &Name, only: Option<&Name>) {
        let Some(row) = self.state.deployment(tenant, name) else { return };
        let may_have_pins = !row.spec.on_clusters.is_empty() || self.state.uses_labels(tenant, row);
        if !may_have_pins || self.state.is_in_steps(tenant, name) {
            return;
        }
        let rollout = row.rollout.as_deref();
        let waits = rollout.is_some() && !row.brings_only_values();
        let is_pinned = |part: &crate::DeploymentCluster| {
            if row.is_pinned(part) {
                return false;
            }
            if waits {
                return row.is_corrected_on(part);
            }
            part.awaits_labels(row.workload_revision)
        };
        let is_due = match only {
            Some(cluster) => self.state.target(tenant, row, cluster).is_some_and(is_pinned),
            None => self.state.deployment_clusters_of(tenant, name).any(|part| is_pinned(part.1)),
        };
        if !is_due || row.meta.deletion.is_some() {
            return;
        }
        let is_paused = rollout
            .is_some_and(|rollout| rollout.phase == RolloutPhase::Paused && !rollout.has_failed());
        let pins = self.working_values(tenant, name);
        if row.spec.restarts_of.contains_key(crate::placeholder::ROTATIONS) && !waits {
            let held = rollout.filter(|rollout| rollout.phase == RolloutPhase::Held);
            let (base, row) = (held.map_or(row.workload_revision, |held| held.stable), row.clone());
            self.keep_out_failed_values((tenant, &row), base, &Default::default());
        }
        self.relabel(tenant, name, pins, is_paused);
    }

    /// Tries the present labels under a new revision, if a failed or finished update has other values. Returns whether it has.
    pub(super) fn retry_with_new_values(&mut self, tenant: &Name, name: &Name) -> bool {
        let is_due = self.state.deployment(tenant, name).is_some_and(|row| {
            let mut parts = self.state.deployment_clusters_of(tenant, name);
            row.rollout.as_ref().is_none_or(|rollout| rollout.has_failed())
                && parts.any(|(_, part)| {
                    row.follows_updates(part)
                        && part.kept_labels.pinned.contains_key(&row.workload_revision)
                })
        });
        if is_due {
            self.relabel(tenant, name, Vec::new(), false);
        }
        is_due
    }

    pub(super) fn relabel(
        &mut self,
        tenant: &Name,
        name: &Name,
        pins: Vec<Event>,
        is_paused: bool,
    ) {
        self.emit(Event::DeploymentRelabelled { tenant: tenant.clone(), deployment: name.clone() });
        pins.into_iter().for_each(|event| self.emit(event));
        if is_paused {
            let (tenant, step) = (tenant.clone(), Box::new(RolloutStep::Pause));
            self.emit(Event::RolloutStepped { tenant, deployment: name.clone(), step });
        }
        self.retarget_deployment(tenant, name);
    }
}
