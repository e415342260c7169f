//! The numbers of partitions that a deployment cannot change.

use super::{Decision, check::CheckResult, deployment::numbers};
use crate::{Deployment, DeploymentSpec, Name, ReplicaMode, rejection::Code};

impl Decision<'_> {
    /// The numbers of a new spec that have to be the frozen ones, each with the number that has taken their place, if any.
    pub(super) fn fixed_numbers(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> Vec<(Name, u32, Option<u32>)> {
        if self.state.is_scalable(tenant, spec) {
            return Vec::new();
        }
        let of = |spec: &DeploymentSpec| {
            let package = self.state.package_of(tenant, spec);
            package.map(|package| numbers(spec, package)).unwrap_or_default()
        };
        // A project that was scaled and then converted to manifests keeps its present numbers.
        let before = before.filter(|_| !self.is_before(16));
        let present = before.map(|row| of(&row.spec)).unwrap_or_default();
        let was_fixed = before.is_some_and(|row| !self.state.is_scalable(tenant, &row.spec));
        let kept = |name: &Name| {
            let own = present.iter().find(|own| own.0 == *name && own.2 == ReplicaMode::Partitions);
            own.filter(|_| was_fixed).map(|own| own.1)
        };
        let all = of(spec).into_iter();
        all.filter(|own| own.2 == ReplicaMode::Partitions && !present.contains(own))
            .map(|(name, number, _)| (name.clone(), number, kept(&name)))
            .collect()
    }

    /// Rejects a new number of partitions of an application. The number is frozen on the
    /// deployment's clusters, and on former clusters that may return.
    pub(super) fn check_frozen(
        &self,
        tenant: &Name,
        deployment: &Name,
        numbers: &[(Name, u32, Option<u32>)],
    ) -> CheckResult {
        for ((_, _, cluster), part) in self.state.deployment_clusters_of(tenant, deployment) {
            for (application, now, kept) in numbers {
                let was = part.num_partitions.get(application).map(|was| kept.unwrap_or(*was));
                let Some(was) = was.filter(|was| was != now) else { continue };
                return Err(Code::PartitionsChanged
                    .reject(format!(
                        "application {application} has {was} partitions on cluster {cluster}, \
                         which cannot become {now}"
                    ))
                    .at("spec.package")
                    .with("application", application)
                    .with("cluster", cluster)
                    .with("was", was)
                    .with("now", now));
            }
        }
        let frozen = self.state.frozen.get(&(tenant.clone(), deployment.clone()));
        for (application, now, kept) in numbers {
            let was = frozen.and_then(|row| row.num_partitions.get(application));
            let was = was.map(|was| kept.unwrap_or(*was));
            let Some(was) = was.filter(|was| was != now) else { continue };
            return Err(Code::PartitionsChanged
                .reject(format!(
                    "application {application} was deployed with {was} partitions, which cannot become {now}"
                ))
                .at("spec.package")
                .with("application", application)
                .with("was", was)
                .with("now", now));
        }
        Ok(())
    }
}
