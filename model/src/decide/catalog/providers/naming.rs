//! The names of providers. Volumes belong to a name, so a name stays with its users for as long as it has volumes.

use super::deploy_line;
use crate::{
    DataOwner, Deployment, Name, Rejection, Requirement, Revision, VolumeKey,
    decide::{Decision, check},
    deployment::versions::is_lower,
    rejection::Code,
};
use std::sync::Arc;

/// Most bytes of a package's name in that of a provider, which may need a number too.
const STEM_MAX: usize = 56;
/// Names of one package that are searched for kept volumes.
const NAMES_SEARCHED: usize = 256;
/// Most former users that a provider remembers.
const USERS_MAX: usize = 256;

/// The package's name, and then that name with numbers.
fn names(package: &Name) -> impl Iterator<Item = Name> {
    let stem = check::cut(package.as_str(), STEM_MAX);
    let numbered =
        (2..u32::MAX).filter_map(move |number| Name::new(&format!("{stem}-{number}")).ok());
    std::iter::once(package.clone()).chain(numbered)
}

impl Decision<'_> {
    /// The deleted deployment whose volumes have this name.
    fn data_owner<'a>(&'a self, tenant: &'a Name, name: &'a Name) -> Option<&'a Arc<DataOwner>> {
        let kept = self.state.volumes_of(tenant, Some(name)).filter(|(_, copy)| !copy.deleting);
        kept.filter_map(|(_, copy)| copy.owner.as_ref()).next()
    }

    fn has_volumes(&self, tenant: &Name, name: &Name) -> bool {
        self.state.volumes_of(tenant, Some(name)).any(|(_, copy)| !copy.deleting)
    }

    /// The name under which a user has left data of this package before.
    pub(super) fn name_with_own_data(
        &self,
        tenant: &Name,
        user: &Name,
        package: &Name,
    ) -> Option<Name> {
        if self.state.volumes.is_empty() {
            return None;
        }
        names(package).take(NAMES_SEARCHED).find(|name| {
            let live = self.state.deployment(tenant, name);
            let has_used = live.is_some_and(|row| row.links.former_users.contains(user))
                && self.has_volumes(tenant, name)
                || self
                    .data_owner(tenant, name)
                    .is_some_and(|owner| owner.package == *package && owner.users.contains(user));
            has_used && live.is_none_or(|row| row.spec.package == *package)
        })
    }

    /// The name of a new provider: that of its data, or else one without any.
    pub(super) fn name_for_provider(
        &self,
        tenant: &Name,
        user: &Name,
        requirement: &Requirement,
    ) -> Result<Name, Rejection> {
        let Requirement { package, version, .. } = requirement;
        let free = || {
            names(package).filter(|name| {
                self.state.deployment(tenant, name).is_none()
                    && self.state.users_of(tenant, name).next().is_none()
            })
        };
        if self.is_before(15) {
            return Ok(free().next().unwrap_or_else(|| package.clone()));
        }
        let reject = |fact: String, name: &Name| {
            let message = format!("{user} requires {requirement}, but {fact}");
            let remedy = format!(
                "to use that data, first run `{} --where-required`; `muster delete deployment {name} --volumes` deletes it",
                deploy_line(requirement, name)
            );
            Err(Rejection { remedy, ..Code::RequirementUnmet.reject(message).at("spec.package") })
        };
        if let Some(name) = self.name_with_own_data(tenant, user, package) {
            return match self.data_owner(tenant, &name).map(|owner| &owner.version) {
                Some(had) if is_lower(version, had, std::iter::empty()) => {
                    reject(format!("the volumes of {name} are of version {had}"), &name)
                }
                _ => Ok(name),
            };
        }
        let kept = free().take(NAMES_SEARCHED).filter(|name| self.has_volumes(tenant, name));
        let (owned, unowned): (Vec<_>, Vec<_>) =
            kept.partition(|name| self.data_owner(tenant, name).is_some());
        // Users of one version share their provider.
        let is_shared = |name: &&Name| {
            self.data_owner(tenant, name)
                .is_some_and(|owner| (&owner.package, &owner.version) == (package, version))
        };
        // An earlier release noted no owners. After a restore the owner may have been lost.
        let is_plain =
            |name: &Name| *self.state.globals.restored_at == Revision(0) && name == package;
        match (owned.iter().find(is_shared), &unowned[..]) {
            (Some(name), _) => Ok(name.clone()),
            (None, [only]) if is_plain(only) => Ok(only.clone()),
            (None, [first, ..]) => {
                let all: Vec<_> = unowned.iter().take(5).map(Name::as_str).collect();
                reject(
                    format!("it is not known whose data the volumes of {} have", all.join(" and ")),
                    first,
                )
            }
            (None, []) => Ok(free()
                .find(|name| !self.has_volumes(tenant, name))
                .unwrap_or_else(|| package.clone())),
        }
    }

    pub(super) fn note_former_user(&mut self, tenant: &Name, provider: &Name, user: &Name) {
        if self.is_before(15) {
            return;
        }
        self.change_links(tenant, provider, |links| {
            if links.former_users.len() < USERS_MAX {
                links.former_users.insert(user.clone());
            }
        });
    }

    /// Notes in the volumes of a removed deployment whose data they have.
    pub(in crate::decide) fn note_data_owner(&mut self, tenant: &Name, row: &Deployment) {
        let (name, spec) = (&row.meta.name, row.effective_spec());
        let before = self.data_owner(tenant, name).filter(|owner| owner.package == spec.package);
        let users =
            row.links.former_users.iter().chain(before.into_iter().flat_map(|owner| &owner.users));
        let users: std::collections::BTreeSet<Name> = users.take(USERS_MAX).cloned().collect();
        let (package, version) = (spec.package.clone(), spec.version.clone());
        let owner = (!self.is_before(15)).then(|| Arc::new(DataOwner { package, version, users }));
        let outdated = self.state.volumes_of(tenant, Some(name));
        let outdated = outdated.filter(|(_, copy)| !copy.deleting && *copy.owner != owner);
        for key in outdated.map(|(key, _)| key.clone()).collect::<Vec<VolumeKey>>() {
            self.store_volume(key, |copy| copy.owner.0.clone_from(&owner));
        }
    }
}
