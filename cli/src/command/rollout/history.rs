//! `muster rollout history`: the generations of a deployment.

use crate::{
    command::{Session, diff, fleet, get},
    failure::Failure,
    render::{Column, age, column, number, word},
    resource_kind::ResourceKind,
};
use serde_json::{Value, json};

const HISTORY: &[Column] = &[
    column("GENERATION", |row| word(&row["generation"])),
    column("PACKAGE", |row| {
        format!("{}@{}", word(&row["spec"]["package"]), word(&row["spec"]["version"]))
    }),
    column("SINCE", |row| age(&row["since"])),
    column("NOTE", |row| word(&row["note"])),
    column("BY", |row| {
        let by = word(&row["by"]);
        by.strip_prefix("operator:").or(by.strip_prefix("person:")).unwrap_or(&by).to_owned()
    }),
    column("RESULT", |row| word(&row["result"])),
    column("DETAIL", |row| {
        let change = |change: &Value| {
            format!(
                "{}: {} -> {}",
                diff::field_name(change),
                word(&change["before"]),
                word(&change["after"])
            )
        };
        let reason =
            row["reason"].as_str().filter(|text| !text.is_empty()).map(|text| format!("{text:?}"));
        let summary = row["summary"].as_str().map(str::to_owned);
        summary
            .into_iter()
            .chain(reason)
            .chain(row["changes"].as_array().into_iter().flatten().map(change))
            .collect::<Vec<_>>()
            .join("; ")
    }),
];

pub(super) async fn run(session: &Session, name: &str) -> Result<(), Failure> {
    let found = get::read(session, ResourceKind::Deployment, name).await?;
    let (mut rows, reported) = (
        generations(&found),
        fleet::generations(session, &word(&found["meta"]["resource"])).await?,
    );
    add_reported(&mut rows, &reported);
    for row in &mut rows {
        let Some(own) = reported
            .as_array()
            .into_iter()
            .flatten()
            .find(|report| report["generation"] == row["generation"])
        else {
            continue;
        };
        for (field, value) in [
            ("by", &own["note"]["by"]),
            ("reason", &own["note"]["reason"]),
            ("result", &own["result"]),
            ("changes", &own["changes"]),
            ("summary", &own["summary"]),
        ] {
            row[field] = value.clone();
        }
    }
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "items": rows }));
    }
    session.printer.table(HISTORY, &rows)
}

/// Adds the generations that share their spec with another, because a label or secret has failed.
fn add_reported(rows: &mut Vec<Value>, reported: &Value) {
    for own in reported.as_array().into_iter().flatten() {
        let (generation, since) = (&own["generation"], &own["note"]["at"]);
        match rows.iter().position(|row| row["generation"] == *generation) {
            Some(known) if own["result"] == "failed" && !since.is_null() => {
                rows[known]["since"] = since.clone();
            }
            Some(_) => {}
            None => {
                let package = own["package"].as_str().and_then(|text| text.split_once('@'));
                let (package, version) = package.unwrap_or_default();
                let spec = json!({ "package": package, "version": version });
                rows.push(json!({ "generation": generation, "spec": spec, "since": since }));
            }
        }
    }
    rows.sort_by_key(|row| number(&row["generation"]));
}

/// All known generations of a deployment, the newest last. One is replaced when the next begins.
fn generations(deployment: &Value) -> Vec<Value> {
    let replaced = deployment["revisions"].as_array().cloned().unwrap_or_default();
    let first = match replaced.first() {
        // Older ones are no longer kept, so the begin of this one is unknown.
        Some(first) if number(&first["generation"]) > 1 => Value::Null,
        _ => deployment["meta"]["created_at"].clone(),
    };
    let begins: Vec<_> = std::iter::once(first)
        .chain(replaced.iter().map(|earlier| earlier["at"].clone()))
        .collect();
    let current = json!({
        "generation": deployment["meta"]["generation"], "spec": deployment["spec"],
    });
    let held = deployment["rollout"]["phase"] == "HELD";
    let all = replaced.into_iter().chain([current]).zip(begins);
    let mut rows: Vec<_> = all
        .map(|(generation, since)| json!({ "generation": generation["generation"], "spec": generation["spec"], "since": since }))
        .collect();
    if let Some(last) = rows.last_mut() {
        last["note"] = if held { "held".into() } else { "current".into() };
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_generation_begins_when_it_replaces_the_one_before() {
        let spec = |version: &str| json!({ "package": "shop", "version": version });
        let deployment = json!({
            "meta": { "generation": "3", "created_at": "T1" }, "spec": spec("1.2"),
            "revisions": [
                { "generation": "1", "at": "T2", "spec": spec("1.0") },
                { "generation": "2", "at": "T3", "spec": spec("1.1") },
            ],
        });
        let rows = generations(&deployment);
        let shown: Vec<_> =
            rows.iter().map(|row| (word(&row["generation"]), word(&row["since"]))).collect();
        let expected = [("1", "T1"), ("2", "T2"), ("3", "T3")];
        assert_eq!(shown, expected.map(|(number, since)| (number.to_owned(), since.to_owned())));
        assert_eq!(rows[2]["note"], "current");
    }

    #[test]
    fn the_version_that_ran_before_a_failed_label_is_listed() {
        let mut rows = vec![json!({ "generation": "2", "since": "T1" })];
        let reported = json!([
            { "generation": "2", "package": "shop@1", "result": "failed", "note": { "at": "T2" } },
            { "generation": "1", "package": "shop@1", "result": "ran", "note": { "at": "T1" } },
        ]);
        add_reported(&mut rows, &reported);
        assert_eq!(rows[0]["spec"]["version"], "1");
        assert_eq!(rows[1]["since"], "T2");
    }
}
