//! Deltas for the layers of container images and the files of application images.
//!
//! A node makes each when the first host asks, one small and one large at a time. They are files without a name, so they
//! are in no backup and end with the process.
//! Nodes make the same bytes in one format, unless they run short of time. A host that finds another delta than it has begun with asks anew.

use super::{
    Artifacts, Item,
    derived::{Derived, Weighed},
    field,
};
use api::{
    status::overloaded,
    v1::{self, NoDelta},
};
use artifact::{
    Digest, Hasher,
    app_image::files::{FileList, ListedFile, Place, selection},
    delta::{self, Format, Source},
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
/// The delta of a packed layer up to this size takes seconds, so it does not wait for a larger one.
const SMALL_BYTES_MAX: u64 = 8 << 20;
/// The newest images of an application among which a program is looked for.
const SEARCHED_MAX: usize = 8;

/// The time until a delta is tried again, as after a full disk.
const FAILURE_STAYS: Duration = Duration::from_secs(60);
/// Format 2 is made only while the machine has this much memory available.
const FREE_MEMORY_BYTES_MIN: u64 = 1 << 30;
/// A delta that has timed out gets up to this many times its usual time.
const TIME_FACTOR_MAX: u32 = 4;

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
    Whole(NoDelta),
    Failed(Instant),
    /// The end of the last attempt, and the number of attempts.
    TimedOut(Instant, u32),
}

/// The delta that a host gets, with the offset at which to begin.
pub(crate) type Found = Result<(Arc<Delta>, u64), NoDelta>;

/// The format and the time limit of an attempt. After a timeout it takes the quicker format, and more time.
fn attempt(reads_second: bool, layer_bytes: u64, timeouts: u32) -> (Format, Duration) {
    let is_second = reads_second && timeouts == 0;
    let format = if is_second { Format::Second } else { Format::First };
    (format, delta::time_limit(layer_bytes) * timeouts.saturating_add(1).min(TIME_FACTOR_MAX))
}

/// The memory that the machine and the control group of this process leave.
fn free_memory_bytes() -> u64 {
    let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| -> Option<u64> {
        text.lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let machine = field(&read("/proc/meminfo".to_owned()), "MemAvailable:").unwrap_or(0) << 10;
    let groups = read("/proc/self/cgroup".to_owned());
    let own = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default();
    let of_group = |file, name| field(&read(format!("/sys/fs/cgroup{own}/memory.{file}")), name);
    let (limit, used) = (of_group("max", ""), of_group("stat", "anon ").unwrap_or(0));
    machine.min(limit.unwrap_or(u64::MAX).saturating_sub(used))
}

impl Weighed for Made {
    const TOTAL_BYTES_MAX: u64 = 2 << 30;

    /// The least sizes bound the number of open files, and of entries.
    fn bytes(&self) -> u64 {
        if let Self::Delta(delta) = self { delta.size_bytes.max(8 << 20) } else { 256 << 10 }
    }

    fn is_stale(&self) -> bool {
        match self {
            Self::Delta(_) | Self::Whole(_) => false,
            Self::Failed(at) => at.elapsed() > FAILURE_STAYS,
            // A hopeless one must leave the other deltas their turn.
            Self::TimedOut(at, attempts) => {
                at.elapsed() > FAILURE_STAYS * (1 << attempts.saturating_sub(1).min(8))
            }
        }
    }
}

/// The deltas of one node.
pub(crate) struct Deltas {
    made: Derived<Made>,
    waiting: Semaphore,
    /// The turns of small and of large layers.
    making: [Arc<Semaphore>; 2],
}

impl Default for Deltas {
    fn default() -> Self {
        let making = std::array::from_fn(|_| Arc::new(Semaphore::new(1)));
        Self { made: Derived::default(), waiting: Semaphore::new(WAITING_MAX), making }
    }
}

impl Delta {
    fn make(
        (layer, bases): (&Source, &[Option<Source>]),
        (folder, format): (&Path, Format),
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
        // A larger delta is better than none, so a slow node does the rest in the quick way.
        let hurry_at = deadline - deadline.saturating_duration_since(Instant::now()) / 3;
        let has_time = || Instant::now() < hurry_at;
        if !delta::make((layer, bases), (format, &has_time), &spool, &file, &check)? {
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
    /// The delta that a host asks for. `files` has a bit for each file of an application image.
    pub(crate) async fn delta(
        &self,
        (layer, files): (&Item, Option<&Bytes>),
        asked: &v1::DeltaRequest,
    ) -> Result<Found, Status> {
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
        let reads_second = asked.formats.contains(&Format::Second.number());
        key.update(&[u8::from(reads_second)]);
        let key = key.finish();
        let timeouts = match self.inner.deltas.made.last(&key) {
            Some(Made::TimedOut(_, attempts)) => attempts,
            _ => 0,
        };
        let (all, wanted) = (self.clone(), (layer.clone(), files.cloned()));
        let make = Box::pin(all.make_delta(wanted, bases, reads_second, timeouts));
        Ok(match self.derived((|inner| &inner.deltas.made, key), make).await? {
            Made::Delta(delta) if asked.digest == delta.digest.to_string() => {
                Ok((delta.clone(), asked.offset.min(delta.size_bytes)))
            }
            Made::Delta(delta) if asked.digest.is_empty() => Ok((delta.clone(), delta.size_bytes)),
            Made::Whole(why) => Err(why),
            Made::Delta(_) | Made::Failed(_) => Err(NoDelta::Failed),
            Made::TimedOut(..) => Err(NoDelta::TimedOut),
        })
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
        reads_second: bool,
        timeouts: u32,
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
            return Ok(Made::Whole(NoDelta::NoBase));
        };
        let turn = deltas.making[usize::from(layer.size_bytes > SMALL_BYTES_MAX)]
            .clone()
            .acquire_owned()
            .await;
        let (stop, began) = (self.context().stop.clone(), Instant::now());
        let Item { digest, size_bytes, .. } = layer;
        let reads_second = reads_second && free_memory_bytes() >= FREE_MEMORY_BYTES_MIN;
        let (format, limit) = attempt(reads_second, size_bytes, timeouts);
        let make =
            move || (Delta::make((&new, &paths), (&folder, format), (&stop, began + limit)), turn);
        let (made, _turn) = aside(make).await?;
        Ok(match made {
            Ok(None) => Made::Whole(NoDelta::Different),
            Ok(Some(delta)) => {
                let (bytes, ms) = (delta.size_bytes, began.elapsed().as_millis());
                tracing::info!(layer = %digest, bytes, layer_bytes = size_bytes, ms, "made a delta");
                Made::Delta(Arc::new(delta))
            }
            Err(error) => {
                tracing::warn!(layer = %digest, %error, "could not make a delta");
                match error.kind() {
                    ErrorKind::TimedOut => Made::TimedOut(Instant::now(), timeouts + 1),
                    ErrorKind::InvalidData => Made::Whole(NoDelta::Different),
                    _ => Made::Failed(Instant::now()),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delta_that_has_timed_out_is_tried_again_with_more_time() {
        let [first, third] = [1, 3].map(|attempts| Made::TimedOut(Instant::now(), attempts));
        assert!(!first.is_stale());
        tokio::time::advance(FAILURE_STAYS * 2).await;
        assert_eq!([first.is_stale(), third.is_stale()], [true, false]);
        let usual = delta::time_limit(1 << 30);
        assert_eq!(attempt(true, 1 << 30, 0), (Format::Second, usual));
        assert_eq!(attempt(true, 1 << 30, 1), (Format::First, usual * 2));
        assert_eq!(attempt(false, 1 << 30, 0), (Format::First, usual));
    }
}
