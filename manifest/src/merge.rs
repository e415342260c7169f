//! Merges a manifest into the present one, as `kubectl apply` does.
//!
//! Fields that the manifest names replace the present ones. Fields that the last applied manifest named and
//! this one does not return to their default. All others stay.

use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The annotation with the fields that the last applied manifest named, one per line.
pub(crate) const APPLIED: &str = "muster/applied-fields";

/// Whether a field is replaced as a whole: the parts of `targets` exclude each other, limits that are left out have
/// defaults, and among the values of a chart an empty object has a meaning.
pub(crate) fn is_whole(field: &str) -> bool {
    let parts: Vec<&str> = field.split('/').skip(1).collect();
    matches!(
        parts[..],
        ["spec", "targets" | "server"]
            | ["spec", "env", _]
            | ["spec", "overrides", _, "limits" | "targets" | "values"]
            | ["spec", "overrides", _, "set", _]
    )
}

/// The fields that a manifest names below `spec`, `metadata/labels` and `metadata/annotations`, as JSON
/// pointers. A list is one field.
pub(crate) fn fields(manifest: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for place in ["/spec", "/metadata/labels", "/metadata/annotations"] {
        if let Some(value) = manifest.pointer(place).filter(|value| !value.is_null()) {
            leaves(value, place, &mut found);
        }
    }
    found
}

/// The fields in the text of the annotation [`APPLIED`].
pub(crate) fn read_fields(text: &str) -> BTreeSet<String> {
    text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// The text of the annotation [`APPLIED`].
pub(crate) fn write_fields(fields: &BTreeSet<String>) -> String {
    fields.iter().cloned().collect::<Vec<_>>().join("\n")
}

/// `present` with the fields `named` of `wanted`, and without those that only `last` has.
pub(crate) fn merge(
    mut present: Value,
    wanted: &Value,
    named: &BTreeSet<String>,
    last: &BTreeSet<String>,
) -> Value {
    for field in last.difference(named) {
        set(&mut present, field, None);
        // Otherwise a variable would stay behind without its secret. `/spec` and `/metadata` stay.
        for (end, _) in field.rmatch_indices('/').take(field.matches('/').count().saturating_sub(2))
        {
            if present.pointer(&field[..end]).is_some_and(is_empty_value) {
                set(&mut present, &field[..end], None);
            }
        }
    }
    for field in named {
        set(&mut present, field, wanted.pointer(field).cloned());
    }
    remove_empty(&mut present);
    present
}

/// Removes empty fields.
pub(crate) fn remove_empty(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !is_empty_value(value));
            // In the values of a chart, null and empty ones replace its defaults.
            let fields =
                map.iter_mut().filter(|(name, _)| !["values", "set"].contains(&name.as_str()));
            fields.for_each(|(_, value)| remove_empty(value));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_empty),
        _ => {}
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

/// Sets or removes a field, and creates the objects above it.
fn set(manifest: &mut Value, field: &str, value: Option<Value>) {
    let mut place = manifest;
    let parts: Vec<String> = field.split('/').skip(1).map(unescape).collect();
    let Some((last, above)) = parts.split_last() else { return };
    for part in above {
        if value.is_none() && place.get(part.as_str()).is_none() {
            return;
        }
        if !place.is_object() {
            *place = Value::Object(Map::new());
        }
        place = &mut place[part.as_str()];
    }
    match (value, place) {
        (None, Value::Object(map)) => _ = map.remove(last),
        (None, _) => {}
        (Some(value), place) => {
            if !place.is_object() {
                *place = Value::Object(Map::new());
            }
            place[last.as_str()] = value;
        }
    }
}

/// Collects each field that has no parts.
fn leaves(value: &Value, place: &str, found: &mut BTreeSet<String>) {
    match value {
        // An empty object names nothing: templates write such fields.
        Value::Object(parts) if !is_whole(place) => {
            for (name, part) in parts {
                leaves(part, &format!("{place}/{}", escape(name)), found);
            }
        }
        _ => _ = found.insert(place.to_owned()),
    }
}

/// A name as a part of a JSON pointer.
pub(crate) fn escape(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

pub(crate) fn unescape(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn manifest(spec: Value, labels: Value) -> Value {
        json!({ "metadata": { "labels": labels }, "spec": spec })
    }

    #[test]
    fn a_manifest_changes_what_it_names() {
        let present = manifest(
            json!({
                "environment": "production", "members": ["h1"], "targets": { "clusters": ["a"] },
                "env": { "LEVEL": "info", "REGION": "north" },
            }),
            json!({ "color": "blue", "a/b": "1" }),
        );
        let wanted = manifest(
            json!({ "members": ["h1", "h2"], "env": { "LEVEL": "debug" }, "targets": { "selector": { "a": "b" } } }),
            json!({ "a/b": "2" }),
        );
        let named = fields(&wanted);
        let last = read_fields("/spec/env/REGION\n/spec/env/LEVEL\n/metadata/labels/never");
        let merged = merge(present.clone(), &wanted, &named, &last);
        let expected = manifest(
            json!({
                "environment": "production", "members": ["h1", "h2"],
                "targets": { "selector": { "a": "b" } }, "env": { "LEVEL": "debug" },
            }),
            json!({ "color": "blue", "a/b": "2" }),
        );
        assert_eq!(merged, expected);
        assert_eq!(read_fields(&write_fields(&named)), named);
    }

    #[test]
    fn a_variable_that_leaves_the_manifest_goes_with_all_its_parts() {
        let env = json!({ "A": { "secret": { "name": "db", "key": "k" } }, "B": "b" });
        let with = |env| json!({ "spec": { "overrides": { "web": { "env": env } } } });
        let (present, wanted) = (with(env), with(json!({ "B": "b" })));
        assert_eq!(merge(present.clone(), &wanted, &fields(&wanted), &fields(&present)), wanted);
    }

    #[test]
    fn a_field_is_set_and_removed_at_any_depth() {
        let mut manifest = json!({ "spec": { "a": "text" } });
        set(&mut manifest, "/spec/a/b", Some(1.into()));
        set(&mut manifest, "/metadata/labels/x~1y", Some("z".into()));
        assert_eq!(
            manifest,
            json!({ "spec": { "a": { "b": 1 } }, "metadata": { "labels": { "x/y": "z" } } })
        );
        set(&mut manifest, "/spec/a/b", None);
        set(&mut manifest, "/spec/none/deep", None);
        assert_eq!(manifest["spec"], json!({ "a": {} }));
    }
}
