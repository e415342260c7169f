//! The control plane's own restic repository, which the settings `backups.*` name.
//!
//! A backup has the state, the registry's files that this state needs, and the audit log. Control planes that share
//! a repository are told apart by their ids, so a new and empty one never displaces the backups of a lost one.

pub(crate) mod download;
pub(crate) mod schedule;
pub(crate) mod upload;

use identity::Secret;
use model::{RepositoryAddress, Timestamp};
use node_core::{Config, Folders};
use restic::{Repository, Set};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io, path::Path};
use tokio::fs;

/// The folder in which a backup is assembled or unpacked, below the data folder. It is beside the registry's files,
/// because they may have a disk of their own, and are linked or moved instead of copied.
const STAGE: &str = "blobs/backup";
/// The file in the data folder of a restored node that names the repository.
pub(super) const RESTORED_FROM: &str = "restic/restored-from";
/// The parts of a backup, below [`STAGE`].
const STATE: &str = "state.backup";
const FILES: &str = "sha256";
const AUDIT: &str = "audit";
/// The version of [`Record`] and of the layout.
const FORMAT: u32 = 1;

/// The closing record of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    format: u32,
    control_plane: String,
    revision: u64,
    time_ms: u64,
    files: u64,
    /// The files that the state names, but no reachable node had.
    files_missing: u64,
    has_authority_key: bool,
}

/// A failed upload or download.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RepositoryError {
    message: String,
    /// The next step for an operator.
    pub remedy: &'static str,
}

impl RepositoryError {
    fn new(message: impl Into<String>, remedy: &'static str) -> Self {
        Self { message: message.into(), remedy }
    }

    fn with_remedy(&self) -> String {
        format!("{}; {}", self.message, self.remedy)
    }
}

impl From<restic::Error> for RepositoryError {
    fn from(error: restic::Error) -> Self {
        Self::new(error.to_string(), error.kind.remedy())
    }
}

impl From<io::Error> for RepositoryError {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string(), "check the space and the permissions of the data folder")
    }
}

async fn read_secret(path: &Path) -> Result<Secret<String>, RepositoryError> {
    fs::read_to_string(path).await.map(Secret::new).map_err(|error| {
        let remedy = "name a file that the node's user may read";
        RepositoryError::new(format!("could not read {}: {error}", path.display()), remedy)
    })
}

/// Reads the password and the login anew, so that they can change while the node runs.
async fn open(
    config: &Config,
    address: RepositoryAddress,
    writer: String,
) -> Result<Repository, RepositoryError> {
    let (backups, kind, mut login) = (&config.backups, address.kind(), BTreeMap::new());
    if !backups.login_folder.as_os_str().is_empty() {
        for key in kind.required_keys().iter().chain(kind.optional_keys()) {
            let path = backups.login_folder.join(key);
            if fs::try_exists(&path).await.unwrap_or(true) {
                login.insert((*key).to_owned(), read_secret(&path).await?);
            }
        }
    }
    Ok(Repository::new(restic::Settings {
        program: "restic".into(),
        work_folder: Folders::new(&config.node.data).restic(),
        address,
        password: read_secret(&backups.password_file).await?,
        login,
        writer,
        bytes_per_second: 0,
    })?)
}

/// The complete backups, newest first. Revisions order those of one control plane even if a clock was wrong.
fn complete(sets: &[Set]) -> Vec<(&str, Record)> {
    let read = |set: &Set| serde_json::from_str::<Record>(set.record.as_ref()?).ok();
    let mut all: Vec<_> = sets.iter().filter_map(|set| Some((&*set.id, read(set)?))).collect();
    all.sort_by_key(|(_, record)| std::cmp::Reverse((record.revision, record.time_ms)));
    all
}

impl Record {
    fn time(&self) -> Timestamp {
        Timestamp(self.time_ms)
    }

    fn date(&self) -> String {
        let time = jiff::Timestamp::from_millisecond(i64::try_from(self.time_ms).unwrap_or(0));
        time.unwrap_or_default().strftime("%Y-%m-%d %H:%M UTC").to_string()
    }

    fn gap(&self) -> Option<String> {
        (self.files_missing > 0).then(|| {
            format!(
                "the backup lacks {} of the registry's files, which no reachable node had; push or delete their images",
                self.files_missing
            )
        })
    }
}

/// Removes the files of an upload or a download, also of one that was interrupted.
async fn clear_stage(folders: &Folders) -> io::Result<()> {
    match fs::remove_dir_all(folders.data().join(STAGE)).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Links the files of the audit log into another folder, or copies them to another disk. Its files only grow or are
/// replaced. Each `head.json` goes before its stream is listed, so it promises no more than the copy has.
async fn link_audit_log(from: &Path, to: &Path) -> io::Result<()> {
    let mut folders = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = folders.pop() {
        if !fs::try_exists(&from).await? {
            continue;
        }
        fs::create_dir_all(&to).await?;
        link(&from.join("head.json"), &to.join("head.json")).await?;
        let mut entries = fs::read_dir(&from).await?;
        while let Some(entry) = entries.next_entry().await? {
            let (from, to) = (entry.path(), to.join(entry.file_name()));
            if entry.file_type().await?.is_dir() {
                folders.push((from, to));
            } else if from.extension().is_some_and(|extension| extension == "jsonl") {
                link(&from, &to).await?;
            }
        }
    }
    Ok(())
}

/// A file that has been removed meanwhile is left out.
async fn link(from: &Path, to: &Path) -> io::Result<()> {
    if fs::hard_link(from, to).await.is_ok() {
        return Ok(());
    }
    match fs::copy(from, to).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
