//! Creates, updates and deletes the deployments that others require. `deployment::requirements` has the terms.

mod naming;

use super::{cycle, path};
use crate::{
    Dependencies, Deployment, DeploymentSpec, Draft, Event, Key, Name, Rejection, Requirement,
    State, Targets,
    decide::{
        Decision,
        check::{self, CheckResult},
        package::in_use,
    },
    deployment::versions::is_lower,
    limits::{REQUIREMENT_DEPTH_MAX, WAITING_ON_MAX},
    rejection::Code,
};

impl Decision<'_> {
    /// Gives an applied deployment a provider for each requirement. `earlier` is the state before it was applied.
    pub(in crate::decide) fn link_providers(
        &mut self,
        tenant: &Name,
        name: &Name,
        earlier: &State,
    ) -> CheckResult {
        let Some(row) = self.state.deployment(tenant, name) else { return Ok(()) };
        let before = earlier.deployment(tenant, name);
        let had = before.map(|row| earlier.requirements_of(tenant, &row.spec)).unwrap_or_default();
        let mut wanted: Vec<Requirement> =
            self.state.requirements_of(tenant, &row.spec).into_iter().cloned().collect();
        // One that names a profile comes first, so that a new provider gets it.
        wanted.sort_by_key(|requirement| requirement.profile.is_none());
        let automatic = row.spec.targets == Targets::Required
            && before.map_or(self.depth > 0, |row| row.links.automatic);
        self.change_links(tenant, name, |links| links.automatic = automatic);
        for (position, requirement) in wanted.iter().enumerate() {
            if let Some(other) = wanted[..position].iter().find(|other| other.excludes(requirement))
            {
                let message = format!(
                    "the profiles of deployment {name} require both {other} and {requirement}"
                );
                let remedy = "deploy these profiles under two names".to_owned();
                return Err(Rejection {
                    remedy,
                    ..Code::RequirementUnmet.reject(message).at("spec.on_clusters")
                });
            }
            // An operator may have given the provider another version since.
            if !had.iter().any(|old| old.asks_like(requirement)) {
                self.provide(tenant, name, requirement)?;
            }
        }
        self.drop_unused_providers(tenant, name);
        Ok(())
    }

    fn change_links(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        change: impl FnOnce(&mut Dependencies),
    ) {
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
        let mut links = row.links.0.clone();
        change(&mut links);
        if links != *row.links {
            self.emit(Event::DeploymentLinked {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                links,
            });
        }
    }

    /// Finds, updates or creates the provider for a new requirement.
    fn provide(&mut self, tenant: &Name, user: &Name, requirement: &Requirement) -> CheckResult {
        let found = self.provider_for(tenant, user, requirement).cloned();
        let provider = match &found {
            Some(row) => row.meta.name.clone(),
            None => self.name_for_provider(tenant, user, requirement)?,
        };
        let what = format!("deployment {provider}, which {user} requires,");
        check::need_live(found.as_ref().map(|row| &row.meta), &what)
            .map_err(|rejection| rejection.at("spec.package"))?;
        self.change_links(tenant, user, |links| {
            drop(links.providers.insert(requirement.package.clone(), provider.clone()))
        });
        let next = |name: &Name| {
            let row = self.state.deployment(tenant, name);
            row.iter().flat_map(|row| row.links.providers.values().cloned()).collect()
        };
        if let Some(found) = path(user.clone(), next, |name| name == user) {
            return Err(cycle(found.iter().map(Name::to_string)).at("spec.package"));
        }
        let (labels, annotations) = found
            .iter()
            .map(|row| (row.meta.labels.clone(), row.meta.annotations.clone()))
            .next()
            .unwrap_or_default();
        let draft = Draft { name: provider, labels, annotations, if_revision: None };
        let is_new = found.is_none();
        let spec = match found {
            None => new_spec(requirement),
            Some(row) if self.state.meets(tenant, &row.spec, requirement) => {
                // It may now go to clusters that its values were not meant for.
                let package = self.state.package_of(tenant, &row.spec);
                let unmatched = self.with_work(tenant, |work| work.unmatched);
                let checked = package
                    .map(|package| self.check_parameters(tenant, Some(&row), &row.spec, package))
                    .transpose();
                // Its values have passed these validators.
                self.with_work(tenant, |work| work.unmatched = unmatched);
                return checked
                    .map(drop)
                    .map_err(|rejection| unmet(user, requirement, &draft.name, false, rejection));
            }
            Some(row)
                if row.links.automatic
                    && self.other_users(tenant, &draft.name, user).is_empty()
                    && !self.would_downgrade(&row, requirement) =>
            {
                let next = self.state.package(tenant, &requirement.package, &requirement.version);
                let is_kept = |name: &Name| {
                    next.is_some_and(|package| package.catalog.profile(Some(name)).is_some())
                };
                let profile =
                    requirement.profile.clone().or(row.spec.profile.clone().filter(is_kept));
                DeploymentSpec { version: requirement.version.clone(), profile, ..row.spec }
            }
            Some(row) if self.serves(tenant, &row, requirement) => return Ok(()),
            Some(row) => return self.check_return(tenant, user, &row, requirement),
        };
        if self.depth >= REQUIREMENT_DEPTH_MAX {
            let message =
                format!("more than {REQUIREMENT_DEPTH_MAX} packages require each other in a chain");
            return Err(Code::RequirementUnmet.reject(message).at("spec.package"));
        }
        self.depth += 1;
        let applied = self.with_working_values((tenant, &draft.name), |decision| {
            decision.apply_deployment(tenant, &draft, &spec)
        });
        self.depth -= 1;
        applied
            .map(drop)
            .map_err(|rejection| unmet(user, requirement, &draft.name, is_new, rejection))
    }

    /// The deployment that is to meet a requirement. One that a user made for another purpose is not taken, unless the
    /// tenant can have no other.
    fn provider_for(
        &self,
        tenant: &Name,
        user: &Name,
        requirement: &Requirement,
    ) -> Option<&Deployment> {
        let state = &self.state;
        if let Some(linked) =
            state.deployment(tenant, user)?.links.providers.get(&requirement.package)
        {
            return state.deployment(tenant, linked);
        }
        if let Some(own) = self.name_with_own_data(tenant, user, &requirement.package) {
            return state.deployment(tenant, &own);
        }
        let is_single = |version: &str| {
            state
                .package(tenant, &requirement.package, version)
                .is_some_and(|package| package.catalog.single)
        };
        let all =
            state.deployments_of(tenant).filter(|row| row.spec.package == requirement.package);
        let suitable = all.filter(|row| {
            let is_shared = row.spec.targets == Targets::Required
                || row.meta.name == requirement.package
                || state.users_of(tenant, &row.meta.name).next().is_some();
            is_single(&requirement.version)
                || is_single(&row.spec.version)
                || is_shared && self.serves(tenant, row, requirement)
        });
        suitable.min_by_key(|row| row.meta.deletion.is_some())
    }

    /// Whether a provider meets a requirement, or does so since its update has failed.
    fn serves(&self, tenant: &Name, row: &Deployment, requirement: &Requirement) -> bool {
        self.state.meets(tenant, &row.spec, requirement)
            || !self.is_before(15) && self.state.meets(tenant, row.effective_spec(), requirement)
    }

    /// Whether a requirement names a lower version than its provider has, which may not read the provider's data.
    fn would_downgrade(&self, row: &Deployment, requirement: &Requirement) -> bool {
        if self.is_before(15) {
            return false;
        }
        let history = row.revisions.iter().map(|revision| &revision.spec).chain([&row.spec]);
        let history = history.map(|spec| spec.version.as_str());
        is_lower(&requirement.version, &row.effective_spec().version, history)
    }

    /// The users of a provider beside one, without those that are being deleted.
    fn other_users(&self, tenant: &Name, provider: &Name, beside: &Name) -> Vec<&str> {
        let users = self.state.users_of(tenant, provider).map(|row| &row.meta);
        let others = users.filter(|meta| meta.deletion.is_none() && meta.name != *beside);
        others.take(WAITING_ON_MAX).map(|meta| meta.name.as_str()).collect()
    }

    /// Rejects a requirement that its provider does not meet, unless the user returns to one that it had before: a rollback
    /// must stay possible after a shared provider was upgraded.
    fn check_return(
        &self,
        tenant: &Name,
        user: &Name,
        provider: &Deployment,
        requirement: &Requirement,
    ) -> CheckResult {
        let earlier =
            self.state.deployment(tenant, user).into_iter().flat_map(|row| &row.revisions);
        if earlier
            .flat_map(|revision| self.state.requirements_of(tenant, &revision.spec))
            .any(|earlier| earlier.asks_like(requirement))
        {
            return Ok(());
        }
        let (name, spec) = (&provider.meta.name, &provider.spec);
        let profile = self
            .state
            .package_of(tenant, spec)
            .and_then(|package| package.catalog.profile(spec.profile.as_ref()));
        let runs = Requirement {
            version: spec.version.clone(),
            profile: profile.map(|profile| profile.name.clone()),
            ..requirement.clone()
        };
        let others = self.other_users(tenant, name, user);
        let others =
            if others.is_empty() { String::new() } else { format!(" for {}", others.join(", ")) };
        let message =
            format!("{user} requires {requirement}, but deployment {name} runs {runs}{others}");
        let remedy = format!("change that first: {}", deploy_line(requirement, name));
        Err(Rejection { remedy, ..Code::RequirementUnmet.reject(message).at("spec.package") })
    }

    /// Rejects a change that needs a provider on one more production cluster, where its version may not run.
    pub(in crate::decide) fn check_providers_certified(
        &self,
        tenant: &Name,
        user: &Name,
        earlier: &State,
    ) -> CheckResult {
        for name in self
            .state
            .with_providers(tenant, [user.clone()])
            .iter()
            .filter(|provider| *provider != user)
        {
            let Some(row) = self.state.deployment(tenant, name) else { continue };
            if !self.state.is_barred(tenant, Some(row), row.stable_spec()) {
                continue;
            }
            let was_needed = |cluster| {
                earlier
                    .deployment(tenant, name)
                    .is_some_and(|row| earlier.is_required_on(tenant, row, cluster))
            };
            let mut held = self
                .production(tenant, Some(row), &row.spec)
                .filter(|cluster| self.state.is_held(tenant, row, cluster));
            if let Some(cluster) = held.find(|cluster| {
                self.state.is_required_on(tenant, row, cluster) && !was_needed(cluster)
            }) {
                let fact = format!(
                    "{user} requires deployment {name} on the production cluster {}",
                    cluster.meta.name
                );
                return Err(self
                    .not_certified(tenant, Some(row), row.stable_spec(), &fact)
                    .at("spec.package"));
            }
        }
        Ok(())
    }

    /// Rejects the end of a deployment that others require.
    pub(in crate::decide) fn check_unused(
        &self,
        tenant: &Name,
        name: &Name,
        field: &str,
    ) -> CheckResult {
        let users = self.other_users(tenant, name, name);
        if users.is_empty() {
            return Ok(());
        }
        let users: Vec<_> = users.iter().map(|user| format!("deployments/{user}")).collect();
        Err(in_use(&format!("deployment {name}"), &users.join(", ")).at(field))
    }

    /// Ends the links that no spec of a deployment needs any more.
    pub(in crate::decide) fn drop_unused_providers(&mut self, tenant: &Name, name: &Name) {
        let Some(row) =
            self.state.deployment(tenant, name).filter(|row| !row.links.providers.is_empty())
        else {
            return;
        };
        let needed = row.specs().flat_map(|(.., spec)| self.state.requirements_of(tenant, spec));
        let needed: Vec<Name> = needed.map(|requirement| requirement.package.clone()).collect();
        let providers: Vec<Name> = row.links.providers.values().cloned().collect();
        self.change_links(tenant, name, |links| {
            links.providers.retain(|package, _| needed.contains(package))
        });
        // The user's own clusters come first: its providers follow them.
        self.retarget_deployment(tenant, name);
        let dropped = |provider: &&Name| {
            self.state.users_of(tenant, provider).all(|user| user.meta.name != *name)
        };
        let dropped: Vec<Name> = providers.iter().filter(dropped).cloned().collect();
        self.release_providers((tenant, name), dropped.iter(), false);
    }

    /// Follows the loss of a user: providers leave its clusters, and those that were created for it go. Their volumes stay.
    pub(in crate::decide) fn release_providers<'a>(
        &mut self,
        (tenant, user): (&Name, &Name),
        providers: impl Iterator<Item = &'a Name>,
        force: bool,
    ) {
        for provider in providers {
            self.note_former_user(tenant, provider, user);
            let is_automatic =
                self.state.deployment(tenant, provider).is_some_and(|row| row.links.automatic);
            if is_automatic && self.state.users_of(tenant, provider).next().is_none() {
                self.request_deletion(Key::Deployment(tenant.clone(), provider.clone()), force);
            } else {
                self.retarget_deployment(tenant, provider);
                self.flag(tenant, provider);
            }
        }
    }
}

fn new_spec(requirement: &Requirement) -> DeploymentSpec {
    DeploymentSpec {
        profile: requirement.profile.clone(),
        ..DeploymentSpec::new(
            requirement.package.clone(),
            requirement.version.clone(),
            Targets::Required,
        )
    }
}

fn deploy_line(requirement: &Requirement, provider: &Name) -> String {
    let profile = requirement
        .profile
        .iter()
        .map(|profile| format!(" --profile {profile}"))
        .collect::<String>();
    format!(
        "muster deploy {}@{} --name {provider}{profile}",
        requirement.package, requirement.version
    )
}

/// The rejection of a provider, as one of its user.
fn unmet(
    user: &Name,
    requirement: &Requirement,
    provider: &Name,
    is_new: bool,
    rejection: Rejection,
) -> Rejection {
    let is = |code: Code| rejection.code == code.as_str();
    if is(Code::RequirementCycle) {
        return rejection;
    }
    let message = format!("{user} requires {requirement}: {}", rejection.message);
    if is(Code::Parameters) {
        let targets = if is_new { " --where-required" } else { "" };
        let remedy = format!(
            "deploy it first: {}{targets} --param NAME=VALUE",
            deploy_line(requirement, provider)
        );
        return Rejection { remedy, ..Code::RequirementUnmet.reject(message).at("spec.package") };
    }
    if is(Code::UnknownPackage) || is(Code::UnknownProfile) {
        let remedy = "apply that package version first".to_owned();
        return Rejection { remedy, ..Code::RequirementUnmet.reject(message).at("spec.package") };
    }
    Rejection { message, ..rejection.at("spec.package") }
}
