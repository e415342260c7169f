//! The files in which the agent describes the site to its guards: the routing table, the cluster's key and the jobs
//! that await a dump.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use model::{Name, RoutingTable, internal_name};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::{AWAITING_DUMPS, NETWORK_KEY, NetworkKey};
use crate::layout::{ENDPOINTS, ROUTES};
use crate::spec::JobSpec;

/// A JSON file that the agent replaces by renaming.
pub(super) struct AgentFile {
    pub(super) path: PathBuf,
    /// The version that was read. It stays open, so no other gets its inode.
    known: Mutex<Option<File>>,
}

impl AgentFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, known: Mutex::default() }
    }

    /// Reads the file, if it has been replaced or removed since the last call.
    pub(super) fn read_changed<T: DeserializeOwned>(&self) -> Option<io::Result<T>> {
        let mut known = storage::lock(&self.known);
        let inode = |file: &File| file.metadata().ok().map(|found| found.ino());
        match File::open(&self.path) {
            Ok(file) if known.as_ref().and_then(inode) != inode(&file) => {
                let read = serde_json::from_reader::<_, T>(BufReader::new(&file));
                *known = Some(file);
                Some(read.map_err(io::Error::from))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                known.take().map(|_| Err(error))
            }
            _ => None,
        }
    }
}

/// The site as the agent has described it last. A missing or damaged file changes nothing.
pub(crate) struct Site {
    table_file: AgentFile,
    table: watch::Sender<Arc<RoutingTable>>,
    key_file: AgentFile,
    key: Mutex<Arc<NetworkKey>>,
    awaiting_file: AgentFile,
    awaiting: Mutex<BTreeSet<String>>,
}

impl Site {
    /// Follows the files in an agent's folder.
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            table_file: AgentFile::new(root.join(ROUTES).join(ENDPOINTS)),
            table: watch::Sender::new(Arc::default()),
            key_file: AgentFile::new(root.join(NETWORK_KEY)),
            key: Mutex::default(),
            awaiting_file: AgentFile::new(root.join(AWAITING_DUMPS)),
            awaiting: Mutex::default(),
        }
    }

    /// Follows the files of a job's agent.
    pub(crate) fn of(spec: &JobSpec) -> Self {
        Self::new(spec.lease.parent().unwrap_or(Path::new("")))
    }

    pub(crate) fn table(&self) -> Arc<RoutingTable> {
        if let Some(Ok(table)) = self.table_file.read_changed::<RoutingTable>() {
            self.table.send_replace(Arc::new(table));
        }
        Arc::clone(&self.table.borrow())
    }

    /// The tables that calls of [`Self::table`] find.
    pub(super) fn tables(&self) -> watch::Receiver<Arc<RoutingTable>> {
        self.table.subscribe()
    }

    pub(crate) fn key(&self) -> Arc<NetworkKey> {
        let mut known = storage::lock(&self.key);
        if let Some(Ok(key)) = self.key_file.read_changed::<NetworkKey>() {
            *known = Arc::new(key);
        }
        Arc::clone(&known)
    }

    /// Whether a job has only a part of its data, or would lose the rows that a client writes now.
    pub(super) fn awaits_dump(&self, job: &str) -> bool {
        let mut known = storage::lock(&self.awaiting);
        if let Some(Ok(jobs)) = self.awaiting_file.read_changed::<BTreeSet<String>>() {
            *known = jobs;
        }
        known.contains(job)
    }

    /// The name of this host.
    pub(crate) fn host(&self) -> Option<Name> {
        Name::new(&self.key().host).ok()
    }

    /// Whether a variable, an argument or a file of a job has the name of an application of the site.
    pub(crate) fn is_named_in(&self, spec: &JobSpec) -> bool {
        let table = self.table();
        let names = Vec::from_iter(table.applications.keys().filter_map(|key| internal_name(key)));
        mentions(spec, &names)
    }
}

/// Whether a variable, an argument or a file of a job has one of these texts.
pub(super) fn mentions(spec: &JobSpec, wanted: &[String]) -> bool {
    let of_modules = spec
        .modules
        .iter()
        .flat_map(|module| module.env.iter().map(|(_, value)| value).chain(&module.args));
    let mut texts = of_modules.chain(&spec.process.command).chain(spec.process.files.values());
    texts.any(|text| wanted.iter().any(|part| text.contains(part.as_str())))
}
