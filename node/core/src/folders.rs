//! Files and folders below the data folder of one control node.

use std::path::{Path, PathBuf};
use storage::{Disk, Fault};

/// Names allowed in a data folder without `node.json`: remains of an interrupted first start, files
/// that an operator puts there before, and `lost+found`.
const OWN: [&str; 15] = [
    "lock",
    "identity",
    "admin",
    "log",
    "snapshots",
    "kv",
    "blobs",
    "backups",
    "restic",
    "audit",
    "last-seen",
    "newcomer",
    "git-fetches",
    "muster.toml",
    "lost+found",
];
/// Prefixes of further allowed names: the address file and data that was moved aside.
const OWN_BEGIN: [&str; 3] = ["addr.json", "kv.aside-", "was-"];
/// Suffix of log files, which a shell may create before the node starts.
const OUTPUT: &str = ".log";

/// The folders and files of one control node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    data: PathBuf,
}

impl Folders {
    /// The paths below `data`. Creates nothing.
    pub fn new(data: impl Into<PathBuf>) -> Self {
        Self { data: data.into() }
    }

    /// The data folder itself.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Locked while a process uses the folder.
    pub fn lock(&self) -> PathBuf {
        self.data.join("lock")
    }

    /// Certificate, key and authority of this node.
    pub fn identity(&self) -> PathBuf {
        self.data.join("identity")
    }

    /// Cluster id and node id. It is written last, so its existence shows that the folder holds a
    /// node.
    pub fn node_json(&self) -> PathBuf {
        self.identity().join("node.json")
    }

    /// The Raft log.
    pub fn log(&self) -> PathBuf {
        self.data.join("log")
    }

    /// Raft snapshots.
    pub fn snapshots(&self) -> PathBuf {
        self.data.join("snapshots")
    }

    /// The store, materialised from log and snapshots.
    pub fn kv(&self) -> PathBuf {
        self.data.join("kv")
    }

    /// Images by digest.
    pub fn blobs(&self) -> PathBuf {
        self.data.join("blobs")
    }

    /// The cache and the temporary files of restic.
    pub fn restic(&self) -> PathBuf {
        self.data.join("restic")
    }

    /// The audit log.
    pub fn audit(&self) -> PathBuf {
        self.data.join("audit")
    }

    /// The last lines of failed jobs, and the last usage of lost hosts.
    pub fn last_seen(&self) -> PathBuf {
        self.data.join("last-seen")
    }

    /// The temporary repositories of Git sources.
    pub fn git_fetches(&self) -> PathBuf {
        self.data.join("git-fetches")
    }

    /// The first operator's certificate and `client.json`, created by a bootstrap.
    pub fn admin(&self) -> PathBuf {
        self.data.join("admin")
    }

    /// The addresses at which the node listens, for other processes on this machine.
    pub fn addr_json(&self) -> PathBuf {
        self.data.join("addr.json")
    }

    /// Names in the data folder that no control node creates. If there are any, the folder belongs
    /// to something else. Changes nothing; a missing folder has none.
    pub async fn foreign_names<D: Disk>(&self, disk: &D) -> Result<Vec<String>, Fault> {
        if !disk.exists(&self.data).await? {
            return Ok(Vec::new());
        }
        let mut names = disk.list(&self.data).await?;
        names.retain(|name| {
            let begins = OWN_BEGIN.iter().any(|begin| name.starts_with(begin));
            !begins && !OWN.contains(&name.as_str()) && !name.ends_with(OUTPUT)
        });
        Ok(names)
    }
}
