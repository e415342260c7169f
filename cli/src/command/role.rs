//! `muster role`: grants and revokes roles of operators, and of the people of identity providers.

use crate::{
    client::request_id,
    command::{Session, delete, get},
    failure::Failure,
    parse,
    render::words,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use std::collections::BTreeMap;

/// Verbs of `muster role`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Set the roles of an operator in a tenant, or in all tenants, replacing the current ones
    #[command(after_help = "Examples:\n  \
        muster role bind ann operator --tenant acme\n  \
        muster role bind bob viewer --everywhere\n  \
        muster role bind meyer support --tenant acme --selector franchise=meyer\n  \
        muster role bind ci deployer --tenant acme --deployment shop\n  \
        muster role bind store-ops operator --tenant acme --provider company --claim groups=store-ops")]
    Bind(Roles),
    /// Add a role to those that an operator has in a tenant, or in all tenants
    #[command(after_help = "Examples:\n  \
        muster role grant ann release-manager --tenant acme")]
    Grant(Roles),
    /// Revoke an operator's role in a tenant, or in all tenants
    #[command(after_help = "Examples:\n  \
        muster role unbind ann --tenant acme")]
    Unbind {
        /// Name of the operator, or of a binding by claims
        operator: String,
        /// Revoke the role that applies everywhere
        #[arg(long)]
        everywhere: bool,
    },
    /// List the roles of all operators
    #[command(after_help = "Examples:\n  \
        muster role list")]
    List,
    /// Show what somebody may do, and where
    #[command(after_help = "Examples:\n  \
        muster role can meyer")]
    Can {
        /// Name of an operator, of a binding by claims, or of a person who is signed in [default: you]
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: Option<String>,
    },
}

/// Roles for an operator.
#[derive(Debug, clap::Args)]
pub struct Roles {
    /// Name of the operator; with --provider, a name for the binding
    operator: String,
    /// viewer, support, deployer, secrets, exec, tunnel, publisher, release-manager, operator or admin; one or more
    #[arg(required = true, value_name = "ROLE")]
    roles: Vec<String>,
    /// Grant the role in all tenants and for the control nodes
    #[arg(long)]
    everywhere: bool,
    /// Limit the roles to the clusters with these labels, such as franchise=meyer
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "everywhere")]
    selector: Option<String>,
    /// Limit the roles to this deployment; repeat for more
    #[arg(long = "deployment", value_name = "NAME", conflicts_with = "everywhere")]
    deployments: Vec<String>,
    /// Give the roles to the people or CI jobs of this identity provider
    #[arg(long, value_name = "NAME", requires = "claims")]
    provider: Option<String>,
    /// Claim that their ID token must have, such as groups=store-ops; repeat to require more
    #[arg(long = "claim", value_name = "NAME=VALUE", requires = "provider", value_parser = parse::pair)]
    claims: Vec<(String, String)>,
}

/// A binding has one value for each claim, so a second one must not replace the first in silence.
fn distinct(claims: Vec<(String, String)>) -> Result<BTreeMap<String, String>, Failure> {
    let mut all = BTreeMap::new();
    for (name, value) in claims {
        if all.insert(name.clone(), value).is_some() {
            let remedy = "make one binding for each value";
            return Err(
                Failure::usage(format!("the claim {name} is given twice"), remedy).at("claim")
            );
        }
    }
    Ok(all)
}

async fn give(
    session: &Session,
    Roles { operator, roles, everywhere, selector, deployments, provider, claims }: Roles,
    adds: bool,
) -> Result<(), Failure> {
    let resource = resource(session, &operator, everywhere).await?;
    // A role in a tenant differs from a role everywhere, so the output names the scope.
    let tenant = resource.strip_prefix("tenants/").and_then(|rest| rest.split('/').next());
    let place = tenant.map_or("everywhere".to_owned(), |tenant| format!("in tenant {tenant}"));
    let invalid = |remedy: String| Failure::usage("role is not valid".into(), &remedy).at("role");
    let all = roles.iter().map(|role| manifest::role(role).map(i32::from).map_err(invalid));
    let mut all = all.collect::<Result<Vec<_>, _>>()?;
    let mut draft = v1::RoleBindingDraft {
        resource: resource.clone(),
        provider,
        claims: distinct(claims)?,
        ..Default::default()
    };
    // The node rejects an empty selector, as from a variable that is not set.
    if selector.is_some() || !deployments.is_empty() {
        draft.limited = Some(v1::LimitedRoles { roles: all, selector, deployments });
    } else if !all.is_empty() {
        draft.role = all.remove(0);
        draft.more_roles = all;
    }
    let request = v1::ApplyRoleBindingRequest {
        role_binding: Some(draft),
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let (outcome, done) = if adds {
        (session.client.change(rpc::role_bindings::Grant, request).await?, "granted")
    } else {
        (session.client.change(rpc::role_bindings::Apply, request).await?, "bound as")
    };
    let limited = match tenant {
        Some(tenant) if !session.dry_run => limited_place(session, &operator, tenant).await,
        _ => None,
    };
    let place = limited.unwrap_or(place);
    session.print_changed(&outcome, &format!("{done} {} {place}", roles.join(" and ")))
}

/// The place of a binding, if it is limited. The change is made, so a failure of this read is no error.
async fn limited_place(session: &Session, name: &str, tenant: &str) -> Option<String> {
    let request = v1::GetPermissionsRequest { tenant: tenant.to_owned(), name: name.to_owned() };
    let answer = session.client.call(rpc::callers::GetPermissions, request).await.ok()?;
    let found = answer.permissions.into_iter().find(|own| own.limit.is_some())?;
    let noun = if found.cluster_count == 1 { "cluster" } else { "clusters" };
    Some(format!("in {} (now {} {noun})", found.place, found.cluster_count))
}

async fn can(session: &Session, name: String) -> Result<(), Failure> {
    let request = v1::GetPermissionsRequest { tenant: String::new(), name };
    let answer = session.client.call(rpc::callers::GetPermissions, request).await?;
    let json = session.client.json(&answer)?;
    if session.printer.is_structured() {
        return session.printer.document(&json);
    }
    let mut lines = Vec::new();
    for (at, own) in answer.permissions.iter().enumerate() {
        lines.push(format!("{}: {}", own.place, words(&json["permissions"][at]["roles"])));
        if !own.people.is_empty() {
            lines.push(format!("  For {}.", own.people));
        }
        lines.extend(own.allows.iter().map(|text| format!("  {text}")));
        if !own.clusters.is_empty() {
            let more = if own.cluster_count as usize > own.clusters.len() { ", ..." } else { "" };
            lines.push(format!(
                "  Clusters ({}): {}{more}",
                own.cluster_count,
                own.clusters.join(", ")
            ));
        }
        lines.extend(own.notes.iter().map(|text| format!("  Note: {text}")));
    }
    if lines.is_empty() {
        lines.push(format!("{} has no role", answer.name));
    }
    session.printer.text(&(lines.join("\n") + "\n"))
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Bind(roles) => give(session, roles, false).await,
        Verb::Grant(roles) => give(session, roles, true).await,
        Verb::Unbind { operator, everywhere } => {
            let resource = resource(session, &operator, everywhere).await?;
            delete::remove_resource(session, ResourceKind::RoleBinding, &resource, false).await
        }
        Verb::Can { name } => can(session, name.unwrap_or_default()).await,
        Verb::List => get::list(session, ResourceKind::RoleBinding, ListFilter::default()).await,
    }
}

async fn resource(session: &Session, operator: &str, everywhere: bool) -> Result<String, Failure> {
    if everywhere {
        return Ok(format!("bindings/{operator}"));
    }
    Ok(format!("tenants/{}/bindings/{operator}", session.client.tenant().await?))
}
