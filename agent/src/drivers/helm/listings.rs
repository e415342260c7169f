//! The cluster's answers about the namespaces that have releases. One is asked for again when its pods change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::Kubernetes;
use super::changes::PodWatch;
use super::release::HelmRelease;
use super::workloads::{Workloads, text};
use crate::driver::DriverError;

/// How long an answer counts while pods change. One that took long counts for four times as long as it took.
const FRESH: Duration = Duration::from_secs(2);
/// The same while no pod changes.
const QUIET: Duration = Duration::from_secs(30);
/// Workloads follow a change of their pods within this time.
const SETTLED: Duration = Duration::from_secs(3);
/// How long the list of releases counts.
const RELEASES: Duration = Duration::from_secs(10);

struct Listing {
    asked_at: Instant,
    took: Duration,
    objects: Vec<Value>,
}

#[derive(Default)]
pub(super) struct Listings {
    changes: Option<PodWatch>,
    namespaces: BTreeMap<String, Listing>,
    /// The output of `helm list`, with its time.
    releases: Option<(Instant, Vec<Value>)>,
}

impl Listings {
    /// Forgets the answers from before a change.
    pub(super) fn forget(&mut self) {
        self.namespaces.clear();
        self.releases = None;
    }

    /// The last change of a pod in some namespaces; `None` without a watch.
    pub(super) fn last_change(&mut self, namespaces: &BTreeSet<&str>) -> Option<Instant> {
        let changes = self.changes.as_mut()?;
        namespaces.iter().map(|namespace| changes.last(namespace)).max().flatten()
    }

    /// Asks for the namespaces whose answers are too old. Returns the time of the newest answer.
    pub(super) async fn renew(
        &mut self,
        cluster: &Kubernetes,
        namespaces: &BTreeSet<&str>,
    ) -> Result<Option<Instant>, DriverError> {
        for namespace in namespaces {
            let change = self.changes.as_mut().and_then(|changes| changes.last(namespace));
            if self.namespaces.get(*namespace).is_some_and(|listing| listing.counts(change)) {
                continue;
            }
            if change.is_none() {
                self.changes = PodWatch::follow(cluster).ok();
            }
            let asked_at = Instant::now();
            if self.releases.as_ref().is_none_or(|(at, _)| at.elapsed() >= RELEASES) {
                let listed = cluster
                    .read("helm", &["list", "-A", "--max", "10000", "-o", "json"], "")
                    .await?;
                self.releases =
                    Some((asked_at, serde_json::from_slice(&listed).unwrap_or_default()));
            }
            let kinds = "deployments,statefulsets,daemonsets,replicasets,jobs,pods,nodes";
            let objects = cluster.list_in(kinds, namespace).await?;
            let listing = Listing { asked_at, took: asked_at.elapsed(), objects };
            self.namespaces.insert((*namespace).to_owned(), listing);
        }
        Ok(self.of(namespaces).map(|listing| listing.asked_at).max())
    }

    fn of(&self, namespaces: &BTreeSet<&str>) -> impl Iterator<Item = &Listing> {
        namespaces.iter().filter_map(|namespace| self.namespaces.get(*namespace))
    }

    pub(super) fn workloads(&self, namespaces: &BTreeSet<&str>) -> Workloads {
        Workloads::new(self.of(namespaces).flat_map(|listing| &listing.objects).cloned().collect())
    }

    /// The revision of a release; `None` if there is none.
    pub(super) fn revision(&self, HelmRelease { name, namespace }: &HelmRelease) -> Option<u64> {
        let found = self.releases.as_ref()?.1.iter().find(|release| {
            release["name"] == *name
                && release["namespace"] == *namespace
                && release["status"] != "uninstalled"
        })?;
        Some(text(found, "/revision").parse().unwrap_or(0))
    }
}

impl Listing {
    /// Whether it still counts, given the last change of a pod. Without a watch that is unknown.
    fn counts(&self, change: Option<Instant>) -> bool {
        let is_quiet = change.is_some_and(|change| change + SETTLED < self.asked_at);
        self.asked_at.elapsed() < if is_quiet { QUIET } else { FRESH }.max(self.took * 4)
    }
}
