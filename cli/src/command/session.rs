//! The connection and the output of one run of a verb.

use crate::{
    client::Client, failure::Failure, global::GlobalFlags, render::Printer,
    resource_kind::ResourceKind,
};

/// The client and the printer that most verbs need.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) printer: Printer,
    /// Whether changes are only tried.
    pub(crate) dry_run: bool,
    /// Whether running jobs are stopped without a question.
    pub(crate) yes: bool,
    /// The kinds of `--allow-removal`.
    pub(crate) removals: Vec<api::v1::RemovalKind>,
    /// The tenant of `--tenant`.
    pub(crate) named_tenant: Option<String>,
}

impl Session {
    /// Does work with the control nodes, and meanwhile renews the operator's certificate if that is due.
    pub(super) async fn with<T>(
        global: &GlobalFlags,
        work: impl AsyncFnOnce(&Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let session = Self {
            client: Client::open(global)?,
            printer: Printer::new(global),
            dry_run: global.dry_run,
            yes: global.yes,
            removals: global.allow_removal.clone(),
            named_tenant: global.tenant.clone(),
        };
        let (done, ()) = tokio::join!(work(&session), session.client.renew());
        // --server applies to this command only, so its addresses are not stored.
        if done.is_ok() && global.server.is_empty() {
            session.client.save_servers().await;
        }
        done.map_err(|failure| session.client.with_login_remedy(failure))
    }
}

/// Prints the outcome of a change of one resource, or its error with a suggestion for a misspelled
/// name.
pub(super) async fn print_outcome(
    session: &Session,
    kind: ResourceKind,
    name: &str,
    outcome: Result<api::v1::Outcome, Failure>,
    done: &str,
) -> Result<(), Failure> {
    match outcome {
        Ok(outcome) => session.print_changed(&outcome, done),
        Err(failure) => Err(kind.with_suggestion(&session.client, name, failure).await),
    }
}
