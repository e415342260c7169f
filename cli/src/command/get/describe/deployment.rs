//! The spec of a deployment in short.

use super::{Fact, resources};
use crate::render::{age, number, pairs, word, words};
use serde_json::Value;

fn targets_text(targets: &Value) -> String {
    match &targets["clusters"] {
        _ if targets["required"] == true => {
            "those on which other deployments require it".to_owned()
        }
        Value::Null => match targets["selector"][api::selector::MATCH_KEY].as_str() {
            Some(text) => format!("those that match {text}"),
            None => format!("those with {}", pairs(&targets["selector"])),
        },
        clusters => words(clusters),
    }
}

pub(super) fn deployment_spec(deployment: &Value) -> Vec<Fact> {
    let spec = &deployment["spec"];
    let changed =
        deployment["revisions"].as_array().and_then(|all| all.last()).map(|last| &last["at"]);
    let changed = changed.unwrap_or(&deployment["meta"]["created_at"]);
    let generation = number(&deployment["meta"]["generation"]);
    let targets = targets_text(&spec["targets"]);
    let mut facts = vec![
        ("Package", format!("{}@{}", word(&spec["package"]), word(&spec["version"]))),
        ("Profile", word(&spec["profile"])),
        ("Parameters", parameters(&spec["parameters"])),
        ("Clusters", targets),
        ("Generation", format!("{generation}, since {}", age(changed))),
        ("Labels", pairs(&deployment["meta"]["labels"])),
    ];
    facts.extend(requirements(deployment));
    for change in spec["on_clusters"].as_array().into_iter().flatten() {
        let applications = change["overrides"].as_object().into_iter().flatten();
        let names = applications.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        let profile = change["profile"].as_str().map(|name| format!("profile {name}"));
        let changes = (!names.is_empty()).then(|| format!("changes {names}"));
        let values = Some(parameters(&change["parameters"])).filter(|text| !text.is_empty());
        let parts: Vec<_> = [profile, values, changes].into_iter().flatten().collect();
        facts.push((
            "On clusters",
            format!("{}: {}", targets_text(&change["targets"]), parts.join("; ")),
        ));
    }
    facts.extend(strategy(&spec["strategy"]));
    for (application, change) in spec["overrides"].as_object().into_iter().flatten() {
        let partitions =
            change["num_partitions"].as_u64().map(|count| crate::render::count(count, "replica"));
        let limits = change["limits"].is_object().then(|| resources(&change["limits"]));
        let stated = &change["reservations"];
        let reserved =
            stated.is_object().then(|| format!("reserves {}", super::reservations(stated)));
        let env = Some(pairs(&change["env"])).filter(|env| env != "-");
        let targets = change["targets"]
            .is_object()
            .then(|| format!("only on {}", targets_text(&change["targets"])));
        let is_set = |field: &&str| match &change[*field] {
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            other => other.as_str().is_some_and(|text| !text.is_empty()),
        };
        let others = ["files", "args", "devices", "namespace", "values", "set"]
            .into_iter()
            .filter(is_set)
            .map(str::to_owned);
        let parts: Vec<_> = [partitions, limits, reserved, env, targets]
            .into_iter()
            .flatten()
            .chain(others)
            .collect();
        facts.push(("Override", format!("{application}: {}", parts.join(", "))));
    }
    facts
}

fn strategy(strategy: &Value) -> Vec<Fact> {
    let mut facts = Vec::new();
    if let Some(ms) = strategy["progress_deadline_ms"].as_u64() {
        facts.push(("Progress deadline", format!("{} s", ms / 1_000)));
    }
    if let Some(mode) = strategy["before_update"].as_str() {
        facts.push(("Copy before update", mode.to_owned()));
    }
    if strategy["ignore_windows"] == true {
        facts.push(("Maintenance windows", "ignored".to_owned()));
    }
    if strategy["restore_data"] == true {
        facts.push(("Restore data", "if the earlier version fails after a fallback".to_owned()));
    }
    let waves = strategy["waves"].as_array().into_iter().flatten();
    for wave in waves {
        let clusters = match (&wave["count"], &wave["percent"]) {
            (Value::Null, Value::Null) => targets_text(wave),
            (Value::Null, percent) => format!("{} %", word(percent)),
            (count, _) => format!("{} more", word(count)),
        };
        facts.push((
            "Wave",
            format!("{clusters}, watched for {} s", number(&wave["soak_ms"]) / 1_000),
        ));
    }
    facts
}

/// The values of parameters. A secret one is only a reference.
fn parameters(values: &Value) -> String {
    let one = |(key, value): (&String, &Value)| match &value["secret_ref"] {
        Value::Null => format!("{key}={}", value.as_str().unwrap_or_default()),
        secret => format!("{key} from secret {}/{}", word(&secret["name"]), word(&secret["key"])),
    };
    values.as_object().into_iter().flatten().map(one).collect::<Vec<_>>().join(", ")
}

fn requirements(deployment: &Value) -> [Fact; 2] {
    let providers =
        deployment["requires"].as_object().into_iter().flatten().map(|(_, name)| name.clone());
    let end =
        if deployment["automatic"] == true { "; it is deleted with the last of them" } else { "" };
    [
        ("Requires", words(&providers.collect())),
        ("Required by", words(&deployment["required_by"]) + end),
    ]
}
