//! The gate before production: functions of the state.
//!
//! A cluster gets a version in three ways, and each asks here: a deployment is applied, the cluster becomes a
//! target, or a wave reaches it. The return after a failed update does not ask.

use super::{Certification, Release, ReleaseKey};
use crate::{
    Certifiers, Cluster, Deployment, DeploymentCluster, DeploymentSpec, Name, ObjectKind,
    ObjectSpec, PRODUCTION, PlantedBug, Policy, PolicyMode, State,
    state::index::DeploymentClusterKey,
};

/// The kind of the condition with which a deployment is flagged.
pub(crate) const CERTIFIED: &str = "Certified";

impl Cluster {
    /// Whether its field or its label `environment` says production.
    pub fn is_production(&self) -> bool {
        self.spec.environment.as_ref().is_some_and(|environment| environment.as_str() == PRODUCTION)
            || self.inherited.get("environment").is_some_and(|label| label.value == PRODUCTION)
            || self
                .meta
                .labels
                .get("environment")
                .is_some_and(|environment| environment.eq_ignore_ascii_case(PRODUCTION))
    }
}

impl DeploymentSpec {
    /// The release of its package version, which need not exist.
    pub fn release(&self, tenant: &Name) -> ReleaseKey {
        ReleaseKey::new(tenant, &self.package, &self.version)
    }

    pub(crate) fn has_version_of(&self, other: &Self) -> bool {
        (&self.package, &self.version) == (&other.package, &other.version)
    }
}

impl Deployment {
    /// The spec that a cluster is to run.
    pub fn spec_on(&self, part: &DeploymentCluster) -> &DeploymentSpec {
        self.spec_at(self.revision_on(part)).1
    }

    /// The last spec that reached all clusters. New clusters begin with it.
    pub fn stable_spec(&self) -> &DeploymentSpec {
        self.rollout.as_ref().map_or(&self.spec, |rollout| self.spec_at(rollout.stable).1)
    }

    /// The text about uncertified versions that run in production, or wait for it.
    pub fn flag(&self) -> Option<&str> {
        self.conditions
            .iter()
            .find(|condition| condition.kind == CERTIFIED)
            .map(|condition| condition.message.as_str())
    }
}

impl State {
    /// The rules of a tenant for its production clusters.
    pub fn policy(&self, tenant: &Name) -> Policy {
        let name = Name::new(PRODUCTION).ok();
        match name.and_then(|name| self.object(tenant, ObjectKind::Policy, &name)) {
            Some(ObjectSpec::Policy(policy)) => policy.clone(),
            _ => Policy::default(),
        }
    }

    /// Why a package version counts as uncertified in its tenant, as the end of a sentence about it.
    pub fn uncertified(&self, key: &ReleaseKey) -> Option<String> {
        use Certification::Revoked;
        let (tenant, policy) = (&key.tenant, self.policy(&key.tenant));
        let Some(release) = self.releases.get(key) else {
            let is_of = |kind| self.object(tenant, kind, &key.product).is_some();
            let is_gated = policy.all_packages
                || is_of(ObjectKind::Product)
                || is_of(ObjectKind::Subscription);
            return is_gated.then(|| "was not submitted".to_owned());
        };
        let owner = &release.owner;
        let missing = self.missing_certifiers(tenant, release);
        Some(match missing.as_slice() {
            _ if release.retired => "is retired".to_owned(),
            _ if release.by_owner == Revoked => format!("was revoked by {owner}"),
            _ if release.by_tenant == Revoked => format!("was revoked by {tenant}"),
            [] => return None,
            [one] => format!("is not certified by {one}"),
            _ => format!("is not certified by {owner} and by {tenant}"),
        })
    }

    /// The tenants whose certification a release of `tenant` needs and lacks, the owner first.
    pub fn missing_certifiers(&self, tenant: &Name, release: &Release) -> Vec<Name> {
        let (owner, policy) = (&release.owner, self.policy(tenant));
        let needs = |other: Certifiers| policy.certified_by != other;
        let is_open = |certification| certification == Certification::Open;
        let lacks_owner =
            owner != tenant && is_open(release.by_owner) && needs(Certifiers::Subscriber);
        let lacks_tenant =
            is_open(release.by_tenant) && (owner == tenant || needs(Certifiers::Owner));
        lacks_owner
            .then(|| owner.clone())
            .into_iter()
            .chain(lacks_tenant.then(|| tenant.clone()))
            .collect()
    }

    /// Why the gate objects to a spec in a deployment, which may be a new one, as the end of a sentence about its
    /// version. It lacks a certificate or a signature.
    pub fn uncertified_in(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> Option<String> {
        self.missing_certificate(tenant, row, spec)
            .or_else(|| super::signatures::reason(&self.unsigned_in(tenant, row, spec)))
    }

    pub(crate) fn missing_certificate(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> Option<String> {
        let key = spec.release(tenant);
        let own = self.uncertified(&key);
        if own.is_some() || self.is_before(10) || self.releases.is_empty() {
            return own;
        }
        let product = row.and_then(|row| self.product_of(tenant, row));
        if let Some(product) = product.filter(|product| **product != spec.package) {
            return Some(format!(
                "is not a version of product {product}, which the deployment has run"
            ));
        }
        let applications =
            self.packages.get(&key.package()).filter(|_| !self.releases.contains(&key))?;
        let mut images =
            applications.applications.iter().flat_map(|application| application.artifacts.values());
        let revoked = images.find_map(|image| self.revoked_with(tenant, *image))?;
        Some(format!("has an image of {revoked}, which was revoked"))
    }

    /// Whether the tenant's policy keeps a spec's version from production.
    pub(crate) fn is_barred(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> bool {
        self.policy(tenant).mode == PolicyMode::Enforce
            && self.uncertified_in(tenant, row, spec).is_some()
    }

    /// A deployment on a cluster that is its target.
    pub fn target(
        &self,
        tenant: &Name,
        row: &Deployment,
        cluster: &Name,
    ) -> Option<&DeploymentCluster> {
        let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
        self.deployment_clusters.get(&at).filter(|part| part.targeted)
    }

    /// Whether a cluster may not become a target of a deployment yet.
    pub(crate) fn is_held(&self, tenant: &Name, row: &Deployment, cluster: &Cluster) -> bool {
        let pin = row.pins.of(&cluster.meta.name);
        let spec = || pin.map_or_else(|| row.stable_spec(), |pin| row.spec_at(pin.revision).1);
        cluster.is_production()
            && self.target(tenant, row, &cluster.meta.name).is_none()
            && self.is_barred(tenant, Some(row), spec())
            && !PlantedBug::AdmitUncertified.is_planted()
    }

    /// Whether any production cluster, or `only` this one, waits for the certification of a deployment's version. Clusters
    /// are read only if the deployment has a flag.
    pub fn waits_at_gate(&self, tenant: &Name, row: &Deployment, only: Option<&Name>) -> bool {
        let is_barred =
            |spec: &DeploymentSpec| row.flag().is_some() && self.is_barred(tenant, Some(row), spec);
        let (holds_updates, holds_new) = (is_barred(&row.spec), is_barred(row.stable_spec()));
        let waits = |cluster: &Cluster| match self.target(tenant, row, &cluster.meta.name) {
            Some(part) if row.is_pinned(part) => false,
            Some(part) => holds_updates && !row.spec_on(part).has_version_of(&row.spec),
            None => holds_new,
        };
        let all =
            self.clusters.range((tenant.clone(), only.cloned().unwrap_or_else(Name::first))..);
        let all =
            all.take_while(|((of, name), _)| of == tenant && only.is_none_or(|only| only == name));
        (holds_updates || holds_new)
            && all.map(|(_, cluster)| cluster).any(|cluster| {
                cluster.is_production()
                    && cluster.meta.deletion.is_none()
                    && self.is_meant_for(tenant, Some(row), &row.spec, cluster)
                    && waits(cluster)
            })
    }

    /// Whether the newest spec would bring another version to a production cluster.
    pub(crate) fn updates_production(
        &self,
        row: &Deployment,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> bool {
        self.cluster(&at.0, &at.2).is_some_and(Cluster::is_production)
            && !row.spec_on(part).has_version_of(&row.spec)
    }
}
