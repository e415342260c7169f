//! The configurations that a host holds, in `config/` of the agent's folder.
//!
//! The records have all that a revert or a removal needs, so neither depends on the control plane. They may have
//! secrets, so their types have no `Debug`.

mod change;
mod files;
mod trial;

pub(super) use change::Change;
pub use trial::recover_config;
pub(super) use trial::{ConfigTrial, Phase, Reboot, UNDOS_MAX};

use crate::{
    config::ManagedSettings,
    host_files::{Unusable, load},
};
use files::Entry;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};
use storage::Replacement;

const HELD: &str = "held.json";
/// The extension of the second copy of a record.
const COPY: &str = "copy";

/// One configuration, as this host has it. Other releases read it too, so fields are optional.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HeldConfig {
    stamp: String,
    allow: Vec<String>,
    settings: BTreeMap<String, String>,
    files: BTreeMap<PathBuf, HeldFile>,
    reload: String,
    reboot: bool,
    has_secrets: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct HeldFile {
    written: Entry,
    /// The file before any configuration had it.
    original: Entry,
}

/// By the names of the configurations.
type Held = BTreeMap<String, HeldConfig>;

pub(super) fn record_path(data: &Path, name: &str) -> PathBuf {
    data.join("config").join(name)
}

/// The file that exists once the host has had a job, a task, a move or a restore.
pub(crate) fn used_path(data: &Path) -> PathBuf {
    data.join("used")
}

/// Writes a record twice: a host that loses its proxy, or its way back, cannot ask the control plane for them.
fn save(data: &Path, name: &str, record: &impl Serialize) -> io::Result<()> {
    let path = record_path(data, name);
    DirBuilder::new().recursive(true).mode(0o700).create(data.join("config"))?;
    files::sync_parent(&data.join("config"))?;
    let text = serde_json::to_vec_pretty(record)?;
    let write = |file: &Path| -> io::Result<()> {
        Replacement::via(path.with_extension("new"), file, 0o600)?.with(&text)?.commit()
    };
    write(&path)?;
    if let Err(error) = write(&path.with_extension(COPY)) {
        tracing::warn!(%error, "could not write the second copy of {}", path.display());
    }
    Ok(())
}

/// Returns `None` if the record is missing, or both copies are damaged.
fn read<T: DeserializeOwned>(data: &Path, name: &str) -> io::Result<Option<T>> {
    let path = record_path(data, name);
    let unusable = match load::<T>(&path) {
        Ok(record) => return Ok(Some(record)),
        Err(Unusable::Missing) => return Ok(None),
        Err(unusable) => unusable,
    };
    match (load::<T>(&path.with_extension(COPY)), unusable) {
        (Err(_), Unusable::Unreadable(error)) => Err(error),
        (copy, _) => Ok(copy.ok()),
    }
}

/// The committed configurations. A lost record has none, so the control plane orders them again.
fn held(data: &Path) -> io::Result<Held> {
    read::<Held>(data, HELD).map(Option::unwrap_or_default)
}

/// Commits a configuration, or its removal.
pub(super) fn hold(data: &Path, name: &str, next: Option<&HeldConfig>) -> io::Result<()> {
    let mut all = held(data)?;
    all.remove(name);
    all.extend(next.map(|next| (name.to_owned(), next.clone())));
    save(data, HELD, &all)
}

/// The stamps of the committed configurations, by their names.
pub(super) fn stamps(data: &Path) -> BTreeMap<String, String> {
    let all = held(data).unwrap_or_default();
    all.into_iter().map(|(name, config)| (name, config.stamp)).collect()
}

/// The settings of the host's configurations, including the one on trial. It only reads.
pub fn managed_settings(data: &Path) -> ManagedSettings {
    let all = held(data).unwrap_or_default();
    match ConfigTrial::load(data).filter(|trial| trial.phase == Phase::Applied) {
        Some(trial) => settings_with(&all, &trial.name, trial.next.as_ref()),
        None => united(all.values()),
    }
}

/// The settings after one configuration has changed.
fn settings_with(all: &Held, name: &str, next: Option<&HeldConfig>) -> ManagedSettings {
    let others = all.iter().filter(|(other, _)| *other != name).map(|(_, config)| config);
    let (before, mut after) = (united(all.values()), united(others.chain(next)));
    after.newly_allowed =
        after.allow.iter().filter(|word| !before.allow.contains(word)).cloned().collect();
    after
}

fn united<'a>(configs: impl Iterator<Item = &'a HeldConfig>) -> ManagedSettings {
    let mut all = ManagedSettings::default();
    for config in configs {
        all.allow.extend(config.allow.iter().cloned());
        for (key, value) in &config.settings {
            let earlier = all.settings.get(key).filter(|earlier| *earlier != value);
            let value = match earlier.and_then(|earlier| items(earlier)).zip(items(value)) {
                Some((only, "") | ("", only)) => format!("[{only}]"),
                Some((first, second)) => format!("[{first}, {second}]"),
                None => value.clone(),
            };
            all.settings.insert(key.clone(), value);
            all.hidden.extend(config.has_secrets.then(|| key.clone()));
        }
    }
    all
}

/// The text between the brackets of a list in TOML.
fn items(value: &str) -> Option<&str> {
    Some(value.trim().strip_prefix('[')?.strip_suffix(']')?.trim().trim_end_matches(','))
}

fn held_files(data: &Path) -> BTreeMap<PathBuf, HeldFile> {
    held(data).unwrap_or_default().into_values().flat_map(|config| config.files).collect()
}

/// The files that the host's configurations have written.
pub fn configured_files(data: &Path) -> Vec<PathBuf> {
    held_files(data).into_keys().collect()
}

/// Those configured files that no longer have their text.
pub fn edited_files(data: &Path) -> Vec<PathBuf> {
    let mut all = held_files(data);
    all.retain(|path, file| !Entry::read(path).is_ok_and(|found| found.has_text_of(&file.written)));
    all.into_keys().collect()
}
