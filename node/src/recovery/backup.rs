//! Reads backup files.

use model::State;
use std::path::Path;
use storage::{
    Fault,
    disk::real::{RealDisk, RealDiskConfig},
};

/// Reads a file written by `muster control backup`, checks that it is complete and returns its
/// state. Writes nothing.
///
/// # Errors
/// See [`consensus::backup::read`].
pub async fn read_backup(file: &Path) -> Result<State, Fault> {
    let disk = RealDisk::start_read_only(&RealDiskConfig::new())?;
    Ok(consensus::backup::read(&disk, file).await?.state)
}
