//! Checks whether a node may start in a folder, before anything in it changes.

use super::{ServeError, StartMode};
use crate::NodeIdentityError;
use node_core::Folders;
use storage::Disk;

/// Most foreign names in the error.
const NAMES_SHOWN_MAX: usize = 3;

/// Rejects a restart in a folder without a node, and a new node in a folder with other files.
pub(super) async fn check_folder<D: Disk>(
    disk: &D,
    folders: &Folders,
    mode: &StartMode,
) -> Result<(), ServeError> {
    // A new node in a folder with a node is rejected later, under the lock: that node may be
    // running.
    if disk.exists(&folders.node_json()).await? {
        return Ok(());
    }
    let path = folders.data().to_owned();
    if matches!(mode, StartMode::Existing) {
        return Err(NodeIdentityError::Missing { path }.into());
    }
    let foreign_names = folders.foreign_names(disk).await?;
    if foreign_names.is_empty() {
        return Ok(());
    }
    let found = foreign_names.into_iter().take(NAMES_SHOWN_MAX).collect::<Vec<_>>().join(", ");
    Err(ServeError::Foreign { path, found })
}
