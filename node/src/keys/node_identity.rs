//! The identity of this node in its data folder: certificate, authority and `node.json`.
//!
//! `node.json` is written last, so a folder that contains it is complete.

use identity::{
    Authority, CertificateBundle, CertificateRequest, CertificateSpec, Entropy, Principal,
    RotatingCertificate, random_serial,
};
use model::{NodeId, Timestamp};
use node_core::{Config, Folders};
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
};
use storage::Disk;

/// Longest `node.json` read, in bytes.
const NODE_JSON_BYTES_MAX: u64 = 1 << 20;

/// The identity of a node.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    /// Its key and its certificate, which is renewed while the node runs.
    pub certificate: RotatingCertificate,
    /// The cluster's certificate authority, which every voter has.
    pub authority: std::sync::Arc<Authority>,
    /// The content of `node.json`.
    pub node: NodeFile,
}

/// The format of a data folder: its files and the fields of `node.json`. Log, snapshots and store
/// have their own formats.
pub(crate) const FOLDER_FORMAT: u32 = 1;

/// Content of `node.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// The format of the folder. The first releases did not write it.
    #[serde(default = "first_format")]
    pub format: u32,
    /// The cluster.
    pub cluster_id: String,
    /// The node's id in the cluster.
    pub node_id: NodeId,
    /// Whether the node is the cluster's first one and initializes it.
    pub bootstrap: bool,
    /// Peer addresses of the nodes known when this node joined. It asks them for membership.
    pub peers: Vec<String>,
    /// Whether the node stays a learner until an operator promotes it.
    #[serde(default)]
    pub learner: bool,
    /// Whether a Raft log must exist. Older folders without this field have one.
    #[serde(default)]
    pub log: LogStage,
}

fn first_format() -> u32 {
    1
}

/// The only field that `node.json` has in every format.
#[derive(Deserialize)]
struct AnyFormat {
    #[serde(default = "first_format")]
    format: u32,
}

/// The stage of a node's Raft log, stored outside the log. The log contains the node's votes, so a
/// lost log must never be mistaken for a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogStage {
    /// The log does not exist yet: the node has never started.
    New,
    /// The log was created but may be empty: the first node may still have to initialize its
    /// cluster.
    Made,
    /// The log is in use.
    #[default]
    Used,
}

/// An error with the identity of a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeIdentityError {
    /// The folder holds no node, and neither bootstrap nor join was requested.
    #[error("{} holds no node: start it with --bootstrap or --join", path.display())]
    Missing {
        /// The data folder.
        path: PathBuf,
    },
    /// The folder already holds a node, which must keep its identity.
    #[error("{} already holds a node: start it without --bootstrap and --join", path.display())]
    Exists {
        /// The data folder.
        path: PathBuf,
    },
    /// A key or certificate cannot be created, read or stored.
    #[error("could not use the keys and certificates of the node")]
    Identity(#[from] identity::Error),
    /// No randomness is available.
    #[error("could not generate a serial number for a certificate")]
    Entropy(#[from] identity::EntropyError),
    /// A file cannot be read or written.
    #[error("could not use the node's folder")]
    Storage(#[from] storage::Fault),
    /// The permissions of a folder cannot be restricted to its owner.
    #[error("could not create folder {}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The folder was written by a newer release.
    #[error(
        "{} says that the folder has format {found}, but this release knows formats up to {known}: \
         upgrade muster to the release that wrote it, or to a newer one", path.display()
    )]
    Format {
        /// The file.
        path: PathBuf,
        /// The folder's format.
        found: u32,
        /// The newest format that this release reads.
        known: u32,
    },
    /// `node.json` has invalid content.
    #[error("{} is invalid: {problem}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The problem.
        problem: String,
    },
}

impl NodeIdentity {
    /// Whether the folder holds a node.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub async fn exists<D: Disk>(disk: &D, folders: &Folders) -> Result<bool, NodeIdentityError> {
        Ok(disk.exists(&folders.node_json()).await?)
    }

    /// Reads the identity, even if its certificate has expired.
    ///
    /// # Errors
    /// See [`NodeIdentityError`].
    pub async fn load<D: Disk>(
        disk: &D,
        folders: &Folders,
        life: identity::AuthorityConfig,
    ) -> Result<Self, NodeIdentityError> {
        let path = folders.node_json();
        if !disk.exists(&path).await? {
            return Err(NodeIdentityError::Missing { path: folders.data().to_owned() });
        }
        let bytes = disk.read_file(&path, NODE_JSON_BYTES_MAX).await?;
        let node = NodeFile::parse(&bytes, &path)?;
        let authority = Authority::load(&folders.identity(), life)?;
        let certificate = RotatingCertificate::new(CertificateBundle::load(&folders.identity())?);
        Ok(Self { certificate, authority: std::sync::Arc::new(authority), node })
    }
}

impl NodeFile {
    /// Parses the content of the file at `path`.
    ///
    /// # Errors
    /// [`NodeIdentityError::Format`] for a file of a newer release,
    /// [`NodeIdentityError::Malformed`] for invalid content.
    pub fn parse(bytes: &[u8], path: &Path) -> Result<Self, NodeIdentityError> {
        let malformed = |bad: serde_json::Error| NodeIdentityError::Malformed {
            path: path.to_owned(),
            problem: bad.to_string(),
        };
        let AnyFormat { format: found } = serde_json::from_slice(bytes).map_err(malformed)?;
        if found > FOLDER_FORMAT {
            let (path, known) = (path.to_owned(), FOLDER_FORMAT);
            return Err(NodeIdentityError::Format { path, found, known });
        }
        serde_json::from_slice(bytes).map_err(malformed)
    }

    /// Writes `node.json`, durably.
    ///
    /// # Errors
    /// The disk's fault.
    pub(crate) async fn save<D: Disk>(
        &self,
        disk: &D,
        folders: &Folders,
    ) -> Result<(), NodeIdentityError> {
        let path = folders.node_json();
        let text = serde_json::to_vec_pretty(self).map_err(|bad| NodeIdentityError::Malformed {
            path: path.clone(),
            problem: bad.to_string(),
        })?;
        Ok(disk.replace_file(&path, text.into()).await?)
    }
}

/// Creates a key and a certificate for `principal`.
pub(crate) fn issue(
    authority: &Authority,
    principal: Principal,
    server_names: Vec<String>,
    (now, entropy): (Timestamp, &dyn Entropy),
) -> Result<CertificateBundle, NodeIdentityError> {
    let request = CertificateRequest::generate(&principal)?;
    certify(authority, request, (principal, server_names), (now, entropy))
}

/// Signs a certificate for `principal` and the key of `request`.
pub(crate) fn certify(
    authority: &Authority,
    request: CertificateRequest,
    (principal, server_names): (Principal, Vec<String>),
    (now, entropy): (Timestamp, &dyn Entropy),
) -> Result<CertificateBundle, NodeIdentityError> {
    let issue =
        CertificateSpec { principal, serial: random_serial(entropy)?, now_ms: now.0, server_names };
    let certificate = authority.sign(request.request_pem(), &issue)?;
    Ok(request.complete(&certificate, &authority.certificate_pem())?)
}

/// Creates a folder that only its owner can access, or restricts an existing one.
pub(crate) fn private_folder(path: &std::path::Path) -> Result<(), NodeIdentityError> {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
    let failed = |source| NodeIdentityError::Folder { path: path.to_owned(), source };
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    let found = std::fs::metadata(path).map_err(failed)?.permissions().mode() & 0o777;
    if found != 0o700 {
        tracing::info!(
            path = %path.display(),
            found = format!("{found:o}"),
            "restricted a folder to its owner"
        );
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).map_err(failed)?;
    }
    Ok(())
}

/// Names and addresses in a node's certificate, for programs that check them.
pub(crate) fn server_names(config: &Config) -> Vec<String> {
    let node = &config.node;
    let addresses =
        [&node.client_addr, &node.peer_addr, &node.advertise_client, &node.advertise_peer];
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    for address in addresses {
        if let Some((host, _port)) = address.rsplit_once(':') {
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            if !host.is_empty() && !names.contains(&host) {
                names.push(host);
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The format of the first releases.
    const FIRST: &str =
        r#"{"cluster_id": "c", "node_id": 3, "bootstrap": false, "peers": ["127.0.0.1:7401"]}"#;

    #[test]
    fn older_folder_format_is_read_and_newer_is_rejected() {
        let path = Path::new("/data/identity/node.json");
        let old = NodeFile::parse(FIRST.as_bytes(), path).unwrap();
        assert_eq!((old.format, old.node_id, old.log), (1, NodeId(3), LogStage::Used));
        let text = serde_json::to_string(&old).unwrap();
        assert_eq!(
            text,
            r#"{"format":1,"cluster_id":"c","node_id":3,"bootstrap":false,"peers":["127.0.0.1:7401"],"learner":false,"log":"used"}"#
        );
        assert_eq!(NodeFile::parse(text.as_bytes(), path).unwrap(), old);
        // Only `format` is read from a newer file.
        let refused = NodeFile::parse(br#"{"format": 2, "name": "x"}"#, path).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "/data/identity/node.json says that the folder has format 2, but this release knows \
             formats up to 1: upgrade muster to the release that wrote it, or to a newer one"
        );
        assert!(matches!(NodeFile::parse(b"{}", path), Err(NodeIdentityError::Malformed { .. })));
    }
}
