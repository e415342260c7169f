//! The new host's part: it keeps a copy beside its volumes, checks it, and puts it in place.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::v1::{self, volumes_client::VolumesClient};
use bytes::Bytes;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use guard::files::{read_json, remove_tree, removed, write_json};
use guard::layout::notes_beside;
use model::{DriverKind, Revision};
use storage::lock;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;

use super::wire::{Answer, PART_BYTES, Request, WITH_COPIES, read_frame, write_frame};
use super::{DiskMoves, Part, Staged, not_connected};
use crate::moves::CopiedBytes;
use crate::volumes::exchange::{Exchange, Filling, Purpose};
use crate::volumes::mirror::{Change, Replica};
use crate::volumes::{inventory, layout, sync_above, tasks::Received};

/// The file that says after which stop the copy was checked, and which folders it had.
const CHECKED: &str = "checked.json";
const SILENCE: Duration = Duration::from_secs(60);
/// The slowest link on which a request still arrives in time.
const BYTES_PER_SECOND_MIN: u64 = 4_000;
/// The free space is checked after this many bytes.
const ROOM_EVERY_BYTES: usize = 8 << 20;
/// The room that even a small file takes.
const FILE_BYTES: usize = 4_096;

fn tops(parts: &[Part]) -> Vec<PathBuf> {
    let mut all = Vec::from_iter(parts.iter().flat_map(|part| [part.notes(), part.top.clone()]));
    all.sort();
    all
}

impl DiskMoves {
    /// Makes one request: for the volumes, or `only` for that folder of a copy from before an update.
    pub(super) async fn receive(
        &self,
        order: &v1::MoveOrder,
        only: Option<PathBuf>,
        progress: CopiedBytes,
    ) -> io::Result<()> {
        let top = only.clone();
        let request = self.run(order, move |moves, order| moves.describe_copy(order, top));
        let request = Bytes::from(request.await?);
        let mut patience =
            SILENCE + Duration::from_secs(request.len() as u64 / BYTES_PER_SECOND_MIN);
        let (parts, received) = mpsc::channel(4);
        let pass = async move {
            let silent = |_| Status::deadline_exceeded("no answer");
            let mut answer =
                timeout(patience, Box::pin(self.ask(order, &request))).await.map_err(silent)??;
            while let Some(part) = timeout(patience, answer.try_next()).await.map_err(silent)?? {
                patience = SILENCE;
                if parts.send(part).await.is_err() {
                    break;
                }
            }
            Ok::<_, Status>(())
        };
        let apply = self.run(order, move |own, order| {
            let mut from = DeflateDecoder::new(Received(received, Bytes::new()));
            own.apply(order, only, &mut from, &progress)
        });
        match tokio::join!(pass, apply) {
            (Err(status), Err(error)) if error.kind() == ErrorKind::NotConnected => {
                Err(not_connected(format!("{error}: {}", status.message())))
            }
            (_, applied) => applied,
        }
    }

    /// Asks a peer directly, and any other host through a control node.
    async fn ask(
        &self,
        order: &v1::MoveOrder,
        request: &Bytes,
    ) -> Result<BoxStream<'static, Result<Bytes, Status>>, Status> {
        let (id, tenant) = (order.id, self.tenant.to_string());
        let parts = Vec::from_iter(request.chunks(PART_BYTES).map(|part| request.slice_ref(part)));
        if let Some(mut peer) = self.peers.client_of(&order.from) {
            let parts = stream::iter(parts).map(move |data| api::site::MovePart { id, data });
            return Ok(peer.fetch_move(parts).await?.into_inner().map_ok(|part| part.data).boxed());
        }
        // A connection of its own does not hold up the renewals of the lease.
        let calls =
            self.nodes.own_first().into_iter().find_map(|node| self.nodes.calls(&node).ok());
        let calls = calls.ok_or_else(|| Status::unavailable("no control node is known"))?;
        let parts = stream::iter(parts).map(move |data| v1::MoveRequest {
            tenant: tenant.clone(),
            id,
            data,
        });
        let answer = VolumesClient::new(calls).fetch_move(parts).await?;
        Ok(answer.into_inner().map_ok(|part| part.data).boxed())
    }

    fn describe_copy(&self, order: &v1::MoveOrder, only: Option<PathBuf>) -> io::Result<Vec<u8>> {
        let (open, folder) = (self.open(order.id)?, self.folder_of_copy(order.id));
        let (mut staged, mut to) =
            (lock(&open.staged), DeflateEncoder::new(Vec::new(), Compression::fast()));
        self.store.check_disks()?;
        if !self.store.settle_all() {
            return Err(io::Error::other("an earlier exchange of volumes is incomplete"));
        }
        fs::create_dir_all(self.store.root().join("data"))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        removed(fs::remove_file(folder.join(CHECKED)))?;
        let (replica, tops) = if let Some(top) = only {
            write_frame(&mut to, &Request::Folder(top.clone().into()), &[])?;
            (&mut staged.folder, vec![top])
        } else if let Some(digest) = staged.digest.take() {
            write_frame(&mut to, &Request::Same(digest), WITH_COPIES)?;
            return to.finish();
        } else {
            (&mut staged.volumes, tops(&self.parts(order)?))
        };
        replica.scan(&folder, &tops)?;
        for (path, node) in replica.index.clone().into_nodes() {
            write_frame(&mut to, &Request::Node(path.into(), node), &[])?;
        }
        write_frame(&mut to, &Request::End, WITH_COPIES).and_then(|()| to.finish())
    }

    fn apply(
        &self,
        order: &v1::MoveOrder,
        only: Option<PathBuf>,
        from: &mut impl Read,
        progress: &CopiedBytes,
    ) -> io::Result<()> {
        let (open, folder) = (self.open(order.id)?, self.folder_of_copy(order.id));
        let (mut staged, is_of_volumes) = (lock(&open.staged), only.is_none());
        let (filled, replica, tops) = match only {
            Some(top) => (folder.join(&top), &mut staged.folder, vec![top]),
            None => (folder.clone(), &mut staged.volumes, tops(&self.parts(order)?)),
        };
        let (mut unchecked, mut offered) = (0, None);
        let digest = loop {
            let broken = |_| not_connected(format!("the connection to {} has ended", order.from));
            let (answer, data) = read_frame(from).map_err(broken)?;
            let needed = match answer {
                Answer::Begin(bytes) => {
                    *lock(progress) = (0, bytes);
                    Some(bytes.saturating_sub(replica.index.disk_bytes))
                }
                Answer::Progress(bytes) => {
                    lock(progress).0 = bytes;
                    None
                }
                Answer::Change(path, change)
                    if tops.iter().any(|top| Path::new(&path).starts_with(top)) =>
                {
                    let is_new = matches!(change, Change::Create(_));
                    unchecked += if is_new { FILE_BYTES } else { data.len() };
                    replica.apply(&folder, path.as_ref(), change, &data)?;
                    // The old host's count lags behind while its buffers empty into a slow link.
                    lock(progress).0 += data.len() as u64;
                    (unchecked >= ROOM_EVERY_BYTES).then(|| std::mem::take(&mut unchecked) as u64)
                }
                Answer::Change(..) => return Err(not_connected("the hosts have different orders")),
                Answer::Copies(copies) => {
                    offered = Some(copies);
                    None
                }
                Answer::End(digest) => break digest,
                Answer::Again(why) => return Err(not_connected(why)),
                Answer::Failed(why) => return Err(io::Error::other(why)),
            };
            let total_bytes = lock(progress).1;
            needed.map_or(Ok(()), |bytes| self.check_room(bytes, &filled, total_bytes))?;
        };
        replica.scan(&folder, &tops)?;
        if replica.index.digest() != digest {
            *replica = Replica::default();
            return Err(io::Error::other(format!(
                "the copy on {} differs from the volumes",
                self.host
            )));
        }
        nix::unistd::syncfs(File::open(&folder)?)?;
        if is_of_volumes {
            staged.digest = Some(digest);
            let entries = staged.volumes.index.entries;
            self.change_open(order.id, |open| (open.entries, open.offered) = (entries, offered));
        } else {
            staged.folder = Replica::default();
        }
        Ok(())
    }

    pub(super) fn note_checked(&self, order: &v1::MoveOrder) -> io::Result<()> {
        let (folder, mut present) = (self.folder_of_copy(order.id), Vec::new());
        for top in tops(&self.parts(order)?) {
            present.extend(folder.join(&top).try_exists()?.then_some(top));
        }
        write_json(&folder.join(CHECKED), &(order.stop, present))
    }

    /// A copy that does not fit must not take the room of this host's own jobs.
    fn check_room(&self, bytes: u64, folder: &Path, total_bytes: u64) -> io::Result<()> {
        if bytes <= self.store.spare_bytes()? {
            return Ok(());
        }
        remove_tree(folder)?;
        let (total, spare) = (total_bytes.div_ceil(1 << 20), self.store.spare_bytes()? >> 20);
        let message = format!(
            "the data needs {total} MiB, and the disk of {} can spare {spare} MiB",
            self.host
        );
        Err(io::Error::new(ErrorKind::StorageFull, message))
    }

    pub(super) fn put_in_place(&self, order: &v1::MoveOrder) -> io::Result<()> {
        let (open, folder, store) =
            (self.open(order.id)?, self.folder_of_copy(order.id), &self.store);
        let mut staged = lock(&open.staged);
        *staged = Staged::default();
        let gone = || io::Error::other(format!("the copy on {} is gone", self.host));
        let checked = read_json::<(u64, Vec<PathBuf>)>(&folder.join(CHECKED)).ok();
        let (_, present) = checked.filter(|(stop, _)| *stop == order.stop).ok_or_else(gone)?;
        let mut parts = self.parts(order)?;
        // Files from an earlier stay on this host must not pass for the data of a job that has none.
        parts.retain(|part| {
            present.contains(&part.top) || inventory::has_files(store.root(), &part.key)
        });
        let Some(first) = parts.first() else { return Ok(()) };
        store.settle(&layout::cluster_of(store.root(), &first.key))?;
        let filling = |part: &Part| {
            let driver = match part.driver {
                v1::DriverKind::Unspecified => None,
                v1::DriverKind::Container => Some(DriverKind::Container),
                _ => Some(DriverKind::Exec),
            };
            Filling {
                key: part.key.clone(),
                driver,
                new: present.contains(&part.top).then(|| folder.join(&part.top)),
            }
        };
        // An exchange takes all folders or none.
        if parts.iter().any(|part| folder.join(&part.top).exists() || !present.contains(&part.top))
        {
            let terms = Exchange {
                purpose: Purpose::Move,
                revision: Revision(order.stepped),
                replace: true,
            };
            store
                .exchange(parts.iter().map(filling).collect(), terms, Vec::new())
                .map_err(io::Error::other)?;
        }
        for part in parts.iter().filter(|part| present.contains(&part.top)) {
            let volume =
                layout::folder_of(store.root(), &part.key).filter(|volume| volume.exists());
            let (volume, notes) = (volume.ok_or_else(gone)?, folder.join(part.notes()));
            if notes.exists() {
                fs::rename(notes, notes_beside(&volume))
                    .and_then(|()| sync_above(&volume, store.root()))?;
            }
        }
        Ok(())
    }
}
