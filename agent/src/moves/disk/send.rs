//! The old host's part: it answers with the changes of its volumes.

use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::v1;
use bytes::Bytes;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use guard::files::boottime_ms;
use guard::layout::notes_beside;
use model::{Name, VolumeId};
use storage::lock;
use tokio::sync::mpsc;

use super::wire::{Answer, PART_BYTES, Request, read_frame, write_frame};
use super::{DiskMoves, not_connected};
use crate::host_files::blocking;
use crate::volumes::copy::Flush;
use crate::volumes::mirror::{Change, Checksum, Index, Scan, Sink, fingerprint};
use crate::volumes::{archive, inventory, layout, tasks::Received};

const PROGRESS_EVERY_MS: u64 = 1_000;

/// The volumes as the last complete answer has read them.
pub(super) struct Sent {
    index: Index,
    digest: Checksum,
    /// Taken before they were read.
    fingerprints: Vec<u64>,
}

struct Parts(mpsc::Sender<Bytes>);

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(PART_BYTES)];
        self.0.blocking_send(Bytes::copy_from_slice(part)).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Answers {
    to: DeflateEncoder<BufWriter<Parts>>,
    passed_bytes: u64,
    told_at_ms: u64,
}

impl Answers {
    fn send_now(&mut self, answer: &Answer) -> io::Result<()> {
        self.told_at_ms = boottime_ms();
        write_frame(&mut self.to, answer, &[]).and_then(|()| self.to.flush())
    }
}

impl Sink for Answers {
    fn change(&mut self, path: &Path, change: Change, data: &[u8]) -> io::Result<()> {
        write_frame(&mut self.to, &Answer::Change(path.into(), change), data)
    }

    fn passed(&mut self, bytes: u64) -> io::Result<()> {
        self.passed_bytes += bytes;
        if boottime_ms() < self.told_at_ms + PROGRESS_EVERY_MS {
            return Ok(());
        }
        self.send_now(&Answer::Progress(self.passed_bytes))
    }
}

/// The names of folders in an index, each with the folder if it has data.
type Sources = Vec<(PathBuf, Option<PathBuf>)>;

fn fingerprints(sources: &Sources) -> io::Result<Vec<u64>> {
    let of = |(top, folder): &(PathBuf, Option<PathBuf>)| {
        folder.as_ref().map_or(Ok(0), |folder| fingerprint(top, folder))
    };
    sources.iter().map(of).collect()
}

fn read_index(from: &mut impl Read, last: Option<&Sent>) -> io::Result<Index> {
    let mut index = Index::default();
    loop {
        match read_frame(from)?.0 {
            Request::Node(path, node) => drop(index.0.insert(path.into(), node)),
            Request::Same(digest) => {
                let same = last.filter(|last| last.digest == digest).map(|last| last.index.clone());
                return same.ok_or_else(|| not_connected("the old host has restarted"));
            }
            Request::End => {
                last.inspect(|last| index.take_stamps(&last.index));
                return Ok(index);
            }
        }
    }
}

impl DiskMoves {
    /// Answers one request of a move's new host. Without a `caller`, a control node has checked that. Returns the way in for
    /// the request, and the answer.
    pub(crate) fn send(
        &self,
        id: u64,
        caller: Option<Name>,
    ) -> (mpsc::Sender<Bytes>, mpsc::Receiver<Bytes>) {
        let ((request, received), (parts, answer)) = (mpsc::channel(2), mpsc::channel(4));
        let own = self.clone();
        tokio::spawn(blocking(move || {
            let to = DeflateEncoder::new(
                BufWriter::with_capacity(PART_BYTES, Parts(parts)),
                Compression::fast(),
            );
            let mut answers = Answers { to, passed_bytes: 0, told_at_ms: 0 };
            let mut from = DeflateDecoder::new(Received(received, Bytes::new()));
            let last = match own.answer(id, caller.as_ref(), &mut from, &mut answers) {
                Ok(digest) => Answer::End(digest),
                Err(error) if error.kind() == ErrorKind::NotConnected => {
                    Answer::Again(error.to_string())
                }
                Err(error) => {
                    Answer::Failed(format!("{} cannot send its volumes: {error}", own.host))
                }
            };
            answers.send_now(&last)
        }));
        (request, answer)
    }

    fn answer(
        &self,
        id: u64,
        caller: Option<&Name>,
        from: &mut impl Read,
        answers: &mut Answers,
    ) -> io::Result<Checksum> {
        let open = self.open(id)?;
        if open.order.from != self.host.as_str()
            || caller.is_some_and(|name| name.as_str() != open.order.to)
        {
            return Err(io::Error::other("this move does not lead to the caller"));
        }
        let (before, sources) =
            (read_index(from, open.sent.as_deref())?, self.sources(&open.order)?);
        let folders = sources.iter().filter_map(|(_, folder)| folder.as_deref());
        answers
            .send_now(&Answer::Begin(folders.map(archive::disk_usage).sum::<io::Result<u64>>()?))?;
        let (fingerprints, mut scan) = (fingerprints(&sources)?, Scan::new(&before, answers));
        for (top, folder) in &sources {
            let flush = folder.as_deref().map(Flush::of).transpose()?.unwrap_or_default();
            scan.add(top, folder.as_deref(), |found| flush.is_at_rest(found))?;
        }
        let (digest, index) = (scan.after.digest()?, scan.after);
        if let Some(open) = lock(&self.open).get_mut(&id) {
            open.sent = Some(Arc::new(Sent { index, digest, fingerprints }));
        }
        Ok(digest)
    }

    /// Fails for a volume that has vanished, so that its job does not start empty elsewhere.
    fn sources(&self, order: &v1::MoveOrder) -> io::Result<Sources> {
        let (store, mut all) = (&self.store, Sources::new());
        for part in self.parts(order)? {
            let key = &part.key;
            store.check_disk_of(key)?;
            store.settle(&layout::cluster_of(store.root(), key))?;
            let folder = layout::folder_of(store.root(), key).unwrap_or_default();
            let found = folder.symlink_metadata().map(|found| found.is_dir());
            let has_data = match found {
                Ok(true) => !key.id.is_data_folder() || inventory::has_files(store.root(), key),
                Err(error) if error.kind() == ErrorKind::NotFound && !store.has_had(key)? => false,
                _ => {
                    return Err(io::Error::other(format!("volume {key} is missing, or no folder")));
                }
            };
            let notes = Some(notes_beside(&folder))
                .filter(|notes| has_data && matches!(key.id, VolumeId::Named(_)) && notes.is_dir());
            all.extend([(part.notes(), notes), (part.top, has_data.then_some(folder))]);
        }
        Ok(all)
    }

    pub(super) fn compare_with_sent(&self, order: &v1::MoveOrder) -> io::Result<()> {
        for part in self.parts(order)? {
            self.store.check_can_fill(&part.key, true).map_err(io::Error::other)?;
        }
        let (sent, now) = (self.open(order.id)?.sent, fingerprints(&self.sources(order)?)?);
        if sent.is_some_and(|sent| sent.fingerprints == now) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "something on {} has changed the volumes of the stopped jobs",
            self.host
        )))
    }
}
