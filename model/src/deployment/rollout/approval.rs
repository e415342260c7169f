//! Waves that wait for a person: those of the strategy with `approval`, and the canary of one update.
//!
//! Only another version or other settings need approval. A rollback, a restart, a label and a secret do not.

use super::{UpdateEvidence, Wave, WaveClusters, evidence::has_update, is_reachable};
use crate::{
    Deployment, DeploymentCluster, Name, Revision, State, state::index::DeploymentClusterKey,
};

/// The annotation of a draft with the clusters of its canary, separated by commas. It is not stored.
pub const CANARY_ANNOTATION: &str = "muster/canary";

impl Deployment {
    /// Whether any of its updates can wait for approval.
    pub(crate) fn has_approvals(&self) -> bool {
        self.canary.is_some() || self.waves().iter().any(|wave| *wave.approval)
    }

    /// Whether its rollout brings another version or other settings, and is no rollback.
    pub(crate) fn rolls_forward(&self) -> bool {
        !self.spec.runs_like(self.stable_spec()) && self.rolled_back_revisions().is_none()
    }

    /// The waves of its present update before the last one. Only those that still need an approval have one.
    pub fn update_waves(&self) -> Vec<Wave> {
        let asks = self.has_approvals() && self.rolls_forward();
        let mut waves = match self.canary.as_ref().filter(|_| asks) {
            Some(canary) => {
                let clusters = WaveClusters::Canary(canary.clone());
                let first = Wave { clusters, soak_ms: 0, approval: true.into() };
                [first].into_iter().chain(self.spec.strategy.waves.iter().cloned()).collect()
            }
            None => self.waves().to_vec(),
        };
        let promoted = self.rollout.as_ref().map_or(0, |rollout| *rollout.promoted);
        for (wave, number) in waves.iter_mut().zip(1..) {
            wave.approval.0 &= asks && number > promoted;
        }
        waves
    }

    /// The stable revision, or its copy with the present secrets after a renewal that no cluster could try.
    pub(crate) fn revision_for_new_cluster(&self) -> Revision {
        let Some(rollout) = self.rollout.as_deref() else { return self.workload_revision };
        let renewed =
            rollout.unproven_renewal.filter(|_| rollout.phase != super::RolloutPhase::Held);
        renewed.unwrap_or(rollout.stable)
    }

    /// Whether the wave with this number has to be promoted before the next one begins.
    pub fn needs_approval(&self, wave: u32) -> bool {
        let position = (wave as usize).checked_sub(1).filter(|_| self.has_approvals());
        position.is_some_and(|at| self.update_waves().get(at).is_some_and(|wave| *wave.approval))
    }

    /// Whether the present wave of its update, or a later one, has to be promoted.
    pub fn has_approval_ahead(&self) -> bool {
        let Some(rollout) = self.rollout.as_ref().filter(|_| self.has_approvals()) else {
            return false;
        };
        let passed = rollout.wave.saturating_sub(1) as usize;
        self.update_waves().iter().skip(passed).any(|wave| *wave.approval)
    }
}

impl State {
    /// Whether the wave that waits for approval proves nothing, because it is stopped or has never run the update.
    pub fn is_wave_untried(&self, tenant: &Name, row: &Deployment) -> bool {
        let Some(rollout) = row.rollout.as_deref().filter(|_| !self.is_before(18)) else {
            return false;
        };
        let parts = self.deployment_clusters_of(tenant, &row.meta.name).map(|(_, part)| part);
        let mut wave =
            parts.filter(|part| has_update(row, part) && *part.wave == rollout.wave).peekable();
        // A wave of the strategy may match no cluster, and is then only a gate.
        let is_gate = wave.peek().is_none() && !(row.canary.is_some() && rollout.wave == 1);
        !is_gate && (!*rollout.has_run || wave.all(|part| part.counts.total == 0))
    }
}

/// Whether a cluster of the present wave is fully or partly out of contact. Such a wave is not ready for approval.
pub(in crate::deployment) fn is_absent_from_approval(
    state: &State,
    row: &Deployment,
    (at, part): (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    row.rollout.as_ref().is_some_and(|rollout| *part.wave == rollout.wave)
        && *part.awaited
        && row.revision_on(part) == row.workload_revision
        && !row.spec.is_stopped_on(&at.2)
        && (!is_reachable(state, at) || UpdateEvidence::of(state, row, (at, part)).dark > 0)
}
