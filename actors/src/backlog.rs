//! The clusters that the actor of a tenant still has to look at.
//!
//! A run takes only some of them, so that deadlines and rollouts do not wait behind a change for a whole fleet. They
//! come in turn, and all changes of a waiting cluster are planned together.

use model::Name;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

#[derive(Default)]
pub(crate) struct Backlog {
    /// Each cluster with its changed deployments; `None` for all.
    waiting: BTreeMap<Name, Option<BTreeSet<Name>>>,
    /// The cluster that was taken last.
    last: Option<Name>,
}

impl Backlog {
    pub(crate) fn add(&mut self, clusters: impl IntoIterator<Item = Name>) {
        self.waiting.extend(clusters.into_iter().map(|cluster| (cluster, None)));
    }

    /// Adds a cluster on which only one deployment has changed.
    pub(crate) fn add_deployment(&mut self, cluster: &Name, deployment: &Name) {
        let only = self.waiting.entry(cluster.clone()).or_insert(Some(BTreeSet::new()));
        if let Some(only) = only {
            only.insert(deployment.clone());
        }
    }

    pub(crate) fn remove(&mut self, cluster: &Name) {
        self.waiting.remove(cluster);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes the cluster whose turn it is, with its changed deployments.
    pub(crate) fn take(&mut self) -> Option<(Name, Option<BTreeSet<Name>>)> {
        let from = self.last.take().map_or(Unbounded, Excluded);
        let later = self.waiting.range((from, Unbounded)).next();
        let next = later.or(self.waiting.first_key_value())?.0.clone();
        self.waiting.remove_entry(&*self.last.insert(next))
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
            backlog.take().unwrap().0
        };
        assert_eq!([take(), take(), take(), take()], ["a", "b", "c", "a"].map(name));
        assert!(backlog.is_empty() && backlog.take().is_none());
    }

    #[test]
    fn a_change_of_the_whole_cluster_includes_those_of_its_deployments() {
        let [a, b, c, shop, till] =
            ["a", "b", "c", "shop", "till"].map(|text| Name::new(text).unwrap());
        let mut backlog = Backlog::default();
        backlog.add([a.clone()]);
        for cluster in [&a, &b, &c] {
            backlog.add_deployment(cluster, &shop);
        }
        backlog.add([b.clone()]);
        backlog.add_deployment(&c, &till);
        let taken = Vec::from_iter(std::iter::from_fn(|| backlog.take()));
        assert_eq!(taken, [(a, None), (b, None), (c, Some(BTreeSet::from([shop, till])))]);
    }
}
