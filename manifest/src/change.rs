//! The present resource as a manifest, and the draft that changes it.

use crate::{
    Kind, Target,
    diff::diff,
    export::export,
    merge::{self, APPLIED},
};
use api::{
    json::{Schema, flatten_object},
    v1::{self, document::Draft},
};
use model::{Key, Rejection, Row, State};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A resource as it is now.
#[derive(Clone, Debug)]
pub struct Present {
    pub(crate) manifest: Value,
    /// The fields that the last applied manifest named.
    pub(crate) applied: BTreeSet<String>,
    pub(crate) revision: u64,
}

/// A draft, and the fields that it changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The complete resource. It is guarded by the revision of the present one.
    pub document: v1::Document,
    /// The changed fields.
    pub fields: Vec<v1::FieldChange>,
    /// Results that are allowed, but may be unintended.
    pub warnings: Vec<v1::Warning>,
}

impl Present {
    /// The resource of a manifest, if it exists.
    pub fn read(schema: &Schema, state: &State, target: &Target) -> Option<Self> {
        let key = api::resource::parse("resource", &target.resource).ok()?;
        let json = to_json(schema, &key, &state.row(&key)?)?;
        let applied = json["meta"]["annotations"][APPLIED].as_str().unwrap_or_default();
        let mut manifest = export(schema, target.kind, &json);
        manifest.as_object_mut()?.remove("status");
        let revision = manifest["metadata"].as_object_mut()?.remove("revision");
        let revision = revision.and_then(|revision| revision.as_u64()).unwrap_or_default();
        Some(Self { manifest, applied: merge::read_fields(applied), revision })
    }

    /// Gives a draft that replaces the resource those of muster's own annotations that it lacks.
    pub(crate) fn keep_records(&self, draft: &mut v1::Document) {
        let Some((annotations, _)) = metadata(draft) else { return };
        let all = self.manifest["metadata"]["annotations"].as_object().into_iter().flatten();
        for (key, value) in all.filter(|(key, _)| key.starts_with("muster/")) {
            let text = value.as_str().unwrap_or_default();
            annotations.entry(key.clone()).or_insert_with(|| text.to_owned());
        }
    }
}

impl Change {
    /// The change from `present` to `document`.
    pub(crate) fn new(schema: &Schema, present: Option<&Present>, document: v1::Document) -> Self {
        let before = present.map_or(&Value::Null, |present| &present.manifest);
        Self { fields: diff(before, &canonical(schema, &document)), document, warnings: Vec::new() }
    }

    /// Sets the guard, and the fields that count as named by the last applied manifest.
    pub(crate) fn guarded(mut self, revision: u64, named: &BTreeSet<String>) -> Self {
        if let Some((annotations, if_revision)) = metadata(&mut self.document) {
            *if_revision = Some(revision);
            annotations.remove(APPLIED);
            if !named.is_empty() {
                annotations.insert(APPLIED.to_owned(), merge::write_fields(named));
            }
        }
        self
    }

    /// Corrects the index in a rejection of this draft: the log has sets of names, which it counts in sorted order.
    pub fn in_written_order(&self, mut rejection: Rejection) -> Rejection {
        let (list, names) = match &self.document.draft {
            Some(Draft::Cluster(v1::ClusterDraft { spec: Some(spec), .. })) => {
                ("spec.members", &spec.members)
            }
            Some(Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. })) => {
                match spec.targets.as_ref().and_then(|targets| targets.targets.as_ref()) {
                    Some(v1::targets::Targets::Clusters(clusters)) => {
                        ("spec.targets.clusters", &clusters.names)
                    }
                    _ => return rejection,
                }
            }
            _ => return rejection,
        };
        let index = rejection
            .field
            .strip_prefix(list)
            .and_then(|rest| rest.trim_matches(['[', ']']).parse().ok());
        let name =
            index.and_then(|index| names.iter().collect::<BTreeSet<_>>().into_iter().nth(index));
        if let Some(index) = names.iter().position(|written| Some(written) == name) {
            rejection.field = format!("{list}[{index}]");
        }
        rejection
    }

    /// Removes the guard.
    pub fn remove_guard(&mut self) {
        if let Some((_, if_revision)) = metadata(&mut self.document) {
            *if_revision = None;
        }
    }
}

/// The annotations and the guard of a draft. A role binding has neither.
pub(crate) fn metadata(
    document: &mut v1::Document,
) -> Option<(&mut BTreeMap<String, String>, &mut Option<u64>)> {
    Some(match document.draft.as_mut()? {
        Draft::Tenant(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Host(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Cluster(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Package(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Deployment(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::Object(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::IdentityProvider(draft) => (&mut draft.annotations, &mut draft.if_revision),
        Draft::RoleBinding(_) => return None,
    })
}

/// The manifest of a draft, with every value as `muster get -o yaml` prints it.
pub(crate) fn canonical(schema: &Schema, document: &v1::Document) -> Value {
    let Some(Target { kind, resource }) = Target::of(document) else { return Value::Null };
    let mut document = document.clone();
    if let Some(Draft::Object(draft)) = &mut document.draft {
        draft.spec = api::convert::object::with_defaults(draft.spec.take());
    }
    // The schema of this build has all its messages.
    let mut json = unwrap(schema.write(&document).unwrap_or_default());
    if kind == Kind::RoleBinding {
        crate::role_limit::from_draft(&mut json);
    }
    let parts: Vec<&str> = resource.split('/').collect();
    let mut name = parts.last();
    match kind {
        Kind::Package => (json["version"], name) = (json!(name), parts.get(3)),
        Kind::RoleBinding if parts.len() > 2 => json["tenant"] = parts[1].into(),
        _ => {}
    }
    let [labels, annotations] = ["labels", "annotations"].map(|key| json[key].take());
    json["meta"] =
        json!({ "resource": resource, "name": name, "labels": labels, "annotations": annotations });
    export(schema, kind, &json)
}

/// A row as [`export`] takes it.
pub(crate) fn to_json(schema: &Schema, key: &Key, row: &Row) -> Option<Value> {
    schema.write(&api::convert::row(key, row)?).ok().map(unwrap)
}

/// The resource or draft in a message that has one field for each kind.
fn unwrap(message: Value) -> Value {
    let Value::Object(fields) = message else { return Value::Null };
    let unwrapped = |(kind, json)| if kind == "object" { flatten_object(json) } else { json };
    fields.into_iter().next().map(unwrapped).unwrap_or_default()
}
