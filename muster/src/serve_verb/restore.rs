//! The flags of `muster serve` that restore a control plane.

use cli::{Failure, exit};
use model::RepositoryAddress;
use node::{Config, RestoreSource};
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// Restore a control plane that lost all of its control nodes, from a backup file or the address of its
    /// repository; see docs/backups.md
    #[arg(long, value_name = "SOURCE", conflicts_with_all = ["bootstrap", "join"])]
    restore: Option<PathBuf>,
    /// Folder with a copy of authority.pem and authority.key, which every control node has in
    /// DIR/identity. Required unless the repository has them
    #[arg(long, value_name = "FOLDER", requires = "restore")]
    authority: Option<PathBuf>,
    /// File with the repository's password [default: the setting backups.password_file]
    #[arg(long, value_name = "FILE", requires = "restore")]
    password_file: Option<PathBuf>,
    /// Folder with a file for each key of the repository's login [default: the setting backups.login_folder]
    #[arg(long, value_name = "FOLDER", requires = "restore")]
    login_folder: Option<PathBuf>,
    /// Id of a backup in the repository [default: the newest]
    #[arg(long, value_name = "ID", requires = "restore")]
    snapshot: Option<String>,
}

impl Flags {
    /// A node cannot return to a backup. Unlike `--bootstrap`, `--restore` must not stay in a unit
    /// file: with a new disk it would start a second control plane beside the restored one.
    pub(super) fn reject_for_existing_node(&self, config: &Config) -> Result<(), Failure> {
        if self.restore.is_none() {
            return Ok(());
        }
        let message = format!("{} already contains a node", config.node.data.display());
        let remedy = "start it without --restore and --authority; to restore the control plane again, name a \
                      new folder with --data";
        Err(Failure::of(exit::USAGE, "DATA_FOLDER", message, remedy).at("restore"))
    }

    /// The backup to restore, if any. Puts a repository's password and login into the settings.
    pub(super) fn source(self, config: &mut Config) -> Result<Option<RestoreSource>, Failure> {
        let Self { restore: Some(source), authority, password_file, login_folder, snapshot } = self
        else {
            return Ok(None);
        };
        let usage = |message: &str, remedy, field| Failure::usage(message.into(), remedy).at(field);
        let text = source.to_string_lossy().into_owned();
        let has_scheme = ["s3:", "sftp:", "rest:"].iter().any(|scheme| text.starts_with(scheme));
        let names_repository = password_file.is_some() || snapshot.is_some();
        if source.is_file() && names_repository {
            let message = "--password-file and --snapshot are for a repository, not a backup file";
            return Err(usage(message, "leave them out, or name the repository", "restore"));
        }
        if source.is_file() || !(has_scheme || source.is_dir() || names_repository) {
            let remedy = "name the folder with your copy of authority.pem and authority.key";
            let missing = || usage("a backup file needs --authority", remedy, "authority");
            let authority = authority.ok_or_else(missing)?;
            return Ok(Some(RestoreSource::File { backup: source, authority }));
        }
        let folder = source.canonicalize().map(|path| path.to_string_lossy().into_owned());
        let address = RepositoryAddress::parse(&folder.unwrap_or(text)).map_err(|rule| {
            let remedy = "give the value of the setting backups.repository";
            usage(&format!("the repository's address {rule}"), remedy, "restore")
        })?;
        let backups = &mut config.backups;
        backups.password_file = password_file.unwrap_or_else(|| backups.password_file.clone());
        backups.login_folder = login_folder.unwrap_or_else(|| backups.login_folder.clone());
        if backups.password_file.as_os_str().is_empty() {
            let remedy = "name the file with its password";
            return Err(usage("a repository needs --password-file", remedy, "password_file"));
        }
        Ok(Some(RestoreSource::Repository { address, snapshot, authority }))
    }
}
