//! The clusters that the actor of a tenant still has to look at.
//!
//! A run takes only some of them, so that deadlines and rollouts do not wait behind a change for a whole fleet. They
//! come in turn, and all changes of a waiting cluster are planned together.

use model::Name;
use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Unbounded},
};

#[derive(Default)]
pub(crate) struct Backlog {
    waiting: BTreeSet<Name>,
    /// The cluster that was taken last.
    last: Option<Name>,
}

impl Backlog {
    pub(crate) fn add(&mut self, clusters: impl IntoIterator<Item = Name>) {
        self.waiting.extend(clusters);
    }

    pub(crate) fn remove(&mut self, cluster: &Name) {
        self.waiting.remove(cluster);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes the cluster whose turn it is.
    pub(crate) fn take(&mut self) -> Option<Name> {
        let from = self.last.take().map_or(Unbounded, Excluded);
        let next =
            self.waiting.range((from, Unbounded)).next().or(self.waiting.first()).cloned()?;
        self.waiting.remove(&next);
        self.last = Some(next.clone());
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_keeps_changing_does_not_hold_up_the_others() {
        let name = |text| Name::new(text).unwrap();
        let mut backlog = Backlog::default();
        backlog.add(["a", "b", "c"].map(name));
        let mut take = || {
            backlog.add([name("a")]);
            backlog.take().unwrap()
        };
        assert_eq!([take(), take(), take(), take()], ["a", "b", "c", "a"].map(name));
        assert!(backlog.is_empty() && backlog.take().is_none());
    }
}
