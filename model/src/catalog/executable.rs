//! The user of an executable: an unprivileged one, unless the application asks for root and the host allows it.
//!
//! A manifest asks with `user: root`. In a workload it is the other way round: an empty user is root, as before level 18,
//! and the others have [`UNPRIVILEGED`]. So the upgrade changes no workload, and restarts nothing.

use crate::{
    Component, Deployment, DriverKind, Grant, Host, Name, OWN_PROGRAM, Object, ObjectSpec, State,
    Workload, deployment::workload::applications,
};
use std::collections::BTreeSet;

/// The `user` of an executable that asks for root.
pub const ROOT: &str = "root";
/// The `user` of an executable that does not. Its host may choose another account for it.
pub const UNPRIVILEGED: &str = "nobody";

impl Component {
    /// Kind of the most privileged user that executables may have. The name is [`ROOT`] or [`UNPRIVILEGED`].
    pub const EXECUTABLES: &str = "executables";
}

impl Workload {
    /// Turns the `user` of a manifest into that of a workload. An executable that `was_deployed` below level 18 is root
    /// unless it states a user.
    pub(crate) fn choose_user(&mut self, was_deployed: bool) {
        if self.driver == DriverKind::Exec {
            let user = &mut self.process.0.user;
            let is_root = *user == ROOT || user.is_empty() && was_deployed;
            *user = if is_root { String::new() } else { UNPRIVILEGED.to_owned() };
        }
    }

    /// Whether it is an executable that asks for root. muster's own program needs no permission.
    pub fn needs_root(&self) -> bool {
        self.driver == DriverKind::Exec && self.process.user.is_empty() && self.image != OWN_PROGRAM
    }

    /// Whether it is an executable that does not ask for root, and that the agent of this host would run as root.
    pub(crate) fn would_be_root_on(&self, state: &State, host: &Host) -> bool {
        // Still earlier agents are outdated, and keep their jobs.
        host.agent.feature_level == 17
            && !state.is_before(18)
            && self.driver == DriverKind::Exec
            && self.image != OWN_PROGRAM
            && !self.needs_root()
    }

    /// Everything that its host has to allow.
    pub fn grants(&self) -> BTreeSet<Grant> {
        let mut all = self.process.grants();
        all.extend(self.needs_root().then_some(Grant::Root));
        all
    }
}

impl Host {
    /// Whether its agent has said that it allows root. One of an earlier release says nothing.
    fn stated_root(&self) -> Option<bool> {
        let mut parts = self.facts.components.iter();
        parts.find(|part| part.kind == Component::EXECUTABLES).map(|part| part.name == ROOT)
    }

    /// Whether its settings include a grant.
    pub fn has_grant(&self, grant: &Grant) -> bool {
        match grant {
            Grant::Root => self.stated_root() != Some(false),
            Grant::Managed => self.is_managed(),
            _ => self.agent.has(grant),
        }
    }

    /// Whether a machine that replaces it has to allow root. An earlier agent would have got that at its upgrade.
    pub fn passes_on_root(&self) -> bool {
        let is_earlier = self.agent_lacks(18) && self.drivers.contains(&DriverKind::Exec);
        self.stated_root().unwrap_or(is_earlier)
    }
}

impl State {
    /// Whether an object is a task with an executable from before level 18 that states no user, and so asks for root.
    pub fn task_inherits_root(&self, tenant: &Name, row: &Object) -> bool {
        let ObjectSpec::Task(task) = &row.spec else { return false };
        let image = self.images.get(&(tenant.clone(), task.image));
        row.meta.uid.revision < *self.globals.unprivileged_since
            && task.process.user.is_empty()
            && image.is_some_and(|image| image.application.driver == DriverKind::Exec)
    }

    /// The first deployment or task on a host that asks for root.
    pub fn root_user_on(&self, tenant: &Name, host: &Name) -> Option<Name> {
        let jobs = self.jobs_on(tenant, host).filter(|(_, job)| job.workload.needs_root());
        let tasks = self.tasks_on(tenant, host).filter(|(_, target)| {
            target.order.as_ref().is_some_and(|order| order.workload.needs_root())
        });
        let tasks = tasks.map(|(key, _)| key.owner.name());
        jobs.map(|(key, _)| &key.deployment).chain(tasks).next().cloned()
    }

    /// The executables of all specs that a deployment runs, or can return to.
    pub(crate) fn executables_of(&self, tenant: &Name, row: &Deployment) -> BTreeSet<Name> {
        let earlier = row.revisions.iter().map(|past| &past.spec);
        let specs = row.specs().map(|(.., spec)| spec).chain(earlier);
        let all = specs.flat_map(|spec| applications(self, tenant, spec));
        all.filter(|(_, own)| own.driver == DriverKind::Exec).map(|(name, _)| name).collect()
    }
}
