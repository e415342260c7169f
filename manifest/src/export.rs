//! Converts resources to manifests for `muster apply`. The status of a resource is below `status`,
//! which `apply` ignores.

use crate::{
    Kind,
    change::canonical,
    defaults::{self, ImageDefaults},
    field,
    merge::{self, APPLIED, remove_empty},
    read::{self, is_zero},
    shape::{self, Message, Type},
    yaml::Node,
};
use api::json::Schema;
use model::{FEATURE_LEVEL_MAX, State};
use serde_json::{Map, Value, json};
use std::borrow::Cow;

/// The beginnings of the annotations in which muster keeps its own records.
const RECORDS: [&str; 6] = [
    "muster/compose",
    model::SOURCES_ANNOTATION,
    "muster/deploy-flags",
    "muster/generated",
    "muster/now",
    "muster/reason",
];

/// The fields of a container whose absence lets its image decide.
const OF_IMAGE: [&str; 4] = ["network", "ports", "readinessProbe", "stopGrace"];

/// Converts a resource in the JSON of the API. A simple kind has its own fields directly below `spec`.
pub fn export(schema: &Schema, kind: Kind, resource: &Value) -> Value {
    let shape = shape::spec(schema, kind);
    let mut status = resource.as_object().cloned().unwrap_or_default();
    let spec = if kind.has_spec() {
        status.remove("spec").unwrap_or_default()
    } else {
        shape.properties.iter().filter_map(|property| status.remove_entry(&property.key)).collect()
    };
    let mut meta = status.remove("meta").unwrap_or_default();
    let parts = meta["resource"].as_str().unwrap_or_default().split('/').collect::<Vec<_>>();
    let tenant = parts.get(1).filter(|_| kind.has_tenant());
    let mut metadata = json!({ "tenant": tenant, "revision": meta["revision"] });
    for field in ["name", "labels", "annotations"] {
        metadata[field] = meta[field].take();
    }
    // `apply` writes it again.
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.remove(APPLIED);
    }
    if let Some(Value::Object(inner)) = status.remove("status") {
        status.extend(inner);
    }
    status.insert("meta".into(), meta);
    let mut document = json!({
        "apiVersion": "muster/v1", "kind": kind.name(), "metadata": metadata, "status": status,
    });
    remove_empty(&mut document);
    document["spec"] = write_message(&shape, &spec).into();
    document
}

/// As [`export`], with only the fields that a person would write: no status, tenant, revision, records, manual stops or defaults.
pub fn export_as_written(schema: &Schema, kind: Kind, resource: &Value) -> Value {
    let applied = resource["meta"]["annotations"][APPLIED].as_str().unwrap_or_default();
    as_written(schema, without_manual_stops(export(schema, kind, resource), applied))
}

/// Removes the stops that the last `applied` manifest did not name. An apply without one of the others would end it.
fn without_manual_stops(mut document: Value, applied: &str) -> Value {
    let clusters = document["spec"]["stoppedOn"].as_object().into_iter().flat_map(Map::keys);
    let stops = clusters.map(|cluster| format!("/spec/stoppedOn/{}", merge::escape(cluster)));
    for stop in Vec::from_iter(stops.chain(["/spec/stopped".to_owned()])) {
        if !applied.lines().any(|field| stop == field || stop.starts_with(&format!("{field}/"))) {
            remove(&mut document, &stop);
        }
    }
    document
}

/// Removes a field, and the objects that this leaves empty. Other empty values may have a meaning.
fn remove(document: &mut Value, pointer: &str) {
    let Some((above, name)) = pointer.rsplit_once('/') else { return };
    let Some(Value::Object(fields)) = document.pointer_mut(above) else { return };
    let was_there = fields.remove(&merge::unescape(name)).is_some();
    if was_there && fields.is_empty() && above != "/spec" {
        remove(document, above);
    }
}

/// Collects the fields that may have their defaults, also those in the items of lists.
fn add_fields(value: &Value, place: &str, found: &mut Vec<String>) {
    // The limits that an override omits are those of the package.
    let is_whole = merge::is_whole(place)
        || place.contains("/overrides/") && place.ends_with("/limits")
        || place.ends_with("/values");
    match value {
        Value::Object(parts) if !is_whole => {
            let is_container = value["driver"] == "container";
            for (name, part) in parts {
                if !is_container || part.is_object() || !OF_IMAGE.contains(&name.as_str()) {
                    add_fields(part, &format!("{place}/{}", merge::escape(name)), found);
                }
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate().filter(|(_, item)| item.is_object()) {
                add_fields(item, &format!("{place}/{index}"), found);
            }
            found.push(place.to_owned());
        }
        _ => found.push(place.to_owned()),
    }
}

fn as_written(schema: &Schema, mut document: Value) -> Value {
    let annotations = document["metadata"]["annotations"].as_object().into_iter().flatten();
    let records = annotations
        .filter(|(key, _)| RECORDS.iter().any(|start| key.starts_with(start)))
        .map(|(key, _)| format!("/metadata/annotations/{}", merge::escape(key)));
    let others =
        ["/status", "/metadata/tenant", "/metadata/revision", "/spec/restarts", "/spec/restartsOf"];
    let unwritten: Vec<String> = records.chain(others.map(str::to_owned)).collect();
    for pointer in unwritten {
        remove(&mut document, &pointer);
    }
    let mut fresh = State::default();
    fresh.globals.feature_level = FEATURE_LEVEL_MAX;
    let meaning = |document: &Value| {
        let tree = Node::from_json(document);
        let mut draft = field::read(&tree, |root| read::draft(root, schema, "a")).ok()?;
        defaults::fill(&fresh, &tree, &ImageDefaults::new(), &mut draft);
        Some(canonical(schema, &draft))
    };
    let Some(meant) = meaning(&document) else { return document };
    let mut fields = Vec::new();
    add_fields(&document["spec"], "/spec", &mut fields);
    for pointer in fields {
        let mut shorter = document.clone();
        remove(&mut shorter, &pointer);
        if meaning(&shorter).as_ref() == Some(&meant) {
            document = shorter;
        }
    }
    document
}

fn write_message(message: &Message, json: &Value) -> Map<String, Value> {
    let mut json = Cow::Borrowed(json);
    if let Some(prepare) = message.form.before_write.filter(|_| json.is_object()) {
        prepare(json.to_mut());
    }
    let mut fields = Map::new();
    for property in &message.properties {
        let value = &json[&property.key];
        let is_omitted = match (&property.value, value) {
            (_, Value::Null) => true,
            (Type::Message(_), _) | (Type::StringOr(_), Value::Object(_)) => false,
            (_, Value::Array(_) | Value::Object(_)) => is_zero(value) && !property.is_required,
            _ => is_zero(value) && !property.keeps_zero,
        };
        match &property.value {
            _ if is_omitted => {}
            Type::Message(inner) if property.is_flattened => {
                fields.extend(write_message(inner, value));
            }
            of => _ = fields.insert(property.name.clone(), write_value(of, value)),
        }
    }
    (message.form.after_write)(&mut fields);
    fields
}

fn write_value(of: &Type, json: &Value) -> Value {
    match (of, json) {
        (Type::Scalar(scalar), _) => (scalar.write)(json),
        (Type::List(of), Value::Array(items)) => {
            items.iter().map(|item| write_value(of, item)).collect()
        }
        (Type::Map { values, .. }, Value::Object(entries)) => {
            entries.iter().map(|(key, value)| (key.clone(), write_value(values, value))).collect()
        }
        (Type::Message(message) | Type::StringOr(message), Value::Object(_)) => {
            write_message(message, json).into()
        }
        _ => json.clone(),
    }
}

#[cfg(test)]
mod tests;
