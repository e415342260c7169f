//! Keeps the jobs of a cluster unchanged when its labels select other entries of `on_clusters`.
//!
//! The cluster keeps its entries for each spec that exists. The deployment then gets a new workload revision, for which
//! nothing is pinned, and the rollout of that revision brings the change.

use crate::{
    Cluster, ClusterOverride, Deployment, DeploymentCluster, DeploymentSpec, Name, Revision, State,
    evolve::workload_fields,
};
use std::collections::{BTreeMap, BTreeSet};

/// Positions in `on_clusters`, by the workload revision of their spec.
pub type PinnedEntries = BTreeMap<Revision, BTreeSet<u32>>;

fn selected(spec: &DeploymentSpec, cluster: &Cluster) -> BTreeSet<u32> {
    let entries = (0..).zip(spec.on_clusters.iter());
    let own = entries.filter(|(_, entry)| entry.clusters.includes(&cluster.meta.name, cluster));
    own.map(|(position, _)| position).collect()
}

impl Deployment {
    /// Whether its rollout brings nothing but the settings and values of changed labels.
    pub fn is_relabelling(&self) -> bool {
        self.rollout.is_some()
            && workload_fields(self.stable_spec(), &[]) == workload_fields(&self.spec, &[])
    }

    /// The same, or beside them the changed values of its sites' own secrets.
    pub(crate) fn brings_only_values(&self) -> bool {
        let fields = |spec| {
            let mut fields = workload_fields(spec, &[]);
            fields.restarts_of.remove(crate::placeholder::ROTATIONS);
            fields
        };
        self.rollout.is_some() && fields(self.stable_spec()) == fields(&self.spec)
    }

    /// The pins of a cluster after a change of its labels in the command of revision `now`.
    pub(crate) fn pins_after(
        &self,
        part: &DeploymentCluster,
        (before, after): (&Cluster, &Cluster),
        now: Revision,
    ) -> PinnedEntries {
        let pin = |(revision, _, spec)| {
            let kept = part.pinned.get(&revision).cloned();
            let kept = kept.unwrap_or_else(|| selected(spec, before));
            (revision != now && kept != selected(spec, after)).then_some((revision, kept))
        };
        self.specs().filter_map(pin).collect()
    }
}

impl State {
    /// The entries of `on_clusters` that count on a cluster under the spec of a workload revision.
    pub(crate) fn entries_on<'a>(
        &self,
        (tenant, row): (&Name, &'a Deployment),
        revision: Revision,
        cluster: &Cluster,
    ) -> Vec<&'a ClusterOverride> {
        let spec = row.spec_at(revision).1;
        if spec.on_clusters.is_empty() {
            return Vec::new();
        }
        let at = (tenant.clone(), row.meta.name.clone(), cluster.meta.name.clone());
        let pinned = self.deployment_clusters.get(&at).and_then(|part| part.pinned.get(&revision));
        let positions = pinned.cloned().unwrap_or_else(|| selected(spec, cluster));
        positions.iter().filter_map(|position| spec.on_clusters.get(*position as usize)).collect()
    }
}
