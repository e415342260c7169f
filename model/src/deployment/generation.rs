//! The author, the reason and the result of a deployment's spec.

use super::{
    rollout::{UpdateEvidence, is_reachable},
    rollup::worst_error_text,
};
use crate::{
    Added, Deployment, DeploymentCluster, DeploymentSpec, DeploymentState, Name, Revision, State,
    Timestamp, limits::BROKEN_ATTEMPTS,
};
use serde::{Deserialize, Serialize};

/// The annotation of a draft that holds the reason for a change. It is not stored, so that it cannot explain a later one.
pub const REASON_ANNOTATION: &str = "muster/reason";
/// The annotation of a rollback's draft, with the generation that it returns to. It is not stored.
pub const ROLLBACK_ANNOTATION: &str = "muster/rollback-to";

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
    /// The last failed rollout that left its version and settings as they were.
    pub failed_change: Added<1641, Option<FailedChange>>,
    /// The revision of the command that applied it; 0 below feature level 17.
    pub revision: Added<1701, Revision>,
    /// Whether the control plane applied it, to take back a failed update but not the change that this had overtaken.
    /// It is cleared when a person or a Git source applies the deployment again.
    pub is_automatic_rollback: Added<1702, bool>,
    /// For a rollback that somebody has asked for: the revision of the first generation that it takes back.
    pub takes_back: Added<1735, Option<Revision>>,
    /// The workload revision that asks no idle probe. It outlasts the rollout, which absent hosts may miss.
    pub urgent_revision: Added<1774, Revision>,
}

/// A generation that only brought labels, a secret or a restart, and failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FailedChange {
    pub(crate) generation: u64,
    /// The generation that ran before, if it shares the note.
    before: Option<u64>,
    is_of_labels: bool,
    at: Timestamp,
    failure: String,
}

impl FailedChange {
    fn note(&self) -> GenerationNote {
        let reason =
            if self.is_of_labels { "changed labels" } else { "a changed secret or a restart" };
        GenerationNote {
            by: crate::Caller::System.to_string(),
            at: self.at,
            reason: reason.to_owned(),
            failure: self.failure.clone(),
            ..GenerationNote::default()
        }
    }
}

impl Deployment {
    /// The workload revisions that its present version and settings take back, if a rollback has brought them.
    pub(crate) fn rolled_back_revisions(&self) -> Option<std::ops::Range<Revision>> {
        let earlier = self.revisions.iter().rev();
        let alike = earlier.take_while(|generation| generation.spec.runs_like(&self.spec));
        let mut notes = std::iter::once(&**self.note).chain(alike.map(|earlier| &**earlier.note));
        notes.find_map(|note| {
            let failed = self.revisions.last().filter(|_| *note.is_automatic_rollback);
            let first = note.takes_back.or(failed.map(|failed| *failed.note.revision))?;
            Some(first..*note.revision)
        })
    }

    /// The record of its rollout's failure, unless the spec may be the cause.
    pub(crate) fn failed_change(&self, failure: &str, at: Timestamp) -> Option<FailedChange> {
        let (before, stable) = self.spec_at(self.rollout.as_ref()?.stable);
        let is_of_labels = self.is_relabelling();
        let restarts =
            stable.restarts != self.spec.restarts || stable.restarts_of != self.spec.restarts_of;
        let shares_note = self.revisions.last().is_none_or(|last| last.generation < before);
        (is_of_labels || restarts && stable.runs_like(&self.spec)).then(|| FailedChange {
            generation: self.meta.generation,
            before: shares_note.then_some(before),
            is_of_labels,
            at,
            failure: failure.to_owned(),
        })
    }

    /// The failure of the update that the control plane has rolled back as a new generation, until a person reacts.
    pub fn undone_failure(&self) -> Option<&str> {
        let earlier = self.note.is_automatic_rollback.then_some(&self.revisions)?;
        Some(&earlier.iter().rfind(|own| !own.spec.runs_like(&self.spec))?.note.failure)
    }

    /// Its history, the oldest generation first. A [`FailedChange`] has an entry beside that of its spec.
    pub fn generations(&self) -> Vec<(u64, &DeploymentSpec, GenerationNote)> {
        let earlier = self.revisions.iter().map(|own| (own.generation, &own.spec, &**own.note));
        let mut all = std::collections::BTreeMap::new();
        for (number, spec, note) in
            earlier.chain([(self.meta.generation, &self.spec, &**self.note)])
        {
            all.insert(number, (spec, note.clone()));
            if let Some(change) = &note.failed_change.0 {
                all.extend(change.before.map(|before| (before, (spec, note.clone()))));
                all.insert(change.generation, (spec, change.note()));
            }
        }
        all.into_iter().map(|(number, (spec, note))| (number, spec, note)).collect()
    }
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
    /// The number under which the history keeps a spec whose last generation is `last`.
    pub(crate) fn number_of_spec(&self, last: u64) -> u64 {
        let failed = self.failed_change.as_ref().filter(|change| change.generation == last);
        failed.and_then(|change| change.before).unwrap_or(last)
    }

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
        if self.is_before(16) || runs_everywhere {
            return GenerationEvidence::Unknown;
        }
        // The rollout of a restart, a secret or a label does not put the spec in doubt.
        let is_rolled_out = row.spec.runs_like(row.stable_spec());
        let (mut total, mut healthy, mut failing) = (0, 0, 0);
        for (at, part) in self.deployment_clusters_of(tenant, &row.meta.name) {
            if row.follows_updates(part) && is_reachable(self, at) {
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
        if !is_open || self.is_before(15) {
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
