//! Writes the rows of deployments on clusters, with their indexes.

use super::DeploymentClusterKey;
use crate::{DeploymentCluster, DeploymentState, Job, JobKey, Name, Slot, State};

fn is_down(part: &DeploymentCluster) -> bool {
    matches!(part.state, DeploymentState::Down | DeploymentState::NoTargetClusters)
}

impl State {
    /// Marks the clusters whose summaries change when their deployment is in progress again.
    pub(crate) fn mark_down_parts(&mut self, tenant: &Name, deployment: &Name) {
        let all =
            self.index.down_parts.range((tenant.clone(), deployment.clone(), Name::first())..);
        let own = all.take_while(|(of, name, _)| of == tenant && name == deployment);
        self.dirty.deployment_clusters.extend(own.cloned());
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
        let runs =
            |part: Option<&DeploymentCluster>| part.map(|part| (*part.runs, part.pinned.clone()));
        let ran = runs(self.deployment_clusters.get(&key));
        let moves = ran != runs(part.as_ref());
        let mark = |part: Option<&DeploymentCluster>| {
            let note = part?.label_note.as_deref()?;
            Some((key.0.clone(), key.1.clone(), note.is_kept, key.2.clone()))
        };
        if let Some(was) = mark(self.deployment_clusters.get(&key)) {
            self.index.label_notes.remove(&was);
        }
        self.index.label_notes.extend(mark(part.as_ref()));
        if part.as_ref().is_some_and(is_down) {
            self.index.down_parts.insert(key.clone());
        } else if self.deployment_clusters.get(&key).is_some_and(is_down) {
            self.index.down_parts.remove(&key);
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
