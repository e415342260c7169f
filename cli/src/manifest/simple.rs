//! Documents of simple kinds. The fields are those of the API, in camel case.

use super::{Metadata, spec::WithOptionalSpec, yaml};
use crate::{failure::Failure, resource_kind::ResourceKind};
use api::v1;
use serde_json::{Map, Value, json};
use serde_saphyr::Spanned;
use std::collections::BTreeMap;

/// A document of a simple kind: the API's own description says which fields it has.
pub(super) fn document(
    kind: ResourceKind,
    text: &str,
    tenant: impl Fn(&Metadata) -> String,
) -> Result<v1::Document, Failure> {
    let WithOptionalSpec::<BTreeMap<String, Spanned<Value>>> { metadata, spec, .. } =
        yaml::read(text)?;
    let resource = kind.resource(&tenant(&metadata), &metadata.name)?;
    let lines: BTreeMap<_, _> =
        spec.iter().map(|(name, it)| (snake_case(name), it.referenced.line())).collect();
    let spec: Map<_, _> =
        spec.into_iter().map(|(name, it)| (snake_case(&name), as_written(it, text))).collect();
    let draft = json!({
        "resource": resource, "labels": metadata.labels, "annotations": metadata.annotations,
        "if_revision": metadata.revision, "spec": { kind.word(): spec },
    });
    let schema = api::json::Schema::load()
        .map_err(|error| Failure::usage(error.to_string(), "use a build that is not broken"))?;
    schema.read(&json!({ "object": draft })).map_err(|bad| {
        let field = bad.field.trim_start_matches("object.");
        let fields = format!("spec.{}", kind.word());
        let field = field.replacen(&fields, "spec", 1);
        let name = field.split(['.', '[']).nth(1).unwrap_or_default();
        let line = lines.get(name).map(|line| format!("line {line}: ")).unwrap_or_default();
        Failure::usage(format!("{line}{}", bad.message), &bad.remedy).at(field)
    })
}

/// Numbers and `yes` become texts, which the API reads as numbers where it needs them.
fn as_written(it: Spanned<Value>, text: &str) -> Value {
    let plain = yaml::plain(&it, text);
    match it.value {
        Value::Bool(_) if matches!(plain, Some("true" | "false")) => it.value,
        Value::Bool(_) | Value::Number(_) | Value::Null => plain.into(),
        value => value,
    }
}

/// `stopGrace` as the API writes it: `stop_grace`.
fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

/// The fields of a resource as its document has them.
pub(super) fn spec(fields: Value) -> Value {
    match fields {
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (camel_case(&name), value)).collect()
        }
        other => other,
    }
}

pub(super) fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let (head, tail) = part.split_at(part.len().min(1));
        text + &head.to_ascii_uppercase() + tail
    })
}
