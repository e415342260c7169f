//! Passwords in the values of a chart.
//!
//! A stand-in such as `<secret NAME/KEY>` keeps the place of each, so values merge, change and roll back as if they had
//! their passwords. An order names the secrets of those that remain after the merge, like any secret value of a chart.

use crate::{
    CHART_SECRET, CHART_SECRET_TYPE, DeploymentSpec, Name, Override, Package, Value, ValuePart,
    Workload,
};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The beginning of the keys under which muster stores the passwords of flags and manifests.
pub const FLAG_KEY: &str = "flag.";

/// The [type](CHART_SECRET_TYPE) of a secret that was a number in a values file. An agent of level 17 reads it as `number`.
pub const NUMBER_OF_VALUES: &str = "number of values";

const START: &str = "<secret ";
const NUMBER_END: &str = " number>";

/// The text that stands for a value of a secret.
pub fn stand_in(name: &str, key: &str, is_number: bool) -> String {
    format!("{START}{name}/{key}{}", if is_number { NUMBER_END } else { ">" })
}

/// The secrets and keys for which a text has stand-ins.
pub fn stand_ins(text: &str) -> impl Iterator<Item = (Name, &str)> {
    text.split(START).skip(1).filter_map(read).map(|(name, key, _)| (name, key))
}

/// Whether a text is the stand-in of a number.
pub fn stands_for_number(text: &str) -> bool {
    text.starts_with(START) && text.ends_with(NUMBER_END)
}

/// Reads the text behind [`START`]. Returns the secret, the key and the rest.
fn read(text: &str) -> Option<(Name, &str, &str)> {
    let (inner, rest) = text.split_once('>')?;
    let (name, key) = inner.strip_suffix(" number").unwrap_or(inner).split_once('/')?;
    let is_key = key.starts_with(FLAG_KEY) && crate::decide::check::label_word(key);
    Some((Name::new(name).ok().filter(|_| is_key)?, key, rest))
}

/// The path of a field of the object at `path`, which is empty at the top.
pub fn field_path(path: &str, field: &str) -> String {
    let mut longer = if path.is_empty() { String::new() } else { format!("{path}.") };
    for letter in field.chars() {
        if ".[\\=,".contains(letter) {
            longer.push('\\');
        }
        longer.push(letter);
    }
    longer
}

/// Merges as Helm does with values files. A null stays, because it removes a default of the chart.
pub fn merge_values(all: &mut Json, later: Json) {
    match (all, later) {
        (Json::Object(all), Json::Object(later)) => {
            for (key, value) in later {
                merge_values(all.entry(key).or_insert(Json::Null), value);
            }
        }
        (all, later) => *all = later,
    }
}

/// Adds the texts that have stand-ins, by their paths.
fn collect(path: &str, value: &Json, found: &mut BTreeMap<String, String>) {
    match value {
        Json::String(text) if stand_ins(text).next().is_some() => {
            found.insert(path.to_owned(), text.clone());
        }
        Json::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                collect(&format!("{path}[{position}]"), item, found);
            }
        }
        Json::Object(fields) => {
            for (field, item) in fields {
                collect(&field_path(path, field), item, found);
            }
        }
        _ => {}
    }
}

/// Removes the texts that a single value at this path replaces.
fn remove_within(found: &mut BTreeMap<String, String>, outer: &str) {
    found.retain(|path, _| {
        !path
            .strip_prefix(outer)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    });
}

fn joined(text: &str) -> Value {
    let mut pieces = text.split(START);
    let mut parts = vec![ValuePart::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        if let Some((name, key, rest)) = read(piece) {
            parts.push(ValuePart::Secret { name, key: key.to_owned() });
            parts.push(ValuePart::Text(rest.to_owned()));
        } else {
            parts.push(ValuePart::Text(format!("{START}{piece}")));
        }
    }
    parts.retain(|part| !matches!(part, ValuePart::Text(plain) if plain.is_empty()));
    if let [ValuePart::Secret { name, key }] = &parts[..] {
        let (file, path) = Default::default();
        return Value::SecretRef { name: name.clone(), key: key.clone(), file, path };
    }
    Value::Joined(parts)
}

impl Workload {
    /// Adds a variable for each value of its chart that has a stand-in, unless a later value or a secret replaces it.
    pub(crate) fn name_stand_ins(&mut self) {
        let chart = &self.process.chart;
        if !chart.documents().any(|text| text.contains(START)) {
            return;
        }
        let (mut all, mut found) = (Json::Null, BTreeMap::new());
        for document in chart.values.iter().filter_map(|text| text.parse::<Json>().ok()) {
            merge_values(&mut all, document);
        }
        collect("", &all, &mut found);
        for (path, text) in &chart.set {
            remove_within(&mut found, path);
            collect(path, &text.parse::<Json>().unwrap_or_default(), &mut found);
        }
        for name in self.env.keys() {
            let path = name.strip_prefix(CHART_SECRET);
            remove_within(&mut found, &path.map_or_else(|| name.replace("__", "."), str::to_owned));
        }
        for (path, text) in found {
            let (name, value) = (format!("{CHART_SECRET}{path}"), joined(&text));
            if stands_for_number(&text) && matches!(value, Value::SecretRef { .. }) {
                let kind = Value::Literal(NUMBER_OF_VALUES.to_owned());
                self.env.insert(format!("{CHART_SECRET_TYPE}{name}"), kind);
            }
            self.env.insert(name, value);
        }
    }
}

fn of_overrides(overrides: &BTreeMap<Name, Override>) -> impl Iterator<Item = (Name, &str)> {
    let texts = overrides
        .values()
        .flat_map(|changes| changes.process.values.iter().chain(changes.process.set.values()));
    texts.map(String::as_str).flat_map(stand_ins)
}

impl Package {
    /// The secrets and keys of the stand-ins in its applications and profiles.
    pub fn stand_ins(&self) -> impl Iterator<Item = (Name, &str)> {
        let texts = self.applications.iter().flat_map(|chart| chart.process.chart.documents());
        let profiles = self.catalog.profiles.iter();
        let of_profiles = profiles.flat_map(|profile| of_overrides(&profile.overrides));
        texts.map(String::as_str).flat_map(stand_ins).chain(of_profiles)
    }
}

impl DeploymentSpec {
    /// The secrets and keys of the stand-ins in its overrides.
    pub fn stand_ins(&self) -> impl Iterator<Item = (Name, &str)> {
        let of_clusters = self.on_clusters.iter().map(|entry| &entry.overrides);
        of_clusters.chain([&self.overrides]).flat_map(of_overrides)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Digest, DriverKind, OnDisconnect, PathStep, Resources, Revision, value_path};

    #[test]
    fn path_of_a_field_is_read_back() {
        let path = field_path(&field_path("", "tls.key"), r"a[0]=\,");
        let steps = ["tls.key", r"a[0]=\,"].map(|key| PathStep::Key(key.to_owned()));
        assert_eq!(value_path(&path).unwrap(), steps);
    }

    #[test]
    fn only_a_stand_in_becomes_a_secret_part() {
        let text = format!("{}@north <secret db/key>", stand_in("db", "flag.url", false));
        let parts = vec![
            ValuePart::Secret { name: Name::new("db").unwrap(), key: "flag.url".to_owned() },
            ValuePart::Text("@north ".to_owned()),
            ValuePart::Text("<secret db/key>".to_owned()),
        ];
        assert_eq!(joined(&text), Value::Joined(parts));
    }

    #[test]
    fn order_names_only_the_stand_ins_that_nothing_replaces() {
        let [text, number] = [false, true].map(|kind| stand_in("db", "flag.a", kind));
        let mut workload = Workload {
            spec_revision: Revision::default(),
            version: "1".to_owned(),
            driver: DriverKind::Helm,
            num_partitions: 1,
            image: Digest([0; 32]),
            limits: Resources { cpu_millis: 0, memory_bytes: 0 },
            on_disconnect: OnDisconnect::KeepRunning,
            stop_grace_ms: 0,
            env: BTreeMap::from([("by__env".to_owned(), Value::Literal("x".to_owned()))]),
            zones: Vec::new(),
            serving: crate::Added::default(),
            process: crate::Added::default(),
        };
        let by = serde_json::json!({"env": text, "file": text, "set": [text], "setting": text});
        let first = serde_json::json!({"by": by, "pins": [number]});
        workload.process.chart.values.push(first.to_string());
        workload.process.chart.values.push(r#"{"by":{"file":null}}"#.to_owned());
        workload.process.chart.set.insert("by.set".to_owned(), "[]".to_owned());
        let mut expected = workload.env.clone();
        for path in ["by.setting", "pins[0]"] {
            expected.insert(format!("{CHART_SECRET}{path}"), joined(&text));
        }
        let kind = Value::Literal(NUMBER_OF_VALUES.to_owned());
        expected.insert(format!("{CHART_SECRET_TYPE}{CHART_SECRET}pins[0]"), kind);
        workload.name_stand_ins();
        assert_eq!(workload.env, expected);
    }
}
