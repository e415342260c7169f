//! The author, the reason and the result of a deployment's spec.

use super::{
    rollout::{UpdateEvidence, is_reachable},
    rollup::worst_error_text,
};
use crate::{
    Added, Deployment, DeploymentCluster, DeploymentSpec, DeploymentState, LEVEL_FALLBACK,
    LEVEL_ROLLOUTS, Name, State, Timestamp, limits::BROKEN_ATTEMPTS,
};
use serde::{Deserialize, Serialize};

/// The annotation of a draft that holds the reason for a change. It is not stored, so that it cannot explain a later one.
pub const REASON_ANNOTATION: &str = "muster/reason";

/// The note of one generation. It is empty below feature level 11.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GenerationNote {
    /// The caller that applied it.
    pub by: String,
    /// The time of that.
    pub at: Timestamp,
    /// The caller's reason; may be empty.
    pub reason: String,
    /// When it first ran on all its clusters.
    pub ran_at: Option<Timestamp>,
    /// The last failure of its rollout, or the one that it had when it was replaced; may be empty.
    pub failure: String,
    /// The evidence of its clusters when it was replaced. A fleet with one absent or broken site never sets `ran_at`.
    pub evidence: Added<1632, GenerationEvidence>,
}

/// The evidence about a generation from the majority of its clusters in contact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GenerationEvidence {
    /// None of the others is known.
    #[default]
    Unknown,
    /// Its rollout was over, and it was healthy.
    Worked,
    /// Its rollout was cancelled, or was replaced before it ran on most clusters.
    Unproven,
    /// Its rollout was over, but its jobs kept failing.
    Failed,
}

impl GenerationNote {
    /// Whether the generation ran well, even if an attempt to roll it out failed.
    pub fn has_worked(&self) -> bool {
        match *self.evidence {
            GenerationEvidence::Worked => true,
            GenerationEvidence::Failed => false,
            GenerationEvidence::Unknown | GenerationEvidence::Unproven => self.ran_at.is_some(),
        }
    }

    /// Its failure, unless it has worked since.
    pub fn final_failure(&self) -> Option<&str> {
        if *self.evidence == GenerationEvidence::Failed && self.failure.is_empty() {
            return Some("its jobs kept failing on most clusters");
        }
        (!self.has_worked() && !self.failure.is_empty()).then_some(self.failure.as_str())
    }
}

/// An annotation of a draft that lets its update ignore maintenance windows. It is not stored.
pub const NOW_ANNOTATION: &str = "muster/now";

impl State {
    /// The evidence about the present spec of a deployment, if `next` replaces it now.
    pub fn generation_evidence(
        &self,
        tenant: &Name,
        row: &Deployment,
        next: &DeploymentSpec,
    ) -> GenerationEvidence {
        let runs_everywhere = row.note.ran_at.is_some() && row.state == DeploymentState::Running;
        if self.globals.feature_level < LEVEL_FALLBACK || runs_everywhere {
            return GenerationEvidence::Unknown;
        }
        // The rollout of a restart, a secret or a label does not put the spec in doubt.
        let is_rolled_out = row.spec.runs_like(row.stable_spec());
        let (mut total, mut healthy, mut failing) = (0, 0, 0);
        for (at, part) in self.deployment_clusters_of(tenant, &row.meta.name) {
            if part.targeted && is_reachable(self, at) {
                let has_spec = is_rolled_out || row.revision_on(part) == row.workload_revision;
                total += 1;
                healthy += u64::from(has_spec && UpdateEvidence::of(self, row, (at, part)).holds());
                failing += u64::from(
                    part.state == DeploymentState::Error || part.status.attempt >= BROKEN_ATTEMPTS,
                );
            }
        }
        let is_healthy = 2 * healthy > total;
        if !is_rolled_out && (!is_healthy || next.runs_like(row.stable_spec())) {
            GenerationEvidence::Unproven
        } else if is_rolled_out && is_healthy {
            GenerationEvidence::Worked
        } else if row.rollout.is_none() && 2 * failing > total {
            GenerationEvidence::Failed
        } else {
            GenerationEvidence::Unknown
        }
    }

    /// The failure to note for a spec that is being replaced. Operators often take back a crashing update before its
    /// rollout has failed, and a first generation has no rollout.
    pub(crate) fn failure_when_replaced(&self, tenant: &Name, row: &Deployment) -> String {
        let note = &row.note;
        let is_open = note.failure.is_empty() && note.ran_at.is_none() && !note.by.is_empty();
        if !is_open || self.globals.feature_level < LEVEL_ROLLOUTS {
            return note.failure.clone();
        }
        // One broken site of a running fleet says nothing about a spec.
        let fails = |part: &DeploymentCluster| {
            row.revision_on(part) == row.workload_revision
                && (row.rollout.is_some() && *part.awaited || row.counts.running == 0)
                && (part.status.attempt > 0 || part.state == DeploymentState::Error)
        };
        let mut parts = self.deployment_clusters_of(tenant, &row.meta.name);
        let failure = parts.find(|(_, part)| fails(part)).and_then(|((.., cluster), _)| {
            let text = worst_error_text(self, (tenant, row), Some(cluster))?;
            Some(format!("cluster {cluster}: {text}"))
        });
        failure.unwrap_or_default()
    }
}
