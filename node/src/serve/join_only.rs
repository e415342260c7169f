//! Prepares the folder of a node that joins, without starting the node.
//!
//! A running node soon becomes a voter. If it ended then, a control plane of two voters would have no majority.

use super::{ServeError, StartMode, addresses::write_addresses, folder::check_folder};
use crate::{
    Config, Folders, NodeJoinOptions, SystemClock, keys::node_identity::private_folder,
    membership::join::Joiner,
};
use futures::future::BoxFuture;
use identity::SystemEntropy;
use std::sync::Arc;
use storage::{Disk, disk::real::RealDisk};

/// Gets the identity of a new node and stores its addresses. The node enters the Raft group at its first start.
///
/// # Errors
/// See [`ServeError`].
pub fn join_only(
    config: Config,
    options: NodeJoinOptions,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move {
        let (folders, disk) = (Folders::new(&config.node.data), RealDisk::start(&config.disk)?);
        check_folder(&disk, &folders, &StartMode::Join(options.clone())).await?;
        disk.create_dir(folders.data()).await?;
        private_folder(folders.data())?;
        let _lock = disk.lock(&folders.lock()).await?;
        // First, so that no interruption leaves a node without them.
        if !disk.exists(&folders.node_json()).await? {
            let listening = (config.node.client_addr.clone(), config.node.peer_addr.clone());
            write_addresses(&disk, &folders, (&listening, None, &config.node)).await?;
        }
        let network = api::Tcp::new(config.tcp);
        let (clock, entropy) = (Arc::new(SystemClock), &SystemEntropy::new());
        let joiner = Joiner { network: &network, disk: &disk, config: &config, clock, entropy };
        Ok(joiner.join(&options).await?)
    })
}
