//! `muster role`: grants and revokes roles of operators.

use crate::{
    command::{Session, apply, delete, get},
    failure::Failure,
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;

/// Verbs of `muster role`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Grant an operator a role in a tenant, or in all tenants, in place of its present one there
    #[command(after_help = "Examples:\n  \
        muster role bind ann operator --tenant acme\n  \
        muster role bind bob viewer --everywhere")]
    Bind {
        /// Name of the operator
        operator: String,
        /// viewer, secrets, exec, release-manager, operator or admin; one or more
        #[arg(required = true, value_name = "ROLE")]
        roles: Vec<String>,
        /// Grant the role in all tenants and for the control nodes
        #[arg(long)]
        everywhere: bool,
    },
    /// Revoke an operator's role in a tenant, or in all tenants
    #[command(after_help = "Examples:\n  \
        muster role unbind ann --tenant acme")]
    Unbind {
        /// Name of the operator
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

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Bind { operator, roles, everywhere } => {
            let resource = resource(session, &operator, everywhere).await?;
            // A role in a tenant differs from a role everywhere, so the output names the scope.
            let tenant = resource.strip_prefix("tenants/").and_then(|it| it.split('/').next());
            let place = tenant.map_or("everywhere".to_owned(), |it| format!("in tenant {it}"));
            let invalid =
                |remedy: String| Failure::usage("role is not valid".into(), &remedy).at("role");
            let mut more =
                roles.iter().map(|role| manifest::role(role).map(Into::into).map_err(invalid));
            let draft = v1::RoleBindingDraft {
                resource: resource.clone(),
                role: more.next().transpose()?.unwrap_or_default(),
                more_roles: more.collect::<Result<_, _>>()?,
            };
            let done = format!("bound as {} {place}", roles.join(" and "));
            apply::one(session, v1::document::Draft::RoleBinding(draft), &done).await
        }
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
