//! Works out the effect of an order, and finds its faults before anything changes.

use super::{
    ConfigTrial, Held, HeldConfig, HeldFile, Reboot,
    files::{self, Entry},
};
use crate::config::ManagedSettings;
use api::v1;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

const EDITED: &str =
    "it was edited on the host: put its text into the configuration, or take the file out of it";

/// The step from the held version of a configuration to the ordered one.
#[derive(Default)]
pub(crate) struct Change {
    /// The record of the step, without the facts about the running machine.
    pub(crate) trial: ConfigTrial,
    /// The settings of all configurations afterwards.
    pub(crate) settings: ManagedSettings,
    pub(crate) reload: String,
    /// Whether only the stamp differs.
    pub(crate) is_empty: bool,
    writes: BTreeMap<PathBuf, Entry>,
}

impl Change {
    pub(crate) fn of(data: &Path, order: &v1::HostConfigOrder) -> Result<Self, String> {
        if !order.error.is_empty() {
            return Err(order.error.clone());
        }
        let mut others = super::held(data).map_err(|error| format!("its records: {error}"))?;
        let all = others.clone();
        let old = others.remove(&order.name).unwrap_or_default();
        let (mut change, is_removal) = (Self::default(), order.stamp.is_empty());
        let mut next = HeldConfig {
            stamp: order.stamp.clone(),
            allow: order.allow.clone(),
            settings: order.settings.clone(),
            files: BTreeMap::new(),
            reload: order.reload.clone(),
            reboot: order.reboot,
            has_secrets: order.has_secrets,
        };
        for file in order.files.iter().filter(|_| !is_removal) {
            let added = change.add(data, file, &old, &others);
            let added = added.map_err(|error| format!("{}: {error}", file.path))?;
            next.files.insert(PathBuf::from(&file.path), added);
        }
        for (path, file) in &old.files {
            if !next.files.contains_key(path) && holder(&others, path).is_none() {
                change
                    .take_out(path, file)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
            }
        }
        let acting = if is_removal { &old } else { &next };
        change.reload.clone_from(&acting.reload);
        change.is_empty = if is_removal {
            !all.contains_key(&order.name)
        } else {
            change.writes.is_empty()
                && next == HeldConfig { stamp: next.stamp.clone(), ..old.clone() }
        };
        let trial = &mut change.trial;
        trial.name.clone_from(&order.name);
        trial.reboot = if acting.reboot { Reboot::Due } else { Reboot::No };
        trial.has_secrets = old.has_secrets || next.has_secrets;
        trial.undo = if old.reload.is_empty() { next.reload.clone() } else { old.reload };
        trial.next = (!is_removal).then_some(next);
        change.settings = super::settings_with(&all, &order.name, change.trial.next.as_ref());
        Ok(change)
    }

    fn add(
        &mut self,
        data: &Path,
        file: &v1::HostFileOrder,
        old: &HeldConfig,
        others: &Held,
    ) -> io::Result<HeldFile> {
        let path = Path::new(&file.path);
        let (present, written) = (Entry::read(path)?, Entry::of_order(file)?);
        let shared = holder(others, path);
        if let Some((name, _)) = shared.filter(|(_, other)| other.written != written) {
            return Err(io::Error::other(format!("the configuration {name} has another text")));
        }
        let held = old.files.get(path).or(shared.map(|(_, other)| other));
        if held.is_some_and(|held| is_edited(&present, held)) && !present.has_text_of(&written) {
            return Err(io::Error::other(EDITED));
        }
        for folder in path.ancestors().skip(1) {
            if fs::symlink_metadata(folder).is_err() {
                self.trial.folders.insert(folder.to_owned());
            } else if fs::canonicalize(folder)?.starts_with(fs::canonicalize(data)?) {
                return Err(io::Error::other("it is in the agent's folder"));
            } else {
                break;
            }
        }
        let original = held.map_or(&present, |held| &held.original).clone();
        self.replace(path, present, written.clone());
        Ok(HeldFile { written, original })
    }

    /// Restores the original. An edited file stays, and the original is kept beside it.
    fn take_out(&mut self, path: &Path, file: &HeldFile) -> io::Result<()> {
        // A folder that was deleted, such as that of a package, is not created again.
        if !path.parent().is_some_and(Path::is_dir) {
            return Ok(());
        }
        match Entry::read(path) {
            Ok(present) if !is_edited(&present, file) => {
                self.replace(path, present, file.original.clone());
            }
            _ if file.original == Entry::Absent => {}
            _ => {
                let aside = path.with_added_extension("muster-original");
                self.replace(&aside, Entry::read(&aside)?, file.original.clone());
            }
        }
        Ok(())
    }

    fn replace(&mut self, path: &Path, present: Entry, wanted: Entry) {
        if present != wanted {
            self.trial.before.insert(path.to_owned(), present);
            self.writes.insert(path.to_owned(), wanted);
        }
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Writes the files. The trial has to be saved first.
    pub(crate) fn write(&self) -> Result<(), String> {
        let failed = |path: &Path, error: io::Error| {
            format!("it could not write {}: {error}", path.display())
        };
        for (path, entry) in &self.trial.before {
            entry.keep(path).map_err(|error| failed(path, error))?;
        }
        for folder in &self.trial.folders {
            files::create_folder(folder).map_err(|error| failed(folder, error))?;
        }
        for (path, entry) in &self.writes {
            entry.write(path).map_err(|error| failed(path, error))?;
        }
        Ok(())
    }
}

/// Whether a write would destroy a local change. A deleted file has none.
fn is_edited(present: &Entry, file: &HeldFile) -> bool {
    *present != Entry::Absent && !present.has_text_of(&file.written)
}

/// The first of these configurations that has a path.
fn holder<'a>(all: &'a Held, path: &Path) -> Option<(&'a String, &'a HeldFile)> {
    all.iter().find_map(|(name, config)| Some((name, config.files.get(path)?)))
}
