//! Hands the copies from before updates over to the host that gets their volumes.
//!
//! Volumes may go to different hosts, so a move takes only the part of each copy that has its volumes, and the new host joins
//! the parts by their id. The copies of the old host stay with the volumes that are left behind, and expire as usual.

use std::path::{Path, PathBuf};

use api::v1::{self, MoveStep};
use model::{BackupCause, Timestamp, UpdateCopies, VolumeKey};
use serde::{Deserialize, Serialize};
use storage::Disk;
use storage::codec::{decode, encode};

use super::{SavedCopies, SavedCopy};
use crate::backups::journal::Key;
use crate::backups::{BackupError, BackupRunner, LocalArchive};
use crate::moves::{CopyFolder, MovedCopies, VolumeMover};

/// A move whose volumes have not become this host's after this long was taken back.
const WAIT_MS_MAX: u64 = 86_400_000;

/// Copies that wait until the orders of this host have their volumes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::backups) struct Arrival {
    pub(in crate::backups) key: Key,
    /// [`v1::MoveOrder::stepped`] of the step that puts the volumes in place.
    stepped: u64,
    time: Timestamp,
    volumes: Vec<String>,
    copies: Vec<SavedCopy>,
}

impl Arrival {
    pub(in crate::backups) fn sets(&self) -> impl Iterator<Item = &String> {
        self.copies.iter().map(|copy| &copy.set)
    }

    pub(in crate::backups) fn archives(&self) -> impl Iterator<Item = &LocalArchive> {
        self.copies.iter().flat_map(|copy| &copy.archives)
    }

    /// See [`SavedCopies::forget`].
    pub(in crate::backups) fn forget(&mut self, paths: &[PathBuf]) {
        let rest = |copy: &SavedCopy| copy.part(|local| !paths.contains(&local.path));
        self.copies = self.copies.iter().filter_map(rest).collect();
    }
}

fn is_among(volumes: &[String], local: &LocalArchive) -> bool {
    local.archive.volume.as_ref().is_some_and(|volume| volumes.contains(volume))
}

fn folder_of<'a>(moved: &'a MovedCopies, id: &str, local: &LocalArchive) -> Option<&'a Path> {
    let volume = local.archive.volume.as_ref()?;
    let found = moved.folders.iter().find(|folder| folder.copy == id && folder.volume == *volume);
    found.map(|folder| folder.path.as_path())
}

impl SavedCopies {
    /// Replaces all that this host has of these volumes, which may be from an earlier stay.
    fn adopt(&mut self, arrival: &Arrival) {
        let stale = self.archives().filter(|local| is_among(&arrival.volumes, local));
        let stale = Vec::from_iter(stale.map(|local| local.path.clone()));
        self.forget(&stale);
        // This host's copy lacks the volumes that have come, so its return would set them aside.
        self.forgo_return();
        for mut new in arrival.copies.iter().cloned() {
            if let Some(old) = self.copies.extract_if(.., |old| old.set == new.set).next() {
                new.archives.extend(old.archives);
                new.record.files.extend(old.record.files);
            }
            self.copies.extend(new.part(|_| true));
        }
        self.copies.sort_by_key(|copy| (copy.summary.before, copy.summary.time));
        // The oldest is the likeliest to be from before a failure.
        while self.copies.len() > UpdateCopies::MAX {
            self.copies.remove(1);
        }
    }
}

impl<D: Disk> BackupRunner<D> {
    /// Offers the copies of volumes that leave, and takes over those of volumes that have come.
    pub(crate) async fn follow_moves(
        &mut self,
        mover: &dyn VolumeMover,
        orders: &[&v1::MoveOrder],
    ) {
        for order in orders {
            if order.from == self.host.name.as_str() {
                mover.offer(order.id, self.copies_to_move(order));
            } else if order.step() == MoveStep::Place
                && let Some(arrived) = mover.arrived(order).await
            {
                self.receive_copies(order, &arrived).await;
            }
        }
        self.adopt_copies(orders);
    }

    fn volumes_of_move(&self, order: &v1::MoveOrder) -> (Option<Key>, Vec<String>) {
        let names = Vec::from_iter(order.volumes.iter().map(|volume| volume.name.clone()));
        let first = names.first().and_then(|name| self.key_of_volume(name));
        (first.map(|key| (key.deployment, key.cluster)), names)
    }

    pub(in crate::backups) fn key_of_volume(&self, name: &str) -> Option<VolumeKey> {
        VolumeKey::parse(&self.host.tenant, name, &self.host.name)
    }

    fn saved_copies(&self, key: Option<&Key>) -> impl Iterator<Item = &SavedCopy> {
        let entry = key.and_then(|key| self.journal.entries.get(key));
        entry.into_iter().flat_map(|entry| &entry.update.copies)
    }

    pub(in crate::backups) fn copies_to_move(&self, order: &v1::MoveOrder) -> MovedCopies {
        let (key, volumes) = self.volumes_of_move(order);
        let all = self.saved_copies(key.as_ref());
        let parts =
            Vec::from_iter(all.filter_map(|all| all.part(|local| is_among(&volumes, local))));
        let mut folders = Vec::new();
        for part in &parts {
            folders.extend(part.archives.iter().map(|local| CopyFolder {
                copy: part.summary.id.clone(),
                volume: local.archive.volume.clone().unwrap_or_default(),
                path: local.path.clone(),
            }));
        }
        MovedCopies { description: encode(&parts).unwrap_or_default(), folders }
    }

    /// Puts the folders into sets of this host. It may be repeated. A failure must not hold up the jobs, which are down.
    pub(in crate::backups) async fn receive_copies(
        &mut self,
        order: &v1::MoveOrder,
        moved: &MovedCopies,
    ) {
        if let Err(error) = self.store_copies(order, moved).await {
            tracing::warn!(id = order.id, %error, "could not keep the copies from before updates");
            self.journal.arrivals.entry(order.id).and_modify(|arrival| arrival.copies.clear());
        }
    }

    async fn store_copies(
        &mut self,
        order: &v1::MoveOrder,
        moved: &MovedCopies,
    ) -> Result<(), BackupError> {
        let (Some(key), volumes) = self.volumes_of_move(order) else { return Ok(()) };
        if self.journal.arrivals.get(&order.id).is_none_or(|known| known.stepped != order.stepped) {
            let mut copies: Vec<SavedCopy> = decode(&moved.description)
                .map_err(|error| BackupError::new(BackupCause::Other, error.to_string()))?;
            // A restore of a copy that lacks a folder would mix the data of two times.
            copies.retain(|copy| {
                copy.archives.iter().all(|local| {
                    is_among(&volumes, local) && folder_of(moved, &copy.summary.id, local).is_some()
                })
            });
            for copy in &mut copies {
                self.give_set(copy, &key, &volumes).await?;
            }
            let (stepped, time) = (order.stepped, self.host.clock.now());
            self.journal.arrivals.insert(order.id, Arrival { key, stepped, time, volumes, copies });
            // A restart removes the sets that the journal lacks.
            self.save().await;
        }
        for copy in &self.journal.arrivals[&order.id].copies {
            for local in &copy.archives {
                let path = folder_of(moved, &copy.summary.id, local).map(Path::to_owned);
                let staged = LocalArchive { path: path.unwrap_or_default(), ..local.clone() };
                self.host.parts.local.take_in(&staged, &local.path).await?;
            }
        }
        Ok(())
    }

    /// Points a copy at a new set, or at the one that has its other volumes.
    async fn give_set(
        &mut self,
        copy: &mut SavedCopy,
        key: &Key,
        volumes: &[String],
    ) -> Result<(), BackupError> {
        let waiting = self.journal.arrivals.values().flat_map(|arrival| &arrival.copies);
        let shared = self.saved_copies(Some(key)).chain(waiting).find_map(|other| {
            let local = other.archives.iter().find(|local| !is_among(volumes, local))?;
            let place = (other.set.clone(), local.path.parent()?.to_owned());
            (other.summary.id == copy.summary.id).then_some(place)
        });
        let (set, folder) = if let Some(shared) = shared {
            shared
        } else {
            let set = self.new_set().1;
            let folder = self.host.parts.local.stage(&set, 0).await?;
            (set, folder)
        };
        for local in &mut copy.archives {
            let name = local.path.file_name().unwrap_or("data".as_ref());
            (local.path, local.live.0) = (folder.join(name), None);
        }
        // The jobs have run on the data since, so only a person may restore it.
        (copy.set, copy.may_return) = (set, false);
        Ok(())
    }

    pub(in crate::backups) fn adopt_copies(&mut self, orders: &[&v1::MoveOrder]) {
        for (id, arrival) in std::mem::take(&mut self.journal.arrivals.0) {
            let is_open = orders.iter().any(|order| order.stepped == arrival.stepped)
                || self.copying.contains_key(&arrival.key);
            let moved = arrival.volumes.iter().filter_map(|name| self.key_of_volume(name));
            let moved = Vec::from_iter(moved.map(|key| key.id));
            let entry = self.journal.entries.get_mut(&arrival.key).filter(|entry| {
                entry.is_ordered && entry.order.volumes.iter().any(|id| moved.contains(id))
            });
            if let Some(entry) = entry.filter(|_| !is_open) {
                entry.update.adopt(&arrival);
            } else if is_open || self.host.clock.now().since_ms(arrival.time) < WAIT_MS_MAX {
                self.journal.arrivals.insert(id, arrival);
            }
        }
    }
}
