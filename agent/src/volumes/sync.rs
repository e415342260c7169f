//! The calls by which the agent keeps control's list of its volumes up to date. The simulation answers them without files.

use std::collections::BTreeMap;
use std::io;

use model::{FoundCopy, JobKey, Name, Revision, VolumeKey};

use super::{VolumeStore, layout::FolderInfo, register::Scan};

/// The volumes of a host. `known` describes the folders of present jobs.
pub trait VolumeInventory: Send + Sync + 'static {
    /// Whether the other methods need a thread of their own.
    fn may_block(&self) -> bool;

    /// Finishes the work that an earlier agent left.
    fn remove_remains(&self);

    /// A tenant's volumes, and those that have vanished since earlier scans.
    fn scan(&self, tenant: &Name, known: &BTreeMap<JobKey, FolderInfo>) -> Scan;

    /// A tenant's volumes with their marks. Fails while one of their disks is not mounted.
    fn copies(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> io::Result<Vec<FoundCopy>>;

    /// Lets jobs create a vanished volume anew.
    fn give_up(&self, key: &VolumeKey) -> io::Result<()>;

    /// Notes that the job of a volume has moved on to another copy.
    fn mark_superseded(&self, key: &VolumeKey, at: Revision) -> io::Result<()>;

    /// Deletes a volume that no job uses. Succeeds if it does not exist.
    fn delete(&self, key: &VolumeKey) -> io::Result<()>;
}

impl VolumeInventory for VolumeStore {
    fn may_block(&self) -> bool {
        true
    }

    fn remove_remains(&self) {
        Self::remove_remains(self);
    }

    fn scan(&self, tenant: &Name, known: &BTreeMap<JobKey, FolderInfo>) -> Scan {
        Self::scan(self, tenant, known)
    }

    fn copies(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> io::Result<Vec<FoundCopy>> {
        self.check_disks().map(|()| Self::copies(self, tenant, known))
    }

    fn give_up(&self, key: &VolumeKey) -> io::Result<()> {
        Self::give_up(self, key)
    }

    fn mark_superseded(&self, key: &VolumeKey, at: Revision) -> io::Result<()> {
        Self::mark_superseded(self, key, at)
    }

    fn delete(&self, key: &VolumeKey) -> io::Result<()> {
        Self::delete(self, key).map_err(io::Error::other)
    }
}
