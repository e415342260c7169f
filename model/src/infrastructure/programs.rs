//! The programs of muster that the control plane gives to hosts.

use crate::{
    Caller, ContentName, Digest, HostAction, Image, KUBERNETES_REPOSITORY, Name, Operation,
    Repository, Role, State,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The name of the application in an image of muster's own programs.
pub const PROGRAMS_APPLICATION: &str = "muster";

/// An image with muster's program for several architectures. New hosts of every tenant run it as root, so it is
/// named by an admin: an image that merely has the name could come from any publisher.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostPrograms {
    /// The tenant that keeps the image.
    pub tenant: Name,
    /// The image.
    pub image: Digest,
    /// The architectures that it has a program for.
    pub architectures: BTreeSet<String>,
}

impl State {
    /// The programs for hosts, with their image.
    pub fn host_programs(&self) -> Option<(&HostPrograms, &Image)> {
        let programs = self.globals.host_programs.as_deref()?;
        Some((programs, self.images.get(&(programs.tenant.clone(), programs.image))?))
    }

    /// Whether a caller may choose the programs that the hosts of a tenant run as root.
    pub fn may_choose_programs(&self, caller: &Caller, tenant: &Name) -> bool {
        matches!(caller, Caller::System | Caller::Node(_))
            || self.roles_of_caller(caller, Some(tenant)).contains(&Role::Admin)
    }

    /// Whether an image has the present programs for hosts.
    pub(crate) fn is_set_program(&self, image: Digest) -> bool {
        self.host_programs().is_some_and(|(programs, _)| programs.image == image)
    }

    /// Whether an admin has chosen an image for the agents of a tenant, by setting the programs or by uploading it.
    pub fn is_admins_program(&self, tenant: &Name, image: Digest) -> bool {
        let row = self.images.get(&(tenant.clone(), image));
        self.is_set_program(image) || row.is_some_and(|row| row.parts.chosen_in.contains(tenant))
    }

    /// Whether only admins write to a repository, because hosts run its files as root.
    pub(crate) fn is_admins_repository(&self, repository: &Repository) -> bool {
        !self.is_before(18) && repository.as_str() == KUBERNETES_REPOSITORY
    }

    /// Whether an operation would run an agent or a distribution of Kubernetes as root that no admin has chosen.
    pub fn lacks_admins_choice(&self, tenant: &Name, operation: &Operation) -> bool {
        if self.is_before(18) {
            return false;
        }
        if let HostAction::Upgrade(image) = operation.action {
            return !self.is_admins_program(tenant, image);
        }
        let Some(version) = &operation.version.0 else { return false };
        let row = Repository::new(KUBERNETES_REPOSITORY).ok().and_then(|repository| {
            self.contents.get(&(tenant.clone(), repository, ContentName::Tag(version.tag())))
        });
        !row.is_some_and(|row| *row.is_chosen)
    }

    /// An image of muster's programs as it is to be registered after this caller's upload, if that is an admin's choice.
    pub fn chosen_by_upload(&self, caller: &Caller, tenant: &Name, image: Digest) -> Option<Image> {
        let row = self.images.get(&(tenant.clone(), image))?;
        if self.is_before(18)
            || row.application.name.as_str() != PROGRAMS_APPLICATION
            || !self.may_choose_programs(caller, tenant)
        {
            return None;
        }
        let mut row = row.clone();
        let is_new = row.parts.chosen_in.insert(tenant.clone());
        is_new.then_some(row)
    }
}
