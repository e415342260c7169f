//! The facts that a rollout inherits from the unfinished one that it replaces.

use super::{RolloutPhase, evidence::has_update};
use crate::{Deployment, DeploymentSpec, Name, PartChange, Revision, State, WindowWait};

impl Deployment {
    /// The revision of the unfinished update that its rollout has overtaken, if that has the version and settings of `spec`.
    pub fn overtaken_like(&self, spec: &DeploymentSpec) -> Option<Revision> {
        let overtaken = self.rollout.as_ref()?.overtaken.0?;
        // A later copy has newer secrets.
        let copies = self.unpinned_specs().filter(|(.., copy)| copy.runs_like(spec));
        let newest = copies.map(|(revision, ..)| revision).max();
        newest.filter(|_| self.spec_at(overtaken).1.runs_like(spec))
    }
}

impl State {
    /// The revision to which clusters return if the `next` spec fails. An update that only absent sites lack has finished
    /// for this purpose, or one closed site would keep the way back at an ever older version.
    pub(crate) fn stable_before(
        &self,
        (tenant, row): (&Name, &Deployment),
        next: &DeploymentSpec,
    ) -> Revision {
        let Some(rollout) = row.rollout.as_deref() else { return row.workload_revision };
        let is_overtaken = self.overtaken_update(row, next) == Some(row.workload_revision)
            && !next.runs_like(&row.spec)
            && !*row.spec.strategy.respect_maintenance
            && !*row.spec.strategy.rehearse;
        let awaits_only_hosts = || {
            let parts = self.deployment_clusters_of(tenant, &row.meta.name);
            let mut behind = parts
                .filter(|(_, part)| row.follows_updates(part) && !has_update(row, part))
                .peekable();
            let away = WindowWait::for_hosts();
            behind.peek().is_some() && behind.all(|(_, part)| part.queued.as_deref() == Some(&away))
        };
        if is_overtaken && awaits_only_hosts() { row.workload_revision } else { rollout.stable }
    }

    /// The proven update beyond the stable spec that clusters keep if the `next` spec fails.
    pub(crate) fn overtaken_update(
        &self,
        row: &Deployment,
        next: &DeploymentSpec,
    ) -> Option<Revision> {
        let stable = row.stable_spec();
        if self.is_before(18) || next.runs_like(stable) {
            return None;
        }
        if let Some(resumed) = row.overtaken_like(next).filter(|_| !row.spec.runs_like(next)) {
            return Some(resumed);
        }
        let rollout = row.rollout.as_deref()?;
        let is_proven = *rollout.has_run
            && !matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held)
            && !row.has_approval_ahead()
            && !row.spec.runs_like(stable);
        if is_proven { Some(row.workload_revision) } else { *rollout.overtaken }
    }

    /// Returns the clusters that a failed update has reached to that one, unless production may no longer get it. Queued
    /// clusters leave their wave, or a second attempt would reach them all untried.
    pub(crate) fn return_to_overtaken(
        &self,
        tenant: &Name,
        row: &Deployment,
    ) -> Option<Vec<(Name, PartChange)>> {
        let overtaken = row.rollout.as_ref()?.overtaken.0?;
        let earlier = row.spec_at(overtaken).1;
        if earlier.runs_like(&row.spec) || self.is_barred(tenant, Some(row), earlier) {
            return None;
        }
        let changes =
            self.deployment_clusters_of(tenant, &row.meta.name).filter_map(|(at, part)| {
                let runs = if has_update(row, part) {
                    row.pins.way_back(&at.2, overtaken)
                } else {
                    part.queued.is_some().then(|| row.revision_on(part))?
                };
                let change = PartChange::Release { runs, awaited: Some(false), clears_wave: false };
                Some((at.2.clone(), change))
            });
        Some(changes.collect())
    }

    /// Whether that has happened, so that a second attempt begins with the first wave.
    pub(crate) fn has_returned_to_overtaken(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut parts = self.deployment_clusters_of(tenant, &row.meta.name);
        row.rollout
            .as_ref()
            .is_some_and(|rollout| rollout.overtaken.is_some() && rollout.has_failed())
            && self.failed_rehearsal(tenant, row).is_none()
            && !parts.any(|(_, part)| has_update(row, part))
    }

    /// Whether the `next` spec only adds a secret, a label or a restart to a rollback, which must not begin to wait.
    pub(crate) fn continues_rollback(&self, row: &Deployment, next: &DeploymentSpec) -> bool {
        !self.is_before(18)
            && row.rollout.as_ref().is_some_and(|rollout| *rollout.now)
            && row.rolled_back_revisions().is_some()
            && row.spec.runs_like(next)
            && !next.runs_like(row.stable_spec())
    }
}
