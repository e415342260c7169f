//! Manual changes of the resources that a source manages. The log notes all of them; those of fields that Git omits are
//! left out here.

use api::{convert::time_to_proto, json::Schema, v1};
use model::{Key, Managed, ManagedKey, Meta, Name, Row, State};

/// Most fields that are listed for one resource.
const CHANGES_MAX: usize = 20;

/// The drift of a source, in the order of its resources.
pub(crate) fn drift_of(
    schema: &Schema,
    state: &State,
    tenant: &Name,
    source: &Name,
) -> Vec<v1::Drift> {
    let inventory = state.source_sync(tenant, source).into_iter().flat_map(|sync| &sync.inventory);
    inventory.filter_map(|managed| of_resource(schema, state, tenant, managed)).collect()
}

/// The envelope of a resource that is not being deleted.
fn live_meta(row: &Row) -> Option<&Meta> {
    let meta = match row {
        Row::Host(row) => &row.meta,
        Row::Cluster(row) => &row.meta,
        Row::Package(row) => &row.meta,
        Row::Deployment(row) => &row.meta,
        Row::Object(row) if !row.control.dropping => &row.meta,
        _ => return None,
    };
    meta.deletion.is_none().then_some(meta)
}

fn of_resource(
    schema: &Schema,
    state: &State,
    tenant: &Name,
    (key, managed): (&ManagedKey, &Managed),
) -> Option<v1::Drift> {
    let (change, row_key) = (managed.drift.as_ref()?, key.key(tenant));
    let drift = v1::Drift {
        resource: format!("tenants/{tenant}/{key}"),
        by: change.by.clone(),
        time: time_to_proto(change.at),
        ..Default::default()
    };
    let row = state.row(&row_key);
    let Some((present, meta)) = row.as_ref().and_then(|row| Some((row, live_meta(row)?))) else {
        return Some(v1::Drift { deleted: true, ..drift });
    };
    if change.applied.is_none() {
        // Without the values from Git, any change counts.
        return Some(drift);
    }
    let (applied, named) = (change.row_as_applied(present), manifest::drift::named_fields(meta));
    let is_rolled_back = has_returned(managed, &applied, present);
    let is_replaced = is_rolled_back || named.is_empty() || meta.uid != managed.uid;
    let rows = [&applied, present];
    let changes =
        manifest::drift::changes(schema, &row_key, rows, (&named, is_replaced), CHANGES_MAX);
    (!changes.is_empty()).then_some(v1::Drift { changes, ..drift })
}

/// Whether a deployment runs a spec from before the one in Git. That may bring back a field which Git has dropped.
fn has_returned(managed: &Managed, applied: &Row, present: &Row) -> bool {
    let (Row::Deployment(applied), Row::Deployment(present)) = (applied, present) else {
        return false;
    };
    let mut earlier = present.revisions.iter().filter(|own| own.generation < managed.generation);
    !present.spec.runs_like(&applied.spec) && earlier.any(|own| own.spec.runs_like(&present.spec))
}

/// A deployment as its source applied it, if it was rolled back by hand since.
pub(crate) fn before_rollback(state: &State, resource: &str) -> Option<(Key, Row)> {
    let key = api::resource::parse("resource", resource).ok()?;
    let (tenant, own) = (api::resource::tenant(resource)?, ManagedKey::of(&key)?);
    let sync = state.source_sync(&tenant, state.managed_by(&tenant, &own)?)?;
    let (managed, present) = (sync.inventory.get(&own)?, state.row(&key)?);
    let applied = managed.drift.as_ref()?.row_as_applied(&present);
    has_returned(managed, &applied, &present).then_some((key, applied))
}

/// The warning for a manual change of a resource, if a source manages it.
pub(crate) fn warning(state: &State, resource: &str) -> Option<v1::Warning> {
    warning_about(state, resource, &[])
}

/// Whether changes only stop or start a deployment whose manifest says nothing about that.
fn is_unnamed_stop(meta: &Meta, changes: &[v1::FieldChange]) -> bool {
    let named = manifest::drift::named_fields(meta);
    !changes.is_empty()
        && changes.iter().all(|change| change.field.starts_with("spec.stopped"))
        && !named.iter().any(|field| field.starts_with("/spec/stopped"))
}

fn warning_about(
    state: &State,
    resource: &str,
    changes: &[v1::FieldChange],
) -> Option<v1::Warning> {
    let key = ManagedKey::of(&api::resource::parse("resource", resource).ok()?)?;
    let tenant = api::resource::tenant(resource)?;
    let source = state.managed_by(&tenant, &key)?;
    let file = &state.source_sync(&tenant, source)?.inventory.get(&key)?.file;
    let row = state.row(&key.key(&tenant));
    let stays = row.as_ref().and_then(live_meta).is_some_and(|meta| is_unnamed_stop(meta, changes));
    let advice = if stays {
        format!("commits leave this change alone, because {file} omits the field")
    } else if changes.is_empty() {
        format!("change {file} too, or a later commit may undo this change")
    } else {
        format!(
            "if {file} sets these fields, change it too, or a later commit may undo this change"
        )
    };
    let message = format!("source {source} manages {key}: {advice}");
    Some(v1::Warning { resource: resource.to_owned(), code: "MANAGED_BY_GIT".to_owned(), message })
}

/// [`warning`] for each resource whose fields have changed. Restarts change nothing that Git has.
pub(crate) fn warnings(state: &State, outcomes: &[v1::Outcome]) -> Vec<v1::Warning> {
    let is_lasting = |change: &v1::FieldChange| !change.field.starts_with("spec.restarts");
    let changed = outcomes.iter().filter(|outcome| outcome.changes.iter().any(is_lasting));
    changed
        .filter_map(|outcome| warning_about(state, &outcome.resource, &outcome.changes))
        .collect()
}
