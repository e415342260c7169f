//! Placeholders for labels, such as `${cluster.labels.KEY}` and `${host.labels.KEY:-DEFAULT}`, and their values.
//!
//! A placeholder without a default needs its label, and a job or task waits for it (`missing`). One that has run
//! goes on without the label: it keeps the last value, which is empty if it began before level 15.
//! A changed label reaches jobs only with a rollout (`pinned`). The name of a secret may have placeholders too (`secrets`).

mod missing;
mod pinned;
mod secrets;

pub use missing::{LabelNote, MissingLabels};
pub use pinned::{FailedValues, PinKey, PinnedValues};
pub(crate) use secrets::ROTATIONS;
pub use secrets::{MissingSecret, is_name_pattern};

use crate::{
    Cluster, DriverKind, Host, JobKey, Labels, Name, State, TaskKey, TaskOwner, Value, Workload,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Begins the name of a cluster's label in a placeholder.
pub(crate) const OF_CLUSTER: &str = "cluster.labels.";
/// Begins the name of a host's label in a placeholder.
pub(crate) const OF_HOST: &str = "host.labels.";

/// The texts between `${` and `}` that name labels. `$${..}` is no placeholder.
pub fn label_placeholders(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            let (before, behind) = rest.split_once("${")?;
            rest = behind;
            let is_label = behind.starts_with(OF_CLUSTER) || behind.starts_with(OF_HOST);
            if is_label && !before.ends_with('$') {
                let (name, after) = behind.split_once('}')?;
                rest = after;
                return Some(name);
            }
        }
    })
}

/// A placeholder for a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placeholder<'a> {
    /// All of its text.
    pub(crate) name: &'a str,
    /// Its text without the default, such as `cluster.labels.store`.
    pub(crate) label: &'a str,
    /// The key of the label.
    pub(crate) key: &'a str,
    pub(crate) is_of_host: bool,
    /// Its value while the label is missing or empty.
    pub(crate) default: Option<&'a str>,
}

impl<'a> Placeholder<'a> {
    pub(crate) fn parse(name: &'a str) -> Option<Self> {
        let split = name.split_once(":-");
        let (label, default) = split.map_or((name, None), |(label, text)| (label, Some(text)));
        let of_host = label.strip_prefix(OF_HOST);
        let key = of_host.or_else(|| label.strip_prefix(OF_CLUSTER))?;
        Some(Self { name, label, key, is_of_host: of_host.is_some(), default })
    }

    /// Those of a text.
    pub(crate) fn all_in(text: &'a str) -> impl Iterator<Item = Self> {
        label_placeholders(text).filter_map(Self::parse)
    }

    /// Its value with this value of the label.
    pub(crate) fn with(self, label: Option<&'a str>) -> Option<&'a str> {
        label.filter(|value| !value.is_empty()).or(self.default).or(label)
    }
}

/// The values that a deployment or task keeps on a cluster in the place of missing or changed labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeptLabels {
    /// A key is [`Placeholder::label`]. If the value is for one host only, `HOST/` comes before that.
    missing: BTreeMap<String, String>,
    pub(crate) pinned: crate::Added<1610, PinnedValues>,
    pub(crate) failed: crate::Added<1640, FailedValues>,
}

impl KeptLabels {
    fn key(host: Option<&Name>, label: &str) -> String {
        host.map_or_else(|| label.to_owned(), |host| format!("{host}/{label}"))
    }

    pub(crate) fn get(&self, host: Option<&Name>, label: &str) -> Option<&str> {
        self.missing.get(&Self::key(host, label)).map(String::as_str)
    }

    pub(crate) fn insert(&mut self, host: Option<&Name>, label: &str, value: &str) {
        self.missing.insert(Self::key(host, label), value.to_owned());
    }

    pub(crate) fn remove(&mut self, host: Option<&Name>, label: &str) {
        self.missing.remove(&Self::key(host, label));
    }

    pub(crate) fn count(&self) -> usize {
        self.missing.len()
    }

    /// The labels of the cluster and of one host, with their values.
    pub(crate) fn on<'a>(&'a self, host: &'a Name) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.missing.iter().filter_map(move |(key, value)| {
            let own = key.strip_prefix(host.as_str()).and_then(|rest| rest.strip_prefix('/'));
            let label = own.or_else(|| key.starts_with(OF_CLUSTER).then_some(key.as_str()))?;
            Some((label, value.as_str()))
        })
    }
}

/// The sources of the values of placeholders at one place.
#[derive(Clone, Copy)]
pub(crate) struct LabelSources<'a> {
    pub(crate) cluster: Option<&'a Cluster>,
    pub(crate) host: Option<&'a Host>,
    pub(crate) kept: Option<&'a KeptLabels>,
}

/// The origin of a placeholder's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LabelOrigin {
    /// A label or the default.
    Given,
    /// The label is missing, and an earlier value stands for it.
    Kept,
}

impl<'a> LabelSources<'a> {
    /// The value of an own or inherited label.
    pub(crate) fn label(self, placeholder: Placeholder<'_>) -> Option<&'a str> {
        if placeholder.is_of_host {
            return self.host?.label(placeholder.key);
        }
        let cluster = self.cluster?;
        let inherited = || Some(&cluster.inherited.get(placeholder.key)?.value);
        cluster.meta.labels.get(placeholder.key).or_else(inherited).map(String::as_str)
    }

    fn kept(self, placeholder: Placeholder<'_>) -> Option<&'a str> {
        let (kept, host) = (self.kept?, self.host.filter(|_| placeholder.is_of_host));
        let own = host.and_then(|host| kept.get(Some(&host.meta.name), placeholder.label));
        own.or_else(|| kept.get(None, placeholder.label))
    }

    /// The value of a placeholder; `None` if its label is missing.
    pub(crate) fn value(self, placeholder: Placeholder<'a>) -> Option<(&'a str, LabelOrigin)> {
        let label = self.label(placeholder);
        // Before the environment of the cluster, which was empty for jobs of earlier releases.
        if label.is_none()
            && placeholder.default.is_none()
            && let Some(value) = self.kept(placeholder)
        {
            return Some((value, LabelOrigin::Kept));
        }
        let cluster = self.cluster.filter(|_| !placeholder.is_of_host);
        let label = label.or_else(|| cluster?.label(placeholder.key));
        Some((placeholder.with(label)?, LabelOrigin::Given))
    }
}

impl Cluster {
    /// The labels that placeholders can name.
    pub(crate) fn placeholder_labels(&self) -> Labels {
        let mut labels = self.merged_labels();
        for (key, value) in self.labels() {
            labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        labels
    }
}

impl State {
    /// The placeholders in all texts of a workload that are filled, and in the variables of its migrations.
    pub(crate) fn placeholders<'a>(
        &'a self,
        tenant: &Name,
        workload: &'a Workload,
    ) -> BTreeSet<Placeholder<'a>> {
        let (mut all, process) = (BTreeSet::new(), &workload.process);
        if self.is_before(15) {
            return all;
        }
        if workload.spec_revision >= *self.globals.filled_since {
            let of_migrations = process.migrations.iter().flat_map(|own| own.env.values());
            let texts = workload.env.values().chain(of_migrations).flat_map(Value::texts);
            let names = secrets::site_secrets(workload.env.values()).map(|(pattern, _)| pattern);
            all.extend(texts.chain(names).flat_map(Placeholder::all_in));
        }
        all.extend(Placeholder::all_in(&process.address));
        let is_chart = workload.driver == DriverKind::Helm;
        for (path, text) in &process.files {
            if process.file_options.get(path).map_or(is_chart, |file| file.template) {
                all.extend(Placeholder::all_in(text));
            }
        }
        for text in process.chart.documents() {
            all.extend(Placeholder::all_in(text));
        }
        for digest in process.chart.stored() {
            let Some(image) = self.images.get(&(tenant.clone(), digest)) else { continue };
            all.extend(image.parts.placeholders.iter().filter_map(|name| Placeholder::parse(name)));
        }
        all
    }

    /// The values that the deployment of a job keeps on its cluster.
    pub(crate) fn kept_for_job(&self, key: &JobKey) -> Option<&KeptLabels> {
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        Some(&self.deployment_clusters.get(&at)?.kept_labels.0)
    }

    /// The values that a target keeps. A migration has those of its deployment.
    pub(crate) fn kept_for_task(&self, key: &TaskKey) -> Option<&KeptLabels> {
        let TaskOwner::Deployment(name) = &key.owner else {
            return Some(&self.tasks.get(key)?.kept_labels.0);
        };
        let at = (key.tenant.clone(), name.clone(), key.cluster.clone());
        Some(&self.deployment_clusters.get(&at)?.kept_labels.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::RefCell;

    #[test]
    fn a_default_stands_for_a_missing_or_empty_label() {
        let parse = |name| Placeholder::parse(name).unwrap();
        let optional = parse("host.labels.example.com/rack:-a:-b");
        assert_eq!((optional.key, optional.is_of_host), ("example.com/rack", true));
        assert_eq!([None, Some("")].map(|label| optional.with(label)), [Some("a:-b"); 2]);
        assert_eq!(optional.with(Some("7")), Some("7"));
        assert_eq!(parse("cluster.labels.zone:-").with(None), Some(""));
        let needed = parse("cluster.labels.zone");
        assert_eq!([None, Some("")].map(|label| needed.with(label)), [None, Some("")]);
    }

    proptest! {
        /// Otherwise a job would wait for a label that it does not use, or get an empty value.
        #[test]
        fn the_placeholders_are_those_that_get_filled(
            text in r"(\$|\$\{|\}|a|cluster\.labels\.|host\.labels\.|\$\{host\.labels\.b\}){0,12}"
        ) {
            let asked = RefCell::new(Vec::new());
            let filled = crate::interpolate(&text, |name| {
                asked.borrow_mut().push(name.to_owned());
                Placeholder::parse(name).map(|_| "#")
            });
            let found: Vec<_> = label_placeholders(&text).map(str::to_owned).collect();
            prop_assert_eq!(found.len(), filled.matches('#').count());
            prop_assert!(found.iter().all(|name| asked.borrow().contains(name)));
        }
    }
}
