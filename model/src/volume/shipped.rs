//! Volumes in which the site's version of a file has stayed in place of a shipped one.

use crate::{Deployment, Name, State, StoredVolume, VolumeId, VolumeKey};
use std::path::Path;

/// Whether a path is at or below one of `wanted`. An empty list stands for all.
pub fn is_among_paths(wanted: &[String], path: &str) -> bool {
    wanted.is_empty() || wanted.iter().any(|top| Path::new(path).starts_with(top))
}

impl State {
    /// The copies with changed files that a deployment uses and still ships files to, in key order.
    pub fn changed_files<'a>(
        &'a self,
        tenant: &'a Name,
        row: &'a Deployment,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> {
        let name = &row.meta.name;
        let is_shipped = move |key: &VolumeKey| {
            let VolumeId::Named(volume) = &key.id else { return false };
            let jobs = self.jobs_of_deployment_cluster(tenant, name, &key.cluster);
            let mut mounts = jobs.flat_map(|(_, job)| job.workload.process.volumes.iter());
            mounts.any(|mount| mount.name.as_ref() == Some(volume) && mount.content.is_some())
        };
        let keys = self.index.changed_files.range(VolumeKey::first(tenant, Some(name))..);
        keys.take_while(move |key| (&key.tenant, &key.deployment) == (tenant, name))
            .filter(move |key| is_shipped(key) && self.is_live_copy(key))
            .filter_map(move |key| Some((key, self.volumes.get(key)?)))
    }
}
