//! The JSON Schema of manifests, in draft 7, which editors know best.
//!
//! It has no `oneOf` of objects and no references: with those, editors report the errors of the wrong kind, and lose
//! descriptions.

use super::description;
use crate::{
    Kind,
    shape::{self, Message, Type, scalars::STRING},
};
use api::json::Schema;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Only a Git source reads this kind.
const SECRET: Kind = Kind::Simple(model::ObjectKind::Secret);

/// The schema of one manifest of any kind.
pub fn json_schema(schema: &Schema) -> Value {
    let mut kinds = Vec::new();
    let mut root = Value::Null;
    for kind in Kind::applicable() {
        let manifest = shape::manifest(schema, kind);
        root = of_message(&manifest);
        let spec = root["properties"]["spec"].take();
        kinds.push(of_kind(kind, json!({ "spec": spec }), &root));
    }
    // All kinds have the same fields beside their own.
    root["required"] = json!([]);
    kinds.push(of_kind(SECRET, secret_fields(), &root));
    let properties = &mut root["properties"];
    properties["spec"] = json!({});
    properties["apiVersion"]["enum"] = json!(["muster/v1"]);
    properties["kind"]["enum"] = Kind::applicable().chain([SECRET]).map(Kind::name).collect();
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#", "title": "muster manifest",
        // A file may end with `---`.
        "type": ["object", "null"], "required": ["apiVersion", "kind", "metadata"],
        "properties": properties, "allOf": kinds,
    })
}

/// The rule for one kind, which has its `own` fields and those that `root` has beside `spec`.
fn of_kind(kind: Kind, mut own: Value, root: &Value) -> Value {
    let shared = root["properties"].as_object().into_iter().flat_map(Map::keys);
    shared.filter(|name| *name != "spec").for_each(|name| own[name] = json!({}));
    json!({
        "if": { "properties": { "kind": { "const": kind.name() } }, "required": ["kind"] },
        "then": { "properties": own, "required": root["required"], "additionalProperties": false },
    })
}

/// The fields that [`SecretManifest`](crate::sops::SecretManifest) reads, before and after their encryption.
fn secret_fields() -> Value {
    let values = |description: &str| json!({ "description": description, "type": ["object", "null"], "additionalProperties": { "type": "string" } });
    json!({
        "stringData": values("The values by key. SOPS has to encrypt them."),
        "data": values("The values by key, in Base64. SOPS has to encrypt them."),
        "memoryOnly": { "description": "Whether agents keep it only in memory.", "type": ["boolean", "null"] },
        "sops": { "description": "The data that SOPS adds.", "type": "object" },
    })
}

fn of_message(message: &Message) -> Value {
    let (mut properties, mut required) = (Map::new(), Vec::<&String>::new());
    for field in message.fields() {
        let mut property = of_type(&field.value, !field.is_mandatory());
        property["description"] = description(field).into();
        properties.insert(field.name.clone(), property);
        required.extend(field.is_mandatory().then_some(&field.name));
    }
    let mut object =
        json!({ "properties": properties, "required": required, "additionalProperties": false });
    if message.choices().next().is_some() {
        object["anyOf"] =
            message.choices().map(|choice| json!({ "required": [choice.name] })).collect();
    }
    if message.names().contains(&"compose") {
        // It stands for `package` and `version`.
        let (replaced, others): (Vec<_>, Vec<_>) =
            required.into_iter().partition(|name| ["package", "version"].contains(&name.as_str()));
        object["required"] = json!(others);
        object["if"] = json!({ "required": ["compose"] });
        object["else"] = json!({ "required": replaced });
    }
    object
}

fn of_type(of: &Type, allows_null: bool) -> Value {
    let (mut schema, mut types) = match of {
        Type::Scalar(scalar) if scalar.pattern.is_empty() => (json!({}), scalar.types.to_vec()),
        Type::Scalar(scalar) if scalar.pattern.starts_with("^-?") => {
            (json!({ "pattern": scalar.pattern }), scalar.types.to_vec())
        }
        Type::Scalar(scalar) => {
            (json!({ "pattern": scalar.pattern, "minimum": 0 }), scalar.types.to_vec())
        }
        Type::Enum(words) => {
            // An export has `_` where the manual has `-`.
            let names =
                words.iter().flat_map(|word| [word.name.clone(), word.name.replace('-', "_")]);
            let names = names.collect::<BTreeSet<_>>().into_iter().map(Value::from);
            let names: Value = names.chain(allows_null.then_some(Value::Null)).collect();
            (json!({ "enum": names }), vec!["string"])
        }
        Type::List(items) => (json!({ "items": of_type(items, false) }), vec!["array"]),
        Type::Map { values, allows_null } => {
            (json!({ "additionalProperties": of_type(values, *allows_null) }), vec!["object"])
        }
        Type::Message(message) => (of_message(message), vec!["object"]),
        // The keywords of objects do not apply to other values.
        Type::StringOr(message) => (of_message(message), [STRING.types, &["object"]].concat()),
    };
    types.extend(allows_null.then_some("null"));
    schema["type"] = types.into();
    schema
}
