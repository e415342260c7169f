//! Describes role bindings for people: what they allow, where, and why a limit may not do what it seems to.

use api::{convert::access, v1};
use model::{Caller, Cluster, Command, Key, Name, Role, RoleBinding, RoleLimit, Scope, State};
use node_core::NodeContext;

/// Most clusters that a description names.
const NAMED_MAX: usize = 10;

/// The rights that each role adds to those that it includes.
const ALLOWS: [(Role, &str); 10] = [
    (Role::Viewer, "Read resources and logs."),
    (Role::Support, "Restart jobs, and silence alerts for a day."),
    (Role::Deployer, "Update, promote and roll back deployments, and push their images."),
    (Role::Secrets, "Set secrets."),
    (Role::Exec, "Run commands in jobs, run tasks, copy volumes and forward ports of jobs."),
    (Role::Publisher, "Push and pull images and npm packages."),
    (Role::Operator, "Change and delete hosts, clusters, packages, deployments and silences."),
    (Role::Tunnel, "Reach the devices that hosts allow."),
    (Role::ReleaseManager, "Certify releases, and set the rules for production."),
    (Role::Admin, "Configure hosts, which includes root on them, and read the audit log."),
];

fn resource(row: &RoleBinding) -> String {
    api::resource::format(&Key::Binding(row.meta.name.clone(), row.scope.clone()))
        .unwrap_or_default()
}

/// Whether a binding applies in all or a part of `tenant`, or everywhere if that is `None`.
pub(crate) fn applies_in(row: &RoleBinding, tenant: Option<&Name>) -> bool {
    row.holds_in(tenant) || tenant.is_some_and(|tenant| row.limit_in(tenant).is_some())
}

/// The bindings with this name. Without any, those of the people with this name who are signed in.
pub(crate) fn bindings_named<'a>(state: &'a State, name: &str) -> Vec<&'a RoleBinding> {
    let all = || state.bindings.iter().map(|(_, row)| row);
    let named = Vec::from_iter(all().filter(|row| row.meta.name.as_str() == name));
    if !named.is_empty() {
        return named;
    }
    let sign_ins =
        state.tokens.iter().filter_map(|(id, _)| state.person_sign_in(id, state.globals.time));
    let people = Vec::from_iter(sign_ins.map(|own| &own.person).filter(|own| own.name == name));
    all()
        .filter(|row| row.selector().is_some_and(|of| people.iter().any(|own| of.matches(own))))
        .collect()
}

/// The rights of a binding, and where they hold.
pub(crate) fn describe(state: &State, row: &RoleBinding) -> v1::Permission {
    let has = |role: Role| row.roles().any(|own| own.includes(role));
    // A deployer pushes only the images of its deployments.
    let is_whole = |role: Role| role != Role::Publisher || row.limit.is_none();
    let allowed = ALLOWS.into_iter().filter(|(role, _)| has(*role) && is_whole(*role));
    let mut allows = Vec::from_iter(allowed.map(|(_, text)| text));
    if has(Role::Validator) {
        allows.push("Test releases.");
    }
    let mut found = v1::Permission {
        binding: resource(row),
        limit: row.limit.as_deref().map(access::limit_to_proto),
        roles: row.roles().map(|role| access::role_to_proto(role).into()).collect(),
        notes: notes(state, row),
        ..v1::Permission::default()
    };
    if let Some(people) = row.selector() {
        let claims = people.claims.iter().map(|(claim, value)| format!("{claim}={value}"));
        found.people =
            format!("people of {} with {}", people.provider, Vec::from_iter(claims).join(", "));
    }
    let count = match &row.scope {
        Scope::Cluster => {
            if has(Role::Admin) {
                allows.push("Manage tenants, roles, identity providers and control nodes.");
            }
            "everywhere".clone_into(&mut found.place);
            state.clusters.len()
        }
        Scope::Tenant(tenant) => {
            let limit = row.limit.as_deref();
            let part = limit.map(|limit| format!(", {limit}")).unwrap_or_default();
            (found.tenant, found.place) = (tenant.to_string(), format!("tenant {tenant}{part}"));
            let all = Vec::from_iter(state.clusters_of(tenant).filter(|cluster| {
                has(Role::Viewer) && limit.is_none_or(|limit| covers(state, tenant, limit, cluster))
            }));
            found.clusters =
                all.iter().take(NAMED_MAX).map(|own| own.meta.name.to_string()).collect();
            all.len()
        }
    };
    if has(Role::Viewer) {
        found.cluster_count = u32::try_from(count).unwrap_or(u32::MAX);
    }
    v1::Permission { allows: allows.into_iter().map(str::to_owned).collect(), ..found }
}

pub(crate) fn is_on(state: &State, tenant: &Name, deployment: &Name, cluster: &Cluster) -> bool {
    state.deployment_clusters.contains(&(
        tenant.clone(),
        deployment.clone(),
        cluster.meta.name.clone(),
    ))
}

/// Whether a limit shows a cluster, or at least one deployment on it.
pub(crate) fn covers(state: &State, tenant: &Name, limit: &RoleLimit, cluster: &Cluster) -> bool {
    limit.selects(cluster)
        && (limit.deployments.is_empty()
            || limit.deployments.iter().any(|own| is_on(state, tenant, own, cluster)))
}

/// Why a limited binding allows less or more than it seems to. Its holder reads this, so it says nothing about what
/// lies outside the limit.
fn notes(state: &State, row: &RoleBinding) -> Vec<String> {
    let (Scope::Tenant(tenant), Some(limit)) = (&row.scope, row.limit.as_deref()) else {
        return Vec::new();
    };
    let selected = || state.clusters_of(tenant).filter(|cluster| limit.selects(cluster));
    let mut notes = Vec::new();
    if !limit.has_selector() {
        let missing =
            limit.deployments.iter().filter(|own| state.deployment(tenant, own).is_none());
        notes.extend(missing.map(|own| format!("there is no deployment {own}")));
    } else if selected().next().is_none() {
        notes.push(format!("no cluster matches {}", limit.selector));
    } else {
        let is_absent = |own: &&Name| !selected().any(|cluster| is_on(state, tenant, own, cluster));
        let absent = limit.deployments.iter().filter(is_absent);
        notes.extend(
            absent.map(|own| format!("none of the selected clusters has a deployment {own}")),
        );
    }
    for other in
        others_of_holders(state, row).into_iter().filter(|other| other.holds_in(Some(tenant)))
    {
        let mut roles = row.roles().chain([Role::Viewer]);
        if let Some(role) = roles.find(|role| other.includes(*role)) {
            notes
                .push(format!("{} gives the rights of {role} without this limit", resource(other)));
        }
    }
    notes
}

/// The bindings that every holder of `row` has.
fn others_of_holders<'a>(state: &'a State, row: &'a RoleBinding) -> Vec<&'a RoleBinding> {
    let Some(people) = row.selector() else { return state.bindings_of(&row.meta.name).collect() };
    let mut all = state.bindings_of_provider(&people.provider);
    all.retain(|other| {
        let mut claims = other.selector().into_iter().flat_map(|of| &of.claims);
        claims.all(|(claim, value)| people.claims.get(claim) == Some(value))
    });
    all
}

/// The notes on the bindings with the names that these commands have bound.
pub(crate) fn warnings(after: &State, commands: &[Command]) -> Vec<v1::Warning> {
    let mut found = Vec::new();
    for command in commands {
        let name = match command {
            Command::BindRole { operator, .. } => operator,
            Command::BindPeople(binding) => &binding.name,
            _ => continue,
        };
        let rows = after.bindings.range((name.clone(), Scope::Cluster)..);
        for (_, row) in rows.take_while(|((own, _), _)| own == name) {
            let code = "ROLE_LIMIT";
            let warning =
                |message| v1::Warning { resource: resource(row), code: code.to_owned(), message };
            found.extend(notes(after, row).into_iter().map(warning));
        }
    }
    found
}

/// The same for one command that has yet to be decided.
pub(crate) fn warnings_ahead(
    context: &NodeContext,
    caller: &Caller,
    command: Option<&Command>,
) -> Vec<v1::Warning> {
    let Some(command) = command else { return Vec::new() };
    let (mut after, _) = context.fork();
    context.try_on(&mut after, caller.clone(), command, &Default::default());
    warnings(&after, std::slice::from_ref(command))
}
