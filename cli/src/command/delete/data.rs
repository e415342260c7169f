//! The effect of a deletion on volumes.

use crate::{
    client::request_id,
    command::{Session, session::print_outcome, volume},
    failure::Failure,
    render::count,
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::Value;

/// The volumes that the deletion of a resource concerns. Says which of them it deletes.
pub(super) async fn before(
    session: &Session,
    kind: ResourceKind,
    resource: &str,
) -> Result<Vec<Value>, Failure> {
    let tenant = resource.split('/').nth(1).unwrap_or_default().to_owned();
    let (name, all) =
        (Some(last_part(resource).to_owned()), ListFilter { tenant, ..ListFilter::default() });
    let filter = match kind {
        ResourceKind::Tenant => all,
        ResourceKind::Deployment => ListFilter { deployment: name, ..all },
        ResourceKind::Cluster => ListFilter { cluster: name, ..all },
        ResourceKind::Host => ListFilter { host: name, ..all },
        _ => return Ok(Vec::new()),
    };
    let mut rows = match volume::list(session, &filter, false).await {
        // No volume may go unmentioned because one call was lost.
        Err(failure) if kind == ResourceKind::Tenant && failure.reason == "UNREACHABLE" => {
            return Err(failure);
        }
        // The deletion itself reports what else is wrong.
        rows => rows.unwrap_or_default(),
    };
    rows.retain(|row| row["state"] != "deleting");
    if kind == ResourceKind::Tenant && !rows.is_empty() {
        let what = format!("this permanently deletes {}", count(rows.len() as u64, "volume"));
        volume::say_list(session, &what, &rows);
        // Without a terminal the node would reject it too, but only after the other resources of a file are gone.
        if !session.may_ask() && !session.removals.contains(&v1::RemovalKind::Volume) {
            volume::need_consent(session, &what)?;
        }
    }
    Ok(rows)
}

/// Says which volumes stay.
pub(super) fn after(session: &Session, kind: ResourceKind, resource: &str, rows: &[Value]) {
    let name = last_part(resource);
    let heading = match kind {
        ResourceKind::Deployment => {
            format!("its volumes stay, until `muster delete deployment {name} --volumes`")
        }
        ResourceKind::Cluster => {
            "its volumes stay on their hosts, until `muster delete volume`".to_owned()
        }
        ResourceKind::Host => {
            "the data of its deployments first moves to another host of the cluster, if one can get it; \
             these copies stay on its disk, and are listed again if it joins again"
                .to_owned()
        }
        _ => return,
    };
    volume::say_list(session, &heading, rows);
}

fn last_part(resource: &str) -> &str {
    resource.rsplit('/').next().unwrap_or_default()
}

/// `muster delete deployment --volumes`.
pub(super) async fn with_volumes(
    session: &Session,
    name: &str,
    force: bool,
) -> Result<(), Failure> {
    let kind = ResourceKind::Deployment;
    let resource = kind.resource(&session.client.tenant().await?, name)?;
    let send = async |validate_only, at_revision| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::DeleteRequest {
            at_revision,
            resource,
            force,
            validate_only,
            request_id,
            volumes: true,
            keep_releases: false,
            allow_removal: session.allow_removal(at_revision),
        };
        session.client.change(rpc::deployments::Delete, request).await
    };
    let filter =
        ListFilter { deployment: Some(last_part(&resource).to_owned()), ..ListFilter::default() };
    let rows = volume::list(session, &filter, true).await?;
    let mut outcome = match send(true, 0).await {
        Ok(outcome) => outcome,
        Err(failure) => return Err(kind.with_suggestion(&session.client, name, failure).await),
    };
    session.warn(&outcome.warnings);
    session.say_planned_losses(&outcome.reports);
    match outcome
        .warnings
        .iter()
        .find(|warning| rows.is_empty() && warning.code == "DELETES_CLAIMS")
    {
        Some(claims) => volume::need_consent(session, &claims.message)?,
        None => volume::confirm_loss(session, &rows, &outcome.warnings)?,
    }
    if !session.dry_run {
        outcome = send(false, session.guard(outcome.revision)).await?;
    }
    volume::print_deleted(session, outcome)
}

/// `muster cluster delete --keep-releases`.
pub(in crate::command) async fn keeping_releases(
    session: &Session,
    name: &str,
) -> Result<(), Failure> {
    let kind = ResourceKind::Cluster;
    let resource = kind.resource(&session.client.tenant().await?, name)?;
    let request = v1::DeleteRequest {
        resource,
        validate_only: session.dry_run,
        request_id: request_id()?,
        keep_releases: true,
        allow_removal: session.allow_removal(0),
        ..Default::default()
    };
    let outcome = session.client.change(rpc::clusters::Delete, request).await;
    print_outcome(session, kind, name, outcome, "deletion requested").await
}
