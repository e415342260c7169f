//! The change of one resource in the fields of its manifest, with the decisions that a manifest does not show: cordons,
//! pauses, restarts and rollbacks. Statuses and inherited labels are left out.

use crate::events::meta;
use api::{convert::time_to_proto, json::Schema, v1};
use model::{
    Caller, CommitCause, CommitInfo, Deployment, Host, HostState, Key, ManagedKey, Name, Object,
    ObjectSpec, RolloutPhase, Row, RowChange, State,
};
use node_core::journal::{JournalEntry, tenant_of};
use serde_json::Value;
use std::collections::BTreeSet;

/// Most fields in a change.
pub(super) const FIELDS_MAX: usize = 50;

/// Whether a change of a row may be worth an entry. This is cheap, because most changes are those of a status.
pub(super) fn may_matter(change: &RowChange, tenant: &Name) -> bool {
    if tenant_of(&change.key) != Some(tenant) || matches!(change.key, Key::Image(..)) {
        return false;
    }
    let [was, is] = [&change.before, &change.after].map(|row| row.as_ref().and_then(meta));
    let (was, is) = match (was, is) {
        (Some(was), Some(is)) => (was, is),
        (None, is) => return is.is_some(),
        // A deletion counts when it is requested.
        (Some(was), None) => return was.deletion.is_none(),
    };
    let has_other_spec = match (&change.before, &change.after) {
        (Some(Row::Host(before)), Some(Row::Host(after))) => {
            (&before.site, &before.zone) != (&after.site, &after.zone)
                || switches(before) != switches(after)
        }
        (Some(Row::Cluster(before)), Some(Row::Cluster(after))) => before.spec != after.spec,
        (Some(Row::Object(before)), Some(Row::Object(after))) => before.spec != after.spec,
        (Some(Row::Deployment(before)), Some(Row::Deployment(after))) => {
            before.spec != after.spec || !decisions(before, after).is_empty()
        }
        _ => was.generation != is.generation,
    };
    has_other_spec
        || was.uid != is.uid
        || was.deletion.is_some() != is.deletion.is_some()
        || (&was.labels, &was.annotations) != (&is.labels, &is.annotations)
}

/// The entry for a change that [`may_matter`]; `None` if nothing visible has changed.
pub(super) fn describe(
    schema: &Schema,
    entry: &JournalEntry,
    change: &RowChange,
) -> Option<v1::ResourceChange> {
    let RowChange { key, before, after } = change;
    let [was, is] = [before, after].map(|row| row.as_ref().and_then(meta));
    // One command can delete a resource and create another one with its name.
    let was = was.filter(|was| is.is_none_or(|is| is.uid == was.uid));
    let before = before.as_ref().filter(|_| was.is_some());
    let is_deleted =
        is.is_none_or(|is| is.deletion.is_some() && was.is_some_and(|was| was.deletion.is_none()));
    let (action, mut changes) = match after.as_ref().filter(|_| !is_deleted) {
        None => ("deleted", Vec::new()),
        Some(after) if before.is_none() => {
            let mut changes = fields(schema, key, None, after);
            changes.retain(|change| !is_unset(change));
            ("created", changes)
        }
        Some(after) => {
            let mut changes = fields(schema, key, before, after);
            // A host that returns ends the declaration of its loss by itself.
            changes.retain(|change| {
                change.field != DECLARED_LOST || entry.caller.operator().is_some()
            });
            ("changed", Some(changes).filter(|changes| !changes.is_empty())?)
        }
    };
    let changes_total = u32::try_from(changes.len()).unwrap_or(u32::MAX);
    changes.truncate(FIELDS_MAX);
    let commit = entry.caller.commit().unwrap_or_default();
    let reason = match after {
        Some(Row::Deployment(after)) => reason_of(before, after),
        _ => None,
    };
    let caller = match key {
        // A node registers a host that joins, in its own name.
        Key::Host(tenant, host) if before.is_none() && entry.caller.is_node() => {
            Caller::Agent { tenant: tenant.clone(), host: host.clone() }.to_string()
        }
        _ => entry.caller.to_string(),
    };
    Some(v1::ResourceChange {
        revision: entry.revision.0,
        time: time_to_proto(entry.time),
        caller,
        resource: api::resource::format(key)?,
        action: action.to_owned(),
        changes,
        changes_total,
        reason: one_line(&reason.map_or_else(|| reason_in_git(entry, key), str::to_owned)),
        commit: commit.to_owned(),
    })
}

pub(super) fn begins_drain(change: &RowChange) -> bool {
    matches!(
        (&change.before, &change.after),
        (Some(Row::Host(before)), Some(Row::Host(after))) if *after.draining && !*before.draining
    )
}

/// Whether a field of a new spec is empty. A label without a value still selects.
fn is_unset(change: &v1::FieldChange) -> bool {
    change.field.starts_with("spec.")
        && matches!(change.after.as_deref(), Some("\"\"" | "[]" | "{}"))
}

/// The start of a text that a user or a job has written, without line breaks.
pub(super) fn one_line(text: &str) -> String {
    text.chars().take(500).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

fn fields(schema: &Schema, key: &Key, before: Option<&Row>, after: &Row) -> Vec<v1::FieldChange> {
    let mut all = manifest::history::changes_from(schema, key, before, after, usize::MAX);
    match (before, after) {
        (Some(Row::Host(before)), Row::Host(after)) => {
            let pairs = switches(before).into_iter().zip(switches(after));
            let changed = pairs.filter(|(was, is)| was != is);
            all.extend(changed.map(|((name, was), (_, is))| field(name, Some(was), Some(is))));
        }
        (Some(Row::Deployment(before)), Row::Deployment(after)) => {
            all.splice(..0, decisions(before, after));
        }
        (Some(Row::Object(before)), Row::Object(after)) => all.extend(new_values(before, after)),
        _ => {}
    }
    all
}

fn field<T: Into<Value>>(name: &str, before: Option<T>, after: Option<T>) -> v1::FieldChange {
    let json = |value: T| Into::<Value>::into(value).to_string();
    let (before, after) = (before.map(json), after.map(json));
    v1::FieldChange { field: name.to_owned(), before, after, shown_field: None }
}

const DECLARED_LOST: &str = "declaredLost";

fn switches(host: &Host) -> [(&'static str, bool); 4] {
    [
        ("cordoned", host.cordoned),
        ("draining", *host.draining),
        (DECLARED_LOST, host.declared_lost),
        ("distrusted", host.state == HostState::Untrusted),
    ]
}

/// Halts and resumptions of an update, and restarts.
fn decisions(before: &Deployment, after: &Deployment) -> Vec<v1::FieldChange> {
    let [was, is] = [before, after].map(|row| {
        row.rollout.as_deref().map(|rollout| match rollout.phase {
            RolloutPhase::Approval if rollout.awaits_approval() => "waiting for approval",
            RolloutPhase::Updating | RolloutPhase::Soaking(_) | RolloutPhase::Approval => {
                "updating"
            }
            RolloutPhase::Paused => "paused",
            RolloutPhase::Held => "rolled back",
        })
    });
    let mut all = Vec::new();
    let is_same_update = before.workload_revision == after.workload_revision;
    if is_same_update && was.zip(is).is_some_and(|(was, is)| was != is) {
        all.push(field("rollout", was, is));
    }
    let [old, new] = [before, after].map(|row| row.restart.as_deref().map(|restart| restart.id));
    if new.is_some() && old != new {
        all.push(field("restart", None, Some("requested")));
    }
    all
}

/// The keys of a secret that have another value. A value that is only encrypted anew has the same digest.
fn new_values(before: &Object, after: &Object) -> Vec<v1::FieldChange> {
    let (ObjectSpec::Secret(was), ObjectSpec::Secret(is)) = (&before.spec, &after.spec) else {
        return Vec::new();
    };
    let keys: BTreeSet<&String> = was.values.keys().chain(is.values.keys()).collect();
    let changed = keys.into_iter().filter_map(|key| {
        let [old, new] = [was, is].map(|secret| secret.values.get(key).map(|value| value.digest));
        let name = format!("values.{key}");
        (old != new).then(|| field(&name, old.map(|_| "(hidden)"), new.map(|_| "(new, hidden)")))
    });
    changed.collect()
}

/// The author's reason for a new spec, or the failure that has halted an update.
fn reason_of<'a>(before: Option<&Row>, after: &'a Deployment) -> Option<&'a str> {
    let before = if let Some(Row::Deployment(row)) = before { Some(row) } else { None };
    let halt = after.rollout.as_deref().filter(|rollout| {
        let earlier = before.and_then(|row| row.rollout.as_deref());
        rollout.has_failed() && earlier.is_some_and(|earlier| earlier.phase != rollout.phase)
    });
    let is_noted = before
        .is_none_or(|row| (row.note.at, &row.note.reason) != (after.note.at, &after.note.reason));
    let noted = Some(after.note.reason.as_str()).filter(|reason| is_noted && !reason.is_empty());
    noted.or(halt.map(|rollout| rollout.reason.as_str()))
}

/// The commit of an entry. The command that applies a commit also records it in the row of its source.
fn commit_of(entry: &JournalEntry) -> Option<&CommitInfo> {
    let commit = entry.caller.commit().filter(|id| !id.is_empty())?;
    entry.changes.iter().rev().find_map(|change| {
        let Some(Row::Sync(sync)) = &change.after else { return None };
        sync.commits.iter().map(|seen| &seen.info).find(|info| info.id == commit)
    })
}

/// The commits that have changed the files of a resource; none if no source has made the entry.
pub(super) fn causes_of(entry: &JournalEntry, key: &Key) -> Vec<CommitCause> {
    let (Some(commit), Some(key)) = (commit_of(entry), ManagedKey::of(key)) else {
        return Vec::new();
    };
    commit.causes_of(&key)
}

fn reason_in_git(entry: &JournalEntry, key: &Key) -> String {
    causes_of(entry, key).iter().map(CommitCause::to_string).collect::<Vec<_>>().join("; ")
}

/// The images that a deployment gets with another version, if `state` still has both versions. A version that follows from
/// content says nothing to people.
pub(super) fn new_images(
    schema: &Schema,
    state: &State,
    change: &RowChange,
) -> Vec<v1::FieldChange> {
    let (Key::Deployment(tenant, _), Some(Row::Deployment(was)), Some(Row::Deployment(is))) =
        (&change.key, &change.before, &change.after)
    else {
        return Vec::new();
    };
    let is_hash = ["compose-", "content-"].iter().any(|start| is.spec.version.starts_with(start));
    if !is_hash || was.spec.version == is.spec.version {
        return Vec::new();
    }
    let row: &Deployment = is;
    let specs = [&was.spec, &is.spec];
    let mut all = manifest::history::between_specs(schema, state, (tenant, row), specs, FIELDS_MAX);
    all.retain(|own| own.field.starts_with("package.") && own.field.ends_with(".image"));
    all
}
