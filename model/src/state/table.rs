//! One table of the state: an ordered map that forks without copying and records written keys.
//!
//! Keys and rows are in `Arc`s and the map is persistent: a fork copies a few pointers, and a write
//! after a fork copies one path. The keys are behind pointers because nodes of the map are half
//! empty when rows come in order, and a job's key is eleven times as long as a pointer. Each write
//! records the key with its old row, once per log entry, and updates the table's hash.

use crate::state::{hash::row_hash, row_count};
use imbl::{OrdMap, ordmap::DiffItem};
use std::{collections::BTreeMap, fmt, hash::Hash, sync::Arc};

/// An ordered, forkable table.
#[derive(Clone)]
pub struct Table<K: Ord + Clone, V: Clone> {
    rows: OrdMap<Arc<K>, Arc<V>>,
    touched: BTreeMap<Arc<K>, Option<Arc<V>>>,
    hash: u128,
}

impl<K: Ord + Clone, V: Clone> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: OrdMap::new(), touched: BTreeMap::new(), hash: 0 }
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.rows.iter()).finish()
    }
}

/// One step of an iterator over shared rows.
fn visit<'a, K, V>((key, row): (&'a Arc<K>, &'a Arc<V>)) -> (&'a K, &'a Arc<V>) {
    row_count::read();
    (key.as_ref(), row)
}

/// One step of an iterator over rows.
fn visit_row<'a, K, V>((key, row): (&'a Arc<K>, &'a Arc<V>)) -> (&'a K, &'a V) {
    row_count::read();
    (key.as_ref(), row.as_ref())
}

impl<K: Ord + Clone + Hash, V: Clone + Hash> Table<K, V> {
    /// The row at `key`.
    pub fn get(&self, key: &K) -> Option<&V> {
        row_count::read();
        self.rows.get(key).map(Arc::as_ref)
    }

    /// The row at `key`, shared.
    pub fn get_arc(&self, key: &K) -> Option<&Arc<V>> {
        row_count::read();
        self.rows.get(key)
    }

    /// The stored key and row, to share their memory.
    pub(crate) fn own(&self, key: &K) -> Option<(&Arc<K>, &Arc<V>)> {
        row_count::read();
        self.rows.get_key_value(key)
    }

    /// All rows in key order, shared.
    pub(crate) fn iter_arc(&self) -> impl Iterator<Item = (&K, &Arc<V>)> {
        self.rows.iter().map(visit)
    }

    /// Whether there is a row at `key`.
    pub fn contains(&self, key: &K) -> bool {
        row_count::read();
        self.rows.contains_key(key)
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// All rows in key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.iter().map(visit_row)
    }

    /// Rows within `range`, in key order.
    pub fn range<R: std::ops::RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.range::<R, K>(range).map(visit_row)
    }

    /// The rows that differ between two forks, as each has them. It skips the parts that they share.
    pub(crate) fn differences<'a>(&'a self, other: &'a Self) -> Vec<(&'a K, &'a V)>
    where
        V: Eq,
    {
        let mut rows = Vec::new();
        for item in self.rows.diff(&other.rows) {
            match item {
                DiffItem::Add(key, row) | DiffItem::Remove(key, row) => rows.push((key, row)),
                DiffItem::Update { old, new } => rows.extend([old, new]),
            }
        }
        rows.into_iter().map(visit_row).collect()
    }

    /// Puts a row, replacing the one before.
    pub fn put(&mut self, key: impl Into<Arc<K>>, row: V) {
        self.put_arc(key, Arc::new(row));
    }

    /// Puts a shared row, replacing the one before.
    pub(crate) fn put_arc(&mut self, key: impl Into<Arc<K>>, row: Arc<V>) {
        row_count::written();
        let key = key.into();
        self.hash = self.hash.wrapping_add(row_hash(key.as_ref(), row.as_ref()));
        // Keep the stored key: other rows share its memory.
        let (key, before) = match self.rows.get_key_value_mut(key.as_ref()) {
            Some((own, held)) => (own.clone(), Some(std::mem::replace(held, row))),
            None => {
                self.rows.insert(key.clone(), row);
                (key, None)
            }
        };
        if let Some(before) = &before {
            self.hash = self.hash.wrapping_sub(row_hash(key.as_ref(), before.as_ref()));
        }
        self.touched.entry(key).or_insert(before);
    }

    /// Adds a loaded row without recording the key; [`Table::add_hash`] adds its hash.
    pub(crate) fn put_unhashed(&mut self, key: Arc<K>, row: Arc<V>) {
        let before = self.rows.insert(key, row);
        debug_assert!(before.is_none(), "a row is read back once");
    }

    /// Adds the hashes of rows from [`Table::put_unhashed`].
    pub(crate) fn add_hash(&mut self, hash: u128) {
        self.hash = self.hash.wrapping_add(hash);
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        row_count::written();
        let (own, before) = self.rows.remove_with_key(key)?;
        self.hash = self.hash.wrapping_sub(row_hash(key, before.as_ref()));
        self.touched.entry(own).or_insert_with(|| Some(before.clone()));
        Some(before)
    }

    /// Takes the keys written since the last call, each with its old row.
    pub fn take_touched(&mut self) -> BTreeMap<Arc<K>, Option<Arc<V>>> {
        std::mem::take(&mut self.touched)
    }

    /// Drops the record of written keys.
    pub(crate) fn forget_touched(&mut self) {
        self.touched.clear();
    }

    /// Sum over all rows of a hash of key and row: equal tables have equal sums, and a write changes
    /// it in constant time.
    pub fn hash(&self) -> u128 {
        self.hash
    }
}
