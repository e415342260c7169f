//! The values that placeholders keep after their labels have changed.
//!
//! A workload revision has the same values on a cluster for as long as a job may run it. New values come with a new
//! revision, so a rollout brings them, and its rollback takes them back.

use super::{KeptLabels, LabelSources, OF_CLUSTER, OF_HOST, Placeholder, secrets::site_secrets};
use crate::{
    Cluster, Deployment, DeploymentCluster, Host, JobKey, Name, Revision, RolloutPhase, State,
    Workload, state::index::DeploymentClusterKey,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A placeholder on a cluster, or on one of its hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PinKey(String);

impl PinKey {
    fn new(host: Option<&Name>, placeholder: Placeholder<'_>) -> Self {
        Self(KeptLabels::key(host.filter(|_| placeholder.is_of_host), placeholder.name))
    }

    fn on_host(&self) -> Option<(&str, &str)> {
        self.0.split_once('/').filter(|_| !self.0.starts_with(OF_CLUSTER))
    }

    /// The text of its placeholder.
    pub(crate) fn name(&self) -> &str {
        self.on_host().map_or(&self.0, |(_, name)| name)
    }

    /// The value that the labels give it now.
    pub(crate) fn value<'a>(
        &'a self,
        state: &'a State,
        (tenant, cluster): (&Name, &Name),
        kept: &'a KeptLabels,
    ) -> Option<&'a str> {
        let host = self.on_host().and_then(|(host, _)| state.host(tenant, &Name::new(host).ok()?));
        let placeholder = Placeholder::parse(self.name())?;
        let cluster = state.cluster(tenant, cluster);
        Some(LabelSources { cluster, host, kept: Some(kept) }.value(placeholder)?.0)
    }
}

/// Values of placeholders that differ from their labels, by workload revision.
pub type PinnedValues = BTreeMap<Revision, BTreeMap<PinKey, String>>;

/// Values of placeholders whose rollout has failed and was rolled back.
pub type FailedValues = BTreeMap<PinKey, String>;

impl KeptLabels {
    /// The failed values, while the labels have all of them. They failed together, so a correction of one clears the others.
    pub(crate) fn still_failed(&self, state: &State, at: &DeploymentClusterKey) -> FailedValues {
        let mut all = self.failed.iter();
        let holds =
            all.all(|(key, value)| key.value(state, (&at.0, &at.2), self) == Some(value.as_str()));
        if holds { self.failed.0.clone() } else { FailedValues::new() }
    }
}

impl<'a> LabelSources<'a> {
    /// The value of a placeholder under a workload revision.
    pub(crate) fn value_at(
        self,
        revision: Revision,
        placeholder: Placeholder<'a>,
    ) -> Option<&'a str> {
        let pins = self.kept.and_then(|kept| kept.pinned.get(&revision));
        let host = self.host.map(|host| &host.meta.name);
        let pinned = pins.and_then(|pins| pins.get(&PinKey::new(host, placeholder)));
        pinned.map(String::as_str).or_else(|| Some(self.value(placeholder)?.0))
    }
}

impl DeploymentCluster {
    /// Whether it is a target whose labels have other values than those of a workload revision, beside failed ones.
    pub(crate) fn pins_values(&self, revision: Revision) -> bool {
        let mut pins = self.kept_labels.pinned.get(&revision).into_iter().flatten();
        self.targeted && pins.any(|(key, _)| !self.kept_labels.failed.contains_key(key))
    }

    /// The same for values or for entries of `on_clusters`.
    pub(crate) fn awaits_labels(&self, revision: Revision) -> bool {
        self.targeted && self.pinned.contains_key(&revision) || self.pins_values(revision)
    }
}

impl Deployment {
    /// Whether a cluster's labels have replaced a value that only the unfinished update has, before that update has
    /// begun or after it has failed with the value.
    pub(crate) fn is_corrected_on(&self, part: &DeploymentCluster) -> bool {
        let pinned = &part.kept_labels.pinned;
        let newest = pinned.get(&self.workload_revision).filter(|_| part.targeted);
        let Some((rollout, newest)) = self.rollout.as_deref().zip(newest) else { return false };
        let was_reached = self.revision_on(part) == self.workload_revision
            || rollout.phase == RolloutPhase::Held && (1..=rollout.wave).contains(&*part.wave);
        let is_due = if rollout.has_failed() { was_reached } else { rollout.began.is_empty() };
        let proven = pinned.get(&rollout.stable);
        is_due && newest.iter().any(|(key, own)| proven.and_then(|all| all.get(key)) != Some(own))
    }
}

impl State {
    /// The values that stand for failed ones on a cluster. None while an operator tries those again.
    pub(crate) fn working_values(
        &self,
        row: &Deployment,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> BTreeMap<PinKey, String> {
        let held = row.rollout.as_deref().filter(|rollout| rollout.phase == RolloutPhase::Held);
        let revision = held.map_or(row.workload_revision, |rollout| rollout.stable);
        let pins = part.kept_labels.pinned.get(&revision).filter(|_| part.targeted);
        let failed = part.kept_labels.still_failed(self, at).into_keys();
        failed.filter_map(|key| pins?.get(&key).map(|value| (key, value.clone()))).collect()
    }

    /// Whether a chart has stored values that were not searched for placeholders, so that it may use any label.
    pub(crate) fn may_use_any_label(&self, tenant: &Name, workload: &Workload) -> bool {
        workload.process.chart.stored().any(|digest| {
            self.images.get(&(tenant.clone(), digest)).is_none_or(|image| {
                image.parts.placeholders.is_empty()
                    && image.meta.uid.revision < *self.globals.typed_since
            })
        })
    }

    fn may_pin(&self, tenant: &Name, workload: &Workload) -> bool {
        !self.is_before(16)
            && (!self.placeholders(tenant, workload).is_empty()
                || self.may_use_any_label(tenant, workload))
    }

    /// Whether the newest spec of a deployment has placeholders to pin outside `on_clusters`.
    pub(crate) fn uses_labels(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut all = self.workloads_of(tenant, &row.meta.name, row.workload_revision);
        all.any(|(_, workload)| self.may_pin(tenant, workload))
    }

    /// Whether a cluster runs placeholders since before pins existed, so that any new order may bring other values.
    pub(crate) fn has_unknown_values(
        &self,
        row: &Deployment,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> bool {
        let runs = row.revision_on(part);
        runs < *self.globals.pinned_since
            && self.workloads_on(at, row, runs).iter().any(|(_, workload)| {
                self.may_pin(&at.0, workload) || workload.process.chart.stored().next().is_some()
            })
    }

    /// The names of the placeholders that a workload may fill at one place.
    pub(crate) fn placeholder_names(
        &self,
        tenant: &Name,
        workload: &Workload,
        sources: LabelSources<'_>,
    ) -> BTreeSet<String> {
        let known = self.placeholders(tenant, workload).into_iter();
        let mut names: BTreeSet<_> = known.map(|own| own.name.to_owned()).collect();
        if self.may_use_any_label(tenant, workload) {
            let of_cluster = sources.cluster.into_iter().flat_map(Cluster::merged_labels);
            names.extend(of_cluster.map(|(key, _)| format!("{OF_CLUSTER}{key}")));
            let of_host = sources.host.into_iter().flat_map(Host::merged_labels);
            names.extend(of_host.map(|(key, _)| format!("{OF_HOST}{key}")));
        }
        names
    }

    /// The values that the placeholders of a workload have at one place under a workload revision.
    pub(crate) fn values_at(
        &self,
        tenant: &Name,
        (workload, revision): (&Workload, Revision),
        sources: LabelSources<'_>,
    ) -> BTreeMap<PinKey, String> {
        let host = sources.host.map(|host| &host.meta.name);
        let names = self.placeholder_names(tenant, workload, sources);
        let all = names.iter().filter_map(|name| Placeholder::parse(name));
        all.filter(|placeholder| host.is_some() || !placeholder.is_of_host)
            .filter_map(|placeholder| {
                let value = sources.value_at(revision, placeholder)?;
                Some((PinKey::new(host, placeholder), value.to_owned()))
            })
            .collect()
    }

    /// Whether the placeholders of a job's workload have other values under another workload revision.
    fn values_differ(&self, key: &JobKey, workload: &Workload, other: Revision) -> bool {
        let tenant = &key.tenant;
        if !self.may_pin(tenant, workload) && !has_site_secrets(workload) {
            return false;
        }
        let (cluster, kept) = (self.cluster(tenant, &key.cluster), self.kept_for_job(key));
        let copies = self.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        copies.map(|copy| self.host(tenant, &copy.host)).chain([None]).any(|host| {
            let sources = LabelSources { cluster, host, kept };
            let values = |revision| {
                let mark = self.mark_of_secrets(tenant, (workload, revision), sources);
                (self.values_at(tenant, (workload, revision), sources), mark)
            };
            values(workload.spec_revision) != values(other)
        })
    }

    /// Whether a job can go from one workload to the next without a restart.
    pub fn runs_on_with(&self, key: &JobKey, before: &Workload, next: &Workload) -> bool {
        let unscaled = || Workload { num_partitions: before.num_partitions, ..next.clone() };
        (next.runs_like(before) || self.scales(key, before, next) && unscaled().runs_like(before))
            && !self.values_differ(key, before, next.spec_revision)
    }

    /// Whether a workload revision gives a job on a cluster other values of labels or of the cluster's secrets.
    pub(crate) fn brings_values(
        &self,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
        revision: Revision,
    ) -> bool {
        self.jobs_of_deployment_cluster(&at.0, &at.1, &at.2).any(|(key, job)| {
            (!part.kept_labels.pinned.is_empty() || has_site_secrets(&job.workload))
                && self.values_differ(key, &job.workload, revision)
        })
    }
}

fn has_site_secrets(workload: &Workload) -> bool {
    site_secrets(workload.env.values()).next().is_some()
}
