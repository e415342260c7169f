//! Settings of automatic backups.

use super::{ConfigError, refused};
use model::RepositoryAddress;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Automatic backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupsConfig {
    /// Backups are made at this interval, the first within 10 minutes of the start. 0 turns them off.
    pub every_ms: u64,
    /// This many backups are kept, at least one. Only files that this control plane has made are deleted.
    pub keep: usize,
    /// Backups go into this directory, which nodes may share. A relative path starts at the data directory.
    pub folder: PathBuf,
    /// A backup is skipped, with a warning, if it would leave less space on its disk.
    pub free_bytes_min: u64,
    /// This restic repository also gets the backups, with the registry's files and the audit log. There, a backup is
    /// removed when `keep` newer ones exist and it is `keep` intervals old. For a local folder, the packaged unit needs
    /// `ReadWritePaths=`.
    pub repository: String,
    /// This file has the repository's password. It is read for each upload.
    pub password_file: PathBuf,
    /// This directory has one file for each key of the repository's login: docs/backups.md#back-up-volumes.
    pub login_folder: PathBuf,
    /// If true, the repository also gets the key of the certificate authority. Its password then gives full control of
    /// the control plane.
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
