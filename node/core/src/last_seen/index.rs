//! The entries of `last-seen/` in memory: their sizes and ages, and the changes that the disk does not have yet.

use super::Kind;
use bytes::Bytes;
use model::{Timestamp, Uid};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque, btree_map::Entry};
use tokio::sync::oneshot;

/// Files take whole blocks of this size, so the limit of bytes also bounds the number of entries.
const BLOCK_BYTES: u64 = 4 << 10;
/// Allowance for the rest of a file, and for the memory of a queued change.
const OVERHEAD_BYTES: usize = 256;
/// Memory for changes that wait for the disk. The figures of 10,000 hosts that are lost at once fit.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

/// Identifies an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) tenant: Uid,
    pub(super) kind: Kind,
    pub(super) key: String,
}

impl Address {
    pub(super) fn new(tenant: Uid, kind: Kind, key: &str) -> Self {
        Self { tenant, kind, key: key.to_owned() }
    }
}

/// An entry.
#[derive(Clone)]
pub(super) struct Slot {
    pub(super) stored_at: Timestamp,
    /// Tells it from other values under the same address.
    pub(super) number: u64,
    /// Its value, until the disk has it.
    pub(super) unwritten: Option<Bytes>,
    disk_bytes: u64,
}

/// Work for the disk.
pub(super) struct Change {
    pub(super) address: Address,
    /// `None` for a removal.
    pub(super) slot: Option<Slot>,
    /// Those who wait until the change is durable.
    pub(super) waiters: Vec<oneshot::Sender<()>>,
}

/// The entries of one tenant.
#[derive(Default)]
struct Share {
    disk_bytes: u64,
    by_age: BTreeMap<(Timestamp, u64), Address>,
}

/// All entries.
#[derive(Default)]
pub(super) struct Index {
    slots: BTreeMap<Address, Slot>,
    shares: BTreeMap<Uid, Share>,
    disk_bytes: u64,
    disk_bytes_max: u64,
    unwritten_bytes: usize,
    last_number: u64,
    /// Addresses whose files are outdated, the oldest change first.
    queue: VecDeque<Address>,
    /// The same addresses, with those who wait for them.
    queued: BTreeMap<Address, Vec<oneshot::Sender<()>>>,
}

impl Index {
    pub(super) fn new(disk_bytes_max: u64) -> Self {
        Self { disk_bytes_max, ..Self::default() }
    }

    pub(super) fn get(&self, address: &Address) -> Option<&Slot> {
        self.slots.get(address)
    }

    /// The entries from `since` on whose keys begin with that of `first`.
    pub(super) fn list(&self, first: &Address, since: Timestamp) -> Vec<(String, Timestamp)> {
        let matching = self.slots.range(first.clone()..).take_while(|(at, _)| {
            (at.tenant, at.kind) == (first.tenant, first.kind) && at.key.starts_with(&first.key)
        });
        let kept = matching.filter(|(_, slot)| slot.stored_at >= since);
        kept.map(|(at, slot)| (at.key.clone(), slot.stored_at)).collect()
    }

    /// The tenants that have entries.
    pub(super) fn tenants(&self) -> Vec<Uid> {
        self.shares.keys().copied().collect()
    }

    /// Sets an entry, unless too much waits for the disk.
    pub(super) fn put(
        &mut self,
        address: Address,
        stored_at: Timestamp,
        value: Bytes,
        waiter: Option<oneshot::Sender<()>>,
    ) {
        let waiting_bytes = self.unwritten_bytes + self.queue.len() * OVERHEAD_BYTES;
        if waiting_bytes + value.len() > UNWRITTEN_BYTES_MAX {
            return;
        }
        self.take(&address);
        // Evictions are queued first, so that the disk has room for the new file.
        self.insert(address.clone(), stored_at, value.len(), Some(value));
        let waiters = self.enqueue(address);
        waiters.retain(|waiter| !waiter.is_closed());
        waiters.extend(waiter);
    }

    /// Adds an entry of an earlier run, unless this run has changed it.
    pub(super) fn add_found(&mut self, address: Address, stored_at: Timestamp, bytes: usize) {
        if !self.queued.contains_key(&address) {
            self.insert(address, stored_at, bytes, None);
        }
    }

    pub(super) fn remove(&mut self, address: &Address) {
        self.take(address);
        self.enqueue(address.clone());
    }

    /// Removes a tenant's entries that were stored before `time`.
    pub(super) fn remove_before(&mut self, tenant: Uid, time: Timestamp) {
        let all = self.shares.get(&tenant).into_iter().flat_map(|share| &share.by_age);
        let old = all.take_while(|((stored_at, _), _)| *stored_at < time);
        let old: Vec<Address> = old.map(|(_, address)| address.clone()).collect();
        for address in &old {
            self.remove(address);
        }
    }

    /// Removes entries that have `bytes` together, or all.
    pub(super) fn shrink_by(&mut self, bytes: u64) {
        self.evict_to(self.disk_bytes.saturating_sub(bytes));
    }

    /// Takes the oldest change from the queue.
    pub(super) fn next_change(&mut self) -> Option<Change> {
        let address = self.queue.pop_front()?;
        let waiters = self.queued.remove(&address).unwrap_or_default();
        Some(Change { slot: self.slots.get(&address).cloned(), address, waiters })
    }

    /// Notes the end of a write. An entry that the disk did not take is dropped.
    pub(super) fn finish(&mut self, address: &Address, number: u64, is_written: bool) {
        let Some(slot) = self.slots.get_mut(address).filter(|slot| slot.number == number) else {
            return;
        };
        self.unwritten_bytes -= slot.unwritten.take().map_or(0, |value| value.len());
        if !is_written {
            self.remove(address);
        }
    }

    fn enqueue(&mut self, address: Address) -> &mut Vec<oneshot::Sender<()>> {
        match self.queued.entry(address) {
            Entry::Occupied(queued) => queued.into_mut(),
            Entry::Vacant(new) => {
                self.queue.push_back(new.key().clone());
                new.insert(Vec::new())
            }
        }
    }

    /// Adds an entry under a free address, and evicts until all fit.
    fn insert(
        &mut self,
        address: Address,
        stored_at: Timestamp,
        value_bytes: usize,
        unwritten: Option<Bytes>,
    ) {
        let file_bytes = (address.key.len() + value_bytes + OVERHEAD_BYTES) as u64;
        let disk_bytes = file_bytes.next_multiple_of(BLOCK_BYTES);
        self.last_number += 1;
        self.disk_bytes += disk_bytes;
        self.unwritten_bytes += unwritten.as_ref().map_or(0, Bytes::len);
        let (number, share) = (self.last_number, self.shares.entry(address.tenant).or_default());
        share.disk_bytes += disk_bytes;
        share.by_age.insert((stored_at, number), address.clone());
        self.slots.insert(address, Slot { stored_at, number, unwritten, disk_bytes });
        self.evict_to(self.disk_bytes_max);
    }

    /// Removes the oldest entries of the largest tenants until the rest has at most `bytes`.
    fn evict_to(&mut self, bytes: u64) {
        while self.disk_bytes > bytes {
            let largest = self.shares.values().max_by_key(|share| share.disk_bytes);
            let oldest = largest.and_then(|share| share.by_age.values().next().cloned());
            let Some(oldest) = oldest else { break };
            self.remove(&oldest);
        }
    }

    /// Removes an entry from memory.
    fn take(&mut self, address: &Address) {
        let Some(slot) = self.slots.remove(address) else { return };
        self.disk_bytes -= slot.disk_bytes;
        self.unwritten_bytes -= slot.unwritten.as_ref().map_or(0, Bytes::len);
        if let Entry::Occupied(mut share) = self.shares.entry(address.tenant) {
            share.get_mut().disk_bytes -= slot.disk_bytes;
            share.get_mut().by_age.remove(&(slot.stored_at, slot.number));
            if share.get().by_age.is_empty() {
                share.remove();
            }
        }
    }
}
