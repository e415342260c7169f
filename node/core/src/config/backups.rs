//! Settings of automatic backups.

use super::{ConfigError, refused};
use model::RepositoryAddress;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Automatic backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupsConfig {
    /// Time between two backups, in ms; 0 disables them.
    pub every_ms: u64,
    /// Number of backups to keep.
    pub keep: usize,
    /// Folder for backups. A relative path is resolved from the data folder.
    pub folder: PathBuf,
    /// A backup is skipped if it would leave less space on its disk.
    pub free_bytes_min: u64,
    /// Address of a restic repository for the state, the registry's files and the audit log; empty means none.
    pub repository: String,
    /// File with the repository's password. Settings are printed, so none holds it.
    pub password_file: PathBuf,
    /// Folder with one file for each key of the repository's login.
    pub login_folder: PathBuf,
    /// Whether the repository also gets the key of the certificate authority.
    pub include_authority_key: bool,
}

impl Default for BackupsConfig {
    fn default() -> Self {
        Self {
            every_ms: 24 * 60 * 60 * 1_000,
            keep: 7,
            folder: "backups".into(),
            free_bytes_min: 1 << 30,
            repository: String::new(),
            password_file: PathBuf::new(),
            login_folder: PathBuf::new(),
            include_authority_key: false,
        }
    }
}

impl BackupsConfig {
    /// Time between two uploads to the repository, in ms; 0 if there are none.
    pub fn uploads_every_ms(&self) -> u64 {
        if self.repository.is_empty() { 0 } else { self.every_ms }
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.repository.is_empty() {
            return Ok(());
        }
        let address = RepositoryAddress::parse(&self.repository)
            .map_err(|rule| refused("backups.repository", &format!("it {rule}")))?;
        let keys = address.kind().required_keys();
        if self.password_file.as_os_str().is_empty() {
            Err(refused("backups.password_file", "it must be set together with repository"))
        } else if self.login_folder.as_os_str().is_empty() && !keys.is_empty() {
            let rule = format!("it must name a folder with the files {}", keys.join(" and "));
            Err(refused("backups.login_folder", &rule))
        } else {
            Ok(())
        }
    }
}
