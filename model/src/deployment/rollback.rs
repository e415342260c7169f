//! The spec that a rollback applies. It changes what runs, but not where, how often or whether.

use crate::{
    Deployment, DeploymentSpec, Name, Override, PreviousValue, ReplicaMode, Revision, State,
};
use std::collections::BTreeMap;

impl State {
    /// The present spec of a deployment with the package and the settings of an earlier one.
    pub fn rolled_back(
        &self,
        (tenant, row): (&Name, &Deployment),
        earlier: &DeploymentSpec,
    ) -> DeploymentSpec {
        let (present, restarted) = (&row.spec, self.restarts_to_keep((tenant, row), earlier));
        // Each field is named, so that a new one has to choose its side.
        let mut spec = DeploymentSpec {
            package: earlier.package.clone(),
            version: earlier.version.clone(),
            profile: earlier.profile.clone(),
            parameters: earlier.parameters.clone(),
            overrides: earlier.overrides.clone(),
            on_clusters: earlier.on_clusters.clone(),

            targets: present.targets.clone(),
            strategy: present.strategy.clone(),
            stopped: present.stopped,
            stopped_on: present.stopped_on.clone(),
            follows_certified: (*present.follows_certified && earlier.package == present.package)
                .into(),
            restarts: restarted.restarts,
            restarts_of: restarted.restarts_of.clone(),
        };
        let scalable = self.scalable_applications(tenant, present);
        for (name, default) in self.scalable_applications(tenant, earlier) {
            let num_partitions = present.overrides.get(name).and_then(|own| own.num_partitions);
            // A number that the newer package has brought is no word of the operator.
            let is_kept =
                scalable.get(name).is_some_and(|own| num_partitions.is_some() || *own == default);
            let Override { env, limits, process, targets, num_partitions: before } =
                spec.overrides.get(name).cloned().unwrap_or_default();
            if is_kept && num_partitions != before {
                let changes = Override { env, limits, process, targets, num_partitions };
                spec.overrides.insert(name.clone(), changes);
                spec.overrides
                    .retain(|own, changes| own != name || *changes != Override::default());
            }
        }
        spec
    }

    /// The applications whose number of replicas may change, each with the number in its package.
    fn scalable_applications(&self, tenant: &Name, spec: &DeploymentSpec) -> BTreeMap<&Name, u32> {
        let is_scalable = self.is_scalable(tenant, spec);
        let all = self.package_of(tenant, spec).into_iter().flat_map(|own| &own.applications);
        let all = all.filter(|own| is_scalable || own.serving.copies == ReplicaMode::Stateless);
        all.map(|own| (&own.name, own.num_partitions)).collect()
    }

    /// The spec with the counts of restarts for a rollback. Those that only concern the update are taken back with it,
    /// so that the clusters which never got it keep running.
    fn restarts_to_keep<'a>(
        &self,
        (tenant, row): (&Name, &'a Deployment),
        earlier: &DeploymentSpec,
    ) -> &'a DeploymentSpec {
        let stable = row.stable_spec();
        if !earlier.runs_like(stable) || !self.outdated_secrets(tenant, row).is_empty() {
            &row.spec
        } else if !row.spec.runs_like(stable) {
            // The update may have overtaken a restart.
            let mut all = row.revisions.iter().map(|revision| &revision.spec);
            let last = all.rfind(|spec| spec.runs_like(stable)).unwrap_or(stable);
            // A renewal has given the stable spec the counts of the update.
            let is_renewed = (stable.restarts, &stable.restarts_of)
                == (row.spec.restarts, &row.spec.restarts_of);
            if is_renewed { stable } else { last }
        } else if row.rollout.as_ref().is_some_and(|rollout| rollout.has_failed()) {
            stable
        } else {
            &row.spec
        }
    }

    /// The replaced values of secrets that the clusters have until an unfinished update reaches them.
    pub(crate) fn outdated_secrets(&self, tenant: &Name, row: &Deployment) -> Vec<&PreviousValue> {
        let stable = row.rollout.as_ref().map(|rollout| rollout.stable);
        stable.map(|stable| self.replaced_secrets(tenant, row, stable, None)).unwrap_or_default()
    }

    /// The replaced values of secrets that a workload revision has, on one cluster or on any.
    pub(crate) fn replaced_secrets(
        &self,
        tenant: &Name,
        row: &Deployment,
        revision: Revision,
        cluster: Option<&Name>,
    ) -> Vec<&PreviousValue> {
        let mut values = self.secrets_at(tenant, row, revision);
        let of_sites = self.site_secrets_at((tenant, row), revision, (None, cluster));
        values.extend(of_sites.into_iter().map(|(_, value)| value));
        let mut outdated = Vec::new();
        for (name, key) in values {
            let previous = self.previous_values(tenant, &name).iter();
            outdated.extend(previous.filter(|old| old.key == key && revision < old.until));
        }
        outdated
    }
}
