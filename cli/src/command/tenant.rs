//! `muster tenant`: creates, lists, shows and deletes tenants.

use crate::{
    command::{Session, delete::remove, get, patch::Patch},
    failure::Failure,
    resource_kind::{ListFilter, ResourceKind},
};

/// Verbs of `muster tenant`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a tenant, or change its display name
    #[command(after_help = "Examples:\n  \
        muster tenant create acme --display-name 'Acme Stores'")]
    Create {
        /// Name of the tenant
        name: String,
        /// Name shown to people [default: the name]
        #[arg(long)]
        display_name: Option<String>,
    },
    /// List the tenants you can see
    #[command(after_help = "Examples:\n  \
        muster tenant list -o name")]
    List,
    /// Show a tenant
    #[command(after_help = "Examples:\n  \
        muster tenant get acme -o yaml")]
    Get {
        /// Name of the tenant
        name: String,
    },
    /// Delete a tenant and everything in it
    #[command(after_help = "Examples:\n  \
        muster tenant delete acme")]
    Delete {
        /// Name of the tenant
        name: String,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name, display_name } => {
            Patch::new(ResourceKind::Tenant, &name)
                .set("displayName", display_name)
                .create_or_update(session)
                .await
        }
        Verb::List => get::list(session, ResourceKind::Tenant, ListFilter::default()).await,
        Verb::Get { name } => get::one(session, ResourceKind::Tenant, &name).await,
        Verb::Delete { name } => remove(session, ResourceKind::Tenant, &name, false).await,
    }
}
