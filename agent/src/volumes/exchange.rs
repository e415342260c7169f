//! Replaces several volumes of a deployment together, also across a power cut.
//!
//! The new folders are made durable first. A file then lists all renames, and stays until they are done. The next agent
//! completes them, and no job of the deployment starts while the file exists.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use guard::files::{read_json, removed, write_json};
use guard::layout::NAMED;
use model::{DataMark, DriverKind, Revision, VolumeKey};
use serde::{Deserialize, Serialize};

use super::{Temporary, VolumeError, VolumeStore, inventory, layout, sync_above};
use crate::host_files::load;

/// The file with the renames, in the folder of the deployment and cluster.
const INTENT: &str = "+exchange.json";

/// The new data of a volume.
pub(crate) struct Filling {
    pub(crate) key: VolumeKey,
    /// The driver of the job, if the volume is a data folder.
    pub(crate) driver: Option<DriverKind>,
    /// `None` removes the volume, so that its job makes a new one.
    pub(crate) new: Option<PathBuf>,
}

/// The reason for an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// The earlier files are kept as by a restore.
    Import,
    /// The earlier files become a volume of another name, and the revision is noted.
    Restore,
    /// The note of the restore is removed. Its files are deleted, or kept as if the restore of this revision had replaced them.
    Undo(Option<Revision>),
    /// The earlier files are kept as by a restore. The new ones get the lowest mark, because control may yet abandon them.
    Move,
}

/// The terms of an exchange.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) purpose: Purpose,
    pub(crate) revision: Revision,
    /// Whether the volumes may have files.
    pub(crate) replace: bool,
}

#[derive(Serialize, Deserialize)]
struct Intent {
    terms: Exchange,
    moves: Vec<Move>,
}

/// The renames for one volume, with paths below the agent's folder. Both directions can be repeated from any point.
#[derive(Serialize, Deserialize)]
struct Move {
    key: VolumeKey,
    folder: PathBuf,
    new: Option<PathBuf>,
    /// The place for the earlier files.
    aside: PathBuf,
    /// The folder of a claim, so that the next agent needs no answer from Kubernetes.
    #[serde(default)]
    claim: Option<PathBuf>,
}

fn exists(path: &Path) -> io::Result<bool> {
    let found = fs::symlink_metadata(path);
    let is_there = found.is_ok();
    removed(found.map(drop)).map(|()| is_there)
}

/// Renames a folder if it exists and the new name is free.
fn shift(root: &Path, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (root.join(from), root.join(to));
    if exists(&from)? && !exists(&to)? {
        fs::create_dir_all(to.parent().unwrap_or(root))?;
        fs::rename(&from, &to)?;
        sync_above(&to, root).and_then(|()| sync_above(&from, root))?;
    }
    Ok(())
}

impl Move {
    fn forward(&self, root: &Path) -> io::Result<()> {
        let Some(new) = &self.new else { return shift(root, &self.folder, &self.aside) };
        if exists(&root.join(new))? {
            shift(root, &self.folder, &self.aside)?;
            shift(root, new, &self.folder)?;
        }
        Ok(())
    }

    fn backward(&self, root: &Path) -> io::Result<()> {
        self.new.iter().try_for_each(|new| shift(root, &self.folder, new))?;
        shift(root, &self.aside, &self.folder)
    }
}

impl VolumeStore {
    /// Replaces all these volumes of one deployment and cluster, or none. `trash` has the new folders that a failure deletes.
    pub(crate) fn exchange(
        &self,
        all: Vec<Filling>,
        terms: Exchange,
        mut trash: Vec<Temporary>,
    ) -> Result<(), VolumeError> {
        let Some(first) = all.first() else { return Ok(()) };
        let cluster = layout::cluster_of(&self.root, &first.key);
        for new in all.iter().flat_map(|filling| &filling.new) {
            nix::unistd::syncfs(File::open(new)?).map_err(io::Error::from)?;
        }
        // The trash is dropped after the lock: removing its files may take long, and must not delay a start.
        let ids = Vec::from_iter(all.iter().map(|filling| &filling.key.id));
        let locks = self.start_locks_of(&cluster, &ids);
        let _no_starts = Vec::from_iter(locks.iter().map(|lock| lock.blocking_write()));
        self.settle(&cluster)?;
        if terms.purpose == Purpose::Restore && self.has_restored(&cluster, terms.revision) {
            return Ok(());
        }
        all.iter().try_for_each(|filling| self.check_can_fill(&filling.key, terms.replace))?;
        let planned = self.plan(&all, terms, &mut trash);
        let intent = planned.inspect_err(|_| Self::remove_stand_ins(&cluster))?;
        let _unseen = storage::lock(&self.exchanging);
        let file = cluster.join(INTENT);
        let done = fs::create_dir_all(&cluster)
            .and_then(|()| write_json(&file, &intent))
            .and_then(|()| sync_above(&file, &self.root))
            .and_then(|()| self.carry_out(&file, &intent));
        if done.is_err() && !matches!(exists(&file), Ok(false)) {
            // The folders are needed to complete it.
            std::mem::forget(trash);
        }
        Ok(done?)
    }

    /// Makes the stand-ins, and lists the renames.
    fn plan(
        &self,
        all: &[Filling],
        terms: Exchange,
        trash: &mut Vec<Temporary>,
    ) -> Result<Intent, VolumeError> {
        let below = |path: &Path| path.strip_prefix(&self.root).unwrap_or(path).to_owned();
        let mut moves: Vec<Move> = Vec::new();
        let kept_as = match terms.purpose {
            Purpose::Import | Purpose::Restore | Purpose::Move => Some(terms.revision),
            Purpose::Undo(revision) => revision,
        };
        let keys = Vec::from_iter(all.iter().map(|filling| &filling.key));
        for (position, Filling { key, driver, new }) in all.iter().enumerate() {
            let claim = key.id.claim().map(|_| self.claim_folder(key)).transpose()?;
            self.make_stand_in(key, claim.as_deref())?;
            let folder = match new {
                Some(_) => self.place_for(key, *driver)?,
                None => layout::folder_of(&self.root, key).ok_or(VolumeError::Missing)?,
            };
            let kept_as = kept_as.filter(|_| inventory::has_files(&self.root, key));
            let aside = if let Some(revision) = kept_as {
                let places = self.kept_places(key, revision, &keys[..position]);
                let is_taken = |path: &Path| moves.iter().any(|other| other.aside == below(path));
                let mut free = places.filter(|path| !path.exists() && !is_taken(path));
                free.next().ok_or(VolumeError::Missing)?
            } else {
                let temporary = self.temporary()?;
                let path = temporary.0.clone();
                trash.push(temporary);
                path
            };
            let new = new.as_deref().map(below);
            moves.push(Move {
                key: key.clone(),
                folder: below(&folder),
                new,
                aside: below(&aside),
                claim,
            });
        }
        Ok(Intent { terms, moves })
    }

    /// The places for the data of a volume that the restore of a revision replaces, the usual one first. Long names can
    /// come out the same, so the volumes `before` it in that exchange count too.
    pub(crate) fn kept_places(
        &self,
        key: &VolumeKey,
        revision: Revision,
        before: &[&VolumeKey],
    ) -> impl Iterator<Item = PathBuf> {
        let (named, usual) =
            (layout::cluster_of(&self.root, key).join(NAMED), key.id.kept_name(revision, 1));
        let same = before.iter().filter(|other| other.id.kept_name(revision, 1) == usual).count();
        (same + 1..).map(move |number| named.join(key.id.kept_name(revision, number)))
    }

    /// Completes an exchange, or takes it back if a rename fails. Its file stays if neither is possible.
    fn carry_out(&self, file: &Path, Intent { terms, moves }: &Intent) -> io::Result<()> {
        let root = &self.root;
        let fill = |one: &Move| self.fill_from_stand_in(&one.key, one.claim.as_deref());
        let moved = moves.iter().try_for_each(|one| {
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("cannot replace {}: {error}", one.key))
            };
            one.forward(root).and_then(|()| fill(one)).map_err(named)
        });
        if moved.is_ok() {
            for Move { key, new, .. } in moves {
                self.remove_notes(key)?;
                let revision =
                    if terms.purpose == Purpose::Move { Revision(0) } else { terms.revision };
                let mark = DataMark { revision, ..DataMark::default() };
                self.change_mark(key, |_| new.is_some().then_some(mark))?;
                if new.is_none() {
                    self.unregister(key)?;
                }
            }
            if let Some(first) = moves.first() {
                self.register_present(&first.key.tenant);
            }
            let note = layout::last_restore(root, file.parent().unwrap_or(root));
            if matches!(terms.purpose, Purpose::Undo(_)) {
                removed(fs::remove_file(&note)).and_then(|()| sync_above(&note, root))?;
            } else if terms.purpose == Purpose::Restore {
                fs::create_dir_all(note.parent().unwrap_or(root))?;
                write_json(&note, &terms.revision).and_then(|()| sync_above(&note, root))?;
            }
        } else {
            moves.iter().try_for_each(|one| one.backward(root))?;
            moves.iter().try_for_each(fill)?;
        }
        fs::remove_file(file).and_then(|()| sync_above(file, root))?;
        Self::remove_stand_ins(file.parent().unwrap_or(root));
        moved
    }

    /// Whether the restore of this revision is in place.
    pub(crate) fn has_restored(&self, cluster: &Path, revision: Revision) -> bool {
        let noted = load::<Revision>(&layout::last_restore(&self.root, cluster));
        noted.is_ok_and(|noted| noted == revision)
    }

    /// Ends an interrupted exchange in the folder of a deployment and cluster, if there is one.
    pub(crate) fn settle(&self, cluster: &Path) -> io::Result<()> {
        let file = cluster.join(INTENT);
        // A start must not wait for the exchange of another deployment.
        let unseen = file.exists().then(|| storage::lock(&self.exchanging));
        if unseen.is_none() || !file.exists() {
            return Ok(());
        }
        match read_json(&file).and_then(|intent| self.carry_out(&file, &intent)) {
            Err(error) if file.exists() => {
                let message = format!("the exchange in {} is incomplete: {error}", file.display());
                return Err(io::Error::new(error.kind(), message));
            }
            Err(error) => tracing::warn!(%error, "took back an interrupted exchange of volumes"),
            Ok(()) => {
                tracing::info!(folder = ?cluster, "completed an interrupted exchange of volumes")
            }
        }
        Ok(())
    }

    /// Ends all interrupted exchanges. Returns whether none is left.
    pub(crate) fn settle_all(&self) -> bool {
        let tenants = inventory::named_folders(&self.root.join("data"));
        let clusters = tenants.flat_map(|(tenant, _)| inventory::clusters(&self.root, &tenant));
        let errors = clusters.filter_map(|cluster| self.settle(&cluster.folder).err());
        errors.inspect(|error| tracing::warn!(%error, "a deployment cannot start")).count() == 0
    }
}

#[cfg(test)]
mod tests;
