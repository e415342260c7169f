//! Deltas for the layers of container images. A node makes each when the first host asks, one at a time.
//!
//! They are files without a name, so they are in no backup and end with the process. Every node makes the same bytes.

use super::{
    Artifacts, Item,
    derived::{Derived, Weighed},
    field,
};
use api::{status::overloaded, v1};
use artifact::{Digest, Hasher, delta};
use node_core::blocking::aside;
use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// No delta is made on a disk with less room.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// Deltas that may wait for their turn.
const WAITING_MAX: usize = 64;

/// The time until a delta is tried again, as after a full disk.
const FAILURE_STAYS: Duration = Duration::from_secs(60);

/// A finished delta.
pub(crate) struct Delta {
    file: File,
    digest: Digest,
    pub(crate) size_bytes: u64,
}

/// The result of an attempt. Without a delta, the layer is sent as a whole.
#[derive(Clone)]
enum Made {
    Delta(Arc<Delta>),
    Whole,
    Failed(Instant),
}

impl Weighed for Made {
    const TOTAL_BYTES_MAX: u64 = 2 << 30;

    /// The least sizes bound the number of open files, and of entries.
    fn bytes(&self) -> u64 {
        if let Self::Delta(delta) = self { delta.size_bytes.max(8 << 20) } else { 256 << 10 }
    }

    fn is_stale(&self) -> bool {
        matches!(self, Self::Failed(at) if at.elapsed() > FAILURE_STAYS)
    }
}

/// The deltas of one node.
pub(crate) struct Deltas {
    made: Derived<Made>,
    waiting: Semaphore,
    making: Arc<Semaphore>,
}

impl Default for Deltas {
    fn default() -> Self {
        let (waiting, making) = (Semaphore::new(WAITING_MAX), Arc::new(Semaphore::new(1)));
        Self { made: Derived::default(), waiting, making }
    }
}

impl Delta {
    fn make(
        (layer, bases): (&Path, &[Option<PathBuf>]),
        folder: &Path,
        (stop, deadline): (&CancellationToken, Instant),
    ) -> io::Result<Option<Self>> {
        let (spool, mut file) = (tempfile::tempfile_in(folder)?, tempfile::tempfile_in(folder)?);
        let check = || {
            let disk = rustix::fs::fstatvfs(&spool)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN {
                return Err(io::Error::other("the disk is short of space"));
            }
            if stop.is_cancelled() || Instant::now() > deadline {
                return Err(ErrorKind::TimedOut.into());
            }
            Ok(())
        };
        if !delta::make((layer, bases), &spool, &file, &check)? {
            return Ok(None);
        }
        let (mut hasher, mut part) = (Hasher::new(), vec![0; 128 << 10]);
        file.rewind()?;
        while let count @ 1.. = file.read(&mut part)? {
            hasher.update(&part[..count]);
        }
        Ok(Some(Self { file, size_bytes: hasher.length_bytes(), digest: hasher.finish() }))
    }

    /// The chunk at `next`. The one at the end has no data, and names the delta.
    pub(crate) async fn chunk(
        self: Arc<Self>,
        next: &mut u64,
        bytes_max: u64,
    ) -> Result<v1::DownloadChunk, Status> {
        let (offset, size_bytes) = (*next, self.size_bytes);
        let mut data = vec![0; bytes_max.min(size_bytes - offset) as usize];
        let delta_digest = if data.is_empty() { self.digest.to_string() } else { String::new() };
        *next += data.len() as u64;
        let read = aside(move || self.file.read_exact_at(&mut data, offset).map(|()| data)).await?;
        let data = read.map_err(|_| api::status::fault())?.into();
        let chunk = v1::DownloadChunk { offset, data, size_bytes, ..Default::default() };
        Ok(v1::DownloadChunk { is_selection: true, delta_digest, ..chunk })
    }
}

impl Artifacts {
    /// The delta that a host asks for, and the offset at which to begin. `None` if the layer has none, or another one.
    pub(crate) async fn delta(
        &self,
        layer: &Item,
        asked: &v1::DeltaRequest,
    ) -> Result<Option<(Arc<Delta>, u64)>, Status> {
        let invalid = || {
            let message = format!("a delta has up to {} bases, each a digest", delta::BASES_MAX);
            field("delta.bases", &message, "name layers that the host has")
        };
        if asked.bases.len() > delta::BASES_MAX {
            return Err(invalid());
        }
        let (mut bases, mut key) = (Vec::new(), Hasher::new());
        key.update(layer.digest.as_bytes());
        for base in &asked.bases {
            let digest = base.parse().map_err(|_| invalid())?;
            // The size of a delta would tell about the content of another tenant.
            let size = self.owned(&layer.tenant, &digest);
            key.update(&size.map_or([0; 32], |_| *digest.as_bytes()));
            bases.push(size.and_then(|size| Item::copy(&layer.tenant, digest, size)));
        }
        let make = Box::pin(self.clone().make_delta(layer.clone(), bases));
        let made = self.derived((|inner| &inner.deltas.made, key.finish()), make).await?;
        let Made::Delta(delta) = made else { return Ok(None) };
        let (is_asked, end) = (asked.digest == delta.digest.to_string(), delta.size_bytes);
        let offset = if is_asked { asked.offset.min(end) } else { end };
        Ok((is_asked || asked.digest.is_empty()).then_some((delta, offset)))
    }

    async fn make_delta(self, layer: Item, bases: Vec<Option<Item>>) -> Result<Made, Status> {
        let (deltas, folder) = (&self.inner.deltas, self.context().folders.blobs());
        let path = |item: &Item| artifact::blobs_folder(&folder).join(item.digest.to_hex());
        let _place = deltas.waiting.try_acquire().map_err(|_| overloaded())?;
        if bases.iter().all(Option::is_none) {
            return Ok(Made::Whole);
        }
        for base in bases.iter().flatten() {
            if self.ensure(base).await.is_err() {
                return Ok(Made::Failed(Instant::now()));
            }
        }
        let paths: Vec<_> = bases.iter().map(|base| base.as_ref().map(path)).collect();
        let turn = deltas.making.clone().acquire_owned().await;
        let (new, stop, began) = (path(&layer), self.context().stop.clone(), Instant::now());
        let Item { digest, size_bytes, .. } = layer;
        let deadline = began + delta::time_limit(size_bytes);
        let make = move || (Delta::make((&new, &paths), &folder, (&stop, deadline)), turn);
        let (made, _turn) = aside(make).await?;
        Ok(match made {
            Ok(None) => Made::Whole,
            Ok(Some(delta)) => {
                let (bytes, ms) = (delta.size_bytes, began.elapsed().as_millis());
                tracing::info!(layer = %digest, bytes, layer_bytes = size_bytes, ms, "made a delta");
                Made::Delta(Arc::new(delta))
            }
            Err(error) => {
                tracing::warn!(layer = %digest, %error, "could not make a delta");
                let would_recur =
                    matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::InvalidData);
                if would_recur { Made::Whole } else { Made::Failed(Instant::now()) }
            }
        })
    }
}
