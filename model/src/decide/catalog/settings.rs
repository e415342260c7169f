//! Checks the profiles and overrides of a deployment, and whether it may have its package.

use super::{invalid, work::CheckBudget};
use crate::{
    Application, Caller, ClusterOverride, Deployment, DeploymentSpec, Name, Override, Package,
    Rejection, Role, Targets,
    decide::{
        Decision,
        check::{self, CheckResult},
    },
    deployment::settings::ProfileSelection,
    rejection::Code,
};

/// Rejects the name of a profile that a package lacks.
pub(in crate::decide) fn check_profile(
    package: &Package,
    name: Option<&Name>,
    field: &str,
) -> CheckResult {
    let Some(name) = name.filter(|_| package.catalog.profile(name).is_none()) else {
        return Ok(());
    };
    let unknown = check::unknown(Code::UnknownProfile, "profile", name, field);
    let names: Vec<_> =
        package.catalog.profiles.iter().map(|profile| profile.name.as_str()).collect();
    if names.is_empty() {
        return Err(unknown);
    }
    let remedy = format!("{}@{} has {}", package.meta.name, package.version, names.join(", "));
    Err(Rejection { remedy, ..unknown })
}

/// Checks an application after its overrides.
pub(super) fn check_changed(mut application: Application, at: &str, level: u32) -> CheckResult {
    // The package keeps the stored values of its profiles; the check asks that of the application.
    application.process.chart.values.retain(|text| text.parse::<crate::Digest>().is_err());
    application.process.chart.set.retain(|_, text| text.parse::<crate::Digest>().is_err());
    check::application(&application, at, level)
}

impl Decision<'_> {
    /// Checks profiles, overrides and parameters. If only secrets are missing, returns that rejection instead.
    ///
    /// Unchanged ones are not checked again: a stop or restart must not fail for the budget.
    pub(in crate::decide) fn check_choices(
        &self,
        tenant: &Name,
        name: &Name,
        (before, spec): (Option<&Deployment>, &DeploymentSpec),
        package: &Package,
    ) -> Result<Option<Rejection>, Rejection> {
        let is_same = before.is_some_and(|Deployment { spec: old, .. }| {
            old.has_version_of(spec)
                && (&old.profile, &old.overrides, &old.targets)
                    == (&spec.profile, &spec.overrides, &spec.targets)
                && (&old.on_clusters, &old.parameters) == (&spec.on_clusters, &spec.parameters)
        });
        if is_same && !self.is_before(15) {
            return Ok(None);
        }
        self.check_settings(tenant, spec, package)?;
        self.check_catalog_rules(tenant, name, spec, package)?;
        self.check_parameters(tenant, before, spec, package)
    }

    fn check_settings(
        &self,
        tenant: &Name,
        spec: &DeploymentSpec,
        package: &Package,
    ) -> CheckResult {
        for (name, changes) in &spec.overrides {
            let at = format!("spec.overrides[{name}].targets");
            match &*changes.targets {
                Some(Targets::Required) => return Err(invalid(at, "name clusters or a selector")),
                Some(targets) => self.check_targets(tenant, targets, &at)?,
                None => {}
            }
        }
        self.with_work(tenant, |work| work.checked_profiles.clear());
        self.with_work(tenant, |work| check_applications(spec, package, None, "spec", work))?;
        for (position, entry) in spec.on_clusters.iter().enumerate() {
            let at = format!("spec.on_clusters[{position}]");
            if entry.clusters == Targets::Required {
                return Err(invalid(format!("{at}.targets"), "name clusters or a selector"));
            }
            check_profile(package, entry.profile.as_ref(), &format!("{at}.profile"))?;
            if let Some((name, _)) =
                entry.overrides.iter().find(|(_, changes)| changes.targets.is_some())
            {
                let message = "the targets of an application belong in spec.overrides";
                return Err(invalid(format!("{at}.overrides[{name}].targets"), message));
            }
            self.with_work(tenant, |work| {
                check_applications(spec, package, Some(entry), &at, work)
            })?;
        }
        Ok(())
    }

    /// Rejects a second deployment of a `single` package, a hidden package, and another package for a provider.
    fn check_catalog_rules(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &DeploymentSpec,
        package: &Package,
    ) -> CheckResult {
        let before = self.state.deployment(tenant, name).map(|row| &row.spec);
        if before.is_some_and(|before| before.has_version_of(spec)) {
            return Ok(());
        }
        if let Some(earlier) = before.and_then(|before| self.state.package_of(tenant, before)) {
            self.state.check_containers_keep_data(tenant, earlier, package)?;
        }
        let is_new = before.is_none_or(|before| before.package != spec.package);
        if is_new && before.is_some() {
            self.check_unused(tenant, name, "spec.package")?;
        }
        let is_provider = spec.targets == Targets::Required;
        if is_new && package.catalog.hidden && !is_provider && !self.is_called_by_admin() {
            let message =
                format!("package {} is only deployed as a requirement of others", spec.package);
            return Err(Code::HiddenPackage.reject(message).at("spec.package"));
        }
        let is_single = |spec| {
            self.state.package_of(tenant, spec).is_some_and(|package| package.catalog.single)
        };
        let mut others = self.state.deployments_of(tenant).filter(|row| row.meta.name != *name);
        let other = others.find(|row| {
            row.spec.package == spec.package && (package.catalog.single || is_single(&row.spec))
        });
        let Some(other) = other.map(|row| &row.meta) else { return Ok(()) };
        let what = format!(
            "deployment {}, the only one of package {} that the tenant may have,",
            other.name, spec.package
        );
        check::need_live(Some(other), &what).map_err(|rejection| rejection.at("spec.package"))?;
        let message = format!(
            "package {} allows one deployment in a tenant, and that is {}",
            spec.package, other.name
        );
        Err(Code::SingleDeployment
            .reject(message)
            .at("spec.package")
            .with("deployment", &other.name))
    }

    pub(in crate::decide) fn is_called_by_admin(&self) -> bool {
        match &self.context.caller {
            caller @ (Caller::Operator(_) | Caller::Person { .. }) => {
                self.state.roles_of_caller(caller, None).contains(&Role::Admin)
            }
            // Its roles hold only in its tenant.
            Caller::Source { .. } => false,
            Caller::System | Caller::Node(_) | Caller::Agent { .. } => true,
        }
    }
}

/// Checks the applications whose program a spec, or one entry of its `on_clusters`, changes.
fn check_applications(
    spec: &DeploymentSpec,
    package: &Package,
    entry: Option<&ClusterOverride>,
    at: &str,
    work: &mut CheckBudget,
) -> CheckResult {
    let overrides = entry.map_or(&spec.overrides, |entry| &entry.overrides);
    let has_profile = entry.is_some_and(|entry| entry.profile.is_some());
    for application in &package.applications {
        let name = &application.name;
        let own = overrides.get(name).filter(|changes| **changes.process != Default::default());
        if own.is_none() && !has_profile {
            continue;
        }
        if let Some(profile) =
            entry.and_then(|entry| entry.profile.as_ref()).filter(|_| !overrides.contains_key(name))
            && !work.checked_profiles.insert((profile.clone(), name.clone()))
        {
            continue;
        }
        let at =
            if own.is_some() { format!("{at}.overrides[{name}]") } else { format!("{at}.profile") };
        if own.is_some_and(|changes| changes.process.stored().next().is_some()) {
            return Err(invalid(format!("{at}.values"), "only a package can name stored values"));
        }
        let with = |entry: Option<&ClusterOverride>| {
            // The values of parameters have a check of their own.
            let mut changed = ProfileSelection::new(package, spec, entry).with_profile(application);
            let all = [spec.overrides.get(name), entry.and_then(|entry| entry.overrides.get(name))];
            all.into_iter().flatten().for_each(|changes: &Override| changes.apply(&mut changed));
            changed
        };
        let (changed, usual) = (with(entry), with(None));
        work.spend_on(&changed, &at)?;
        work.spend_on(&usual, &at)?;
        // A label that changes must not cost a cluster its data.
        if changed.num_partitions != usual.num_partitions
            || changed.process.namespace != usual.process.namespace
        {
            let message = format!(
                "application {name} has the same number of partitions and the same namespace on all clusters"
            );
            return Err(invalid(at, message));
        }
        check_changed(changed, &at, work.level)?;
    }
    Ok(())
}
