//! The folder `last-seen/`: what hosts told this node, for the time when they cannot be asked.
//!
//! An entry is a message of the API under a tenant's uid, a [`Kind`] and a key. Entries are not replicated, and any of
//! them may be lost, so no decision may depend on one. Changes take effect in memory at once (`index`), and one task
//! writes them to disk (`files`). A fault of the disk costs the entry, and nothing else. The folder shares
//! its disk with the Raft log, so it takes no entries and shrinks when that disk is nearly full.

mod files;
mod index;
#[cfg(test)]
mod tests;

use crate::config::LastSeenConfig;
use api::json::Message;
use bytes::Bytes;
use consensus::Ledger;
use files::{EntryFiles, Folder, Record};
use index::{Address, Change, Index};
use model::{Clock, Name, State, Timestamp, Uid};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use storage::{Disk, lock};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

/// Expired entries and those of deleted tenants are removed at this interval.
const SWEEP: Duration = Duration::from_secs(60);

/// Largest key and value of an entry, together.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// The content of an entry. It is stored: only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// The last lines of a failed job.
    Logs,
    /// The last usage figures of a host.
    Usage,
}

/// The entries of this node. Clones share them.
#[derive(Clone)]
pub struct LastSeen(Arc<Inner>);

struct Inner {
    config: LastSeenConfig,
    clock: Arc<dyn Clock>,
    files: Box<dyn EntryFiles>,
    index: Mutex<Index>,
    /// Notified when the index has changes to write.
    changed: Notify,
    /// Cancelled once the index has the entries of earlier runs. A watch would wake its waiters in random order.
    loaded: CancellationToken,
}

impl LastSeen {
    /// The entries that a node of `cluster` has in `folder`. They are read and written once the node serves sessions.
    pub fn new<D: Disk>(
        disk: D,
        folder: PathBuf,
        cluster: Name,
        config: LastSeenConfig,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self(Arc::new(Inner {
            config,
            clock,
            files: Box::new(Folder { disk, path: folder, cluster }),
            index: Mutex::new(Index::new(config.bytes_max)),
            changed: Notify::new(),
            loaded: CancellationToken::new(),
        }))
    }

    /// Whether these bytes are the file of an entry. For the tests of decoders.
    pub fn accepts_file(bytes: &[u8]) -> bool {
        Record::decode(bytes).is_ok()
    }

    /// Sets an entry without waiting for the disk. It is dropped if it has more than 64 KiB, or the disk is far behind.
    pub fn put<M: Message>(&self, tenant: Uid, kind: Kind, key: &str, value: &M) {
        self.set(Address::new(tenant, kind, key), value, None);
    }

    /// Like [`LastSeen::put`]. The receiver gets a value once the entry is durable, and an error if it could not be written.
    pub fn put_durably<M: Message>(
        &self,
        tenant: Uid,
        kind: Kind,
        key: &str,
        value: &M,
    ) -> oneshot::Receiver<()> {
        let (waiter, durable) = oneshot::channel();
        self.set(Address::new(tenant, kind, key), value, Some(waiter));
        durable
    }

    fn set<M: Message>(&self, address: Address, value: &M, waiter: Option<oneshot::Sender<()>>) {
        let (value, stored_at) = (Bytes::from(value.encode_to_vec()), self.0.clock.now());
        if address.key.len() + value.len() <= ENTRY_BYTES_MAX {
            self.index().put(address, stored_at, value, waiter);
            self.0.changed.notify_one();
        }
    }

    /// Removes an entry, if there is one, without waiting for the disk.
    pub fn remove(&self, tenant: Uid, kind: Kind, key: &str) {
        let address = Address::new(tenant, kind, key);
        let may_exist = !self.0.loaded.is_cancelled();
        let mut index = self.index();
        if may_exist || index.get(&address).is_some() {
            index.remove(&address);
            self.0.changed.notify_one();
        }
    }

    /// Reads an entry; `None` if it is missing, expired or damaged. It waits for the disk, so callers set a deadline.
    pub async fn get<M: Message>(&self, tenant: Uid, kind: Kind, key: &str) -> Option<M> {
        self.loaded().await;
        let address = Address::new(tenant, kind, key);
        let slot = self.index().get(&address).cloned();
        let slot = slot.filter(|slot| slot.stored_at >= self.kept_since())?;
        let value = match slot.unwritten {
            Some(value) => value,
            None => self.0.files.read(&address).await?,
        };
        M::decode(value).ok()
    }

    /// The keys that begin with `prefix`, in order, each with the time of its last `put`. It reads no file, but waits
    /// until the node has read the folder after its start.
    pub async fn list(&self, tenant: Uid, kind: Kind, prefix: &str) -> Vec<(String, Timestamp)> {
        self.loaded().await;
        let (first, since) = (Address::new(tenant, kind, prefix), self.kept_since());
        self.index().list(&first, since)
    }

    /// Reads the folder, then writes changes and removes what is due, until the node stops.
    pub async fn run(self, ledger: consensus::AnyLedger) {
        Box::pin(self.maintain(|| self.sweep(&ledger.read(State::clone)))).await;
    }

    async fn maintain(&self, sweep: impl Fn()) {
        // After a restart of this loop the index is newer than the folder.
        if !self.0.loaded.is_cancelled() {
            self.load().await;
        }
        let (mut sweep_at, mut is_failing) = (Instant::now(), false);
        let mut checks_space = false;
        loop {
            if Instant::now() >= sweep_at {
                sweep();
                sweep_at = Instant::now() + SWEEP;
                checks_space = true;
            }
            let change = self.index().next_change();
            let Some(change) = change else {
                // Only with an empty queue has the disk got back the space of all removed entries.
                if std::mem::take(&mut checks_space) {
                    self.make_room().await;
                    continue;
                }
                tokio::select! {
                    biased;
                    () = self.0.changed.notified() => {}
                    () = sleep_until(sweep_at) => {}
                }
                continue;
            };
            let is_removal = change.slot.is_none();
            let written = self.write(change).await;
            if let Err(fault) = &written
                && !is_failing
            {
                tracing::warn!(%fault, "could not write to the folder last-seen");
            }
            checks_space |= written.is_err();
            // A removal follows each failed write, and also succeeds on a full disk.
            is_failing = written.is_err() || (is_failing && is_removal);
        }
    }

    /// Removes entries if the disk has less than `free_bytes_min`.
    async fn make_room(&self) {
        if self.index().tenants().is_empty() {
            return;
        }
        let LastSeenConfig { free_bytes_min, bytes_max, .. } = self.0.config;
        let missing_bytes = free_bytes_min.saturating_sub(self.0.files.free_bytes().await);
        if missing_bytes > 0 {
            tracing::warn!(missing_bytes, "the disk is nearly full: the folder last-seen shrinks");
            // Somewhat more, so that the next entries fit.
            self.index().shrink_by(missing_bytes.saturating_add(bytes_max / 16));
        }
    }

    async fn load(&self) {
        for name in self.0.files.names().await {
            if let Some(record) = self.0.files.load(&name).await {
                self.index().add_found(record.address, record.stored_at, record.value.len());
            }
        }
        self.0.loaded.cancel();
    }

    async fn write(&self, change: Change) -> Result<(), storage::Fault> {
        let Change { address, slot, waiters } = change;
        match slot {
            None => self.0.files.remove(&address).await?,
            Some(slot) => {
                let value = slot.unwritten.unwrap_or_default().to_vec();
                let record = Record { address, stored_at: slot.stored_at, value };
                let (files, sync) = (&self.0.files, !waiters.is_empty());
                let written = files.write(&record, sync, self.0.config.free_bytes_min).await;
                self.index().finish(&record.address, slot.number, written.is_ok());
                written?;
            }
        }
        for waiter in waiters {
            // An error means that nobody waits any longer.
            let _ = waiter.send(());
        }
        Ok(())
    }

    /// Removes expired entries, and those of deleted tenants.
    fn sweep(&self, state: &State) {
        let (mut index, since) = (self.index(), self.kept_since());
        let tenants = index.tenants();
        if tenants.is_empty() {
            return;
        }
        let existing: BTreeSet<Uid> = state.tenants.iter().map(|(_, row)| row.meta.uid).collect();
        for tenant in tenants {
            // A node that is behind does not know the newest tenants.
            let is_deleted =
                !existing.contains(&tenant) && tenant.revision <= state.globals.revision;
            index.remove_before(tenant, if is_deleted { Timestamp(u64::MAX) } else { since });
        }
    }

    async fn loaded(&self) {
        self.0.loaded.cancelled().await;
    }

    fn kept_since(&self) -> Timestamp {
        Timestamp(self.0.clock.now().0.saturating_sub(self.0.config.keep_ms))
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        lock(&self.0.index)
    }
}
