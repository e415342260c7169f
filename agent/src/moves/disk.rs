//! The moves of the volumes in an agent's folder. The new host asks (`receive`), and the old one answers (`send`), in the
//! frames of `wire`. Peers and control nodes pass on only bytes. `copies` fetches the copies from before updates in the same way.

mod copies;
mod receive;
mod send;
mod wire;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use api::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use guard::files::remove_tree;
use model::{Name, VolumeKey};
use storage::lock;

use super::{CopiedBytes, CopyFolder, MoveError, MoveWork, MovedCopies, VolumeMover};
use crate::control::nodes::ControlNodePool;
use crate::host_files::blocking;
use crate::peers::Peers;
use crate::volumes::mirror::{Checksum, Replica};
use crate::volumes::{VolumeStore, layout};

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct DiskMoves {
    store: Arc<VolumeStore>,
    tenant: Name,
    host: Name,
    nodes: Arc<ControlNodePool>,
    peers: Peers,
    open: Arc<Mutex<BTreeMap<u64, OpenCopy>>>,
}

/// The knowledge about an ordered move that saves work.
#[derive(Clone, Default)]
struct OpenCopy {
    order: v1::MoveOrder,
    sent: send::Sent,
    /// See [`VolumeMover::entries`].
    entries: u64,
    /// The old host's copies from before updates, once they are known.
    offered: Option<MovedCopies>,
    /// Locked during all work on the copy, which can outlast its caller.
    staged: Arc<Mutex<Staged>>,
}

/// The copy on the new host.
#[derive(Default)]
struct Staged {
    volumes: Replica,
    /// Set while the old host should have the same index of the volumes.
    digest: Option<Checksum>,
    /// The folder of a copy from before an update that is on its way.
    folder: Replica,
}

fn short_name(text: &str) -> PathBuf {
    artifact::Digest::of(text.as_bytes()).to_hex()[..16].into()
}

/// Its name in an index, and below the folder of the move.
fn top_of(folder: &CopyFolder) -> PathBuf {
    short_name(&format!("{} {}", folder.copy, folder.volume))
}

/// A volume of a move.
struct Part {
    key: VolumeKey,
    driver: v1::DriverKind,
    /// Its name in an index, and below the folder of the copy.
    top: PathBuf,
}

impl Part {
    /// The name for the record of its shipped files, without which the next start may take shipped files for the job's changes.
    fn notes(&self) -> PathBuf {
        guard::layout::notes_beside(&self.top)
    }
}

impl From<io::Error> for MoveError {
    fn from(error: io::Error) -> Self {
        Self { message: error.to_string(), is_of_link: error.kind() == io::ErrorKind::NotConnected }
    }
}

/// Each request may get another thread, and each thread would keep the memory of an index.
fn releasing<T>(work: impl FnOnce() -> T) -> T {
    let result = work();
    storage::release_free_memory();
    result
}

fn not_connected(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, message.into())
}

impl DiskMoves {
    /// The moves of a host, which from now on answers its peers too.
    pub(crate) fn serve(
        store: Arc<VolumeStore>,
        (tenant, host): (Name, Name),
        nodes: Arc<ControlNodePool>,
        peers: Peers,
    ) -> Self {
        let moves = Self { store, tenant, host, nodes, peers, open: Arc::default() };
        let own = moves.clone();
        moves.peers.serve_moves(Arc::new(move |id, caller| own.send(id, Some(caller))));
        moves
    }

    fn parts(&self, order: &v1::MoveOrder) -> io::Result<Vec<Part>> {
        let part = |volume: &v1::MovedVolume| {
            let key = VolumeKey::parse(&self.tenant, &volume.name, &self.host);
            let key =
                key.ok_or_else(|| io::Error::other(format!("{} is no volume", volume.name)))?;
            Ok(Part { key, driver: volume.driver(), top: short_name(&volume.name) })
        };
        order.volumes.iter().map(part).collect()
    }

    fn open(&self, id: u64) -> io::Result<OpenCopy> {
        let open = lock(&self.open).get(&id).cloned();
        open.ok_or_else(|| not_connected(format!("{} has no order for this move yet", self.host)))
    }

    fn change_open(&self, id: u64, change: impl FnOnce(&mut OpenCopy)) {
        if let Some(open) = lock(&self.open).get_mut(&id) {
            change(open);
        }
    }

    fn folder_of_copy(&self, id: u64) -> PathBuf {
        layout::incoming(self.store.root()).join(id.to_string())
    }

    /// Runs work on another thread.
    async fn run<T: Send + 'static>(
        &self,
        order: &v1::MoveOrder,
        work: impl FnOnce(&Self, &v1::MoveOrder) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (own, order) = (self.clone(), order.clone());
        blocking(move || releasing(|| work(&own, &order))).await
    }

    fn remove_other_copies(&self, ended: &BTreeMap<u64, OpenCopy>) -> io::Result<()> {
        let _idle = Vec::from_iter(ended.values().map(|own| lock(&own.staged)));
        let Ok(all) = fs::read_dir(layout::incoming(self.store.root())) else { return Ok(()) };
        for entry in all {
            let entry = entry?;
            let id = entry.file_name().to_str().and_then(|name| name.parse().ok());
            // An interrupted exchange may still need it.
            if id.is_none_or(|id| self.open(id).is_err()) && self.store.settle_all() {
                remove_tree(&entry.path())?;
            }
        }
        Ok(())
    }
}

impl VolumeMover for DiskMoves {
    fn follow(&self, orders: &[v1::MoveOrder]) -> BoxFuture<'static, ()> {
        let mut open = lock(&self.open);
        let mut ended = std::mem::take(&mut *open);
        for order in orders.iter().cloned() {
            let known = ended.remove(&order.id).unwrap_or_default();
            open.insert(order.id, OpenCopy { order, ..known });
        }
        let own = self.clone();
        Box::pin(async move {
            if let Err(error) =
                blocking(|| releasing(move || own.remove_other_copies(&ended))).await
            {
                tracing::warn!(%error, "could not remove the copy of a move");
            }
        })
    }

    fn copy<'a>(&'a self, order: &'a v1::MoveOrder, progress: CopiedBytes) -> MoveWork<'a> {
        Box::pin(async move {
            self.receive(order, None, progress.clone()).await?;
            self.receive_copies(order, &progress).await?;
            if order.step() == v1::MoveStep::Finish {
                self.run(order, Self::note_copies).await?;
                self.run(order, Self::note_checked).await?;
            }
            Ok(())
        })
    }

    fn entries(&self, id: u64) -> u64 {
        lock(&self.open).get(&id).map_or(0, |open| open.entries)
    }

    fn offer(&self, id: u64, copies: MovedCopies) {
        self.change_open(id, |open| open.offered = Some(copies));
    }

    fn arrived<'a>(&'a self, order: &'a v1::MoveOrder) -> BoxFuture<'a, Option<MovedCopies>> {
        self.run(order, Self::checked_copies).map(Result::ok).boxed()
    }

    fn check_unchanged<'a>(&'a self, order: &'a v1::MoveOrder) -> MoveWork<'a> {
        self.run(order, Self::compare_with_sent).map(|result| Ok(result?)).boxed()
    }

    fn place<'a>(&'a self, order: &'a v1::MoveOrder) -> MoveWork<'a> {
        self.run(order, Self::put_in_place).map(|result| Ok(result?)).boxed()
    }
}
