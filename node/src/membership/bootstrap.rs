//! Creates the first node of a new cluster: its authority, its certificate and the first operator.
//!
//! Each step is safe to repeat; `node.json` is written last. The node's own row and the operator's
//! role are proposed when the ledger runs: see `self_registration`.

use crate::keys::node_identity::{
    FOLDER_FORMAT, LogStage, NodeFile, NodeIdentity, NodeIdentityError, issue, private_folder,
    server_names,
};
use bytes::Bytes;
use identity::{Authority, CertificateBundle, Entropy, Principal, SystemEntropy};
use model::{Clock, Name, NodeId, Timestamp};
use node_core::{Config, Folders, SystemClock};
use serde_json::{Map, Value};
use std::path::Path;
use storage::{Disk, disk::real::RealDisk};

/// Id of the first node.
const FIRST: NodeId = NodeId(1);
/// Name of the first operator.
pub const FIRST_OPERATOR: &str = "admin";

/// Longest `client.json` read, in bytes.
const CLIENT_BYTES_MAX: u64 = 1 << 16;
/// Most addresses in `client.json`.
const SERVERS_MAX: usize = 16;

/// Creates a new cluster in an empty data folder: authority, node 1 and operator `admin`.
///
/// # Errors
/// [`NodeIdentityError::Exists`] if the folder already holds a node; see [`NodeIdentityError`].
pub async fn bootstrap<D: Disk>(
    disk: &D,
    config: &Config,
    (now, entropy): (Timestamp, &dyn Entropy),
) -> Result<(), NodeIdentityError> {
    let folders = Folders::new(&config.node.data);
    if NodeIdentity::exists(disk, &folders).await? {
        return Err(NodeIdentityError::Exists { path: folders.data().to_owned() });
    }
    private_folder(folders.data())?;
    private_folder(&folders.identity())?;
    private_folder(&folders.admin())?;
    let life = config.certificates.clone();
    let authority = if Authority::exists(&folders.identity()) {
        Authority::load(&folders.identity(), life)?
    } else {
        let authority = Authority::generate(new_cluster_id(entropy)?, now.0, entropy, life)?;
        authority.save(&folders.identity())?;
        authority
    };
    let node = Principal::Node { id: FIRST.0 };
    let names = server_names(config);
    issue(&authority, node, names, (now, entropy))?.save(&folders.identity())?;
    if !CertificateBundle::exists(&folders.admin()) {
        let name = Name::new(FIRST_OPERATOR).map_err(|_| identity::Error::NotAuthority)?;
        let operator = Principal::Operator { name };
        issue(&authority, operator, Vec::new(), (now, entropy))?.save(&folders.admin())?;
    }
    let cluster_id = authority.cluster().to_string();
    let (node_id, peers, log) = (FIRST, Vec::new(), LogStage::New);
    let (format, learner) = (FOLDER_FORMAT, false);
    let node = NodeFile { format, cluster_id, node_id, bootstrap: true, peers, learner, log };
    node.save(disk, &folders).await?;
    tracing::info!(cluster_id = node.cluster_id, "created a new control plane");
    Ok(())
}

/// Creates an identity of operator `name` in `folder`, as a bootstrap does for the first operator:
/// a new key, its certificate and the address of the cluster. The authority of the data folder
/// signs it; that folder's node may be running.
///
/// # Errors
/// [`NodeIdentityError::Missing`] when the data folder holds no node; see [`NodeIdentityError`].
pub async fn make_operator(
    config: &Config,
    name: &Name,
    folder: &Path,
) -> Result<(), NodeIdentityError> {
    let folders = Folders::new(&config.node.data);
    if !Authority::exists(&folders.identity()) {
        return Err(NodeIdentityError::Missing { path: folders.data().to_owned() });
    }
    let authority = Authority::load(&folders.identity(), config.certificates.clone())?;
    // An existing folder belongs to the operator and may contain other files.
    if !folder.exists() {
        private_folder(folder)?;
    }
    let (operator, entropy) = (Principal::Operator { name: name.clone() }, SystemEntropy::new());
    issue(&authority, operator, Vec::new(), (SystemClock.now(), &entropy))?.save(folder)?;
    let (advertised, listening) = (&config.node.advertise_client, &config.node.client_addr);
    let addr = if advertised.is_empty() { listening } else { advertised };
    let disk = RealDisk::start(&Default::default())?;
    save_client_file(&disk, folder, authority.cluster().as_str(), addr).await?;
    Ok(())
}

/// Writes the cluster's address to `client.json` beside an operator's certificate.
///
/// # Errors
/// The disk's fault.
pub(crate) async fn save_client_file<D: Disk>(
    disk: &D,
    folder: &Path,
    cluster_id: &str,
    client_addr: &str,
) -> Result<(), storage::Fault> {
    let path = folder.join("client.json");
    let found = if disk.exists(&path).await? {
        disk.read_file(&path, CLIENT_BYTES_MAX).await?
    } else {
        Bytes::new()
    };
    // Entries that others added to the file are kept.
    let mut known: Map<String, Value> = serde_json::from_slice(&found).unwrap_or_default();
    let others = known.get("servers").and_then(Value::as_array).cloned().unwrap_or_default();
    let others = others.into_iter().filter(|other| other != client_addr);
    let servers = std::iter::once(Value::from(client_addr)).chain(others).take(SERVERS_MAX);
    known.insert("servers".to_owned(), servers.collect());
    known.insert("cluster_id".to_owned(), Value::from(cluster_id));
    // A JSON object always serializes.
    let text = serde_json::to_vec_pretty(&known).unwrap_or_default();
    disk.replace_file(&path, text.into()).await
}

/// A random cluster id of 16 hex digits.
fn new_cluster_id(entropy: &dyn Entropy) -> Result<Name, NodeIdentityError> {
    let mut bytes = [0; 8];
    entropy.fill(&mut bytes)?;
    Name::new(&hex::encode(bytes))
        .map_err(|_| NodeIdentityError::Identity(identity::Error::NotAuthority))
}
