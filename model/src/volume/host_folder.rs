//! Host folders: the writable host paths in which jobs keep data.
//!
//! Each has a row like an unnamed volume, named `APPLICATION/SLOT:PATH`, so it binds its job and is lost and restored by the
//! same rules. Its files belong to the host's owner. Agents do not list it, no move copies it, and a deletion removes only the row.

use super::{StoredVolume, VolumeId, VolumeKey};
use crate::{
    JobKey, MovedGroup, Name, Process, Slot, State, Volume, Workload,
    catalog::volume::ALWAYS_OFFERED,
};
use std::{collections::BTreeSet, path::Path};

/// Begins the `path` of a host folder's id. Paths in containers begin with a slash.
pub(super) const SIGN: char = ':';
/// The places of devices, sockets and the kernel's files.
const WITHOUT_DATA: [&str; 8] = [
    "/dev",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp/.X11-unix",
    "/usr/lib/modules",
    "/var/run",
];

/// Whether `path` is `top`, or lies below it.
pub(crate) fn is_within(path: &str, top: &str) -> bool {
    Path::new(path).starts_with(top)
}

impl Volume {
    /// Its host path, if a job can keep data there.
    fn host_folder(&self) -> Option<&str> {
        let path = self.host_path.as_str();
        let is_socket =
            Path::new(path).extension().is_some_and(|end| end == "sock" || end == "socket");
        // Desktops mount disks below /run.
        let is_of_system = WITHOUT_DATA.iter().any(|top| is_within(path, top))
            && !is_within(path, "/run/media")
            || ALWAYS_OFFERED.contains(&path);
        (!path.is_empty() && !self.read_only && !is_socket && !is_of_system).then_some(path)
    }
}

impl Process {
    /// The host paths in which it can keep data.
    pub fn host_folders(&self) -> BTreeSet<&str> {
        self.volumes.iter().filter_map(Volume::host_folder).collect()
    }
}

impl VolumeId {
    /// The path on the host, if it is a host folder.
    pub fn host_folder(&self) -> Option<&str> {
        let Self::OfJob { path, .. } = self else { return None };
        path.strip_prefix(SIGN)
    }

    /// Whether its files include those of `other`. Several jobs of a host may have one folder, or a part of it.
    pub fn includes(&self, other: &Self) -> bool {
        let paths = other.host_folder().zip(self.host_folder());
        self == other || paths.is_some_and(|(path, top)| is_within(path, top))
    }
}

impl State {
    /// Whether this is a host folder or a claim that keeps jobs on a host which they should leave.
    pub(super) fn holds_back_move(&self, key: &VolumeKey) -> bool {
        let groups = || MovedGroup::all_on(self, &key.tenant, &key.host);
        key.id.never_moves() && groups().iter().any(|group| group.folders.contains(key))
    }

    /// The row that a host folder had before its application was renamed. The files are still on that host.
    pub(crate) fn inherited_folder(
        &self,
        key: &VolumeKey,
        workload: &Workload,
    ) -> Option<(&VolumeKey, &StoredVolume)> {
        key.id.host_folder()?;
        let VolumeId::OfJob { slot, path, .. } = &key.id else { return None };
        let is_gone = |name: &Name| {
            let mut all = self.workloads_of(&key.tenant, &key.deployment, workload.spec_revision);
            !all.any(|((.., application), _)| application == name)
        };
        let all = self.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        let earlier = all.filter(|(at, _)| {
            matches!(&at.id, VolumeId::OfJob { application, slot: its_slot, path: its_path }
                if (its_slot, its_path) == (slot, path) && is_gone(application))
        });
        earlier.max_by_key(|(_, copy)| copy.used)
    }

    /// The host folders of a job. Those of a task's run bind nothing.
    pub(crate) fn host_folders_of(&self, job: &JobKey, workload: &Workload) -> Vec<VolumeId> {
        if self.is_before(18) || matches!(job.slot, Slot::Run(_)) {
            return Vec::new();
        }
        let paths = workload.process.host_folders().into_iter();
        paths.map(|path| VolumeId::of_job(job, &format!("{SIGN}{path}"))).collect()
    }
}

impl MovedGroup {
    /// Why it stays on its host, with the way out; `None` if no host folder holds it back.
    pub fn held_by_folders(&self) -> Option<String> {
        let VolumeKey { deployment, cluster, .. } = self.folders.first()?;
        let paths: BTreeSet<&str> =
            self.folders.iter().filter_map(|key| key.id.host_folder()).collect();
        let claim = self.folders.iter().find_map(|key| key.id.claim());
        let data = match claim.filter(|_| paths.is_empty()) {
            Some((namespace, name)) => format!("volume claim {namespace}/{name}"),
            None => format!("host path {}", Vec::from_iter(paths).join(", ")),
        };
        Some(format!(
            "its {data} does not move; `muster volume accept-loss {deployment}/{cluster}` lets it go \
             with its volumes, and leaves those files behind"
        ))
    }
}
