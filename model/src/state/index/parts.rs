//! Writes the rows of deployments on clusters, with their indexes.

use super::DeploymentClusterKey;
use crate::{DeploymentCluster, DeploymentState, Job, JobKey, Name, Slot, State};

/// A property by which the index finds the clusters of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartMark {
    /// Its state would be another while its deployment is in progress.
    Down,
    /// It waits for its update.
    Queued,
    /// It is awaited, and has failed.
    Failed,
    /// It is awaited, and has pending jobs.
    Pending,
}

impl PartMark {
    pub(crate) const ALL: [Self; 4] = [Self::Down, Self::Queued, Self::Failed, Self::Pending];

    pub(crate) fn fits(self, part: &DeploymentCluster) -> bool {
        match self {
            Self::Down => {
                matches!(part.state, DeploymentState::Down | DeploymentState::NoTargetClusters)
            }
            Self::Queued => part.queued.is_some(),
            Self::Failed => *part.awaited && part.state == DeploymentState::Error,
            Self::Pending => *part.awaited && part.counts.pending > 0,
        }
    }
}

impl State {
    /// The clusters of a deployment that have a mark, in order.
    pub(crate) fn marked_parts(
        &self,
        tenant: &Name,
        deployment: &Name,
        mark: PartMark,
    ) -> impl Iterator<Item = (&DeploymentClusterKey, &DeploymentCluster)> + use<'_> {
        let first = (tenant.clone(), deployment.clone(), Name::first());
        let all = self.index.marked_parts.range((mark, first.clone())..);
        all.take_while(move |(own, at)| *own == mark && at.0 == first.0 && at.1 == first.1)
            .filter_map(move |(_, at)| Some((at, self.deployment_clusters.get(at)?)))
    }

    /// Marks the clusters whose summaries change when their deployment is in progress again.
    pub(crate) fn mark_down_parts(&mut self, tenant: &Name, deployment: &Name) {
        let down = self.marked_parts(tenant, deployment, PartMark::Down);
        let down: Vec<_> = down.map(|(at, _)| at.clone()).collect();
        self.dirty.deployment_clusters.extend(down);
    }

    /// Marks the cluster of a job for every host if it gets or loses its copy, because a host out of contact counts only with one.
    pub(super) fn mark_host_slot(
        &mut self,
        key: &JobKey,
        before: Option<&Job>,
        after: Option<&Job>,
    ) {
        if self.is_before(18) || !matches!(key.slot, Slot::Host(_)) {
            return;
        }
        let has_copy = |job: Option<&Job>| job.is_some_and(|job| !job.placements.is_empty());
        if has_copy(before) != has_copy(after) {
            let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
            self.dirty.deployment_clusters.insert(at);
        }
    }

    /// Writes or removes a deployment on a cluster.
    pub(crate) fn put_deployment_cluster(
        &mut self,
        key: DeploymentClusterKey,
        part: Option<DeploymentCluster>,
    ) {
        let by_cluster = (key.0.clone(), key.2.clone(), key.1.clone());
        self.dirty.deployment_clusters.insert(key.clone());
        self.dirty.deployments.insert((key.0.clone(), key.1.clone()));
        self.dirty.clusters.insert((key.0.clone(), key.2.clone()));
        let before = self.deployment_clusters.get(&key);
        let runs =
            |part: Option<&DeploymentCluster>| part.map(|part| (*part.runs, part.pinned.clone()));
        let ran = runs(before);
        let moves = ran != runs(part.as_ref());
        let note_of = |part: Option<&DeploymentCluster>| {
            let note = part?.label_note.as_deref()?;
            Some((key.0.clone(), key.1.clone(), note.is_kept, key.2.clone()))
        };
        if let Some(was) = note_of(before) {
            self.index.label_notes.remove(&was);
        }
        self.index.label_notes.extend(note_of(part.as_ref()));
        for mark in PartMark::ALL {
            let [had, has] =
                [before, part.as_ref()].map(|row| row.is_some_and(|row| mark.fits(row)));
            if has && !had {
                self.index.marked_parts.insert((mark, key.clone()));
            } else if had && !has {
                self.index.marked_parts.remove(&(mark, key.clone()));
            }
        }
        match part {
            Some(part) => {
                if ran.is_none() {
                    self.index.parts_by_cluster.insert(by_cluster);
                }
                self.deployment_clusters.put(key.clone(), part);
            }
            None => {
                self.index.parts_by_cluster.remove(&by_cluster);
                self.deployment_clusters.remove(&key);
            }
        }
        if moves {
            self.override_part(&key);
        }
    }
}
