//! The index of jobs whose update is held.

use crate::{Job, JobKey, Name, Revision, Slot, State};

impl State {
    /// Moves a job in the index by the difference between its old and new row.
    pub(crate) fn move_held(&mut self, key: &JobKey, before: Option<&Job>, after: Option<&Job>) {
        let [was, is] = [before, after].map(|job| job.and_then(|job| job.held.as_deref()));
        if was == is {
            return;
        }
        let (tenant, deployment) = (key.tenant.clone(), key.deployment.clone());
        let mark = |at| (tenant.clone(), deployment.clone(), at, key.clone());
        if let Some(held) = was {
            self.index.held.remove(&mark(held.spec_revision));
        }
        if let Some(held) = is {
            self.index.held.insert(mark(held.spec_revision));
        }
        let part = (tenant.clone(), deployment.clone(), key.cluster.clone());
        self.dirty.deployment_clusters.insert(part);
        self.dirty.deployments.insert((tenant, deployment));
    }

    /// A job of the same application and cluster whose update to this spec is held.
    pub(crate) fn held_job(&self, key: &JobKey, at: Revision) -> Option<&JobKey> {
        fn application(key: &JobKey) -> [&Name; 4] {
            [&key.tenant, &key.deployment, &key.cluster, &key.application]
        }
        let first = JobKey { slot: Slot::Partition(0), ..key.clone() };
        let start = (key.tenant.clone(), key.deployment.clone(), at, first);
        let (.., revision, held) = self.index.held.range(start..).next()?;
        (*revision == at && application(held) == application(key)).then_some(held)
    }
}
