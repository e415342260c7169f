//! Keeps the rows of host folders. `volume::host_folder` has the rules.

use crate::{JobKey, Name, VolumeKey, decide::Decision};

impl Decision<'_> {
    /// Notes that a job may have written to its host folders.
    pub(in crate::decide) fn use_host_folders(&mut self, job: &JobKey, host: &Name) {
        let Some(row) = self.state.jobs.get(job) else { return };
        for id in self.state.host_folders_of(job, &row.workload) {
            let key = VolumeKey::of(job, id, host);
            if self.state.volumes.get(&key).is_some_and(|copy| *copy.is_fresh) {
                self.store_volume(key, |copy| copy.is_fresh.0 = false);
            }
        }
    }

    /// Adds the rows of the host folders that jobs had below level 18.
    pub(crate) fn note_host_folders(&mut self) {
        let mut all = Vec::new();
        for (key, job) in self.state.jobs.iter() {
            let host = job.last_host().filter(|host| self.state.host(&key.tenant, host).is_some());
            let Some(host) = host else { continue };
            let folders = self.state.host_folders_of(key, &job.workload).into_iter();
            all.extend(folders.map(|id| VolumeKey::of(key, id, host)));
        }
        let used = self.context.revision;
        for key in all {
            self.store_volume(key, |copy| copy.used = used);
        }
    }

    /// The consent to leave host folders and claims behind ends when their host may keep its jobs again.
    pub(in crate::decide) fn take_back_consent(&mut self, tenant: &Name, host: &Name) {
        let all = self.state.volumes_on(tenant, host).filter(|(key, copy)| {
            key.id.never_moves()
                && copy.given_up_in.is_some()
                && self.state.reason_out_of_reach(key).is_none()
        });
        for key in all.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.store_volume(key, |copy| copy.given_up_in.0 = None);
        }
    }
}
