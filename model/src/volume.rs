//! Volumes: the data that jobs keep on hosts.
//!
//! A row says that a host has a volume. Control adds the rows of declared volumes when it gives a job its host, and
//! agents report the others that they find. A row is removed only when the agent has confirmed a requested deletion,
//! or together with its host; `loss` has the exceptions. Data follows a job only in `moves`, and a volume has a copy on each host on which its job ran.
//! The copy that was used last is the current one, and `binding` keeps the job there.

pub(crate) mod binding;
pub(crate) mod claim;
mod command;
pub(crate) mod expected;
pub(crate) mod host_folder;
mod kept;
mod leave;
pub(crate) mod loss;
pub(crate) mod marks;
pub(crate) mod moves;
pub(crate) mod replacement;
pub(crate) mod restore;
pub(crate) mod shipped;

pub use command::VolumeCommand;

use crate::{
    Added, CopyConflict, Digest, DriverKind, Job, JobKey, Name, Placement, Revision, Slot, State,
    Timestamp, Version, Workload, catalog::volume::is_plain, deployment::workload::has_stopped,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// A volume among those of one deployment on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VolumeId {
    /// A named volume, which applications can share.
    Named(Name),
    /// An unnamed volume, the data folder of a job, or one of its host folders.
    OfJob {
        /// Application.
        application: Name,
        /// Slot.
        slot: Slot,
        /// The path in the container; empty for the data folder. See also [`VolumeId::host_folder`].
        path: String,
    },
}

/// Identity of one host's copy of a volume. Its text form, without tenant and host, is `deployment/cluster/name` or
/// `deployment/cluster/application/slot[/path]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeKey {
    /// Tenant.
    pub tenant: Name,
    /// Name of the deployment, which need not exist.
    pub deployment: Name,
    /// Name of the cluster, which need not exist.
    pub cluster: Name,
    /// The volume.
    pub id: VolumeId,
    /// The host that has this copy.
    pub host: Name,
}

/// One host's copy of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoredVolume {
    /// When control learned of it.
    pub created_at: Timestamp,
    /// Revision of the last write.
    pub revision: Revision,
    /// Revision at which it became the current copy; 0 if it never did.
    pub used: Revision,
    /// The host that had the current copy before this one. Its data did not move here.
    pub left_on: Option<Name>,
    /// Whether its deletion was requested. The agent deletes it once no job uses it.
    pub deleting: bool,
    /// Why no job may start on it, until somebody chooses it.
    pub doubt: Added<1506, Option<CopyConflict>>,
    /// The deleted provider whose data it is.
    pub owner: Added<1507, Option<Arc<DataOwner>>>,
    /// The digest of its last export, unless a job or migration has started on it since.
    pub exported: Added<1508, Option<Box<Digest>>>,
    /// The data that it lacks, until it is filled or an operator accepts that.
    pub loss: Added<1644, Option<Box<crate::DataLoss>>>,
    /// The restore that is about to fill it.
    pub restore: Added<1680, Option<Arc<crate::Restore>>>,
    /// Whether an operator wants it to begin empty, and no job has been placed on it since.
    pub awaits_first_use: Added<1683, bool>,
    /// The restore that has failed and ended without changing it, until an operator has dealt with that.
    pub failed_restore: Added<1687, Option<Arc<crate::Restore>>>,
    /// The last session of its host when an operator accepted that its jobs go on without it.
    pub given_up_in: Added<1811, Option<u64>>,
    /// Whether it is a host folder whose job has not been seen to start there.
    pub is_fresh: Added<1822, bool>,
    /// The first paths at which the site's version has stayed in place of a shipped one.
    pub changed_files: Added<1850, Vec<String>>,
    /// The last report of its agent, if it is a claim.
    pub claim: Added<1885, Option<crate::ClaimFacts>>,
}

/// A deployment that was deleted, and whose volumes stay.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataOwner {
    /// Its package.
    pub package: Name,
    /// The version that it ran last.
    pub version: Version,
    /// The deployments that have used it.
    pub users: BTreeSet<Name>,
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => write!(f, "{name}"),
            Self::OfJob { application, slot, path } => write!(f, "{application}/{slot}{path}"),
        }
    }
}

impl fmt::Display for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.deployment, self.cluster, self.id)
    }
}

impl VolumeId {
    /// An unnamed volume of a job, or its data folder if `path` is empty.
    pub fn of_job(job: &JobKey, path: &str) -> Self {
        let (application, slot) = (job.application.clone(), job.slot.clone());
        Self::OfJob { application, slot, path: path.to_owned() }
    }

    /// Whether it is the data folder of a job.
    pub fn is_data_folder(&self) -> bool {
        matches!(self, Self::OfJob { path, .. } if path.is_empty())
    }
}

impl VolumeKey {
    /// The copy of one of a job's volumes on a host.
    pub fn of(job: &JobKey, id: VolumeId, host: &Name) -> Self {
        let (tenant, deployment) = (job.tenant.clone(), job.deployment.clone());
        Self { tenant, deployment, cluster: job.cluster.clone(), id, host: host.clone() }
    }

    /// Parses the text form.
    pub fn parse(tenant: &Name, text: &str, host: &Name) -> Option<Self> {
        let mut parts = text.splitn(5, '/');
        let mut name = || Name::new(parts.next()?).ok();
        let (deployment, cluster, third) = (name()?, name()?, name()?);
        let id = match parts.next() {
            None => VolumeId::Named(third),
            Some(slot) => {
                let path = parts.next().map(|path| format!("/{path}")).unwrap_or_default();
                let (slot, path) = match slot.strip_suffix(host_folder::SIGN) {
                    Some(slot) if path == "/" || is_plain(&path) => {
                        (slot, format!("{}{path}", host_folder::SIGN))
                    }
                    None if path.is_empty() || is_plain(&path) => (slot, path),
                    _ => return None,
                };
                VolumeId::OfJob { application: third, slot: Slot::parse(slot)?, path }
            }
        };
        Some(Self { tenant: tenant.clone(), deployment, cluster, id, host: host.clone() })
    }

    /// The lowest key of a tenant, or of one of its deployments.
    pub fn first(tenant: &Name, deployment: Option<&Name>) -> Self {
        let deployment = deployment.cloned().unwrap_or_else(Name::first);
        let (tenant, id) = (tenant.clone(), Name::first());
        let (cluster, host) = (Name::first(), Name::first());
        Self { tenant, deployment, cluster, id: VolumeId::Named(id), host }
    }
}

impl Job {
    /// The host that has its newest copy, or had its last one.
    pub(crate) fn last_host(&self) -> Option<&Name> {
        self.placements.last().map(|copy| &copy.host).or(self.data_on.as_ref())
    }
}

impl State {
    /// The volumes that a job's workload and its image declare.
    pub fn declared_volumes(&self, job: &JobKey, workload: &Workload) -> Vec<VolumeId> {
        let process = &workload.process;
        // Content without a name is read-only, so it is no data.
        let is_data = |volume: &&crate::Volume| {
            volume.host_path.is_empty() && (volume.name.is_some() || volume.content.is_none())
        };
        let own = process.volumes.iter().filter(is_data);
        let mut all: Vec<VolumeId> = own
            .map(|volume| match &*volume.name {
                Some(name) => VolumeId::Named(name.clone()),
                None => VolumeId::of_job(job, &volume.path),
            })
            .collect();
        if workload.driver != DriverKind::Container {
            return all;
        }
        let is_covered = |path: &String| {
            process.volumes.iter().any(|volume| volume.path == *path)
                || process.container.tmpfs.contains_key(path)
        };
        let image = self.images.get(&(job.tenant.clone(), workload.image));
        let of_image = image.and_then(|image| image.parts.volumes.clone().0);
        // The volumes of an image from an earlier release are unknown, so all that the job has may be among them.
        let of_image = of_image.unwrap_or_else(|| self.paths_of_job(job));
        let of_image = of_image.iter().filter(|path| !is_covered(path));
        all.extend(of_image.map(|path| VolumeId::of_job(job, path)));
        all
    }

    /// The paths of a job's unnamed volumes on all hosts.
    fn paths_of_job(&self, job: &JobKey) -> BTreeSet<String> {
        let first = VolumeKey::of(job, VolumeId::of_job(job, "/"), &Name::first());
        let paths = self.volumes.range(first..).map_while(|(key, _)| match &key.id {
            VolumeId::OfJob { path, .. }
                if *key == VolumeKey::of(job, VolumeId::of_job(job, path), &key.host)
                    && key.id.host_folder().is_none() =>
            {
                Some(path.clone())
            }
            _ => None,
        });
        paths.filter(|path| VolumeId::of_job(job, path).claim().is_none()).collect()
    }

    /// The declared volumes of a job, its data folder, its host folders and its claims.
    pub fn volumes_of_job(&self, job: &JobKey, workload: &Workload) -> Vec<VolumeId> {
        let mut all = self.declared_volumes(job, workload);
        all.push(VolumeId::of_job(job, ""));
        all.extend(self.host_folders_of(job, workload));
        all.extend(self.claims_of(job, workload));
        all
    }

    /// The volumes of a tenant, or those of one deployment name, in key order.
    pub fn volumes_of<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: Option<&'a Name>,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> {
        let first = VolumeKey::first(tenant, deployment);
        self.volumes.range(first..).take_while(move |(key, _)| {
            key.tenant == *tenant && deployment.is_none_or(|name| key.deployment == *name)
        })
    }

    /// The volumes on a host, in key order.
    pub fn volumes_on(
        &self,
        tenant: &Name,
        host: &Name,
    ) -> impl Iterator<Item = (&VolumeKey, &StoredVolume)> + use<'_> {
        let keys = self.index.volumes_by_host.get(&(tenant.clone(), host.clone()));
        keys.into_iter().flatten().filter_map(|key| Some((key, self.volumes.get(key)?)))
    }

    /// The copies of a volume on all hosts. The host of `key` does not matter.
    pub fn copies_of(
        &self,
        key: VolumeKey,
    ) -> impl Iterator<Item = (&VolumeKey, &StoredVolume)> + use<'_> {
        let first = VolumeKey { host: Name::first(), ..key };
        self.volumes.range(first.clone()..).take_while(move |(key, _)| {
            (&key.id, &key.cluster, &key.deployment, &key.tenant)
                == (&first.id, &first.cluster, &first.deployment, &first.tenant)
        })
    }

    /// The copy of a volume that was used last, unless it is being deleted.
    pub fn current_copy(&self, key: VolumeKey) -> Option<(&VolumeKey, &StoredVolume)> {
        self.copies_of(key).filter(|(_, copy)| !copy.deleting).max_by_key(|(_, copy)| copy.used)
    }

    /// Whether this is the copy that was used last.
    pub fn is_current_copy(&self, key: &VolumeKey) -> bool {
        self.current_copy(key.clone()).is_some_and(|(current, _)| current == key)
    }

    /// The jobs that use this copy. A job that has stopped does not.
    pub fn users_of_volume<'a>(&'a self, key: &'a VolumeKey) -> impl Iterator<Item = &'a JobKey> {
        self.jobs_on(&key.tenant, &key.host).filter_map(|(job, row)| {
            let uses = |copy: &Placement| {
                copy.host == key.host
                    && !has_stopped(copy)
                    && (&job.deployment, &job.cluster) == (&key.deployment, &key.cluster)
                    && self.volumes_of_job(job, &copy.scheduled.workload).contains(&key.id)
            };
            row.placements.iter().any(uses).then_some(job)
        })
    }

    /// The host that still has the data which this copy did not get.
    pub fn data_left_on<'a>(&self, key: &VolumeKey, copy: &'a StoredVolume) -> Option<&'a Name> {
        copy.left_on.as_ref().filter(|host| {
            let other = self.volumes.get(&VolumeKey { host: (*host).clone(), ..key.clone() });
            other.is_some_and(|other| !other.deleting && other.used < copy.used)
        })
    }

    /// Writes or removes a volume.
    pub(crate) fn put_volume(&mut self, key: VolumeKey, row: Option<Arc<StoredVolume>>) {
        let on = (key.tenant.clone(), key.host.clone());
        self.mark_hosts_of(&key);
        for (index, is_in) in [
            (
                &mut self.index.changed_files,
                row.as_ref().is_some_and(|row| !row.changed_files.is_empty()),
            ),
            (&mut self.index.losses, row.as_ref().is_some_and(|row| row.loss.is_some())),
            (
                &mut self.index.restoring,
                row.as_ref().is_some_and(|row| row.shown_restore().is_some()),
            ),
        ] {
            if is_in {
                index.insert(key.clone());
            } else {
                index.remove(&key);
            }
        }
        let keys = self.index.volumes_by_host.entry(on.clone()).or_default();
        match row {
            Some(row) => {
                keys.insert(key.clone());
                self.volumes.put_arc(key, row);
            }
            None => {
                keys.remove(&key);
                if keys.is_empty() {
                    self.index.volumes_by_host.remove(&on);
                }
                self.volumes.remove(&key);
            }
        }
    }
}
