//! Changes some fields of a resource, and leaves all others as they are.
//!
//! The present resource is read as a manifest, changed, and sent back with its revision. If a user has
//! changed it meanwhile, this is repeated with what is there then.

use crate::{
    command::{Session, apply, change::warn_of_no_match},
    failure::Failure,
    manifest::{self, Manifest, merge},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Tries before a change gives up because others keep changing the resource.
const TRIES: u32 = 5;

/// A resource as it is.
struct Present {
    manifest: Value,
    /// The fields that the last applied manifest named.
    applied: BTreeSet<String>,
    revision: u64,
}

async fn present(
    session: &Session,
    kind: ResourceKind,
    resource: &str,
) -> Result<Option<Present>, Failure> {
    let found = match kind.get(&session.client, resource).await {
        Err(missing) if missing.code == "NOT_FOUND" => return Ok(None),
        found => found?,
    };
    let applied = found["meta"]["annotations"][merge::APPLIED].as_str().unwrap_or_default();
    let (applied, revision) = (merge::read_fields(applied), found["meta"]["revision"].as_u64());
    let manifest = manifest::to_manifest(kind, &found).unwrap_or_default();
    Ok(Some(Present { manifest, applied, revision: revision.unwrap_or_default() }))
}

/// A manifest, merged with the present resource.
pub(super) struct Merged {
    /// The document to send.
    pub(super) document: v1::Document,
    /// The changed fields, one a line.
    pub(super) changes: Vec<String>,
}

/// Merges a manifest with the present resource.
pub(super) async fn merged(session: &Session, manifest: &Manifest) -> Result<Merged, Failure> {
    let kind = ResourceKind::of_document(&manifest.document);
    // Packages never change, and role bindings are replaced as a whole.
    if matches!(kind, ResourceKind::Package | ResourceKind::RoleBinding) {
        return Ok(Merged { document: manifest.document.clone(), changes: Vec::new() });
    }
    let resource = manifest::resource_name(&manifest.document);
    let found = present(session, kind, resource).await?;
    let wanted = manifest.canonical(&session.client)?;
    let (mut merged, before, revision, named) = match (found, manifest.revision()) {
        // An export has every field, so it says nothing about those that its user cares for.
        (Some(it), Some(seen)) => {
            let changes = !merge::differences(&it.manifest, &wanted).is_empty();
            // A manifest without changes overwrites nothing, so it needs no guard.
            (wanted, it.manifest, if changes { seen } else { it.revision }, it.applied)
        }
        (Some(it), None) => {
            let merged = merge::merge(it.manifest.clone(), &wanted, &manifest.fields, &it.applied);
            (merged, it.manifest, it.revision, manifest.fields.clone())
        }
        (None, Some(_)) => (wanted, json!({}), 0, BTreeSet::new()),
        (None, None) => (wanted, json!({}), 0, manifest.fields.clone()),
    };
    let changes = merge::differences(&before, &merged);
    if !named.is_empty() {
        let fields = Some(merge::write_fields(&named).into());
        merge::set(&mut merged, &applied_field(), fields);
    }
    merge::set(&mut merged, "/metadata/revision", Some(revision.into()));
    Ok(Merged { document: manifest::document_of(&merged)?, changes })
}

fn applied_field() -> String {
    format!("/metadata/annotations/{}", merge::escape(merge::APPLIED))
}

/// Repeats a change that was rejected because a user had changed the resource meanwhile; not if it is
/// `guarded` by a revision that the user stated.
pub(super) async fn repeated<A>(
    guarded: bool,
    change: impl AsyncFn() -> Result<A, Failure>,
) -> Result<A, Failure> {
    let mut tries = 1;
    loop {
        match change().await {
            Err(raced)
                if !guarded
                    && tries < TRIES
                    && matches!(raced.reason.as_str(), "CONFLICT" | "EXISTS") =>
            {
                tries += 1;
            }
            done => return done,
        }
    }
}

/// Creates a resource, or changes the fields that `change` sets in its manifest.
pub(super) async fn edit(
    session: &Session,
    kind: ResourceKind,
    name: &str,
    change: impl Fn(&mut Value) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (response, changes) = repeated(false, async || {
        let Merged { document, changes } = edited(session, kind, name, &change).await?;
        Ok((apply::send(session, vec![document], 0).await?, changes))
    })
    .await?;
    apply::print(session, &response, &[changes])
}

/// The document that creates a resource, or changes it.
pub(super) async fn edited(
    session: &Session,
    kind: ResourceKind,
    name: &str,
    change: impl Fn(&mut Value) -> Result<(), Failure>,
) -> Result<Merged, Failure> {
    let tenant = if kind.has_tenant() { session.client.tenant().await? } else { String::new() };
    let resource = kind.resource(&tenant, name)?;
    let found = present(session, kind, &resource).await?;
    let empty = json!({
        "apiVersion": "muster/v1", "kind": kind.manifest_name(), "metadata": { "name": name },
    });
    let (mut manifest, applied, revision) = match found {
        Some(it) => (it.manifest, it.applied, it.revision),
        None => (empty, BTreeSet::new(), 0),
    };
    let before = manifest.clone();
    change(&mut manifest)?;
    let changes = merge::differences(&before, &manifest);
    if kind.has_tenant() {
        merge::set(&mut manifest, "/metadata/tenant", Some(tenant.into()));
    }
    if !applied.is_empty() {
        let fields = Some(merge::write_fields(&applied).into());
        merge::set(&mut manifest, &applied_field(), fields);
    }
    merge::set(&mut manifest, "/metadata/revision", Some(revision.into()));
    Ok(Merged { document: manifest::document_of(&manifest)?, changes })
}

/// Sets labels.
pub(super) fn set_labels(manifest: &mut Value, labels: &[(String, String)]) {
    for (key, value) in labels {
        let field = format!("/metadata/labels/{}", merge::escape(key));
        merge::set(manifest, &field, Some(value.as_str().into()));
    }
}

/// Removes fields of a manifest. `known` has the names that the verb takes, each with its place;
/// `label.KEY` is known to all.
pub(super) fn unset(
    manifest: &mut Value,
    fields: &[String],
    known: &[(&str, &str)],
) -> Result<(), Failure> {
    for field in fields {
        let place = match field.strip_prefix("label.") {
            Some(key) => format!("/metadata/labels/{}", merge::escape(key)),
            None => match known.iter().find(|(name, _)| name == field) {
                Some((_, place)) => (*place).to_owned(),
                None => {
                    let names = known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                    let remedy = format!("write {names} or label.KEY");
                    let message = format!("--unset {field} is not a field that can be removed");
                    return Err(Failure::usage(message, &remedy).at("unset"));
                }
            },
        };
        merge::set(manifest, &place, None);
    }
    Ok(())
}

/// [`warn_of_deployment`] for all deployments among manifests.
pub(super) async fn warn_of_deployments(
    session: &Session,
    manifests: &[Manifest],
) -> Result<(), Failure> {
    for manifest in manifests {
        if let Some(v1::document::Draft::Deployment(draft)) = &manifest.document.draft {
            warn_of_deployment(session, draft).await?;
        }
    }
    Ok(())
}

/// Warns if the deployment is flagged as uncertified, or if its selector matches no cluster.
pub(super) async fn warn_of_deployment(
    session: &Session,
    draft: &v1::DeploymentDraft,
) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return Ok(());
    }
    if !session.dry_run
        && let Ok(found) = ResourceKind::Deployment.get(&session.client, &draft.resource).await
    {
        let conditions = found["conditions"].as_array().into_iter().flatten();
        for flag in conditions.filter(|it| it["kind"] == "Certified") {
            session.printer.say(&format!("warning: {}", crate::render::word(&flag["message"])));
        }
    }
    let targets = draft.spec.as_ref().and_then(|spec| spec.targets.as_ref()?.targets.as_ref());
    let Some(v1::targets::Targets::Selector(selector)) = targets else { return Ok(()) };
    let tenant = draft.resource.split('/').nth(1).unwrap_or_default().to_owned();
    let pairs: Vec<_> = selector.labels.clone().into_iter().collect();
    let wanted = pairs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>();
    let request = v1::ListRequest {
        tenant: tenant.clone(),
        selector: wanted.join(","),
        page_size: 1,
        ..v1::ListRequest::default()
    };
    let call = session.client.call(|channel| {
        let request = request.clone();
        async move { v1::clusters_client::ClustersClient::new(channel).list(request).await }
    });
    if !call.await?.clusters.is_empty() {
        return Ok(());
    }
    let all = ListFilter { tenant, ..ListFilter::default() };
    warn_of_no_match(&pairs, &ResourceKind::Cluster.list(&session.client, &all).await?);
    Ok(())
}
