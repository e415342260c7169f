//! The index of jobs and hosts that are newer than a restored backup.

use super::{ScopedName, in_contact};
use crate::{Host, JobKey, Name, NewerJob, State, job::newer::part_of};

impl State {
    /// Has the newer jobs beside a job reviewed, although its change may leave all counts as they were.
    pub(super) fn mark_newer(&mut self, key: &JobKey) {
        if self.has_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster)) {
            self.dirty.deployment_clusters.insert(part_of(key));
        }
    }

    pub(super) fn index_forgotten(
        &mut self,
        key: &ScopedName,
        before: Option<&Host>,
        after: Option<&Host>,
    ) {
        if after.is_some_and(Host::was_forgotten) {
            self.index.forgotten.insert(key.clone());
        } else if before.is_some_and(Host::was_forgotten) {
            self.index.forgotten.remove(key);
        }
    }

    /// Follows a change of a host. Its newer jobs are also reviewed when it returns or is deleted.
    pub(super) fn move_newer(&mut self, host: &Name, before: Option<&Host>, after: Option<&Host>) {
        fn jobs(row: Option<&Host>) -> &[NewerJob] {
            row.map_or(&[], |row| &row.newer_jobs)
        }
        let standing =
            |row: Option<&Host>| row.map(|row| (in_contact(row), row.meta.deletion.is_some()));
        let (was, is) = (jobs(before), jobs(after));
        if was == is && standing(before) == standing(after) {
            return;
        }
        for job in was {
            self.index.newer.remove(&(job.key.clone(), host.clone()));
        }
        for job in is {
            self.index.newer.insert((job.key.clone(), host.clone()));
        }
        for part in was.iter().chain(is).map(|job| part_of(&job.key)) {
            self.dirty.deployments.insert((part.0.clone(), part.1.clone()));
            self.dirty.deployment_clusters.insert(part);
        }
    }
}
