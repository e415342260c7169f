//! Puts the folders of a backup in place of the volumes, or the data that a restore has set aside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use model::{BackupCause, DriverKind, VolumeKey};

use super::claims::{Definitions, definitions_in};
use super::survey::Notes;
use super::{Caller, DiskBackups, key_of, of_volume};
use crate::backups::{BackupError, KeptData, PlaceRequest, PutBackRequest};
use crate::volumes::exchange::{Exchange, Filling, Purpose};
use crate::volumes::host_folder::without_included;
use crate::volumes::{VolumeInventory, layout};

/// The new folder of each volume, with the driver of its job. A volume without one becomes empty.
type NewFolders = BTreeMap<VolumeKey, Option<(PathBuf, Option<DriverKind>)>>;

impl DiskBackups {
    pub(super) fn put_in_place(
        &self,
        request: &PlaceRequest,
        caller: &Caller,
    ) -> Result<(), BackupError> {
        let (store, owner) = (&self.store, &request.owner);
        store.settle(&self.cluster(owner))?;
        if store.has_restored(&self.cluster(owner), request.revision) {
            return Ok(());
        }
        let mut wanted = NewFolders::new();
        for name in &request.emptied {
            wanted.insert(key_of(owner, name)?, None);
        }
        for local in &request.archives {
            let Some(name) = &local.archive.volume else { continue };
            // An agent of 0.16 has downloaded a tar file.
            if !local.path.is_dir() {
                let message = format!("the download of {name} has to be repeated");
                return Err(BackupError::new(BackupCause::Disk, message));
            }
            wanted.insert(key_of(owner, name)?, Some((local.path.clone(), local.archive.driver)));
        }
        caller.check()?;
        self.provide_claims(&mut wanted, &definitions_in(&request.archives)?)?;
        let (revision, replace) = (request.revision, request.overwrite);
        self.exchange(wanted, Exchange { purpose: Purpose::Restore, revision, replace })
    }

    pub(super) fn put_kept_back(&self, request: &PutBackRequest) -> Result<(), BackupError> {
        let (PutBackRequest { owner, revision, .. }, store) = (request, &self.store);
        store.check_disks()?;
        store.settle(&self.cluster(owner))?;
        let (purpose, kept) =
            match (request.data, store.has_restored(&self.cluster(owner), *revision)) {
                (KeptData::Earlier(kept), false) => (Purpose::Restore, kept),
                (KeptData::Undo(present), true) => (Purpose::Undo(present), *revision),
                _ => return Ok(()),
            };
        let keys = request.volumes.iter().map(|name| key_of(owner, name));
        let keys = keys.collect::<Result<BTreeSet<_>, _>>()?;
        let keys = without_included(&keys);
        let (keys, mut wanted) = (Vec::from_iter(&keys), NewFolders::new());
        for (position, key) in keys.iter().copied().enumerate() {
            let folder = store.kept_places(key, kept, &keys[..position]).next().unwrap_or_default();
            let is_kept = folder.try_exists()?;
            // A restore keeps nothing of a volume without files.
            if !is_kept
                && purpose == Purpose::Restore
                && !request.emptied.contains(&key.to_string())
            {
                let message = format!("the earlier data of {key} is gone");
                return Err(BackupError::new(BackupCause::VolumeMissing, message));
            }
            wanted.insert(key.clone(), is_kept.then_some((folder, None)));
        }
        self.provide_claims(&mut wanted, &Definitions::new())?;
        self.exchange(wanted, Exchange { purpose, revision: *revision, replace: true })
    }

    /// Creates the claims that are absent. One that only has to become empty is left to its chart, if it has no definition.
    fn provide_claims(
        &self,
        wanted: &mut NewFolders,
        definitions: &Definitions,
    ) -> Result<(), BackupError> {
        for key in Vec::from_iter(wanted.keys().cloned()) {
            let Some(name) = Notes::claim_name(&key) else { continue };
            let provided =
                self.store.provide_claim(&key, definitions.get(&name).map(Vec::as_slice));
            if !provided.map_err(|error| of_volume(&key, error))? && wanted[&key].is_none() {
                wanted.remove(&key);
            }
        }
        Ok(())
    }

    fn exchange(&self, wanted: NewFolders, terms: Exchange) -> Result<(), BackupError> {
        let (store, mut all, mut made) = (&self.store, Vec::new(), Vec::new());
        for key in wanted.keys() {
            store.check_can_fill(key, terms.replace).map_err(|error| of_volume(key, error))?;
        }
        for (key, new) in wanted {
            let (mut new, driver) = new.unzip();
            // A job that is prepared expects its data folder.
            if new.is_none() && key.id.is_data_folder() {
                let Some(old) = layout::folder_of(store.root(), &key).filter(|old| old.exists())
                else {
                    store.give_up(&key)?;
                    continue;
                };
                let empty = store.temporary()?;
                fs::create_dir(&empty.0)?;
                guard::files::copy_permissions(&old, &empty.0, nix::unistd::geteuid().is_root())?;
                new = Some(empty.0.clone());
                made.push(empty);
            }
            all.push(Filling { key, driver: driver.flatten(), new });
        }
        let Some(first) = all.first().map(|filling| filling.key.clone()) else { return Ok(()) };
        store
            .exchange(all, terms, made)
            .map_err(|error| BackupError { message: error.to_string(), ..of_volume(&first, error) })
    }
}
