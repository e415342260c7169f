//! Fetches a backup for a restore, and puts the registry's files and the audit log in place.

use super::{
    AUDIT, FILES, FORMAT, Record, RepositoryError, STAGE, STATE, clear_stage, complete,
    link_audit_log, open,
};
use model::RepositoryAddress;
use node_core::{Config, Folders};
use restic::{Kind, Set};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};
use tokio::fs;

/// A backup on this machine's disk.
pub(crate) struct Downloaded {
    /// Has the paths that the data folder of the uploading node had.
    root: PathBuf,
}

/// Downloads the backup with this id, or else the newest. `authority` is the control plane of a given authority.
pub(crate) async fn download(
    config: &Config,
    address: &RepositoryAddress,
    id: Option<&str>,
    authority: Option<&str>,
) -> Result<Downloaded, RepositoryError> {
    let repository = open(config, address.clone(), "restore".to_owned()).await?;
    let (sets, is_damaged) =
        repository.list_with_damage().await.map_err(|error| match error.kind {
            Kind::WrongPassword => {
                RepositoryError::new(error.to_string(), "name the right file with --password-file")
            }
            _ => error.into(),
        })?;
    let (is_chosen, (id, record)) = (id.is_some(), choose(&sets, id, authority)?);
    if is_damaged && !is_chosen {
        let message = format!(
            "some backups are damaged; the newest of the others is {id} from {}",
            record.date()
        );
        return Err(RepositoryError::new(message, "accept that one with --snapshot ID"));
    }
    tracing::info!(id, made = record.date(), files = record.files, "downloading a backup");
    let folders = Folders::new(&config.node.data);
    clear_stage(&folders).await?;
    let root = folders.data().join(STAGE);
    repository.restore(id, &root).await.map_err(|error| match error.kind {
        Kind::Damaged => RepositoryError::new(
            format!("backup {id} cannot be read: {error}"),
            "choose an earlier one with --snapshot ID; `restic snapshots --tag muster` lists them",
        ),
        _ => error.into(),
    })?;
    if let Some(problem) = record.gap() {
        tracing::warn!(problem, "some images cannot be restored");
    }
    Ok(Downloaded { root })
}

fn choose<'a>(
    sets: &'a [Set],
    id: Option<&str>,
    authority: Option<&str>,
) -> Result<(&'a str, Record), RepositoryError> {
    let mut newest = BTreeMap::new();
    for backup in complete(sets).into_iter().filter(|(own, _)| id.is_none_or(|id| id == *own)) {
        newest.entry(backup.1.control_plane.clone()).or_insert(backup);
    }
    let described = newest.iter().take(10).map(|(control_plane, (id, record))| {
        format!("{id} of control plane {control_plane} from {}", record.date())
    });
    let described = described.collect::<Vec<_>>().join(", ");
    if newest.is_empty() {
        let which = id.map_or("of a control plane".to_owned(), |id| format!("with the id {id}"));
        let remedy = "check the address; `restic snapshots --tag muster` lists the ids";
        let message = format!("the repository has no complete backup {which}");
        return Err(RepositoryError::new(message, remedy));
    }
    newest.retain(|control_plane, _| authority.is_none_or(|own| own == control_plane));
    let (message, remedy) = match (newest.pop_first(), newest.is_empty()) {
        (None, _) => (
            format!("the authority belongs to none of the backups: {described}"),
            "name a copy of the authority of the backup's control plane",
        ),
        (Some(_), false) => (
            format!("the repository has backups of several control planes: {described}"),
            "choose one with --snapshot ID",
        ),
        (Some((_, (id, record))), true) if record.format > FORMAT => {
            (format!("backup {id} is from a newer release"), "use the release that wrote it")
        }
        (Some((_, (id, record))), true) if authority.is_none() && !record.has_authority_key => (
            format!("backup {id} does not contain the authority's key"),
            "name the folder with your copy of authority.pem and authority.key with --authority",
        ),
        (Some((_, backup)), true) => return Ok(backup),
    };
    Err(RepositoryError::new(message, remedy))
}

impl Downloaded {
    pub(crate) fn state(&self) -> PathBuf {
        self.root.join(STAGE).join(STATE)
    }

    /// The folder of the authority, if the backup has its key.
    pub(crate) fn authority(&self) -> PathBuf {
        Folders::new(&self.root).identity()
    }

    /// Moves the registry's files and the audit log into the data folder, durably.
    pub(crate) async fn place(&self, folders: &Folders, cluster_id: &str) -> io::Result<()> {
        let (from, blobs) = (self.root.join(STAGE), artifact::blobs_folder(&folders.blobs()));
        fs::create_dir_all(&blobs).await?;
        let mut files = fs::read_dir(from.join(FILES)).await?;
        while let Some(file) = files.next_entry().await? {
            fs::rename(file.path(), blobs.join(file.file_name())).await?;
        }
        // A copy that the operator has put there may be newer.
        let audit = folders.audit().join(cluster_id);
        if !fs::try_exists(&audit).await? {
            // The next attempt would take a part of the log for such a copy.
            let partial = folders.audit().join("partial");
            drop(fs::remove_dir_all(&partial).await);
            link_audit_log(&from.join(AUDIT).join(cluster_id), &partial).await?;
            if fs::try_exists(&partial).await? {
                sync_disk(&partial).await?;
                fs::rename(&partial, &audit).await?;
            }
        }
        clear_stage(folders).await?;
        sync_disk(&blobs).await?;
        sync_disk(if fs::try_exists(&audit).await? { &audit } else { &blobs }).await
    }
}

/// restic does not sync the files that it restores.
async fn sync_disk(folder: &Path) -> io::Result<()> {
    let folder = fs::File::open(folder).await?.into_std().await;
    let synced = node_core::blocking::aside(move || rustix::fs::syncfs(&folder)).await;
    Ok(synced.map_err(io::Error::other)??)
}

/// Removes a download that was not used.
pub(crate) async fn discard(folders: &Folders) {
    drop(clear_stage(folders).await);
}
