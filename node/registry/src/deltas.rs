//! Deltas for the layers of container images and the files of application images.
//!
//! A node makes each when the first host asks, one at a time. They are files without a name, so they are in no backup and end with the process. Every node makes the same bytes.

use super::{
    Artifacts, Item,
    derived::{Derived, Weighed},
    field,
};
use api::{status::overloaded, v1};
use artifact::{
    Digest, Hasher,
    app_image::files::{FileList, ListedFile, Place, selection},
    delta::{self, Source},
};
use bytes::Bytes;
use consensus::Ledger;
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
/// The newest images of an application among which a program is looked for.
const SEARCHED_MAX: usize = 8;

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
        (layer, bases): (&Source, &[Option<Source>]),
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
    /// The delta that a host asks for, and the offset at which to begin. `None` if there is none, or another one.
    /// `files` has a bit for each file of an application image.
    pub(crate) async fn delta(
        &self,
        (layer, files): (&Item, Option<&Bytes>),
        asked: &v1::DeltaRequest,
    ) -> Result<Option<(Arc<Delta>, u64)>, Status> {
        let invalid = || {
            let message = format!(
                "a delta has up to {} bases, each a digest, and one with a selection",
                delta::BASES_MAX
            );
            field("delta.bases", &message, "name layers that the host has")
        };
        if asked.bases.len() > if files.is_some() { 1 } else { delta::BASES_MAX } {
            return Err(invalid());
        }
        let bases = asked.bases.iter().map(|base| base.parse().map_err(|_| invalid()));
        let bases: Vec<Digest> = bases.collect::<Result<_, _>>()?;
        // The size of a delta would tell about the content of another tenant.
        let mut key = Hasher::new();
        key.update(Digest::of(layer.tenant.as_str().as_bytes()).as_bytes());
        key.update(layer.digest.as_bytes());
        key.update(files.map_or([0; 32], |files| *Digest::of(files).as_bytes()).as_slice());
        for base in &bases {
            key.update(base.as_bytes());
            key.update(&[u8::from(self.owned(&layer.tenant, base).is_some())]);
        }
        let make = Box::pin(self.clone().make_delta((layer.clone(), files.cloned()), bases));
        let made = self.derived((|inner| &inner.deltas.made, key.finish()), make).await?;
        let Made::Delta(delta) = made else { return Ok(None) };
        let (is_asked, end) = (asked.digest == delta.digest.to_string(), delta.size_bytes);
        let offset = if is_asked { asked.offset.min(end) } else { end };
        Ok((is_asked || asked.digest.is_empty()).then_some((delta, offset)))
    }

    fn path_of(&self, item: &Item) -> PathBuf {
        artifact::blobs_folder(&self.context().folders.blobs()).join(item.digest.to_hex())
    }

    /// The chosen files of an application image; `None` if there are none.
    async fn files_of(
        &self,
        image: &Item,
        is_chosen: impl Fn(usize, &ListedFile) -> bool,
    ) -> Result<Option<Source>, Status> {
        self.ensure(image).await?;
        let Some(listed) = self.file_list(image).await? else { return Ok(None) };
        let text = listed.list.clone();
        let list = aside(move || FileList::decode(&text, &Default::default())).await?;
        let all = list.map(|list| list.files).unwrap_or_default().into_iter();
        let chosen = all.zip(listed.places.iter().copied()).enumerate();
        let chosen = chosen.filter(|(number, (file, _))| is_chosen(*number, file));
        let files: Vec<(ListedFile, Place)> = chosen.map(|(_, file)| file).collect();
        Ok((!files.is_empty()).then(|| Source::Files(self.path_of(image), files)))
    }

    /// A file with this content, from the tenant's other images of the same application.
    async fn program(&self, image: &Item, program: Digest) -> Result<Option<Source>, Status> {
        let own = (image.tenant.clone(), model::Digest(*image.digest.as_bytes()));
        let mut others = self.context().ledger.read(|state| {
            let name = state.images.get(&own).map(|row| &row.meta.name);
            let all = state.images.range((own.0.clone(), model::Digest([0; 32]))..);
            let rows = all.take_while(|(at, _)| at.0 == own.0).map(|(_, row)| row);
            let rows = rows.filter(|row| Some(&row.meta.name) == name && row.digest != own.1);
            Vec::from_iter(rows.map(|row| (row.meta.uid, row.digest, row.size_bytes)))
        });
        others.sort_unstable();
        for (_, digest, bytes) in others.into_iter().rev().take(SEARCHED_MAX) {
            let other = Item::copy(&image.tenant, Digest::from_bytes(digest.0), bytes);
            let Some(other) = other else { continue };
            let found = self.files_of(&other, |_, listed| listed.file.digest == program).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// A base as this node has it; `None` unless it belongs to the tenant of `new`.
    async fn base(
        &self,
        new: &Item,
        digest: Digest,
        has_files: bool,
    ) -> Result<Option<Source>, Status> {
        let size = self.owned(&new.tenant, &digest);
        match (size.and_then(|size| Item::copy(&new.tenant, digest, size)), has_files) {
            (Some(image), true) => self.files_of(&image, |_, _| true).await,
            (None, true) => self.program(new, digest).await,
            (Some(layer), false) => {
                self.ensure(&layer).await?;
                Ok(Some(Source::Layer(self.path_of(&layer))))
            }
            (None, false) => Ok(None),
        }
    }

    async fn make_delta(
        self,
        (layer, files): (Item, Option<Bytes>),
        bases: Vec<Digest>,
    ) -> Result<Made, Status> {
        let (deltas, folder) = (&self.inner.deltas, self.context().folders.blobs());
        let _place = deltas.waiting.try_acquire().map_err(|_| overloaded())?;
        let mut paths = Vec::new();
        for base in bases {
            match self.base(&layer, base, files.is_some()).await {
                Ok(source) => paths.push(source),
                Err(busy) if busy.code() == tonic::Code::ResourceExhausted => return Err(busy),
                Err(_) => return Ok(Made::Failed(Instant::now())),
            }
        }
        let new = match files {
            Some(files) => {
                self.files_of(&layer, |number, _| selection::contains(&files, number)).await?
            }
            None => Some(Source::Layer(self.path_of(&layer))),
        };
        let Some(new) = new.filter(|_| paths.iter().any(Option::is_some)) else {
            return Ok(Made::Whole);
        };
        let turn = deltas.making.clone().acquire_owned().await;
        let (stop, began) = (self.context().stop.clone(), Instant::now());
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
