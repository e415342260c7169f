//! Prepares the folder of a new node for a service manager, which starts it later.

use super::{ServeError, StartMode, addresses::write_addresses, folder::check_folder, serve};
use crate::{NodeJoinOptions, keys::node_identity::private_folder, membership::join::Joiner};
use futures::future::BoxFuture;
use identity::SystemEntropy;
use node_core::{Config, Folders, SystemClock};
use std::sync::Arc;
use storage::{Disk, disk::real::RealDisk};

/// Creates a control plane, or gets the identity of a node that joins one, and stores the node's addresses.
///
/// A node that joins enters the Raft group at its first start. If it ran now and ended, a control plane of two voters
/// would have no majority.
///
/// # Errors
/// See [`ServeError`].
pub fn prepare(
    config: Config,
    join: Option<NodeJoinOptions>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move {
        let (folders, disk) =
            (Folders::new(&config.node.data), RealDisk::start(&Default::default())?);
        let mode = join.clone().map_or(StartMode::Bootstrap, StartMode::Join);
        check_folder(&disk, &folders, &mode).await?;
        disk.create_dir(folders.data()).await?;
        private_folder(folders.data())?;
        let lock = disk.lock(&folders.lock()).await?;
        // First, so that no interruption leaves a node without them.
        if !disk.exists(&folders.node_json()).await? {
            let listening = (config.node.client_addr.clone(), config.node.peer_addr.clone());
            write_addresses(&disk, &folders, (&listening, None, &config.node)).await?;
        }
        let Some(options) = join else {
            drop(lock);
            // The node runs until the operator's role is in its log.
            return serve(config, mode, Box::pin(async {})).await;
        };
        let network = api::Tcp::default();
        let (clock, entropy) = (Arc::new(SystemClock), &SystemEntropy::new());
        let joiner = Joiner { network: &network, disk: &disk, config: &config, clock, entropy };
        Ok(joiner.join(&options).await?)
    })
}
