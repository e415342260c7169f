//! Compares two manifests field by field.

use crate::{
    merge::{escape, is_whole},
    path::child,
};
use api::v1;
use serde_json::Value;
use std::collections::BTreeSet;

/// The differences of labels, annotations and spec.
pub(crate) fn diff(before: &Value, after: &Value) -> Vec<v1::FieldChange> {
    let mut changes = Vec::new();
    for pointer in ["/metadata/annotations", "/metadata/labels", "/spec"] {
        let at = |manifest| Value::pointer(manifest, pointer).unwrap_or(&Value::Null);
        compare(at(before), at(after), pointer, &pointer[1..].replace('/', "."), &mut changes);
    }
    changes
}

fn compare(
    before: &Value,
    after: &Value,
    pointer: &str,
    path: &str,
    changes: &mut Vec<v1::FieldChange>,
) {
    if before == after {
        return;
    }
    let both = [before, after];
    if pointer == "/spec/applications" {
        let length = both.iter().filter_map(|list| list.as_array()).map(Vec::len).max();
        for index in 0..length.unwrap_or_default() {
            let (pointer, path) = (format!("{pointer}/{index}"), format!("{path}[{index}]"));
            compare(&before[index], &after[index], &pointer, &path, changes);
        }
    } else if both.iter().all(|value| value.is_object() || value.is_null()) && !is_whole(pointer) {
        let keys = both.iter().filter_map(|value| value.as_object()).flat_map(|map| map.keys());
        for key in keys.collect::<BTreeSet<_>>() {
            let pointer = format!("{pointer}/{}", escape(key));
            compare(&before[key], &after[key], &pointer, &child(path, key), changes);
        }
    } else {
        let json = |value: &Value| (!value.is_null()).then(|| value.to_string());
        changes.push(v1::FieldChange {
            field: path.to_owned(),
            before: json(before),
            after: json(after),
        });
    }
}
