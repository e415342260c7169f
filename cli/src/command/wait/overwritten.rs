//! Finds the later change that has overwritten a label or a secret. The deployments then run, but not with the awaited value.

use crate::{
    command::Session,
    failure::{Failure, exit},
    render::short,
    retry::CallKind,
};
use api::{rpc, v1};
use std::collections::BTreeMap;

/// Fails if a later change has given another value to a label that these outcomes have changed.
pub(super) async fn check_labels(
    session: &Session,
    outcomes: &[&v1::Outcome],
) -> Result<(), Failure> {
    let is_label = |change: &&v1::FieldChange| change.field.starts_with("metadata.labels");
    let labelled =
        outcomes.iter().filter(|outcome| outcome.changes.iter().any(|change| is_label(&change)));
    let labelled: Vec<_> = labelled.copied().collect();
    let tenant = |outcome: &v1::Outcome| api::resource::tenant(&outcome.resource);
    for of_tenant in labelled.chunk_by(|one, next| tenant(one) == tenant(next)) {
        let history = later_changes(session, of_tenant).await?;
        let mut newest = BTreeMap::new();
        for later in history.iter().rev() {
            let fields = later.changes.iter();
            newest.extend(
                fields.map(|field| ((&later.resource, &field.field), (&field.after, later))),
            );
        }
        for outcome in of_tenant {
            for label in outcome.changes.iter().filter(is_label) {
                let found = newest.get(&(&outcome.resource, &label.field));
                if let Some((_, later)) = found.filter(|(value, _)| **value != label.after) {
                    return Err(failure(&label.field, &outcome.resource, Some(later)));
                }
            }
        }
    }
    Ok(())
}

/// The failure of a wait whose secret has other values by now.
pub(in crate::command) async fn failure_of_secret(
    session: &Session,
    outcome: &v1::Outcome,
) -> Failure {
    let history = later_changes(session, &[outcome]).await.unwrap_or_default();
    let later = history.iter().find(|change| change.resource == outcome.resource);
    failure("the value", &outcome.resource, later)
}

/// The changes in the tenant of these outcomes since them, the newest first. Unlike events, they have the fields from Git.
async fn later_changes(
    session: &Session,
    outcomes: &[&v1::Outcome],
) -> Result<Vec<v1::ResourceChange>, Failure> {
    let Some(tenant) = api::resource::tenant(&outcomes[0].resource) else { return Ok(Vec::new()) };
    let mut request = v1::ListChangesRequest {
        tenant: tenant.to_string(),
        since: outcomes.iter().map(|outcome| outcome.revision).max().unwrap_or(0).to_string(),
        page_size: 500,
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let call =
            session.client.call_as(CallKind::Read, rpc::history::ListChanges, request.clone());
        let page = call.await?;
        all.extend(page.changes);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(all);
        }
    }
}

fn failure(what: &str, resource: &str, later: Option<&v1::ResourceChange>) -> Failure {
    let by = later.map(|change| format!(" by {} at revision {}", change.caller, change.revision));
    let message =
        format!("{what} of {} was changed again{}", short(resource), by.unwrap_or_default());
    Failure::of(exit::FAILED, "FAILED", message, "see the changes with `muster diff`")
}
