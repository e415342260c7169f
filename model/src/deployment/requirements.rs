//! Deployments that others require: functions of the state.
//!
//! A deployment uses one *provider* for each package that its profiles require. A provider goes to its own targets, and to
//! each cluster on which one of its *users* needs it. It stays there until the jobs of that user are gone.

use super::{settings::ProfileSelection, workload};
use crate::{
    Cluster, Deployment, DeploymentSpec, DeploymentState, Job, JobKey, Name, Requirement, Revision,
    RolloutPhase, State, Workload, state::index::ScopedName,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The place of a deployment among requirements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Dependencies {
    /// Its providers, by the names of their packages.
    pub providers: BTreeMap<Name, Name>,
    /// Whether it was created as a provider, and is deleted with its last user.
    pub automatic: bool,
    /// The deployments that no longer use it. Its volumes keep their names when it is deleted.
    pub former_users: crate::Added<1514, BTreeSet<Name>>,
}

impl Deployment {
    /// The spec that its clusters run or are getting: after a failed update, the one before.
    pub(crate) fn effective_spec(&self) -> &DeploymentSpec {
        let is_held =
            self.rollout.as_ref().is_some_and(|rollout| rollout.phase == RolloutPhase::Held);
        if is_held { self.stable_spec() } else { &self.spec }
    }
}

impl State {
    /// The deployments that require one.
    pub fn users_of(&self, tenant: &Name, provider: &Name) -> impl Iterator<Item = &Deployment> {
        let all = self.index.users.range((tenant.clone(), provider.clone(), Name::first())..);
        let own = all.take_while(move |(of, used, _)| of == tenant && used == provider);
        own.filter_map(|(tenant, _, user)| self.deployment(tenant, user))
    }

    /// Updates the index of users by the difference between the old and the new row of a deployment.
    pub(crate) fn move_users(
        &mut self,
        key: &ScopedName,
        before: Option<&Deployment>,
        after: Option<&Deployment>,
    ) {
        let [had, has] = [before, after].map(|row| row.map(|row| &row.links.providers));
        if had == has {
            return;
        }
        let entry = |provider: &Name| (key.0.clone(), provider.clone(), key.1.clone());
        for provider in had.into_iter().flat_map(BTreeMap::values) {
            self.index.users.remove(&entry(provider));
        }
        self.index.users.extend(has.into_iter().flat_map(BTreeMap::values).map(entry));
    }

    /// The requirements of a spec on any cluster.
    pub fn requirements_of(&self, tenant: &Name, spec: &DeploymentSpec) -> Vec<&Requirement> {
        let profiles = self.package_of(tenant, spec).map(|package| spec.profiles(package));
        profiles.into_iter().flatten().flat_map(|profile| &profile.requires).collect()
    }

    /// The requirements of the spec of a workload revision on one cluster.
    pub fn requirements_on<'a>(
        &'a self,
        (tenant, row): (&Name, &'a Deployment),
        revision: Revision,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = &'a Requirement> + use<'a> {
        let spec = row.spec_at(revision).1;
        let package = self.package_of(tenant, spec);
        let entries = self.entries_on((tenant, row), revision, cluster);
        let profile =
            package.and_then(|package| ProfileSelection::new(package, spec, entries).profile);
        profile.into_iter().flat_map(|profile| &profile.requires).filter(move |requirement| {
            let all = package.into_iter().flat_map(|package| &package.applications);
            let mut needing = all.filter(|application| requirement.is_for(&application.name));
            needing.any(|application| spec.runs_on(application.lead(), cluster))
        })
    }

    /// Whether a user needs a deployment on a cluster, by a spec that it runs, is about to run or may return to.
    pub(crate) fn is_required_on(
        &self,
        tenant: &Name,
        provider: &Deployment,
        cluster: &Cluster,
    ) -> bool {
        let (name, package) = (&provider.meta.name, &provider.spec.package);
        if self.users_of(tenant, name).next().is_none() {
            return false;
        }
        // A provider may have thousands of users, but a cluster has few deployments.
        let here = self
            .deployments_on(tenant, &cluster.meta.name)
            .filter_map(|user| self.deployment(tenant, user));
        here.filter(|user| user.links.providers.get(package) == Some(name)).any(|user| {
            let mut needed =
                user.specs().flat_map(|(at, ..)| self.requirements_on((tenant, user), at, cluster));
            needed.any(|requirement| requirement.package == *package)
        })
    }

    /// Whether a deployment with this spec is meant for a cluster: by its targets, or as a provider.
    pub(crate) fn is_meant_for(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
        cluster: &Cluster,
    ) -> bool {
        spec.targets.includes(&cluster.meta.name, cluster)
            || row.is_some_and(|row| self.is_required_on(tenant, row, cluster))
    }

    /// These deployments and all that they require, each after its users among them.
    pub fn with_providers(
        &self,
        tenant: &Name,
        first: impl IntoIterator<Item = Name>,
    ) -> Vec<Name> {
        let providers = |name: &Name| {
            let row = self.deployment(tenant, name);
            row.into_iter().flat_map(|row| row.links.providers.values())
        };
        let mut open: Vec<Name> = first.into_iter().collect();
        let (mut seen, mut users) = (BTreeSet::new(), BTreeMap::<&Name, usize>::new());
        while let Some(name) = open.pop() {
            if !seen.contains(&name) {
                for provider in providers(&name) {
                    *users.entry(provider).or_default() += 1;
                    open.push(provider.clone());
                }
                seen.insert(name);
            }
        }
        let mut ready: VecDeque<Name> =
            seen.into_iter().filter(|name| !users.contains_key(name)).collect();
        let mut ordered = Vec::new();
        while let Some(name) = ready.pop_front() {
            for provider in providers(&name) {
                let left = users.entry(provider).or_insert(1);
                *left -= 1;
                ready.extend((*left == 0).then(|| provider.clone()));
            }
            ordered.push(name);
        }
        ordered
    }

    /// Whether all copies of a provider run on a cluster; with `newest`, in its newest spec. Copies on hosts out of contact
    /// count as running.
    fn provider_runs(&self, key: &JobKey, provider: &Name, newest: bool) -> bool {
        let JobKey { tenant, cluster, .. } = key;
        // A reader who may not see the provider is not told to wait for it.
        let is_hidden = || {
            let both = self.narrowed_to().zip(self.cluster(tenant, cluster));
            both.is_some_and(|(limits, here)| !limits.permits(here, provider))
        };
        let Some(row) = self.deployment(tenant, provider) else { return is_hidden() };
        let Some(part) = self.target(tenant, row, cluster) else { return is_hidden() };
        let revision = row.revision_on(part);
        let mut workloads = self.workloads_of(tenant, provider, revision);
        (!newest || revision == row.workload_revision)
            && workloads.all(|((.., application), workload)| {
                let at = (tenant.clone(), provider.clone(), cluster.clone(), application.clone());
                let running = self.index.job_counts.get(&at).map_or(0, |jobs| {
                    if newest {
                        jobs.running.get(&revision).copied().unwrap_or(0) + jobs.unknown
                    } else {
                        jobs.available() + jobs.unknown
                    }
                });
                running >= workload::copies(self, (tenant, row), (cluster, application), workload)
            })
    }

    /// The provider that has to run on the job's cluster before the job gets a host there, and does not run yet.
    pub fn missing_provider(&self, key: &JobKey, workload: &Workload) -> Option<&Name> {
        let row = self.deployment(&key.tenant, &key.deployment)?;
        let providers = Some(&row.links.providers).filter(|all| !all.is_empty())?;
        let cluster = self.cluster(&key.tenant, &key.cluster)?;
        self.requirements_on((&key.tenant, row), workload.spec_revision, cluster)
            .filter(|requirement| requirement.is_for(&key.application))
            .filter_map(|requirement| providers.get(&requirement.package))
            .find(|provider| !self.provider_runs(key, provider, false))
    }

    /// The provider that an update of a job waits for. Only a new requirement counts, so that a broken provider keeps no
    /// fix and no rollback from its users.
    pub(crate) fn provider_before_update(
        &self,
        key: &JobKey,
        job: &Job,
        next: &Workload,
    ) -> Option<&Name> {
        let row = self.deployment(&key.tenant, &key.deployment)?;
        let revision = job.workload.spec_revision;
        if row.links.providers.is_empty() {
            return None;
        }
        if revision == next.spec_revision {
            // The labels of its cluster have changed, and with them perhaps the profile.
            return self.missing_provider(key, next);
        }
        if next.spec_revision != row.workload_revision {
            return None;
        }
        if row.specs().all(|(at, ..)| at != revision) {
            return self.missing_provider(key, next);
        }
        let cluster = self.cluster(&key.tenant, &key.cluster)?;
        let had = |new: &Requirement| {
            self.requirements_on((&key.tenant, row), revision, cluster)
                .any(|old| old.asks_like(new))
        };
        self.requirements_on((&key.tenant, row), row.workload_revision, cluster)
            .filter(|requirement| requirement.is_for(&key.application) && !had(requirement))
            .filter_map(|requirement| row.links.providers.get(&requirement.package))
            .find(|provider| !self.provider_runs(key, provider, true))
    }

    /// The provider that has failed to take the version which a deployment's update requires, with the reason.
    pub(crate) fn failed_provider(
        &self,
        tenant: &Name,
        user: &Deployment,
    ) -> Option<(&Name, &str)> {
        if self.is_before(15) {
            return None;
        }
        user.links.providers.values().find_map(|name| {
            let provider = self.deployment(tenant, name)?;
            let rollout = provider.rollout.as_deref()?;
            let has_failed = rollout.phase == RolloutPhase::Held
                || rollout.phase == RolloutPhase::Paused
                    && provider.state == DeploymentState::Error;
            let asks = |spec| {
                let mut all = self.requirements_of(tenant, spec).into_iter();
                all.any(|requirement| {
                    self.meets(tenant, &provider.spec, requirement)
                        && !self.meets(tenant, provider.stable_spec(), requirement)
                })
            };
            (has_failed && asks(&user.spec) && !asks(user.stable_spec()))
                .then_some((&provider.meta.name, rollout.reason.as_str()))
        })
    }

    /// Whether a spec is the version and profile that a requirement names.
    pub fn meets(&self, tenant: &Name, spec: &DeploymentSpec, requirement: &Requirement) -> bool {
        let package = self.package_of(tenant, spec);
        let profile = package.and_then(|package| package.catalog.profile(spec.profile.as_ref()));
        (&spec.package, &spec.version) == (&requirement.package, &requirement.version)
            && requirement
                .profile
                .as_ref()
                .is_none_or(|name| profile.is_some_and(|profile| profile.name == *name))
    }
}
