//! Limits of role bindings to some clusters or deployments of a tenant.
//!
//! A limited binding gives no role in its tenant as a whole, so only code that asks for limits can admit its holder.

use crate::{
    Added, Caller, Cluster, LabelExpression, Name, Rejection, Role, RoleBinding, Scope, State,
    decide::check, limits::BINDING_DEPLOYMENTS_MAX, rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The limit of a binding, for all its roles.
pub type BindingLimit = Added<1884, Option<Box<RoleLimit>>>;

/// The part of a tenant in which the roles of a binding hold. With both halves, both must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoleLimit {
    /// The clusters; empty: those of any labels.
    pub selector: LabelExpression,
    /// The deployments; empty: all.
    pub deployments: BTreeSet<Name>,
}

impl RoleLimit {
    /// Whether it restricts the clusters.
    pub fn has_selector(&self) -> bool {
        !self.selector.0.is_empty()
    }

    /// Whether the selector, if there is one, matches a cluster.
    pub fn selects(&self, cluster: &Cluster) -> bool {
        self.selector.matches_by(|key| cluster.label(key))
    }

    /// Whether the list, if there is one, has a deployment.
    pub fn lists(&self, deployment: &Name) -> bool {
        self.deployments.is_empty() || self.deployments.contains(deployment)
    }
}

impl fmt::Display for RoleLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.deployments.iter().map(Name::as_str)).join(", ");
        let noun = if self.deployments.len() == 1 { "deployment" } else { "deployments" };
        match (self.has_selector(), names.is_empty()) {
            (true, true) => write!(f, "clusters with {}", self.selector),
            (true, false) => write!(f, "{noun} {names} on clusters with {}", self.selector),
            (false, _) => write!(f, "{noun} {names}"),
        }
    }
}

/// A union of limits. It never combines the clusters of one with the deployments of another. Empty, it permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoleLimits(BTreeSet<RoleLimit>);

impl FromIterator<RoleLimit> for RoleLimits {
    fn from_iter<I: IntoIterator<Item = RoleLimit>>(limits: I) -> Self {
        // The rules reject a limit without either half, which would permit everything.
        Self(limits.into_iter().filter(|limit| *limit != RoleLimit::default()).collect())
    }
}

impl RoleLimits {
    /// The limits.
    pub fn iter(&self) -> impl Iterator<Item = &RoleLimit> {
        self.0.iter()
    }

    /// Whether they permit nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether they permit a deployment on a cluster.
    pub fn permits(&self, cluster: &Cluster, deployment: &Name) -> bool {
        self.iter().any(|limit| limit.lists(deployment) && limit.selects(cluster))
    }

    /// Whether they permit a cluster with all its deployments.
    pub fn permits_cluster(&self, cluster: &Cluster) -> bool {
        self.iter().any(|limit| limit.deployments.is_empty() && limit.selects(cluster))
    }

    /// Whether they permit a deployment on all its clusters.
    pub fn permits_deployment(&self, deployment: &Name) -> bool {
        self.iter().any(|limit| !limit.has_selector() && limit.lists(deployment))
    }
}

/// Checks that the roles of a binding can have its limit, and that it does not lift the limit of the one `before`.
pub(crate) fn check_limit(
    (scope, roles): (&Scope, &[Role]),
    limit: Option<&RoleLimit>,
    before: Option<&RoleBinding>,
) -> Result<(), Rejection> {
    let refused = |field: &str, message: &str, remedy: &str| -> Result<(), Rejection> {
        Err(Rejection { remedy: remedy.to_owned(), ..Code::RoleLimit.reject(message).at(field) })
    };
    let has_selector = limit.is_some_and(RoleLimit::has_selector);
    let listed = limit.map_or(0, |limit| limit.deployments.len());
    // A client that knows no limits must not widen a binding by writing it back.
    if let (None, Some(present)) = (limit, before.and_then(|row| row.limit.as_deref())) {
        let remedy = "state the limit too; to lift it, run `muster role unbind` first";
        return refused("role", &format!("the binding is limited to {present}"), remedy);
    }
    if roles.contains(&Role::Deployer) && (has_selector || listed == 0) {
        let remedy = "name its deployments, in a tenant and without a selector";
        return refused("deployments", "the role deployer applies to whole deployments", remedy);
    }
    let Some(limit) = limit else { return Ok(()) };
    if *scope == Scope::Cluster {
        return refused("tenant", "a role that applies everywhere has no limit", "name a tenant");
    }
    let is_whole = |role: &&Role| {
        !matches!(role, Role::Viewer | Role::Support | Role::Tunnel | Role::Deployer)
    };
    if let Some(role) = roles.iter().find(is_whole) {
        let remedy =
            "choose viewer, support, tunnel or deployer; for other roles, use a separate tenant";
        return refused("role", &format!("the role {role} cannot be limited"), remedy);
    }
    if !has_selector && listed == 0 {
        return refused("selector", "the limit is empty", "give a selector, or deployments");
    }
    if roles.contains(&Role::Tunnel) && listed > 0 {
        let remedy = "limit it by a selector alone";
        return refused("deployments", "the role tunnel applies to whole clusters", remedy);
    }
    if listed > BINDING_DEPLOYMENTS_MAX {
        return Err(check::too_many("deployments", listed, BINDING_DEPLOYMENTS_MAX));
    }
    if has_selector { limit.selector.check("selector") } else { Ok(()) }
}

impl State {
    /// Whether a caller has any role in a tenant, even a limited one. That makes it no stranger, but allows nothing.
    pub fn has_role_in(&self, caller: &Caller, tenant: &Name) -> bool {
        !self.roles_of_caller(caller, Some(tenant)).is_empty()
            || self.bindings_of_caller(caller).iter().any(|row| row.limit_in(tenant).is_some())
    }

    /// The limits within which a caller has `role` in `tenant`. `None` if it has the role in the whole tenant.
    pub fn limits_of(&self, caller: &Caller, tenant: &Name, role: Role) -> Option<RoleLimits> {
        if matches!(caller, Caller::System | Caller::Node(_))
            || self.roles_of_caller(caller, Some(tenant)).iter().any(|own| own.includes(role))
        {
            return None;
        }
        let bindings = self.bindings_of_caller(caller).into_iter();
        Some(bindings.filter_map(|binding| binding.limit_for(tenant, role)).cloned().collect())
    }
}
