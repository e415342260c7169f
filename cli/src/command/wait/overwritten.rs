//! Finds the later change that has overwritten a label or a secret. The deployments then run, but not with the awaited value.

use crate::{
    command::Session,
    failure::{Failure, exit},
    render::short,
};
use api::{limits::WATCH_RESOURCES_MAX, rpc, v1};

/// Fails if a later change has given another value to a label that these outcomes have changed.
pub(super) async fn check_labels(
    session: &Session,
    outcomes: &[&v1::Outcome],
) -> Result<(), Failure> {
    let is_labelled = |own: &&v1::Outcome| own.changes.iter().any(is_label);
    let outcomes: Vec<_> = outcomes.iter().copied().filter(is_labelled).collect();
    let tenant = |own: &v1::Outcome| api::resource::tenant(&own.resource);
    let of_tenants = outcomes.chunk_by(|one, next| tenant(one) == tenant(next));
    for part in of_tenants.flat_map(|all| all.chunks(WATCH_RESOURCES_MAX)) {
        let events = later_events(session, part).await?;
        for own in part {
            for change in own.changes.iter().filter(|change| is_label(change)) {
                let mut later = events.iter().filter(|event| event.resource == own.resource);
                let newest = later.find_map(|event| {
                    Some((event, event.changes.iter().find(|own| own.field == change.field)?))
                });
                if let Some((event, _)) = newest.filter(|(_, newest)| newest.after != change.after)
                {
                    return Err(failure(&change.field, &own.resource, Some(event)));
                }
            }
        }
    }
    Ok(())
}

/// The failure of a wait whose secret has other values by now.
pub(in crate::command) async fn failure_of_secret(session: &Session, own: &v1::Outcome) -> Failure {
    let events = later_events(session, &[own]).await.unwrap_or_default();
    failure("the value", &own.resource, events.first())
}

fn is_label(change: &v1::FieldChange) -> bool {
    change.field.starts_with("metadata.labels.")
}

/// The events of these resources of one tenant since their change, the newest first.
async fn later_events(
    session: &Session,
    outcomes: &[&v1::Outcome],
) -> Result<Vec<v1::Event>, Failure> {
    let Some(tenant) = api::resource::tenant(&outcomes[0].resource) else { return Ok(Vec::new()) };
    let mut request = v1::ListEventsRequest {
        tenant: tenant.to_string(),
        resources: outcomes.iter().map(|own| own.resource.clone()).collect(),
        after_revision: outcomes.iter().map(|own| own.revision).max().unwrap_or(0),
        ..Default::default()
    };
    let mut events = Vec::new();
    loop {
        let page = session.client.call(rpc::events::List, request.clone()).await?;
        events.extend(page.events);
        request.up_to_revision = page.next_revision;
        if page.next_revision == 0 {
            return Ok(events);
        }
    }
}

fn failure(what: &str, resource: &str, later: Option<&v1::Event>) -> Failure {
    let by = later.map(|event| format!(" by {} at revision {}", event.caller, event.revision));
    let message =
        format!("{what} of {} was changed again{}", short(resource), by.unwrap_or_default());
    Failure::of(exit::FAILED, "FAILED", message, "see the changes with `muster get events`")
}
