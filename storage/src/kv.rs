//! The trait of the store: an ordered map with atomic batches.
//!
//! The content of a [`Kv`] can be rebuilt from snapshot and log. So an implementation may lose
//! unsynced batches, and may fail to open: [`open_or_set_aside`] then moves the damaged store away
//! and starts an empty one, and the caller rebuilds it. [`sled::SledKv`] is the real
//! implementation, [`simulated::SimulatedKv`] the simulated one; `conformance::kv` tests both
//! against this contract.

pub mod simulated;
pub mod sled;

use std::future::Future;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::codec;
use crate::fault::Fault;
use crate::keyspace::KeyPrefix;

/// A key with its value.
pub type Row = (Vec<u8>, Bytes);

/// Called for each key and value; returns whether to continue.
pub type VisitRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Fault> + 'a;

/// An ordered map from bytes to bytes. Clones are handles on the same one.
pub trait Kv: Clone + Send + Sync + 'static {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// The first `rows_max` rows with `from <= key < to`, in order of their keys.
    fn range(&self, from: &[u8], to: &[u8], rows_max: usize) -> Result<Vec<Row>, Fault>;

    /// Calls `show` for every row with `from <= key < to`, in order of their keys, until it returns
    /// `Break`. Copies no row. `show` must not use the store.
    fn visit(&self, from: &[u8], to: &[u8], show: &mut VisitRow<'_>) -> Result<(), Fault>;

    /// The last row with `from <= key < to`.
    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, Fault>;

    /// Applies all of `batch` or nothing. Visible at return; **not** durable. A crash loses the
    /// batches after some point and keeps all before it.
    fn apply(&self, batch: Batch) -> Result<(), Fault>;

    /// Makes all batches durable that were applied before the call.
    fn sync(&self) -> impl Future<Output = Result<(), Fault>> + Send + 'static;

    /// Records durably that the store is damaged: the next [`KvFactory::open`] fails as corrupt, so
    /// that the store is set aside. The store does this itself when its engine finds damage;
    /// callers use it when they read a row that cannot have been written.
    fn mark_corrupt(&self, why: &Fault);
}

/// Changes that apply atomically. Of several changes to one key the last one wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    changes: Vec<(Vec<u8>, Option<Bytes>)>,
}

impl Batch {
    /// No changes.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Gives `key` the value `value`.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.changes.push((key.into(), Some(value.into())));
    }

    /// Removes `key`, which need not exist.
    pub fn remove(&mut self, key: impl Into<Vec<u8>>) {
        self.changes.push((key.into(), None));
    }

    /// Number of changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether it has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The changes in order; `None` removes.
    pub fn into_changes(self) -> Vec<(Vec<u8>, Option<Bytes>)> {
        self.changes
    }
}

/// Opens a [`Kv`] in its directory, or sets aside one that does not open.
pub trait KvFactory: Clone + Send + Sync + 'static {
    /// The store.
    type Kv: Kv;

    /// The directory, for messages.
    fn place(&self) -> PathBuf;

    /// Opens the existing store, or an empty one. If [`Fault::is_corrupt`], a retry cannot help.
    fn open(&self) -> Result<Self::Kv, Fault>;

    /// Moves the existing store away, so that the next [`KvFactory::open`] starts with an empty
    /// one. Returns the new path of the old store.
    fn set_aside(&self) -> Result<String, Fault>;
}

/// The format of an empty store, which every release reads. Releases before 0.15 kept the rows of the
/// state in it.
pub const FORMAT_WITH_STATE: u32 = 1;
/// The format of a store that has the journal, but no valid rows of the state.
pub const FORMAT_JOURNAL_ONLY: u32 = 2;
/// The newest format that can be read. A release that writes a store which the one before cannot
/// read raises it by one.
pub const FORMAT: u32 = FORMAT_JOURNAL_ONLY;
/// The key of a store's format. A store without it has format 1.
const FORMAT_KEY: &[u8] = b"format";

/// The format of the rows in a store.
pub fn format_of<K: Kv>(kv: &K) -> Result<u32, Fault> {
    let found = kv.get(&KeyPrefix::Meta.key(FORMAT_KEY))?;
    found.map_or(Ok(FORMAT_WITH_STATE), |bytes| codec::decode(&bytes))
}

/// A batch that sets the format of a store.
pub fn format_batch(format: u32) -> Result<Batch, Fault> {
    let mut batch = Batch::new();
    batch.put(KeyPrefix::Meta.key(FORMAT_KEY), codec::encode(&format)?);
    Ok(batch)
}

/// Fails for a store of a newer format; writes the first format into a store without one.
pub fn check_format<K: Kv>(kv: &K, place: &Path) -> Result<(), Fault> {
    if kv.get(&KeyPrefix::Meta.key(FORMAT_KEY))?.is_none() {
        return kv.apply(format_batch(FORMAT_WITH_STATE)?);
    }
    match format_of(kv).map_err(|fault| fault.with_path(place))? {
        found if found > FORMAT => Err(Fault::version("store", place, found, FORMAT)),
        _ => Ok(()),
    }
}

/// An opened [`Kv`], and the fault of the store that it replaces, if any.
#[derive(Debug)]
pub struct OpenedKv<K> {
    /// The store.
    pub kv: K,
    /// The fault and the new path of a store that was set aside; the caller must rebuild the
    /// content.
    pub set_aside: Option<(Fault, String)>,
}

/// Opens the store of `home`. A damaged store is set aside and replaced by an empty one. Other
/// faults (a lock, missing permission, a full disk) are returned: moving files would not help.
pub fn open_or_set_aside<H: KvFactory>(home: &H) -> Result<OpenedKv<H::Kv>, Fault> {
    match home.open() {
        Ok(kv) => Ok(OpenedKv { kv, set_aside: None }),
        Err(fault) if fault.is_corrupt() => {
            let moved_to = home.set_aside()?;
            tracing::warn!(%fault, moved_to, "set aside a store that does not open");
            Ok(OpenedKv { kv: home.open()?, set_aside: Some((fault, moved_to)) })
        }
        Err(fault) => Err(fault),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::simulated::{SimulatedKvConfig, SimulatedKvFactory};

    #[test]
    fn a_store_says_its_format_and_a_newer_one_is_refused_by_name() {
        let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
        let place = Path::new("/data/kv");
        assert_eq!(format_of(&kv).unwrap(), 1);
        check_format(&kv, place).unwrap();
        check_format(&kv, place).unwrap();
        assert_eq!(kv.get(b"mformat").unwrap().unwrap(), &[1, 1][..]);
        kv.apply(format_batch(FORMAT_JOURNAL_ONLY).unwrap()).unwrap();
        check_format(&kv, place).unwrap();
        // Earlier releases can decode these bytes, so they name the format.
        assert_eq!(kv.get(b"mformat").unwrap().unwrap(), &[1, 2][..]);
        kv.apply(format_batch(FORMAT + 1).unwrap()).unwrap();
        let fault = check_format(&kv, place).unwrap_err();
        assert!(fault.to_string().starts_with("store in /data/kv has format version 3"), "{fault}");
        assert!(!fault.is_corrupt());
    }
}
