//! The rules of access: pure functions of the state. They deny by default.
//!
//! Names are compared whole, never by prefix, and an empty value never means "everything". To an
//! operator without a role in a tenant, the answer is the same as for a tenant that does not exist.

use crate::grpc_status::AccessError;
use api::access::{AccessRule, CallerKind, RequiredScope};
use identity::Principal;
use model::{Caller, HostState, Name, NodeId, Role, RoleBinding, Scope, State};
use std::collections::BTreeSet;

/// Checks whether `state` allows `principal` (`None`: no certificate) what `requirement` asks, in
/// `tenant` if it has scope TENANT.
///
/// Without a tenant, a requirement of scope TENANT asks only for the kind of caller. A node that may
/// call at all may touch everything: it acts for the control plane. An agent touches its own host and
/// nothing else, however the method is declared.
pub(super) fn authorized(
    state: &State,
    principal: Option<&Principal>,
    (requirement, tenant): (&AccessRule, Option<&Name>),
) -> Result<(), AccessError> {
    let kind = kind_of(principal);
    let listed = requirement.callers.contains(&kind);
    let by_kind = match requirement.scope {
        RequiredScope::Any => true,
        RequiredScope::Tenant => tenant.is_none(),
        RequiredScope::Cluster | RequiredScope::OwnHost => false,
    };
    match principal {
        Some(Principal::Node { id }) if state.was_removed(NodeId(*id)) => {
            Err(AccessError::Removed { node: *id })
        }
        Some(Principal::Person { sign_in })
            if state.person_sign_in(sign_in, state.globals.time).is_none() =>
        {
            Err(AccessError::SignInEnded)
        }
        None if !(listed && by_kind) => Err(AccessError::Unauthenticated),
        Some(_) if !listed => Err(AccessError::Caller { kind }),
        None | Some(Principal::Node { .. }) => Ok(()),
        Some(_) if by_kind => Ok(()),
        Some(Principal::Agent { tenant: own, host }) => match requirement.scope {
            RequiredScope::OwnHost => Ok(()),
            RequiredScope::Tenant if tenant == Some(own) && is_trusted(state, own, host) => Ok(()),
            RequiredScope::Tenant => Err(AccessError::NotVisible),
            RequiredScope::Cluster | RequiredScope::Any => Err(AccessError::Caller { kind }),
        },
        Some(principal @ (Principal::Operator { .. } | Principal::Person { .. })) => {
            let tenant = tenant.filter(|_| requirement.scope == RequiredScope::Tenant);
            let needed = requirement.role.unwrap_or(Role::Viewer);
            has_role(&bindings_of(state, principal), needed, tenant)
        }
    }
}

/// Checks for a role in all of `tenant`, or in the whole cluster.
fn has_role(
    bindings: &[&RoleBinding],
    needed: Role,
    tenant: Option<&Name>,
) -> Result<(), AccessError> {
    let whole = || bindings.iter().filter(|binding| binding.holds_in(tenant));
    if whole().any(|binding| binding.includes(needed)) {
        return Ok(());
    }
    let Some(tenant) = tenant else { return Err(AccessError::Role { needed }) };
    let has_whole = whole().next().is_some();
    let is_limited = |binding: &&RoleBinding| {
        binding.limit_for(tenant, needed).is_some()
            || !has_whole && binding.limit_in(tenant).is_some()
    };
    Err(if bindings.iter().any(is_limited) {
        AccessError::Limited { needed }
    } else if has_whole {
        AccessError::Role { needed }
    } else {
        AccessError::NotVisible
    })
}

/// [`authorized`] or [`authorized_within_limits`].
pub(super) type Check =
    fn(&State, Option<&Principal>, (&AccessRule, Option<&Name>)) -> Result<(), AccessError>;

/// [`authorized`], but a limited role is enough if `requirement` says so.
pub(super) fn authorized_within_limits(
    state: &State,
    principal: Option<&Principal>,
    (requirement, tenant): (&AccessRule, Option<&Name>),
) -> Result<(), AccessError> {
    match (authorized(state, principal, (requirement, tenant)), principal, tenant) {
        (Err(AccessError::Limited { needed }), Some(principal), Some(tenant))
            if requirement.limited =>
        {
            let bindings = bindings_of(state, principal);
            let has_it = bindings.iter().any(|binding| binding.limit_for(tenant, needed).is_some());
            if has_it { Ok(()) } else { Err(AccessError::Role { needed }) }
        }
        (checked, ..) => checked,
    }
}

/// [`authorized`] for a Git source. It is like an operator with the source's roles, in the source's tenant only.
pub(super) fn authorized_source(
    state: &State,
    source: &Caller,
    (requirement, tenant): (&AccessRule, Option<&Name>),
) -> Result<(), AccessError> {
    let kind = CallerKind::Operator;
    if !requirement.callers.contains(&kind) || requirement.scope != RequiredScope::Tenant {
        return Err(AccessError::Caller { kind });
    }
    let roles = tenant.map(|tenant| state.roles_of_caller(source, Some(tenant)));
    let roles = roles.filter(|roles| !roles.is_empty()).ok_or(AccessError::NotVisible)?;
    let needed = requirement.role.unwrap_or(Role::Viewer);
    let has_it = roles.iter().any(|role| role.includes(needed));
    if has_it { Ok(()) } else { Err(AccessError::Role { needed }) }
}

/// The role bindings of an operator or a person.
fn bindings_of<'a>(state: &'a State, principal: &'a Principal) -> Vec<&'a RoleBinding> {
    match principal {
        Principal::Operator { name } => state.bindings_of(name).collect(),
        Principal::Person { sign_in } => state.bindings_of_sign_in(sign_in),
        Principal::Node { .. } | Principal::Agent { .. } => Vec::new(),
    }
}

/// Checks whether an operator or a person may make the call at `path` in any tenant, before a large request is parsed to learn which.
pub fn authorized_somewhere(state: &State, caller: &Caller, path: &str) -> Result<(), AccessError> {
    let bindings = state.bindings_of_caller(caller);
    let requirement = api::access::requirement(path);
    let serves_limited = requirement.is_some_and(|requirement| requirement.limited);
    let has = |role: Role| {
        let counted = bindings.iter().filter(|binding| serves_limited || binding.limit.is_none());
        counted.flat_map(|binding| binding.roles()).any(|own| own.includes(role))
    };
    let needed = match requirement.and_then(|requirement| requirement.role) {
        Some(role) => role,
        // The roles that may apply only some kinds.
        None if path.starts_with("/muster.v1.Apply/")
            && !has(Role::Exec)
            && !has(Role::Deployer)
            && !has(Role::ReleaseManager) =>
        {
            Role::Operator
        }
        None => return Ok(()),
    };
    if has(needed) { Ok(()) } else { Err(AccessError::Role { needed }) }
}

fn kind_of(principal: Option<&Principal>) -> CallerKind {
    match principal {
        None => CallerKind::Anonymous,
        Some(Principal::Node { .. }) => CallerKind::Node,
        Some(Principal::Agent { .. }) => CallerKind::Agent,
        Some(Principal::Operator { .. } | Principal::Person { .. }) => CallerKind::Operator,
    }
}

/// Whether the host exists and is trusted.
fn is_trusted(state: &State, tenant: &Name, host: &Name) -> bool {
    state.host(tenant, host).is_some_and(|host| host.state != HostState::Untrusted)
}

/// The tenants whose objects a caller may see, for lists and for filtering each event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Visibility {
    /// Every tenant, and the cluster's own objects.
    All,
    /// Exactly these tenants; none if empty.
    Only(BTreeSet<Name>),
}

impl Visibility {
    /// Whether no tenant is visible: the caller has no role at all.
    pub fn is_nothing(&self) -> bool {
        matches!(self, Self::Only(tenants) if tenants.is_empty())
    }

    /// Whether this tenant's objects are visible.
    pub fn contains(&self, tenant: &Name) -> bool {
        match self {
            Self::All => true,
            Self::Only(tenants) => tenants.contains(tenant),
        }
    }
}

/// The tenants in which a caller has the rights of `needed`: all for nodes and for operators with
/// such a role everywhere, none for agents and anonymous callers.
pub(super) fn visibility(state: &State, principal: Option<&Principal>, needed: Role) -> Visibility {
    let mut bindings = match principal {
        Some(Principal::Node { .. }) => return Visibility::All,
        None | Some(Principal::Agent { .. }) => return Visibility::Only(BTreeSet::new()),
        Some(principal) => bindings_of(state, principal),
    };
    bindings.retain(|binding| binding.includes(needed));
    let mut tenants = BTreeSet::new();
    for binding in bindings {
        match &binding.scope {
            Scope::Cluster => return Visibility::All,
            Scope::Tenant(tenant) => _ = tenants.insert(tenant.clone()),
        }
    }
    Visibility::Only(tenants)
}

#[cfg(test)]
mod tests;
