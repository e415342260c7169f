//! The fields of an application that only a Helm chart has.

use super::package::duration_ms;
use crate::{
    field::{Field, Object},
    yaml::{Content, Node},
};
use api::v1;
use serde_json::Value;
use std::collections::BTreeMap;

/// The fields `values`, and `set` with `setStored`.
pub(super) fn values(fields: &Object<'_>) -> (Vec<String>, BTreeMap<String, String>) {
    let values = fields.get("values");
    let values = match values.node().map(|node| &node.content) {
        None => Vec::new(),
        Some(Content::List(_)) => values.list(|item| document(&item)),
        Some(_) => vec![document(&values)],
    };
    let mut set = fields.get("set").map(|value| value.node().map_or(Value::Null, json).to_string());
    set.extend(fields.get("setStored").map(|digest| stored(&digest.required())));
    (values.into_iter().filter(|text| text != "{}").collect(), set)
}

pub(super) fn chart(fields: &Object<'_>) -> Option<v1::Chart> {
    let (values, set) = values(fields);
    let secret = |field: Field<'_>| {
        let secret = field.required().object(&["name", "key"]);
        v1::SecretRef {
            name: secret.require("name").text(),
            key: secret.require("key").text(),
            ..Default::default()
        }
    };
    let ignored = |field: Field<'_>| {
        let resource = field.object(&["kind", "name", "namespace"]);
        let (kind, name) = (resource.require("kind").text(), resource.require("name").text());
        v1::IgnoredResource { kind, name, namespace: resource.get("namespace").text() }
    };
    let chart = v1::Chart {
        values,
        set,
        secrets: fields.get("secretValues").map(secret),
        release: fields.get("releaseName").text(),
        namespace_labels: fields.get("namespaceLabels").map(|value| value.text()),
        namespace_annotations: fields.get("namespaceAnnotations").map(|value| value.text()),
        timeout_ms: duration_ms(&fields.get("timeout")).unwrap_or_default(),
        ignored_resources: fields.get("ignoredResources").list(ignored),
    };
    Some(chart).filter(|chart| *chart != v1::Chart::default())
}

/// An object of values, or the digest of a stored one.
fn document(field: &Field<'_>) -> String {
    match field.node() {
        Some(node) if field.is_object() => json(node).to_string(),
        _ => stored(field),
    }
}

fn stored(field: &Field<'_>) -> String {
    let digest =
        field.node().and_then(Node::text).filter(|text| text.parse::<model::Digest>().is_ok());
    if digest.is_none() {
        field.must(
            "must be an object of values, or the digest of stored ones",
            "write it like {replicas: 2}",
        );
    }
    digest.unwrap_or_default().to_owned()
}

/// A value as Helm reads it: with a leading 0 a number is octal.
fn json(node: &Node) -> Value {
    match &node.content {
        Content::Plain(Value::Number(_), text) if text.starts_with('0') => {
            u64::from_str_radix(text, 8).map_or_else(|_| node.to_json(), Value::from)
        }
        Content::List(items) => items.iter().map(json).collect(),
        Content::Map(entries) => {
            entries.iter().map(|(key, node)| (key.clone(), json(node))).collect()
        }
        _ => node.to_json(),
    }
}
