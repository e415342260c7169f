//! The record of a change that is not committed. It is saved before the first file changes, and deleted last.

use super::{COPY, HeldConfig, files::Entry, held, record_path};
use crate::config::MachineConfig;
use guard::files::{boottime_ms, removed};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

const FILE: &str = "trial.json";
/// Starts of the reload of a revert. It may end the agent each time.
pub(crate) const UNDOS_MAX: u32 = 3;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Writing,
    /// The files are in place, and each start loads the new settings.
    Applied,
    /// With the reason.
    Reverting(String),
}

/// The progress of the reboot that a configuration needs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reboot {
    #[default]
    No,
    Due,
    Asked,
    /// The machine has booted with the new files, so a revert needs a reboot too.
    Done,
}

/// Other releases read it too, so fields are optional.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ConfigTrial {
    pub(crate) run: u64,
    pub(crate) name: String,
    pub(crate) phase: Phase,
    /// `None` for a removal.
    pub(in crate::machine) next: Option<HeldConfig>,
    pub(super) before: BTreeMap<PathBuf, Entry>,
    /// The folders that the change creates.
    pub(super) folders: BTreeSet<PathBuf>,
    /// The jobs that were ready before. A job that the change makes possible may take long to start.
    pub(crate) ready: BTreeSet<String>,
    /// The boot of the trial, or of its revert.
    pub(crate) boot_id: String,
    /// The end of the trial, in ms since that boot.
    pub(crate) until_ms: u64,
    /// The time since that boot, in ms, by which the next start needs a lease, so that a revert saves the `stop` jobs.
    pub(crate) contact_until_ms: Option<u64>,
    /// The part of the lease that is kept for a revert, in ms.
    pub(crate) reserve_ms: Option<u64>,
    /// Whether another new connection is needed, because a reload may act late.
    pub(crate) reconnects: bool,
    pub(crate) reboot: Reboot,
    /// Kept here, because the settings that allow it may be those that go.
    pub(crate) reboot_command: String,
    /// The reload of a revert, and the number of its starts.
    pub(crate) undo: String,
    pub(crate) undos: u32,
    /// Whether that reload has started while a file could not be restored.
    pub(crate) has_undone_part: bool,
    pub(crate) has_secrets: bool,
}

impl ConfigTrial {
    pub(crate) fn load(data: &Path) -> Option<Self> {
        super::read::<Self>(data, FILE).ok().flatten()
    }

    pub(crate) fn save(&self, data: &Path) -> io::Result<()> {
        super::save(data, FILE, self)
    }

    pub(crate) fn end(&self, data: &Path) -> io::Result<()> {
        for path in self.before.keys() {
            drop(Entry::Absent.keep(path));
        }
        let path = record_path(data, FILE);
        drop(fs::remove_file(path.with_extension(COPY)));
        removed(fs::remove_file(&path)).and_then(|()| super::files::sync_parent(&path))
    }

    pub(crate) fn is_reverting(&self) -> bool {
        matches!(self.phase, Phase::Reverting(_))
    }

    pub(crate) fn is_committed(&self, data: &Path) -> bool {
        self.phase == Phase::Applied
            && held(data).is_ok_and(|all| all.get(&self.name) == self.next.as_ref())
    }

    /// Decides on the revert. It goes on without its record if the disk is full.
    pub(crate) fn give_up(&mut self, data: &Path, reason: &str) {
        self.phase = Phase::Reverting(reason.to_owned());
        if let Err(error) = self.save(data) {
            tracing::warn!(%error, "could not record the revert of a configuration");
        }
    }

    /// Puts back as many files as it can, and returns the first error. It may be repeated.
    pub(crate) fn restore(&self) -> Result<(), String> {
        let mut result = Ok(());
        for (path, entry) in &self.before {
            let written = entry.restore(path);
            result = result.and(written.map_err(|error| format!("{}: {error}", path.display())));
        }
        for folder in self.folders.iter().rev() {
            // It stays if it has other files.
            drop(fs::remove_dir(folder));
        }
        result
    }

    /// Takes account of the time in which no agent ran.
    pub(crate) fn review(&mut self, data: &Path, config: &MachineConfig) {
        if self.is_committed(data) {
            return;
        }
        let boot_id = fs::read_to_string(&config.boot_id_file).unwrap_or_default();
        let (has_booted, was_asked) =
            (boot_id.trim() != self.boot_id, self.reboot == Reboot::Asked);
        if has_booted && self.reboot != Reboot::No {
            self.reboot = Reboot::Done;
        }
        match self.phase {
            Phase::Reverting(_) => {}
            Phase::Applied if has_booted && was_asked => {
                self.boot_id = boot_id.trim().to_owned();
                self.until_ms = boottime_ms().saturating_add(config.reboot_ms);
                if let Err(error) = self.save(data) {
                    self.give_up(data, &format!("it could not write its record: {error}"));
                }
            }
            _ if has_booted => self.give_up(data, "the machine restarted during the trial"),
            Phase::Writing => self.give_up(data, "the agent stopped during the change"),
            Phase::Applied if boottime_ms() > self.until_ms => {
                self.give_up(data, "its contact or its jobs were not steady");
            }
            Phase::Applied => {}
        }
    }
}

/// Restores the files of a change that was interrupted, or with which the agent keeps failing. Call this before the
/// managed settings load and before anything connects. The agent then does the rest of the revert.
pub fn recover_config(data: &Path, config: &MachineConfig) {
    let Some(mut trial) = ConfigTrial::load(data) else { return };
    let lock = File::open(data.join("lock"));
    // The trial belongs to the agent that runs in this folder.
    if lock.as_ref().is_ok_and(|lock| lock.try_lock().is_err()) {
        return;
    }
    trial.review(data, config);
    if trial.is_reverting() && trial.undos == 0 {
        drop(trial.restore());
    }
}
