//! The clusters that a wave has still to reach.

use crate::Name;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{
    cmp::Ordering,
    collections::BTreeSet,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// Names in order. Each step writes the tenant's row again, and watches keep its earlier versions, so they all share
/// the memory of one list.
#[derive(Clone, Debug)]
pub struct RemainingClusters {
    all: Arc<[Name]>,
    taken: usize,
}

impl RemainingClusters {
    fn names(&self) -> &[Name] {
        &self.all[self.taken..]
    }

    /// Removes and returns the first names, as far as a step has reached.
    pub(crate) fn take_reached(&mut self, is_reached: impl Fn(&Name) -> bool) -> &[Name] {
        let from = self.taken;
        self.taken += self.names().partition_point(is_reached);
        &self.all[from..self.taken]
    }
}

impl From<BTreeSet<Name>> for RemainingClusters {
    fn from(names: BTreeSet<Name>) -> Self {
        Self { all: names.into_iter().collect(), taken: 0 }
    }
}

impl PartialEq for RemainingClusters {
    fn eq(&self, other: &Self) -> bool {
        self.names() == other.names()
    }
}

impl Eq for RemainingClusters {}

impl PartialOrd for RemainingClusters {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RemainingClusters {
    fn cmp(&self, other: &Self) -> Ordering {
        self.names().cmp(other.names())
    }
}

impl Hash for RemainingClusters {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.names().hash(hasher);
    }
}

impl Serialize for RemainingClusters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.names().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RemainingClusters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeSet::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::hash::row_hash;

    #[test]
    fn node_that_loads_the_rest_of_a_list_has_the_same_row_as_one_that_took_the_steps() {
        let [a, b, c] = ["a", "b", "c"].map(|text| Name::new(text).unwrap());
        let mut list = RemainingClusters::from(BTreeSet::from([c.clone(), a.clone(), b.clone()]));
        let before = list.clone();
        assert_eq!(list.take_reached(|name| *name <= b), [a, b.clone()]);
        assert!(list.take_reached(|name| *name <= b).is_empty());
        assert!(Arc::ptr_eq(&list.all, &before.all) && list != before);

        let loaded: RemainingClusters =
            serde_json::from_str(&serde_json::to_string(&list).unwrap()).unwrap();
        assert_eq!(loaded, list);
        assert_eq!(row_hash(&(), &list), row_hash(&(), &loaded));
        assert_eq!(row_hash(&(), &list), row_hash(&(), &BTreeSet::from([c])));
    }
}
