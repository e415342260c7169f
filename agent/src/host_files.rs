//! Reads and writes the files in the agent's folder.

pub mod reserve;

use std::{io, path::Path};

use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use storage::codec::{Versioned, decode_latest, encode};
use storage::{Disk, Fault};

const FILE_BYTES_MAX: u64 = 256 << 20;

/// The reason why a file has no value. All but `Missing` are logged.
pub(crate) enum Unusable {
    Missing,
    /// Its content is lost, so it may be replaced.
    Damaged,
    /// Another attempt may succeed.
    Unreadable(io::Error),
}

/// Reads a JSON file.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<T, Unusable> {
    guard::files::read_json(path).map_err(|error| classify(path, error))
}

/// Reads a JSON file through a [`Disk`], if the agent can do without it.
pub(crate) async fn load_or_default<T>(disk: &impl Disk, path: &Path, bytes_max: u64) -> T
where
    T: DeserializeOwned + Default,
{
    let read = match disk.read_file(path, bytes_max).await {
        Ok(text) => serde_json::from_slice(&text).map_err(io::Error::from),
        Err(fault) if fault.is_not_found() => return T::default(),
        Err(fault) => Err(io::Error::other(fault)),
    };
    read.map_err(|error| classify(path, error)).unwrap_or_default()
}

fn classify(path: &Path, error: io::Error) -> Unusable {
    let is_damaged = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => return Unusable::Missing,
        kind => matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof),
    };
    tracing::warn!(%error, "could not read {}", path.display());
    if is_damaged { Unusable::Damaged } else { Unusable::Unreadable(error) }
}

/// Like [`load`], for a file that is written again if it is missing or damaged.
pub(crate) fn load_intact<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match load(path) {
        Err(Unusable::Unreadable(error)) => Err(error),
        read => Ok(read.ok()),
    }
}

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
