//! Makes a stopped node the only member of its cluster, after all other control nodes are lost for
//! good.
//!
//! `consensus::recover` explains the change to the ledger. The node keeps its id, certificate and
//! authority, so agents and operators recognize it.

use crate::{InspectError, NodeFile, NodeIdentityError};
use consensus::{RecoveryReport, StoppedNode};
use model::Clock;
use node_core::Folders;
use std::path::Path;
use storage::{
    Disk, Fault,
    disk::real::{RealDisk, RealDiskConfig},
    kv::{
        KvFactory,
        sled::{SledConfig, SledKvFactory},
    },
    log::LogConfig,
};

/// Largest `node.json` read, in bytes.
const NODE_JSON_BYTES_MAX: u64 = 1 << 20;

/// An error that prevents the recovery. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The folder does not belong to a stopped node.
    #[error(transparent)]
    Folder(#[from] InspectError),
    /// The node's identity cannot be read.
    #[error(transparent)]
    NodeIdentity(#[from] NodeIdentityError),
    /// The ledger cannot be recovered.
    #[error(transparent)]
    Ledger(#[from] consensus::RecoverError),
}

impl From<Fault> for RecoverError {
    fn from(fault: Fault) -> Self {
        Self::Folder(InspectError::Storage(fault))
    }
}

/// Makes the node in `data` the only member of its cluster. Returns its identity and the result.
/// Safe to repeat.
///
/// # Errors
/// See [`RecoverError`].
pub async fn recover(
    data: &Path,
    clock: &dyn Clock,
) -> Result<(NodeFile, RecoveryReport), RecoverError> {
    let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
    let folders = Folders::new(&data);
    let disk = RealDisk::start(&RealDiskConfig::new())?;
    if !disk.exists(&folders.node_json()).await? || !disk.exists(&folders.log()).await? {
        return Err(InspectError::Foreign { path: data }.into());
    }
    let _lock = disk.lock(&folders.lock()).await.map_err(|fault| match fault {
        Fault::Locked { .. } => InspectError::Running { path: data.clone() },
        fault => fault.into(),
    })?;
    let path = folders.node_json();
    let node = NodeFile::parse(&disk.read_file(&path, NODE_JSON_BYTES_MAX).await?, &path)?;
    let place = folders.kv();
    let store = if disk.exists(&place).await? {
        SledKvFactory::new(SledConfig::new(&place)).open().ok()
    } else {
        None
    };
    let stopped_node = StoppedNode {
        node_id: node.node_id,
        disk,
        dir: &data,
        log_config: LogConfig::new(),
        store: store.map(|kv| (kv, place.as_path())),
        clock,
    };
    let recovered = consensus::recover(stopped_node).await?;
    Ok((node, recovered))
}

/// Reason and remedy of a ledger that cannot be recovered.
pub fn why_not_recovered(error: &consensus::RecoverError) -> (&'static str, &'static str) {
    use consensus::RecoverError as Error;
    match error {
        Error::Storage(_) => (
            "DATA_FOLDER",
            "check that no other process uses it, who may write to it, and whether the disk is \
             full",
        ),
        Error::Damaged { .. } | Error::Gap { .. } => (
            "DAMAGED",
            "recover another node that is left, or restore the folder from a copy; \
             `muster storage verify` lists the damage",
        ),
        Error::FeatureLevel { .. } => {
            ("RULES_UNKNOWN", "use the release that the control nodes ran; nothing is lost")
        }
        Error::Nothing { .. } => ("NO_CLUSTER", "name the folder of a node that was a member"),
        Error::Refused(_) => {
            ("REFUSED", "remove the others with `muster control remove` where that works")
        }
    }
}
