//! Replaces a stopped node with a damaged or lost log by a new node, in the same folder and at the
//! same addresses.
//!
//! The old id must not vote again, and its log contains nothing that the other nodes lack. So the
//! node gets a new identity, and its old data is moved aside. The caller removes the old id from
//! the cluster in between: [`Rejoin::lock`], [`Rejoin::enrol`], removal,
//! [`Rejoin::replace_identity`]. If it was interrupted, run the same steps again.

use crate::{
    InspectError, JoinError, NodeFile, NodeIdentityError, NodeJoinOptions, inspect,
    keys::node_identity::{LogStage, private_folder},
    membership::join::Joiner,
};
use identity::SystemEntropy;
use model::NodeId;
use node_core::{Config, Folders, SystemClock};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::{
    Disk, Fault, Finding, Remedy,
    disk::real::{RealDisk, RealDiskConfig},
};

/// Largest `node.json` read, in bytes.
const NODE_JSON_BYTES_MAX: u64 = 1 << 20;
/// Longest file `replaces` read, in bytes: the digits of an id.
const NOTE_BYTES_MAX: u64 = 64;

/// An error while rejoining.
#[derive(Debug, thiserror::Error)]
pub enum RejoinError {
    /// The folder is in use, or cannot be read or written.
    #[error(transparent)]
    Folder(#[from] InspectError),
    /// The identity cannot be read or written.
    #[error(transparent)]
    NodeIdentity(#[from] NodeIdentityError),
    /// The cluster rejected the new node.
    #[error(transparent)]
    Join(#[from] JoinError),
}

impl From<Fault> for RejoinError {
    fn from(fault: Fault) -> Self {
        Self::Folder(InspectError::Storage(fault))
    }
}

/// The folder of a stopped node.
pub struct Rejoin {
    disk: RealDisk,
    folders: Folders,
    /// The folder with the new identity: separate from the data folder until the new identity
    /// replaces the old one.
    papers: Folders,
    /// `None` until [`Rejoin::lock`] if the lock file is missing. Then no node runs there, and
    /// nothing is created yet.
    lock: Option<<RealDisk as Disk>::Lock>,
}

impl Rejoin {
    /// Inspects the folder `data`, which may be missing, and returns its problems, if any. Changes
    /// nothing. `scratch` is an empty folder elsewhere.
    ///
    /// # Errors
    /// [`RejoinError::Folder`], also when a node is running on the folder or when it belongs to
    /// something else.
    pub async fn begin(data: &Path, scratch: &Path) -> Result<(Self, Vec<Finding>), RejoinError> {
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let folders = Folders::new(&data);
        let disk = RealDisk::start(&RealDiskConfig::new())?;
        let lost = |path: &Path| Finding::new(path, 0, "it is missing", Remedy::Rejoin);
        let mut findings = match inspect(&data, scratch, false).await {
            Ok(report) => report.findings,
            Err(InspectError::Foreign { path }) => {
                if !folders.foreign_names(&disk).await?.is_empty() {
                    return Err(InspectError::Foreign { path }.into());
                }
                vec![lost(&path)]
            }
            Err(error) => return Err(error.into()),
        };
        findings.retain(|finding| finding.remedy == Remedy::Rejoin);
        let papers = Folders::new(data.join("newcomer"));
        let mut found = Self { disk, folders, papers, lock: None };
        if found.disk.exists(&found.folders.lock()).await? {
            found.take_lock().await?;
        }
        let is_new =
            found.node(&found.folders).await?.is_some_and(|node| node.log == LogStage::New);
        if !is_new && !found.disk.exists(&found.folders.log()).await? {
            findings.push(lost(&found.folders.log()));
        }
        let is_waiting = found.new_node().await?.is_some();
        if is_new && !is_waiting && found.disk.exists(&replaces_file(&found.folders)).await? {
            // An earlier call finished the rejoin, but may have been interrupted before it reported
            // this.
            found.papers = found.folders.clone();
        }
        Ok((found, findings))
    }

    /// Locks the folder for this process, creates it if it is missing, and records the old node id
    /// in it, if known. Later steps change the folder.
    ///
    /// # Errors
    /// [`RejoinError::Folder`], also when another process has locked the folder.
    pub async fn lock(&mut self, old_id: Option<u64>) -> Result<(), RejoinError> {
        private_folder(self.folders.data())?;
        if self.lock.is_none() {
            self.take_lock().await?;
        }
        if let Some(id) = old_id {
            private_folder(self.papers.data())?;
            private_folder(&self.papers.identity())?;
            self.disk.replace_file(&replaces_file(&self.papers), id.to_string().into()).await?;
        }
        Ok(())
    }

    async fn take_lock(&mut self) -> Result<(), RejoinError> {
        let lock = self.disk.lock(&self.folders.lock()).await.map_err(|fault| match fault {
            Fault::Locked { .. } => InspectError::Running { path: self.folders.data().to_owned() },
            fault => fault.into(),
        })?;
        self.lock = Some(lock);
        Ok(())
    }

    /// The old identity, if the folder still contains it.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub async fn old_node(&self) -> Result<Option<NodeFile>, RejoinError> {
        if self.is_replaced() { Ok(None) } else { self.node(&self.folders).await }
    }

    /// The old node id, as an earlier [`Rejoin::lock`] recorded it.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub async fn recorded_old_id(&self) -> Result<Option<u64>, RejoinError> {
        let path = replaces_file(&self.papers);
        if !self.disk.exists(&path).await? {
            return Ok(None);
        }
        let id = self.disk.read_file(&path, NOTE_BYTES_MAX).await?;
        Ok(std::str::from_utf8(&id).ok().and_then(|id| id.parse().ok()))
    }

    /// The new identity, if an earlier call already got one.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub async fn new_node(&self) -> Result<Option<NodeFile>, RejoinError> {
        self.node(&self.papers).await
    }

    /// Whether the new identity is in place.
    fn is_replaced(&self) -> bool {
        self.papers == self.folders
    }

    async fn node(&self, folders: &Folders) -> Result<Option<NodeFile>, RejoinError> {
        let path = folders.node_json();
        if !self.disk.exists(&path).await? {
            return Ok(None);
        }
        let bytes = self.disk.read_file(&path, NODE_JSON_BYTES_MAX).await?;
        Ok(NodeFile::parse(&bytes, &path).ok())
    }

    /// Gets the identity of a new node for the addresses in `config`. Returns its id.
    ///
    /// # Errors
    /// See [`RejoinError`]; the old data stays unchanged.
    pub async fn enrol(
        &self,
        mut config: Config,
        join_options: &NodeJoinOptions,
    ) -> Result<NodeId, RejoinError> {
        self.papers.data().clone_into(&mut config.node.data);
        let network = api::Tcp::default();
        let (clock, entropy) = (Arc::new(SystemClock), &SystemEntropy::new());
        let joiner =
            Joiner { network: &network, disk: &self.disk, config: &config, clock, entropy };
        joiner.join(join_options).await?;
        let joined = self.new_node().await?.map(|node| node.node_id);
        joined.ok_or_else(|| {
            NodeIdentityError::Missing { path: self.papers.data().to_owned() }.into()
        })
    }

    /// Moves the old data aside, where it is never deleted, and puts the new identity in place.
    /// Returns the folder with the old data, if there was any. `old_id` is the old node id, if
    /// known. Other files of the operator stay.
    ///
    /// # Errors
    /// If a folder cannot be moved.
    pub async fn replace_identity(
        &self,
        old_id: Option<u64>,
    ) -> Result<Option<PathBuf>, RejoinError> {
        let name = old_id.map_or_else(|| "was-lost".to_owned(), |id| format!("was-node-{id}"));
        let aside = Folders::new(self.folders.data().join(name));
        if !self.is_replaced() {
            self.replace(&aside).await?;
        }
        Ok(self.disk.exists(aside.data()).await?.then(|| aside.data().to_owned()))
    }

    async fn replace(&self, aside: &Folders) -> Result<(), RejoinError> {
        let moved = |folders: &Folders| {
            // The identity moves last, so that an interrupted call can still read the old id.
            [folders.log(), folders.snapshots(), folders.kv(), folders.blobs(), folders.identity()]
        };
        for (from, to) in moved(&self.folders).iter().zip(moved(aside)) {
            if self.disk.exists(from).await? {
                private_folder(aside.data())?;
                self.disk.rename(from, &to).await?;
                self.disk.sync_dir(aside.data()).await?;
            }
        }
        self.disk.rename(&self.papers.identity(), &self.folders.identity()).await?;
        self.disk.sync_dir(self.folders.data()).await?;
        // The folder is normally empty now. If it is not, it does no harm.
        let _ = std::fs::remove_dir(self.papers.data());
        Ok(())
    }
}

/// The file with the replaced node's id. It moves into place with the new identity.
fn replaces_file(papers: &Folders) -> PathBuf {
    papers.identity().join("replaces")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn folder_is_unchanged_until_locked() {
        let (place, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let data = place.path().join("lost");
        let (mut folder, findings) = Rejoin::begin(&data, scratch.path()).await.unwrap();
        assert!(!findings.is_empty() && !data.exists());
        folder.lock(None).await.unwrap();
        assert!(data.join("lock").exists());
        let held = Rejoin::begin(&data, scratch.path()).await.err();
        let running = matches!(held, Some(RejoinError::Folder(InspectError::Running { .. })));
        assert!(running, "{held:?}");

        std::fs::write(place.path().join("notes"), "precious").unwrap();
        let foreign = Rejoin::begin(place.path(), scratch.path()).await.err();
        let refused = matches!(foreign, Some(RejoinError::Folder(InspectError::Foreign { .. })));
        assert!(refused && !place.path().join("lock").exists(), "{foreign:?}");
    }

    #[tokio::test]
    async fn interrupted_rejoin_continues() {
        let (place, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let data = place.path().join("lost");
        let begin = async || Rejoin::begin(&data, scratch.path()).await.unwrap().0;
        let mut folder = begin().await;
        assert_eq!(folder.recorded_old_id().await.unwrap(), None);
        folder.lock(Some(3)).await.unwrap();
        let (bootstrap, learner, log) = (false, false, LogStage::New);
        let (cluster_id, node_id, peers) = ("c".to_owned(), NodeId(7), Vec::new());
        let papers = NodeFile { format: 1, cluster_id, node_id, bootstrap, peers, learner, log };
        papers.save(&folder.disk, &folder.papers).await.unwrap();
        drop(folder);

        for are_in_place in [false, true] {
            let mut folder = begin().await;
            assert_eq!(folder.is_replaced(), are_in_place);
            assert_eq!(folder.recorded_old_id().await.unwrap(), Some(3));
            assert_eq!(folder.new_node().await.unwrap().as_ref(), Some(&papers));
            assert_eq!(folder.old_node().await.unwrap(), None);
            folder.lock(Some(3)).await.unwrap();
            assert_eq!(folder.replace_identity(Some(3)).await.unwrap(), None, "there was nothing");
        }
        assert!(data.join("identity/node.json").exists() && !data.join("newcomer").exists());
    }
}
