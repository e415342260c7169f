//! The old host's part: it answers with the changes of its volumes.

use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use api::v1;
use bytes::Bytes;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use guard::files::boottime_ms;
use guard::layout::notes_beside;
use model::{Name, VolumeId};
use storage::lock;
use tokio::sync::mpsc;

use super::wire::{Answer, PART_BYTES, Request, WITH_COPIES, read_frame, write_frame};
use super::{DiskMoves, not_connected, releasing, top_of};
use crate::host_files::blocking;
use crate::volumes::copy::Flush;
use crate::volumes::mirror::{Change, Checksum, Fingerprint, Index, Scan, Sink};
use crate::volumes::{inventory, layout, tasks::Received, walk::walk};

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// A disk that takes this long for one step hangs. The answer then falls silent, so that the new host reports it.
const STEP_MS_MAX: u64 = 15 * 60_000;

/// The new host's copy as this host knows it, with the stamps of the files that are the same here.
#[derive(Clone, Default)]
pub(super) struct Sent {
    index: Index,
    /// Set if a complete answer has read the volumes like this.
    fingerprint: Option<Fingerprint>,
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
    to: Mutex<DeflateEncoder<BufWriter<Parts>>>,
    link: mpsc::Sender<Bytes>,
    passed_bytes: AtomicU64,
    stepped_at_ms: AtomicU64,
}

impl Answers {
    fn new(link: mpsc::Sender<Bytes>) -> Self {
        let to = BufWriter::with_capacity(PART_BYTES, Parts(link.clone()));
        let to = Mutex::new(DeflateEncoder::new(to, Compression::fast()));
        Self { to, link, passed_bytes: 0.into(), stepped_at_ms: boottime_ms().into() }
    }

    fn send_now(&self, answer: &Answer) -> io::Result<()> {
        let mut to = lock(&self.to);
        write_frame(&mut *to, answer, &[]).and_then(|()| to.flush())
    }

    /// Sends the progress from another thread, because one call may take minutes: a sync, or the list of a large folder.
    fn with_progress<T>(&self, work: impl FnOnce() -> T) -> T {
        let (working, end) = sync_channel::<()>(0);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while end.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout) {
                    if boottime_ms() < self.stepped_at_ms.load(Relaxed) + STEP_MS_MAX {
                        drop(self.send_now(&Answer::Progress(self.passed_bytes.load(Relaxed))));
                    }
                }
            });
            let _working = working;
            work()
        })
    }

    /// Sends the changes that turn `before` into these folders.
    fn send_changes(&self, before: Index, sources: &Sources) -> io::Result<Sent> {
        let (mut sink, mut bytes) = (self, before.disk_bytes);
        // Only the first answer needs a walk for the size.
        if bytes == 0 {
            for (top, folder) in present(sources) {
                walk(top, folder, &mut |entry| {
                    bytes += entry.disk_bytes();
                    sink.passed(0)
                })?;
            }
        }
        self.send_now(&Answer::Begin(bytes))?;
        let mut scan = Scan::new(before.into_nodes(), &mut sink);
        for (top, folder) in sources {
            let flush = folder.as_deref().map(Flush::of).transpose()?.unwrap_or_default();
            scan.add(top, folder.as_deref(), |found| flush.is_at_rest(found))?;
        }
        Ok(Sent { index: scan.after, fingerprint: Some(scan.fingerprint) })
    }
}

impl Sink for &Answers {
    fn change(&mut self, path: &Path, change: Change, data: &[u8]) -> io::Result<()> {
        write_frame(&mut *lock(&self.to), &Answer::Change(path.into(), change), data)
    }

    fn passed(&mut self, bytes: u64) -> io::Result<()> {
        self.passed_bytes.fetch_add(bytes, Relaxed);
        self.stepped_at_ms.store(boottime_ms(), Relaxed);
        if self.link.is_closed() { Err(ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }
}

/// The sorted names of folders in an index, each with the folder if it has data.
type Sources = Vec<(PathBuf, Option<PathBuf>)>;

fn present(sources: &Sources) -> impl Iterator<Item = (&PathBuf, &PathBuf)> {
    sources.iter().filter_map(|(top, folder)| Some((top, folder.as_ref()?)))
}

#[derive(Default)]
struct Asked {
    /// See [`Request::Folder`].
    folder: Option<PathBuf>,
    known: Sent,
    takes_copies: bool,
}

fn read_request(from: &mut impl Read, last: Sent) -> io::Result<Asked> {
    let (mut asked, mut stamped) = (Asked::default(), last.index.clone().into_nodes().peekable());
    let data = loop {
        match read_frame::<Request>(from)? {
            (Request::Folder(top), _) => asked.folder = Some(top.into()),
            (Request::Node(path, node), _) => {
                let path = PathBuf::from(path);
                while stamped.next_if(|(other, _)| *other < path).is_some() {}
                let same = stamped.next_if(|(other, _)| *other == path).map(|(_, node)| node);
                asked.known.index.push(&path, &node.with_stamp_of(same))?;
            }
            (Request::Same(digest), data) => {
                if last.fingerprint.is_none() || last.index.digest() != digest {
                    return Err(not_connected("the old host has restarted"));
                }
                asked.known = last;
                break data;
            }
            (Request::End, data) => break data,
        }
    };
    Ok(Asked { takes_copies: data == WITH_COPIES, ..asked })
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
            let answers = Answers::new(parts);
            let mut from = DeflateDecoder::new(Received(received, Bytes::new()));
            let last = match releasing(|| own.answer(id, caller.as_ref(), &mut from, &answers)) {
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
        answers: &Answers,
    ) -> io::Result<Checksum> {
        let open = self.open(id)?;
        if open.order.from != self.host.as_str()
            || caller.is_some_and(|name| name.as_str() != open.order.to)
        {
            return Err(io::Error::other("this move does not lead to the caller"));
        }
        let Asked { folder, known, takes_copies } = read_request(from, open.sent)?;
        answers.with_progress(|| {
            if let Some(top) = folder {
                let sources = vec![(top.clone(), Some(self.offered_folder(id, &top)?))];
                let sent = answers.send_changes(known.index, &sources)?;
                // Another update may have begun to change it.
                return self.offered_folder(id, &top).map(|_| sent.index.digest());
            }
            // It has all stamps that still count, so the last index need not stay in memory beside it.
            self.change_open(id, |copy| copy.sent = known.clone());
            let sent = answers.send_changes(known.index, &self.sources(&open.order)?)?;
            let digest = sent.index.digest();
            self.change_open(id, |copy| (copy.entries, copy.sent) = (sent.index.entries, sent));
            if takes_copies {
                let offered = self.open(id)?.offered;
                let mut copies = offered.ok_or_else(|| not_connected("the order is too new"))?;
                copies.folders.retain(|folder| folder.path.is_dir());
                answers.send_now(&Answer::Copies(copies))?;
            }
            Ok(digest)
        })
    }

    fn offered_folder(&self, id: u64, top: &Path) -> io::Result<PathBuf> {
        let mut all = self.open(id)?.offered.unwrap_or_default().folders.into_iter();
        let found = all.find(|folder| top_of(folder) == top && folder.path.is_dir());
        found.map(|folder| folder.path).ok_or_else(|| not_connected("it is gone"))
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
        all.sort();
        Ok(all)
    }

    pub(super) fn compare_with_sent(&self, order: &v1::MoveOrder) -> io::Result<()> {
        for part in self.parts(order)? {
            self.store.check_can_fill(&part.key, true).map_err(io::Error::other)?;
        }
        let (sources, mut now) = (self.sources(order)?, Fingerprint::default());
        present(&sources).try_for_each(|(top, folder)| now.add(top, folder))?;
        if self.open(order.id)?.sent.fingerprint == Some(now) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "something on {} has changed the volumes of the stopped jobs",
            self.host
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_arrives_while_one_call_holds_up_the_work() {
        let (link, parts) = mpsc::channel(4);
        let mut from = DeflateDecoder::new(Received(parts, Bytes::new()));
        let heard = Answers::new(link).with_progress(|| read_frame::<Answer>(&mut from));
        assert!(matches!(heard.unwrap().0, Answer::Progress(0)));
    }
}
