//! Every kind of caller, target and role.

use super::*;
use crate::testing::{agent, host, name, operator, tenant};
use model::{Caller, Command, FEATURE_LEVEL_MAX, Stamp, Timestamp};

const EVERYBODY: &[CallerKind] =
    &[CallerKind::Anonymous, CallerKind::Node, CallerKind::Agent, CallerKind::Operator];

/// Tenants `red` and `red-1`, each with host `h1`. One operator per role and scope, one with bindings
/// in both scopes, one with two roles, and names that are prefixes of others.
fn state() -> State {
    let mut state = crate::testing::newest_state();
    let mut apply = |command: Command| {
        let (time, caller) = (Timestamp(1), Caller::System);
        let stamp = Stamp { time, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
        state.apply(&stamp, &command).outcome.result.unwrap();
    };
    let red = || Scope::Tenant(name("red"));
    for of in ["red", "red-1"] {
        apply(tenant(of));
        apply(host(of, "h1"));
    }
    // A deployer always has a limit.
    for role in Role::ALL.into_iter().filter(|role| *role != Role::Deployer) {
        apply(Command::bind_role(name(&format!("cluster-{role}")), Scope::Cluster, role));
        apply(Command::bind_role(name(&format!("red-{role}")), red(), role));
    }
    apply(Command::bind_role(name("both"), Scope::Cluster, Role::Viewer));
    apply(Command::bind_role(name("both"), red(), Role::Admin));
    apply(Command::BindRole {
        operator: name("two-roles"),
        scope: red(),
        role: Role::Viewer,
        more_roles: vec![Role::Operator].into(),
        limit: None.into(),
    });
    state
}

fn decide(
    principal: Option<&Principal>,
    callers: &'static [CallerKind],
    role: Role,
    (scope, tenant): (RequiredScope, Option<&str>),
) -> Result<(), AccessError> {
    let requirement =
        AccessRule { callers, role: Some(role), scope, streams: false, limited: false };
    authorized(&state(), principal, (&requirement, tenant.map(name).as_ref()))
}

/// The answer as one word, for the table below.
fn word(answer: Result<(), AccessError>) -> &'static str {
    match answer {
        Ok(()) => "yes",
        Err(AccessError::Unauthenticated) => "who",
        Err(AccessError::SignInEnded | AccessError::TokenEnded) => "ended",
        Err(AccessError::Caller { .. }) => "kind",
        Err(AccessError::NotVisible) => "none",
        Err(AccessError::Role { .. }) => "role",
        Err(AccessError::Limited { .. }) => "limited",
        Err(AccessError::Removed { .. }) => "removed",
    }
}

// One cell of the table: the answers to requests that need each role: viewer, secrets, exec,
// release-manager, validator, operator, admin, publisher, tunnel, support and deployer.
const YES: &str = "yes yes yes yes yes yes yes yes yes yes yes";
const WHO: &str = "who who who who who who who who who who who";
const KIND: &str = "kind kind kind kind kind kind kind kind kind kind kind";
const NONE: &str = "none none none none none none none none none none none";
const ROLE: &str = "role role role role role role role role role role role";
const VIEWER: &str = "yes role role role role role role role role role role";
const SECRETS: &str = "yes yes role role role role role role role role role";
const OPERATOR: &str = "yes yes yes role role yes role yes role yes yes";

const SCOPES: [(RequiredScope, Option<&str>); 5] = [
    (RequiredScope::Any, None),
    (RequiredScope::Cluster, None),
    (RequiredScope::Tenant, Some("red")),
    (RequiredScope::Tenant, Some("red-1")),
    (RequiredScope::OwnHost, None),
];

/// For methods that are open to all kinds of callers. The columns are `SCOPES`.
#[test]
fn each_caller_may_do_exactly_this() {
    let nothing = [YES, ROLE, NONE, NONE, ROLE];
    let table = [
        (None, [YES, WHO, WHO, WHO, WHO]),
        (Some(Principal::Node { id: 1 }), [YES, YES, YES, YES, YES]),
        (Some(agent("red", "h1")), [YES, KIND, YES, NONE, YES]),
        (Some(agent("red", "h")), [YES, KIND, NONE, NONE, YES]),
        (Some(agent("red-1", "h1")), [YES, KIND, NONE, YES, YES]),
        (Some(operator("nobody")), nothing),
        (Some(operator("red")), nothing),
        (Some(operator("red-viewer-2")), nothing),
        (Some(operator("cluster-viewer")), [YES, VIEWER, VIEWER, VIEWER, VIEWER]),
        (Some(operator("cluster-operator")), [YES, OPERATOR, OPERATOR, OPERATOR, OPERATOR]),
        (Some(operator("cluster-admin")), [YES, YES, YES, YES, YES]),
        (Some(operator("red-viewer")), [YES, ROLE, VIEWER, NONE, ROLE]),
        (Some(operator("red-secrets")), [YES, ROLE, SECRETS, NONE, ROLE]),
        (Some(operator("red-operator")), [YES, ROLE, OPERATOR, NONE, ROLE]),
        (Some(operator("red-admin")), [YES, ROLE, YES, NONE, ROLE]),
        (Some(operator("both")), [YES, VIEWER, YES, VIEWER, VIEWER]),
        (Some(operator("two-roles")), [YES, ROLE, OPERATOR, NONE, ROLE]),
    ];
    for (caller, row) in &table {
        for (scope, cell) in SCOPES.into_iter().zip(row) {
            let answers =
                Role::ALL.map(|role| word(decide(caller.as_ref(), EVERYBODY, role, scope)));
            assert_eq!(answers.join(" "), *cell, "{caller:?} at {scope:?}");
        }
    }
}

#[test]
fn a_kind_that_is_not_listed_is_never_admitted() {
    const OTHERS: [&[CallerKind]; 4] = [
        &[CallerKind::Node, CallerKind::Agent, CallerKind::Operator],
        &[CallerKind::Anonymous, CallerKind::Agent, CallerKind::Operator],
        &[CallerKind::Anonymous, CallerKind::Node, CallerKind::Operator],
        &[CallerKind::Anonymous, CallerKind::Node, CallerKind::Agent],
    ];
    let callers = [
        None,
        Some(Principal::Node { id: 1 }),
        Some(agent("red", "h1")),
        Some(operator("cluster-admin")),
    ];
    for (caller, others) in callers.iter().zip(OTHERS) {
        for (scope, listed) in SCOPES.into_iter().flat_map(|scope| [(scope, others), (scope, &[])])
        {
            let expected = match caller {
                None => AccessError::Unauthenticated,
                Some(_) => AccessError::Caller { kind: kind_of(caller.as_ref()) },
            };
            let answer = decide(caller.as_ref(), listed, Role::Viewer, scope);
            assert_eq!(answer, Err(expected), "{caller:?} at {scope:?}");
        }
    }
}

#[test]
fn a_denied_role_names_the_one_needed() {
    let red = (RequiredScope::Tenant, Some("red"));
    let answer = decide(Some(&operator("red-viewer")), EVERYBODY, Role::Admin, red);
    assert_eq!(answer, Err(AccessError::Role { needed: Role::Admin }));
}

#[test]
fn visibility_agrees_with_the_check_of_each_call() {
    let callers = [
        None,
        Some(Principal::Node { id: 1 }),
        Some(operator("nobody")),
        Some(operator("both")),
        Some(operator("two-roles")),
        Some(operator("red-viewer")),
        Some(operator("red-operator")),
        Some(operator("cluster-viewer")),
        Some(operator("cluster-admin")),
    ];
    for (caller, role) in callers.iter().flat_map(|c| Role::ALL.map(|role| (c, role))) {
        let seen = visibility(&state(), caller.as_ref(), role);
        for tenant in ["red", "red-1", "re"] {
            let scope = (RequiredScope::Tenant, Some(tenant));
            let allowed = decide(caller.as_ref(), EVERYBODY, role, scope).is_ok();
            assert_eq!(seen.contains(&name(tenant)), allowed, "{caller:?} {role} {tenant}");
        }
    }
}

#[test]
fn a_limited_role_counts_only_where_the_rule_and_the_service_ask_for_it() {
    let mut state = state();
    let limit = model::RoleLimit { deployments: [name("shop")].into(), ..Default::default() };
    let (time, caller) = (Timestamp(1), Caller::System);
    let stamp = Stamp { time, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
    for who in ["limited", "cluster-viewer"] {
        let command = Command::bind_limited(name(who), name("red"), Role::Support, limit.clone());
        state.apply(&stamp, &command).outcome.result.unwrap();
    }
    // The answers if nobody opts in, only the rule, only the service, and both.
    for (who, role, tenant, wanted) in [
        ("limited", Role::Viewer, "red", "limited limited limited yes"),
        ("limited", Role::Support, "red", "limited limited limited yes"),
        ("limited", Role::Deployer, "red", "limited limited limited role"),
        ("limited", Role::Viewer, "red-1", "none none none none"),
        ("cluster-viewer", Role::Viewer, "red", "yes yes yes yes"),
        ("cluster-viewer", Role::Support, "red", "limited limited limited yes"),
        ("cluster-viewer", Role::Support, "red-1", "role role role role"),
    ] {
        let checks: [Check; 2] = [authorized, authorized_within_limits];
        let answers = checks.map(|check| {
            [false, true].map(|limited| {
                let (role, scope) = (Some(role), RequiredScope::Tenant);
                let rule = AccessRule { callers: EVERYBODY, role, scope, streams: false, limited };
                word(check(&state, Some(&operator(who)), (&rule, Some(&name(tenant)))))
            })
        });
        assert_eq!(answers.concat().join(" "), wanted, "{who} as {role} in {tenant}");
    }
    assert!(visibility(&state, Some(&operator("limited")), Role::Viewer).is_nothing());
    let limits =
        |role| state.limits_of(&Caller::Operator(name("cluster-viewer")), &name("red"), role);
    assert_eq!(limits(Role::Viewer), None);
    assert_eq!(limits(Role::Support), Some([limit].into_iter().collect()));
    assert_eq!(limits(Role::Tunnel), Some(model::RoleLimits::default()));
}
