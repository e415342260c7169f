//! The spec of a simple kind. Its fields are those of the API, in camel case.

use crate::{
    field::Field,
    path::snake_case,
    yaml::{Content, Node},
};
use api::{json::Schema, v1};
use model::ObjectKind;
use serde_json::{Map, Value, json};

pub(super) fn spec(field: &Field<'_>, kind: ObjectKind, schema: &Schema) -> Option<v1::ObjectSpec> {
    let read =
        |fields: Value| schema.read::<v1::ObjectDraft>(&json!({ "spec": { kind.word(): fields } }));
    let mut fields = Map::new();
    for (key, member) in field.members() {
        let (name, value) = (snake_case(key), member.node().map_or(Value::Null, as_written));
        // The schema stops at the first error, so it reads each field alone first.
        match read(json!({ &name: value })) {
            Ok(_) => _ = fields.insert(name, value),
            Err(rejected) => member.reject(rejected.message, rejected.remedy),
        }
    }
    read(fields.into())
        .map_err(|rejected| field.reject(rejected.message, rejected.remedy))
        .ok()?
        .spec
}

/// Numbers and `yes` become strings, which the API reads as numbers where it needs them.
fn as_written(node: &Node) -> Value {
    match &node.content {
        Content::Plain(_, text) if !matches!(text.as_str(), "true" | "false") => {
            text.as_str().into()
        }
        _ => node.to_json(),
    }
}
