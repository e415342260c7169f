//! Creates the first node of a cluster that restarts from a backup.
//!
//! `consensus::restore` explains the change to the state. The authority is a copy of the old
//! cluster's, so agents and operators recognize the cluster and reconnect by themselves.
//! `node.json` is written last.

use super::repository::{
    RESTORED_FROM, RepositoryError,
    download::{self, Downloaded},
};
use crate::{
    NodeIdentityError,
    keys::node_identity::{
        FOLDER_FORMAT, LogStage, NodeFile, NodeIdentity, issue, private_folder, server_names,
    },
    membership::bootstrap::FIRST_OPERATOR,
};
use consensus::{FirstNode, backup::Backup};
use identity::{Authority, CertificateBundle, Entropy, Principal};
use model::{Clock, Name, NodeId, RepositoryAddress, Timestamp};
use node_core::{Config, Folders};
use std::path::{Path, PathBuf};
use storage::{Disk, Fault};

/// The backup from which a cluster is restored.
#[derive(Clone, Debug)]
pub enum RestoreSource {
    /// The state alone.
    File {
        /// A file written by `muster control backup`.
        backup: PathBuf,
        /// A folder with a copy of `authority.pem` and `authority.key`.
        authority: PathBuf,
    },
    /// The state, the registry's files and the audit log. The settings name the password and the login.
    Repository {
        /// The repository.
        address: RepositoryAddress,
        /// The id of a backup; `None` for the newest.
        snapshot: Option<String>,
        /// A folder with a copy of the authority; `None` for the one in the backup.
        authority: Option<PathBuf>,
    },
}

/// An error while restoring a cluster.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read or is incomplete.
    #[error("could not use the backup")]
    Backup(#[source] Fault),
    /// No backup could be fetched from the repository.
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    /// The authority cannot be read or is invalid.
    #[error("could not use authority.pem and authority.key in {}", path.display())]
    Authority {
        /// The given folder.
        path: PathBuf,
        /// The problem.
        #[source]
        source: identity::Error,
    },
    /// Backup and authority belong to different clusters, so agents and operators would not
    /// recognize the restored one.
    #[error(
        "the backup belongs to control plane {found}, but the authority to control plane {known}"
    )]
    OtherCluster {
        /// The cluster id in the backup.
        found: String,
        /// The cluster id of the authority.
        known: String,
    },
    /// The data folder contains data of a node without an identity.
    #[error("{} has no node identity, but contains data of an earlier node: {found}", path.display())]
    Leftovers {
        /// The data folder.
        path: PathBuf,
        /// One of the files.
        found: String,
    },
    /// The identity cannot be created or written.
    #[error(transparent)]
    NodeIdentity(#[from] NodeIdentityError),
    /// The ledger cannot be created.
    #[error(transparent)]
    Ledger(#[from] consensus::RecoverError),
}

/// Creates a single node with the state of the backup, and an identity of operator `admin`. A failure leaves
/// nothing, so that the command can be repeated.
///
/// # Errors
/// See [`RestoreError`].
pub(crate) async fn restore<D: Disk>(
    disk: &D,
    config: &Config,
    (clock, entropy): (&dyn Clock, &dyn Entropy),
    source: &RestoreSource,
) -> Result<(), RestoreError> {
    let folders = Folders::new(&config.node.data);
    let path = folders.data().to_owned();
    if NodeIdentity::exists(disk, &folders).await? {
        return Err(NodeIdentityError::Exists { path }.into());
    }
    for left in [folders.log(), folders.snapshots(), folders.kv(), folders.identity()] {
        if disk.exists(&left).await.map_err(NodeIdentityError::from)? {
            let found = left.display().to_string();
            return Err(RestoreError::Leftovers { path, found });
        }
    }
    let mut new = Vec::new();
    let ledger = [folders.log(), folders.snapshots(), folders.kv(), folders.identity()];
    let others = [folders.admin(), folders.blobs(), folders.audit(), folders.restic()];
    for folder in ledger.into_iter().chain(others) {
        if !disk.exists(&folder).await.map_err(NodeIdentityError::from)? {
            new.push(folder);
        }
    }
    let restored = Box::pin(fetch_and_create(disk, config, (clock, entropy), source)).await;
    if restored.is_err() {
        download::discard(&folders).await;
        for folder in new {
            drop(tokio::fs::remove_dir_all(folder).await);
        }
    }
    restored
}

async fn fetch_and_create<D: Disk>(
    disk: &D,
    config: &Config,
    sources: (&dyn Clock, &dyn Entropy),
    source: &RestoreSource,
) -> Result<(), RestoreError> {
    let load = |place: &Path| {
        let authority = Authority::load(place, config.certificates.clone());
        authority.map_err(|source| RestoreError::Authority { path: place.to_owned(), source })
    };
    match source {
        RestoreSource::File { backup, authority } => {
            create(disk, config, sources, (backup, load(authority)?), None).await
        }
        RestoreSource::Repository { address, snapshot, authority } => {
            let given = authority.as_deref().map(load).transpose()?;
            let own = given.as_ref().map(|authority| authority.cluster().as_str());
            let files = download::download(config, address, snapshot.as_deref(), own).await?;
            let note = tokio::fs::write(config.node.data.join(RESTORED_FROM), address.to_string());
            note.await.map_err(RepositoryError::from)?;
            let authority = given.map_or_else(|| load(&files.authority()), Ok)?;
            create(disk, config, sources, (&files.state(), authority), Some(&files)).await
        }
    }
}

async fn create<D: Disk>(
    disk: &D,
    config: &Config,
    (clock, entropy): (&dyn Clock, &dyn Entropy),
    (backup, authority): (&Path, Authority),
    files: Option<&Downloaded>,
) -> Result<(), RestoreError> {
    let folders = Folders::new(&config.node.data);
    let Backup { cluster_id: found, mut state } =
        consensus::backup::read(disk, backup).await.map_err(RestoreError::Backup)?;
    let known = authority.cluster().to_string();
    if !found.is_empty() && found != known {
        return Err(RestoreError::OtherCluster { found, known });
    }
    if let Some(files) = files {
        files.place(&folders, &known).await.map_err(RepositoryError::from)?;
    }
    state.await_confirmation();
    let (dir, log_config) = (folders.data(), config.log.clone());
    let first_node = FirstNode { disk: disk.clone(), dir, log_config, clock };
    let (node_id, restored) = consensus::restore(first_node, state).await?;
    write_papers(disk, config, &authority, node_id, (clock.now(), entropy)).await?;
    let cluster_id = authority.cluster().as_str();
    tracing::info!(
        cluster_id,
        node = node_id.0,
        kept_revision = restored.found.0,
        revision = restored.revision.0,
        "restored the control plane from a backup: later writes are lost"
    );
    Ok(())
}

async fn write_papers<D: Disk>(
    disk: &D,
    config: &Config,
    authority: &Authority,
    node_id: NodeId,
    dice: (Timestamp, &dyn Entropy),
) -> Result<(), NodeIdentityError> {
    let folders = Folders::new(&config.node.data);
    private_folder(&folders.identity())?;
    private_folder(&folders.admin())?;
    authority.save(&folders.identity())?;
    let node = Principal::Node { id: node_id.0 };
    issue(authority, node, server_names(config), dice)?.save(&folders.identity())?;
    if !CertificateBundle::exists(&folders.admin()) {
        let name = Name::new(FIRST_OPERATOR).map_err(|_| identity::Error::NotAuthority)?;
        issue(authority, Principal::Operator { name }, Vec::new(), dice)?.save(&folders.admin())?;
    }
    let cluster_id = authority.cluster().to_string();
    let (format, bootstrap, learner) = (FOLDER_FORMAT, false, false);
    let (peers, log) = (Vec::new(), LogStage::Used);
    let node = NodeFile { format, cluster_id, node_id, bootstrap, peers, learner, log };
    node.save(disk, &folders).await
}
