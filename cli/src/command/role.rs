//! `muster role`: grants and revokes roles of operators, and of the people of identity providers.

use crate::{
    client::request_id,
    command::{Session, delete, get},
    failure::Failure,
    parse,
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
}

/// Roles for an operator.
#[derive(Debug, clap::Args)]
pub struct Roles {
    /// Name of the operator; with --provider, a name for the binding
    operator: String,
    /// viewer, secrets, exec, tunnel, publisher, release-manager, operator or admin; one or more
    #[arg(required = true, value_name = "ROLE")]
    roles: Vec<String>,
    /// Grant the role in all tenants and for the control nodes
    #[arg(long)]
    everywhere: bool,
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
    Roles { operator, roles, everywhere, provider, claims }: Roles,
    adds: bool,
) -> Result<(), Failure> {
    let resource = resource(session, &operator, everywhere).await?;
    // A role in a tenant differs from a role everywhere, so the output names the scope.
    let tenant = resource.strip_prefix("tenants/").and_then(|rest| rest.split('/').next());
    let place = tenant.map_or("everywhere".to_owned(), |tenant| format!("in tenant {tenant}"));
    let invalid = |remedy: String| Failure::usage("role is not valid".into(), &remedy).at("role");
    let mut more = roles.iter().map(|role| manifest::role(role).map(Into::into).map_err(invalid));
    let role_binding = Some(v1::RoleBindingDraft {
        limited: None,
        resource: resource.clone(),
        role: more.next().transpose()?.unwrap_or_default(),
        more_roles: more.collect::<Result<_, _>>()?,
        provider,
        claims: distinct(claims)?,
    });
    let request = v1::ApplyRoleBindingRequest {
        role_binding,
        validate_only: session.dry_run,
        request_id: request_id()?,
    };
    let (outcome, done) = if adds {
        (session.client.change(rpc::role_bindings::Grant, request).await?, "granted")
    } else {
        (session.client.change(rpc::role_bindings::Apply, request).await?, "bound as")
    };
    session.print_changed(&outcome, &format!("{done} {} {place}", roles.join(" and ")))
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Bind(roles) => give(session, roles, false).await,
        Verb::Grant(roles) => give(session, roles, true).await,
        Verb::Unbind { operator, everywhere } => {
            let resource = resource(session, &operator, everywhere).await?;
            delete::remove_resource(session, ResourceKind::RoleBinding, &resource, false).await
        }
        Verb::List => get::list(session, ResourceKind::RoleBinding, ListFilter::default()).await,
    }
}

async fn resource(session: &Session, operator: &str, everywhere: bool) -> Result<String, Failure> {
    if everywhere {
        return Ok(format!("bindings/{operator}"));
    }
    Ok(format!("tenants/{}/bindings/{operator}", session.client.tenant().await?))
}
