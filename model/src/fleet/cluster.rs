//! Clusters: sets of hosts of one tenant, the targets of deployments.

use crate::{Meta, Name, State, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The spec of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// `test`, `staging`, `production` or any other word: policies refer to it. It is also matched
    /// by selectors as the label `environment`.
    pub environment: Option<Name>,
    /// Hosts in it. A host is in at most one cluster.
    pub members: BTreeSet<Name>,
    /// Whether its hosts connect to each other, to share downloads and correct their routes.
    pub peers: crate::Added<1689, bool>,
}

impl ClusterSpec {
    /// A cluster of these hosts, without further settings.
    pub fn of(members: BTreeSet<Name>) -> Self {
        Self { members, ..Self::default() }
    }
}

/// A cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cluster {
    /// The envelope; its labels are what selectors match.
    pub meta: Meta,
    /// Spec.
    pub spec: ClusterSpec,
    /// Status.
    pub status: Status,
    /// The labels on which its sites agree.
    pub inherited: crate::Added<1307, crate::InheritedLabels>,
}

impl Cluster {
    /// The value of a label for selectors, which also match its `environment`.
    pub fn label(&self, key: &str) -> Option<&str> {
        let environment = self.spec.environment.as_ref().filter(|_| key == "environment");
        let labelled =
            || self.meta.labels.get(key).or_else(|| Some(&self.inherited.get(key)?.value));
        environment.map(Name::as_str).or_else(|| labelled().map(String::as_str))
    }

    /// All labels that selectors match.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let environment = self.spec.environment.as_ref().map(|name| ("environment", name.as_str()));
        let inherited =
            self.inherited.iter().filter(|(key, _)| !self.meta.labels.contains_key(*key));
        let own = self
            .meta
            .labels
            .iter()
            .chain(inherited.map(|(key, label)| (key, &label.value)))
            .map(|(key, value)| (key.as_str(), value.as_str()));
        own.filter(move |(key, _)| environment.is_none() || *key != "environment")
            .chain(environment)
    }
}

impl State {
    /// The clusters of a tenant, in order.
    pub fn clusters_of(&self, tenant: &Name) -> impl Iterator<Item = &Cluster> + use<'_> {
        let (all, tenant) =
            (self.clusters.range((tenant.clone(), Name::first())..), tenant.clone());
        all.take_while(move |((of, _), _)| *of == tenant).map(|(_, row)| row)
    }
}
