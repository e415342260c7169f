//! Takes the passwords out of the values of charts. A [stand-in](model::stand_in) keeps the place of each.

use super::{Hider, OF_SITES, STAND_IN, Store, has_own_text, is_value, split};
use api::v1;
use model::{field_path, stand_in, stand_ins, value_path};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The largest integer that reaches Helm unchanged.
const EXACT_MAX: u64 = 1 << 53;

/// Replaces the passwords in the values files of a request, and in its single values that are lists or objects.
pub fn hide_values(request: &mut v1::DeployRequest, store: Store<'_>) {
    let mut hider = Hider { application: request.app.clone(), store };
    if let Some(chart) = request.settings.as_mut().and_then(|settings| settings.chart.as_mut()) {
        hider.values(&mut chart.values, &mut chart.set);
    }
}

/// Whether a single value has a password or a stand-in.
pub fn is_in_value(path: &str, json: &str) -> bool {
    json.parse::<Value>().is_ok_and(|mut value| has_any(path, path, &mut value))
}

/// Divides an object of values into one without passwords or stand-ins, and one with them. `None` if it has none.
pub fn divide(json: &str) -> Option<[String; 2]> {
    let Ok(Value::Object(mut plain)) = json.parse::<Value>() else { return None };
    let taken = take_fields("", &mut plain);
    (!taken.is_empty()).then(|| [plain, taken].map(|fields| Value::Object(fields).to_string()))
}

/// A list goes as a whole, because Helm does not merge lists.
fn take_fields(path: &str, fields: &mut Map<String, Value>) -> Map<String, Value> {
    let mut taken = Map::new();
    fields.retain(|field, value| {
        let path = field_path(path, field);
        if let Some(inner) = value.as_object_mut().filter(|inner| !inner.contains_key("value")) {
            let found = take_fields(&path, inner);
            if !found.is_empty() {
                taken.insert(field.clone(), Value::Object(found));
            }
            return true;
        }
        let stays = !has_any(&path, field, value);
        if !stays {
            taken.insert(field.clone(), value.take());
        }
        stays
    });
    taken
}

fn has_any(path: &str, name: &str, value: &mut Value) -> bool {
    let mut is_found = false;
    visit(path, name, value, &mut |_, _| is_found = true);
    is_found
}

fn has_stand_in(value: &Value) -> bool {
    value.as_str().is_some_and(|text| stand_ins(text).next().is_some())
}

/// The text of a string, or of an integer that a secret can carry.
fn text_of(value: &Value) -> Option<String> {
    let integer = value.as_i64().filter(|integer| integer.unsigned_abs() <= EXACT_MAX);
    value.as_str().map(str::to_owned).or(integer.map(|integer| integer.to_string()))
}

/// Calls `found` with the path and the value of each password and stand-in. `name` tells the meaning of a value.
fn visit(path: &str, name: &str, value: &mut Value, found: &mut dyn FnMut(&str, &mut Value)) {
    match value {
        Value::Object(fields) => {
            // Kubernetes writes a variable as `{name: DB_PASSWORD, value: ...}`.
            let variable = fields.get("name").and_then(Value::as_str).map(str::to_owned);
            for (field, item) in fields {
                let name = variable.as_ref().filter(|_| field == "value").unwrap_or(field);
                visit(&field_path(path, field), name, item, found);
            }
        }
        Value::Array(items) => {
            let mut flag = String::new();
            for (position, item) in items.iter_mut().enumerate() {
                let is_flag = |text: &&str| text.starts_with("--") && !text.contains('=');
                let next = item.as_str().filter(is_flag).map(str::to_owned);
                let name = if next.is_some() { "" } else { flag.as_str() };
                visit(&format!("{path}[{position}]"), name, item, found);
                flag = next.unwrap_or_default();
            }
        }
        _ => {
            let is_password =
                |text: String| is_value(name, &text) && has_own_text(&text) && !text.contains('\0');
            if has_stand_in(value)
                || text_of(value).is_some_and(is_password) && value_path(path).is_some()
            {
                found(path, value);
            }
        }
    }
}

/// Gives the values that an earlier release has stored with their passwords the stand-ins of `newer`, so that hiding a
/// password does not count as changing it.
pub(in crate::deploy) fn adopt_stand_ins(older: &mut Value, newer: &Value) {
    visit("", "", older, &mut |path, value| {
        let next = crate::deploy::chart::value_at(std::slice::from_ref(newer), path);
        if let Some(next) = next.filter(|next| has_stand_in(next) && !has_stand_in(value)) {
            value.clone_from(next);
        }
    });
}

impl Hider<'_> {
    pub(super) fn values(&mut self, values: &mut [String], set: &mut BTreeMap<String, String>) {
        for json in values {
            self.document("", json);
        }
        for (path, json) in set.iter_mut().filter(|entry| entry.1.as_str() != STAND_IN) {
            self.document(path, json);
        }
    }

    /// `root` is the path of a single value, and empty for an object of values.
    fn document(&mut self, root: &str, json: &mut String) {
        let Ok(mut document) = json.parse::<Value>() else { return };
        let mut is_changed = false;
        visit(root, root, &mut document, &mut |path, value| {
            let Some(text) = text_of(value).filter(|_| !has_stand_in(value)) else { return };
            // Helm reads a number from a secret as a float, as in a file. A single value would get an exponent.
            let is_number = value.is_number() && root.is_empty();
            *value = Value::String(self.stand_in_for(path, &text, is_number));
            is_changed = true;
        });
        if is_changed {
            *json = document.to_string();
        }
    }

    /// The placeholders of the text stay.
    fn stand_in_for(&mut self, path: &str, text: &str, is_number: bool) -> String {
        let mut hidden = String::new();
        for (position, piece) in split(text, &OF_SITES).iter().enumerate() {
            if !position.is_multiple_of(2) {
                hidden.extend(["${", piece.as_str(), "}"]);
            } else if !piece.is_empty() {
                let secret = self.keep(path, position, piece);
                hidden.push_str(&stand_in(&secret.name, &secret.key, is_number));
            }
        }
        hidden
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::compose::Secret;
    use serde_json::json;

    /// The values afterwards, and the stored passwords in order of their texts.
    fn hidden(values: &Value) -> (Value, Vec<String>) {
        let (mut stored, mut documents) = (Vec::new(), [values.to_string()]);
        let mut store = |secret: Secret| {
            stored.push(String::from_utf8(secret.value).unwrap());
            ("shop".to_owned(), secret.key)
        };
        Hider { application: String::new(), store: &mut store }
            .values(&mut documents, &mut BTreeMap::new());
        stored.sort();
        (documents[0].parse().unwrap(), stored)
    }

    #[test]
    fn passwords_are_found_by_name_and_by_form_and_only_once() {
        let values = json!({
            "auth": {"password": "a-Pw", "rootPassword": 4711, "secretKey": "b-Pw"},
            "env": [{"name": "DB_PASSWORD", "value": "c-Pw"}],
            "args": ["--requirepass", "d-Pw", "--port", "80"],
            "url": "pg://u:e-Pw@${cluster.name}",
            "files": {"tls.key": "-----BEGIN PRIVATE KEY-----"},
        });
        let (after, stored) = hidden(&values);
        let key = "-----BEGIN PRIVATE KEY-----";
        assert_eq!(stored, [key, "4711", "a-Pw", "b-Pw", "c-Pw", "d-Pw", "pg://u:e-Pw@"]);
        assert!(!after.to_string().contains("-Pw"), "{after}");
        assert!(after["url"].as_str().unwrap().ends_with(">${cluster.name}"), "{after}");
        assert_eq!(hidden(&after), (after, Vec::new()));
    }

    #[test]
    fn settings_about_passwords_stay() {
        let values = json!({
            "existingSecret": "db", "passwordKey": "pw", "usePasswordFiles": true, "password": "",
            "secretName": "tls", "passwordFile": "/etc/pw", "tokenTTL": "1h", "tokenLength": 32,
            "adminPassword": "{{ .Values.global.password }}", "imagePullSecrets": ["registry"],
            "secretKeyRef": {"name": "db", "key": "password"}, "rootPassword": null,
        });
        assert_eq!(hidden(&values), (values, Vec::new()));
    }

    #[test]
    fn divided_values_merge_to_the_original() {
        let values = json!({"a": {"password": "a-Pw", "b": 1}, "env": [{"token": "b-Pw"}, 2]});
        let [plain, taken] = divide(&values.to_string()).unwrap();
        assert_eq!(plain, r#"{"a":{"b":1}}"#);
        let mut all: Value = plain.parse().unwrap();
        model::merge_values(&mut all, taken.parse().unwrap());
        assert_eq!(all, values);
    }
}
