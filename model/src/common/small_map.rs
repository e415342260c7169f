//! An ordered map that takes only the memory of its entries.
//!
//! A `BTreeMap` reserves room for eleven entries with its first one. A fleet has several maps of one entry for each
//! deployment on each cluster.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, fmt};

/// A map of a few entries. It is encoded and hashed like a `BTreeMap`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SmallMap<K, V>(Box<[(K, V)]>);

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self(Box::default())
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    fn position(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(own, _)| own.cmp(key))
    }

    /// The value at `key`.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.position(key).ok().map(|position| &self.0[position].1)
    }

    /// Whether there is a value at `key`.
    pub fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_ok()
    }

    /// All entries in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    /// The value at `key`, which becomes `value` if there is none.
    pub(crate) fn get_or_insert(&mut self, key: K, value: V) -> &mut V {
        let position = match self.position(&key) {
            Ok(position) => position,
            Err(position) => {
                let mut all = std::mem::take(&mut self.0).into_vec();
                all.reserve_exact(1);
                all.insert(position, (key, value));
                self.0 = all.into_boxed_slice();
                position
            }
        };
        &mut self.0[position].1
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Ok(position) = self.position(key) {
            let mut all = std::mem::take(&mut self.0).into_vec();
            all.remove(position);
            self.0 = all.into_boxed_slice();
        }
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for SmallMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for SmallMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let all = BTreeMap::<K, V>::deserialize(deserializer)?;
        // Collecting would reserve four entries, and giving three back would leave a gap in the heap.
        let mut entries = Vec::with_capacity(all.len());
        entries.extend(all);
        Ok(Self(entries.into_boxed_slice()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Name, state::hash::row_hash};

    #[test]
    fn stored_rows_keep_their_encoding_and_hash() {
        let (mut small, mut tree) = (SmallMap::<Name, u32>::default(), BTreeMap::new());
        for (key, value) in [("web", 3), ("db", 1), ("web", 9), ("a-very-long-name", 2), ("db", 0)]
        {
            let key = Name::new(key).unwrap();
            if value == 0 {
                small.remove(&key);
                tree.remove(&key);
            } else {
                small.get_or_insert(key.clone(), value);
                tree.entry(key.clone()).or_insert(value);
            }
            assert_eq!(small.get(&key), tree.get(&key));
            assert_eq!(row_hash(&0, &small), row_hash(&0, &tree));
            let text = serde_json::to_string(&tree).unwrap();
            assert_eq!(serde_json::to_string(&small).unwrap(), text);
            assert_eq!(serde_json::from_str::<SmallMap<Name, u32>>(&text).unwrap(), small);
        }
    }
}
