//! Puts the archives of a backup in place of the volumes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};

use model::{BackupCause, VolumeKey};

use super::{Caller, DiskBackups, PART_BYTES, key_of, of_volume};
use crate::backups::{BackupError, LocalArchive, PlaceRequest};
use crate::volumes::{Temporary, VolumeError, layout};
use crate::volumes::{
    VolumeInventory,
    exchange::{Exchange, Filling, Purpose},
};

/// Reads an archive as long as the caller waits and the disk has room for its files.
struct Checked<'a> {
    file: File,
    backups: &'a DiskBackups,
    caller: &'a Caller,
    refusal: Option<BackupError>,
}

impl Read for Checked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        match self.caller.check().and_then(|()| self.backups.check_space(count as u64, 0)) {
            Ok(()) => Ok(count),
            Err(refusal) => Err(io::Error::other(self.refusal.insert(refusal).clone())),
        }
    }
}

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
        let mut wanted = BTreeMap::new();
        for name in &request.emptied {
            wanted.insert(key_of(owner, name)?, None);
        }
        for local in &request.archives {
            if let Some(name) = &local.archive.volume {
                wanted.insert(key_of(owner, name)?, Some(local));
            }
        }
        for key in wanted.keys() {
            store.check_can_fill(key, request.overwrite).map_err(|error| of_volume(key, error))?;
        }
        let sizes = wanted.values().flatten().map(|local| local.archive.bytes);
        self.check_space(sizes.fold(0, u64::saturating_add), 0)?;
        let mut all = Vec::new();
        for (key, local) in wanted {
            let new = match local {
                Some(local) => Some(self.unpack(&key, local, caller)?),
                None if !key.id.is_data_folder() => None,
                // A job that is prepared expects its data folder.
                None => match layout::folder_of(store.root(), &key).filter(|old| old.exists()) {
                    Some(old) => {
                        let new = store.temporary()?;
                        fs::create_dir(&new.0)?;
                        guard::files::copy_permissions(
                            &old,
                            &new.0,
                            nix::unistd::geteuid().is_root(),
                        )?;
                        Some(new)
                    }
                    None => {
                        store.give_up(&key)?;
                        continue;
                    }
                },
            };
            all.push(Filling { key, driver: local.and_then(|local| local.archive.driver), new });
        }
        caller.check()?;
        let Some(first) = all.first().map(|filling| filling.key.clone()) else { return Ok(()) };
        let (revision, replace) = (request.revision, request.overwrite);
        store
            .exchange(all, Exchange { purpose: Purpose::Restore, revision, replace })
            .map_err(|error| BackupError { message: error.to_string(), ..of_volume(&first, error) })
    }

    fn unpack(
        &self,
        key: &VolumeKey,
        local: &LocalArchive,
        caller: &Caller,
    ) -> Result<Temporary, BackupError> {
        let file = File::open(&local.path).map_err(|error| of_volume(key, error.into()))?;
        let mut checked = Checked { file, backups: self, caller, refusal: None };
        let unpacked = self.store.unpack(key, BufReader::with_capacity(PART_BYTES, &mut checked));
        let why = match (unpacked, checked.refusal) {
            (Ok((new, digest)), _) if *digest.as_bytes() == local.archive.digest.0 => {
                return Ok(new);
            }
            (Ok(_), _) => "its digest differs from that of the backup".to_owned(),
            (Err(_), Some(refusal)) => return Err(refusal),
            (Err(VolumeError::Archive(error)), _)
                if matches!(
                    error.kind(),
                    ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::Other
                ) =>
            {
                error.to_string()
            }
            (Err(error), _) => return Err(of_volume(key, error)),
        };
        let message = format!("the archive of volume {key} is damaged: {why}");
        Err(BackupError::new(BackupCause::Damaged, message))
    }
}
