//! Reads and writes the files in the agent's folder.

pub mod reserve;

use std::{io, path::Path};

use serde::Serialize;
use sha2::{Digest, Sha256};
use storage::codec::{Versioned, decode_latest, encode};
use storage::{Disk, Fault};

const FILE_BYTES_MAX: u64 = 256 << 20;

/// Reads a file of [`write_checked`]. A missing or damaged one gives the default.
pub(crate) async fn read_checked<V: Versioned<Latest: Default>, D: Disk>(
    disk: &D,
    path: &Path,
) -> Result<V::Latest, Fault> {
    let bytes = match disk.read_file(path, FILE_BYTES_MAX).await {
        Err(fault) if fault.is_not_found() => return Ok(Default::default()),
        read => read?,
    };
    match bytes.split_first_chunk::<32>().filter(|(sum, body)| Sha256::digest(body)[..] == sum[..])
    {
        Some((_, body)) => decode_latest::<V>(body),
        None => {
            tracing::error!(path = %path.display(), "a file is damaged: its schedules wait for orders from the control plane");
            Ok(Default::default())
        }
    }
}

/// Replaces a file with a checksum and a value.
pub(crate) async fn write_checked<D: Disk>(
    disk: &D,
    path: &Path,
    value: &(impl Serialize + Sync),
) -> Result<(), Fault> {
    let body = encode(value)?;
    disk.replace_file(path, [&Sha256::digest(&body)[..], &body].concat().into()).await
}

/// Runs blocking file operations on another thread.
#[expect(clippy::disallowed_methods, reason = "only real hosts have folders of images and volumes")]
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
