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
        let [before, after] = both.map(|list| list.as_array().map_or(&[][..], Vec::as_slice));
        compare_applications(before, after, changes);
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
            shown_field: None,
        });
    }
}

/// Pairs applications by their names, so that a new one does not shift all others.
fn compare_applications(before: &[Value], after: &[Value], changes: &mut Vec<v1::FieldChange>) {
    let find = |all: &'_ [Value], name: &Value| all.iter().position(|other| other["name"] == *name);
    let present = after.iter().enumerate().map(|(index, new)| {
        (index, find(before, &new["name"]).map_or(&Value::Null, |old| &before[old]), new)
    });
    let removed = before.iter().enumerate().filter(|(_, old)| find(after, &old["name"]).is_none());
    for (index, old, new) in present.chain(removed.map(|(index, old)| (index, old, &Value::Null))) {
        let (path, first) = (format!("spec.applications[{index}]"), changes.len());
        compare(old, new, &format!("/spec/applications/{index}"), &path, changes);
        let name = new["name"].as_str().or(old["name"].as_str());
        for change in &mut changes[first..] {
            change.shown_field = name.map(|name| change.field.replacen(&path, name, 1));
        }
    }
    let [old, new] = [(before, after), (after, before)].map(|(all, others)| {
        let names = all.iter().map(|application| application["name"].clone());
        Value::from_iter(names.filter(|name| find(others, name).is_some()))
    });
    compare(&old, &new, "/spec/order", "spec.applications", changes);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn applications_are_compared_by_name() {
        let package = |all: &[(&str, &str)]| {
            let all = all.iter().map(|(name, image)| json!({"name": name, "image": image}));
            json!({"spec": {"applications": Vec::from_iter(all)}})
        };
        let fields = |after: &[(&str, &str)]| {
            let changes = super::diff(&package(&[("db", "1"), ("web", "1")]), &package(after));
            let line = |change: api::v1::FieldChange| {
                format!("{} {}", change.field, change.shown_field.unwrap_or_default())
            };
            changes
                .into_iter()
                .map(line)
                .collect::<Vec<_>>()
                .join(", ")
                .replace("spec.applications", "")
        };
        assert_eq!(
            fields(&[("api", "1"), ("db", "1"), ("web", "2")]),
            "[0].image api.image, [0].name api.name, [2].image web.image"
        );
        assert_eq!(fields(&[("web", "1")]), "[0].image db.image, [0].name db.name");
        assert_eq!(fields(&[("web", "1"), ("db", "1")]), " ", "another order is a change");
    }
}
