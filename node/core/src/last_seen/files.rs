//! The files of `last-seen/`, one for each entry.
//!
//! ```text
//! +-------------+---------------------------+----------------------------+
//! | version (1) | Record, by storage::codec | SHA-256 of all before (32) |
//! +-------------+---------------------------+----------------------------+
//! ```
//!
//! A file's name is a hash of its address and the cluster's id, because another cluster uses the same uids.

use super::{ENTRY_BYTES_MAX, index::Address};
use bytes::Bytes;
use model::{Name, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use storage::{Disk, DiskFile as _, Fault, codec};

const VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 32;
const FILE_BYTES_MAX: u64 = 2 * ENTRY_BYTES_MAX as u64;
/// The file that is being written.
const UNFINISHED: &str = "unfinished";

/// The content of a file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) address: Address,
    pub(super) stored_at: Timestamp,
    pub(super) value: Vec<u8>,
}

/// The reason why a file gives no record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    Damaged,
    /// A newer release wrote it, or the disk failed. The file stays.
    NotNow,
}

impl Record {
    pub(super) fn encode(&self) -> Result<Vec<u8>, Fault> {
        let mut bytes = vec![VERSION];
        codec::encode_into(&mut bytes, self)?;
        let checksum: [u8; CHECKSUM_BYTES] = Sha256::digest(&bytes).into();
        bytes.extend_from_slice(&checksum);
        Ok(bytes)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let (content, found) =
            bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Unreadable::Damaged)?;
        let checksum: [u8; CHECKSUM_BYTES] = Sha256::digest(content).into();
        match content.split_first() {
            _ if checksum != *found => Err(Unreadable::Damaged),
            Some((&VERSION, body)) => codec::decode(body).map_err(|_| Unreadable::Damaged),
            _ => Err(Unreadable::NotNow),
        }
    }
}

/// A [`Folder`] on any disk. Only one task may change it.
#[tonic::async_trait]
pub(super) trait EntryFiles: Send + Sync {
    /// The names of all files; none if the folder cannot be read.
    async fn names(&self) -> Vec<String>;

    /// Reads a file of an earlier run, and deletes it if it is damaged or not an entry of this cluster.
    async fn load(&self, name: &str) -> Option<Record>;

    /// The value of an entry.
    async fn read(&self, address: &Address) -> Option<Bytes>;

    /// The free space of the disk; `u64::MAX` if it is unknown.
    async fn free_bytes(&self) -> u64;

    /// Replaces a file, unless the disk is short of space. Without `sync`, a loss of power may leave it damaged.
    async fn write(&self, record: &Record, sync: bool, free_bytes_min: u64) -> Result<(), Fault>;

    /// Deletes a file, if it exists.
    async fn remove(&self, address: &Address) -> Result<(), Fault>;
}

/// The folder.
pub(super) struct Folder<D> {
    pub(super) disk: D,
    pub(super) path: PathBuf,
    pub(super) cluster: Name,
}

impl<D: Disk> Folder<D> {
    fn path_of(&self, address: &Address) -> PathBuf {
        let Address { tenant, kind, key } = address;
        let hash = Sha256::digest(format!("{} {tenant} {} {key}", self.cluster, *kind as u8));
        self.path.join(hex::encode(hash))
    }

    async fn record_at(&self, path: &Path) -> Result<Record, Unreadable> {
        let record = match self.disk.read_file(path, FILE_BYTES_MAX).await {
            Ok(bytes) => Record::decode(&bytes)?,
            Err(Fault::TooLarge { .. }) => return Err(Unreadable::Damaged),
            Err(_) => return Err(Unreadable::NotNow),
        };
        if self.path_of(&record.address) == path { Ok(record) } else { Err(Unreadable::Damaged) }
    }

    async fn remove_file(&self, path: &Path) -> Result<(), Fault> {
        match self.disk.remove(path).await {
            Err(fault) if fault.is_not_found() => Ok(()),
            removed => removed,
        }
    }
}

#[tonic::async_trait]
impl<D: Disk> EntryFiles for Folder<D> {
    async fn names(&self) -> Vec<String> {
        self.disk.list(&self.path).await.unwrap_or_else(|fault| {
            if !fault.is_not_found() {
                tracing::warn!(%fault, "could not read the folder last-seen");
            }
            Vec::new()
        })
    }

    async fn load(&self, name: &str) -> Option<Record> {
        let path = self.path.join(name);
        let record = self.record_at(&path).await;
        if record == Err(Unreadable::Damaged) {
            // If this fails, the next start tries again.
            drop(self.disk.remove(&path).await);
        }
        record.ok()
    }

    async fn read(&self, address: &Address) -> Option<Bytes> {
        self.record_at(&self.path_of(address)).await.ok().map(|record| record.value.into())
    }

    async fn free_bytes(&self) -> u64 {
        // The folder is created with its first entry.
        for dir in [self.path.as_path(), self.path.parent().unwrap_or(&self.path)] {
            if let Ok(bytes) = self.disk.free_bytes(dir).await {
                return bytes;
            }
        }
        u64::MAX
    }

    async fn write(&self, record: &Record, sync: bool, free_bytes_min: u64) -> Result<(), Fault> {
        if self.free_bytes().await < free_bytes_min {
            let attempted = "keep last_seen.free_bytes_min free in";
            return Err(Fault::Full { attempted, path: self.path.clone() });
        }
        let unfinished = self.path.join(UNFINISHED);
        let file = match self.disk.create(&unfinished).await {
            Ok(file) => file,
            // This is the first entry, or the last write failed.
            Err(_) => {
                self.disk.create_dir(&self.path).await?;
                self.remove_file(&unfinished).await?;
                self.disk.create(&unfinished).await?
            }
        };
        file.write_at(0, record.encode()?.into()).await?;
        if sync {
            file.sync().await?;
        }
        self.disk.rename(&unfinished, &self.path_of(&record.address)).await?;
        if sync { self.disk.sync_dir(&self.path).await } else { Ok(()) }
    }

    async fn remove(&self, address: &Address) -> Result<(), Fault> {
        self.remove_file(&self.path_of(address)).await
    }
}
