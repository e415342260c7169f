//! Deployments: create, update, delete.

use super::{Decided, Decision, catalog, check, done, strategy::check_strategy};
use crate::{
    Deployment, DeploymentSpec, Draft, Event, Key, Name, Override, Package, Rejection, ReplicaMode,
    Targets,
    limits::{
        CLUSTER_OVERRIDES_MAX, JOBS_MAX, MEMBERS_MAX, OVERRIDES_MAX, SELECTOR_MAX, TARGETS_MAX,
    },
    rejection::Code,
};
use std::collections::BTreeMap;

type CheckResult = Result<(), Rejection>;

impl Decision<'_> {
    /// The deployment that a command names. It must exist and not be in deletion.
    pub(super) fn need_live_deployment(
        &self,
        tenant: &Name,
        name: &Name,
    ) -> Result<&Deployment, Rejection> {
        let Some(row) = self.state.deployment(tenant, name) else {
            return Err(check::unknown(Code::UnknownDeployment, "deployment", name, "deployment"));
        };
        check::need_live(Some(&row.meta), &format!("deployment {name}"))
            .map_err(|rejection| rejection.at("deployment"))?;
        Ok(row)
    }

    pub(super) fn apply_deployment(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &DeploymentSpec,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let name = &draft.name;
        self.finish_wave(tenant, name);
        let before: Option<Deployment> = self.state.deployment(tenant, name).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "deployment")?;
        let package = self.check_package(tenant, spec)?;
        check_overrides(
            &spec.overrides,
            &package.applications,
            "spec.overrides",
            self.context.feature_level,
        )?;
        check_cluster_overrides(spec, &package, self.context.feature_level)?;
        let without_secrets =
            self.check_choices(tenant, name, (before.as_ref(), spec), &package)?;
        self.check_targets(tenant, &spec.targets, "spec.targets")?;
        self.check_restarts(tenant, before.as_ref(), spec, &package)?;
        self.check_stopped_on(tenant, before.as_ref(), spec)?;
        check_strategy(&spec.strategy)?;
        let numbers = numbers(spec, &package);
        self.check_frozen(tenant, name, &self.fixed_numbers(tenant, before.as_ref(), spec))?;
        self.check_volumes_of_task(tenant, name)?;
        let resource = resource(tenant, name);
        let respecified = before.as_ref().is_some_and(|row| row.spec != *spec);
        let Some(written) = self.written(meta, draft, respecified) else {
            return done(resource, false);
        };
        self.check_certified(tenant, before.as_ref(), spec)?;
        self.check_update_path(tenant, before.as_ref(), spec)?;
        self.check_follows(tenant, spec)?;
        self.check_releases(tenant, before.as_ref(), spec, &package)?;
        let started = before.map(|row| row.spec).filter(|was| {
            *was.stopped && !*spec.stopped
                || was.stopped_on.iter().any(|cluster| !spec.is_stopped_on(cluster))
        });
        let earlier = self.state.clone();
        self.emit(Event::DeploymentApplied {
            tenant: tenant.clone(),
            written,
            spec: Box::new(spec.clone()),
        });
        self.follow_renamed_volumes(tenant, name, &earlier)?;
        self.link_providers(tenant, name, &earlier)?;
        self.retarget_deployment(tenant, name);
        self.retarget_for_checks(tenant, name);
        self.check_providers_certified(tenant, name, &earlier)?;
        if let Some(was) = started {
            self.start_certified(tenant, name, &was)?;
        }
        self.flag(tenant, name);
        self.step_new_rollout(tenant, name);
        self.check_size(tenant, name, &numbers)?;
        self.check_size_of_providers(tenant, name)?;
        self.check_no_backup_password(tenant, name)?;
        self.check_rehearsable(tenant, name, earlier.deployment(tenant, name))?;
        // Last, so that a caller who is about to create the secrets learns of every other obstacle first.
        without_secrets.map_or(Ok(()), Err)?;
        self.follow(tenant, name);
        done(resource, true)
    }

    pub(super) fn check_package(
        &self,
        tenant: &Name,
        spec: &DeploymentSpec,
    ) -> Result<Package, Rejection> {
        let at = (tenant.clone(), spec.package.clone(), spec.version.clone());
        let Some(package) = self.state.packages.get(&at) else {
            let name = format!("{} {}", spec.package, check::shown(&spec.version));
            return Err(check::unknown(Code::UnknownPackage, "package", name, "spec.package"));
        };
        catalog::settings::check_profile(package, spec.profile.as_ref(), "spec.profile")?;
        Ok(package.clone())
    }

    /// A new restart names a cluster and an application that exist. Earlier ones may outlast theirs.
    fn check_restarts(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
        package: &Package,
    ) -> CheckResult {
        let field = "spec.restarts_of";
        if spec.restarts_of.len() > MEMBERS_MAX {
            return Err(check::too_many(field, spec.restarts_of.len(), MEMBERS_MAX));
        }
        for (scope, count) in spec.restarts_of.iter() {
            let (cluster, application) = scope.split_once('/').unwrap_or((scope, ""));
            let is_name = |text: &str| text == "*" || Name::new(text).is_ok();
            let is_reserved = scope == crate::placeholder::ROTATIONS && self.is_before(16);
            if !is_name(cluster) || !is_name(application) || is_reserved {
                let message = format!("{} is not CLUSTER/APPLICATION", check::shown(scope));
                return Err(Code::Range.reject(message).at(field));
            }
            let Some(row) = before.filter(|row| row.spec.restarts_of.get(scope) != Some(count))
            else {
                continue;
            };
            let is_there = |name: &str| {
                package.applications.iter().any(|application| application.name.as_str() == name)
            };
            if application != "*" && !is_there(application) {
                return Err(check::unknown(
                    Code::UnknownApplication,
                    "application",
                    application,
                    field,
                ));
            }
            let part = |name| (tenant.clone(), row.meta.name.clone(), name);
            if Name::new(cluster)
                .is_ok_and(|name| !self.state.deployment_clusters.contains(&part(name)))
            {
                let message =
                    format!("deployment {} does not go to cluster {cluster}", row.meta.name);
                return Err(Code::UnknownCluster.reject(message).at(field));
            }
        }
        Ok(())
    }

    /// A new stop names a cluster that the deployment goes to. Earlier ones may outlast theirs.
    fn check_stopped_on(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> CheckResult {
        let is_target = |name: &Name| {
            self.state
                .cluster(tenant, name)
                .is_some_and(|cluster| self.state.is_meant_for(tenant, before, spec, cluster))
        };
        let is_known = |name: &Name| before.is_some_and(|row| row.spec.stopped_on.contains(name));
        match spec.stopped_on.iter().find(|name| !is_known(name) && !is_target(name)) {
            Some(name) => Err(Code::UnknownCluster
                .reject(format!("the deployment does not go to cluster {name}"))
                .at("spec.stopped_on")),
            None => Ok(()),
        }
    }

    pub(super) fn check_targets(&self, tenant: &Name, targets: &Targets, at: &str) -> CheckResult {
        match targets {
            Targets::Required => Ok(()),
            Targets::Expression(terms) => terms.check(&format!("{at}.selector")),
            Targets::Clusters(names) => {
                let field = &format!("{at}.clusters");
                if names.is_empty() {
                    return Err(Code::Empty.reject("no cluster is named").at(field));
                }
                if names.len() > TARGETS_MAX {
                    return Err(check::too_many(field, names.len(), TARGETS_MAX));
                }
                for (position, name) in names.iter().enumerate() {
                    let field = format!("{field}[{position}]");
                    let Some(row) = self.state.cluster(tenant, name) else {
                        let code = Code::UnknownCluster;
                        return Err(check::unknown(code, "cluster", name, &field));
                    };
                    check::need_live(Some(&row.meta), &format!("cluster {name}"))
                        .map_err(|rejection| rejection.at(field))?;
                }
                Ok(())
            }
            Targets::Selector(pairs) => {
                let field = &format!("{at}.selector");
                if pairs.is_empty() || pairs.len() > SELECTOR_MAX {
                    return Err(Code::UnsuitableSelector
                        .reject(format!("a selector has 1 to {SELECTOR_MAX} pairs"))
                        .at(field));
                }
                check::labels(pairs, field, SELECTOR_MAX)
            }
        }
    }

    fn check_size(
        &self,
        tenant: &Name,
        deployment: &Name,
        numbers: &[(Name, u32, ReplicaMode)],
    ) -> CheckResult {
        let clusters =
            self.state.deployment_clusters_of(tenant, deployment).filter(|(_, part)| part.targeted);
        let each: u64 = numbers.iter().map(|(_, number, _)| u64::from(*number)).sum();
        let jobs = each.saturating_mul(clusters.count() as u64);
        if jobs > JOBS_MAX {
            Err(Code::TooLarge
                .reject(format!("{jobs} jobs are more than {JOBS_MAX}"))
                .at("spec.targets")
                .with("max", JOBS_MAX))
        } else {
            Ok(())
        }
    }

    /// Providers have just gained the clusters of their user.
    fn check_size_of_providers(&self, tenant: &Name, user: &Name) -> CheckResult {
        for name in self.state.with_providers(tenant, [user.clone()]).iter().skip(1) {
            let spec = self.state.deployment(tenant, name).map(|row| &row.spec);
            if let Some((spec, package)) =
                spec.zip(spec.and_then(|spec| self.state.package_of(tenant, spec)))
            {
                self.check_size(tenant, name, &numbers(spec, package))?;
            }
        }
        Ok(())
    }

    pub(super) fn delete_deployment(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        force: bool,
    ) -> Decided {
        self.need_tenant(tenant)?;
        if self.state.deployment(tenant, deployment).is_none() {
            let code = Code::UnknownDeployment;
            return Err(check::unknown(code, "deployment", deployment, "deployment"));
        }
        self.check_unused(tenant, deployment, "deployment")?;
        let key = Key::Deployment(tenant.clone(), deployment.clone());
        let changed = self.request_deletion(key, force);
        self.release_newer_jobs((tenant, deployment, None), |_, _, _| true);
        done(resource(tenant, deployment), changed)
    }
}

fn resource(tenant: &Name, deployment: &Name) -> String {
    format!("tenants/{tenant}/deployments/{deployment}")
}

/// Number of copies by application under this spec.
pub(super) fn numbers(spec: &DeploymentSpec, package: &Package) -> Vec<(Name, u32, ReplicaMode)> {
    let profile = package.catalog.profile(spec.profile.as_ref());
    let number = |application: &crate::Application| {
        let all = [Some(&spec.overrides), profile.map(|profile| &profile.overrides)];
        let changed = all
            .into_iter()
            .find_map(|overrides| overrides?.get(application.lead())?.num_partitions);
        (
            application.name.clone(),
            changed.unwrap_or(application.num_partitions),
            application.serving.copies,
        )
    };
    package.applications.iter().map(number).collect()
}

pub(super) fn check_overrides(
    overrides: &BTreeMap<Name, Override>,
    applications: &[crate::Application],
    field: &str,
    level: u32,
) -> CheckResult {
    if overrides.len() > OVERRIDES_MAX {
        return Err(check::too_many(field, overrides.len(), OVERRIDES_MAX));
    }
    for (name, changes) in overrides {
        let at = format!("{field}[{name}]");
        let Some(application) = applications.iter().find(|own| own.name == *name) else {
            return Err(check::unknown(Code::UnknownApplication, "application", name, &at));
        };
        check::env(&changes.env, &format!("{at}.env"), level)?;
        application.check_follows_lead(changes, &at)?;
        if let Some(number) = changes.num_partitions {
            let field = format!("{at}.num_partitions");
            check::partitions(number, &field)?;
            let is_scaled = |other: &&crate::Application| {
                other.name == *name || other.process.sidecar_of.as_ref() == Some(name)
            };
            for scaled in applications.iter().filter(is_scaled) {
                crate::catalog::lasting_address::check_replicas(scaled, number, &field)?;
            }
            crate::catalog::group::check_replicas(application, number, field)?;
        }
        if let Some(limits) = changes.limits {
            check::resources(limits, &format!("{at}.limits"))?;
        }
        let limits = changes.limits.unwrap_or_default();
        changes.process.reservations.check(limits, &format!("{at}."))?;
    }
    let replicas = |application: &crate::Application| {
        let changed = overrides.get(application.lead()).and_then(|changes| changes.num_partitions);
        changed.unwrap_or(application.num_partitions)
    };
    crate::catalog::group::check_sizes(applications, replicas, field)
}

/// The overrides for some of the clusters. Clusters that do not exist yet may be named.
fn check_cluster_overrides(spec: &DeploymentSpec, package: &Package, level: u32) -> CheckResult {
    let field = "spec.on_clusters";
    if spec.on_clusters.len() > CLUSTER_OVERRIDES_MAX {
        return Err(check::too_many(field, spec.on_clusters.len(), CLUSTER_OVERRIDES_MAX));
    }
    for (position, change) in spec.on_clusters.iter().enumerate() {
        let at = format!("{field}[{position}]");
        check_overrides(
            &change.overrides,
            &package.applications,
            &format!("{at}.overrides"),
            level,
        )?;
        if change.overrides.values().any(|changes| changes.num_partitions.is_some()) {
            let message = "the number of partitions is the same on all clusters";
            return Err(Code::Range.reject(message).at(format!("{at}.overrides")));
        }
        match &change.clusters {
            Targets::Clusters(names) if names.len() > TARGETS_MAX => {
                return Err(check::too_many(&format!("{at}.clusters"), names.len(), TARGETS_MAX));
            }
            Targets::Clusters(_) | Targets::Required => {}
            Targets::Expression(terms) => terms.check(&format!("{at}.selector"))?,
            Targets::Selector(labels) => {
                check::labels(labels, &format!("{at}.selector"), SELECTOR_MAX)?;
            }
        }
    }
    Ok(())
}
