//! The lines of `describe` about a host's place, its machine and its operations.

use super::Fact;
use crate::render::{age, word};
use serde_json::Value;

/// The inherited labels that apply, each with its origin.
pub(super) fn inherited(resource: &Value) -> String {
    let all = resource["inherited"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, _)| resource["meta"]["labels"].get(key).is_none());
    all.map(|(key, label)| format!("{key}={} ({})", word(&label["value"]), word(&label["from"])))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Whether a host takes `stop` jobs, as an addition to its drivers.
pub(super) fn stop_jobs(host: &Value) -> &'static str {
    let label = "muster/metered";
    let value = host["meta"]["labels"].get(label).unwrap_or(&host["inherited"][label]["value"]);
    if host["metered"] == true {
        "; no `stop` jobs, because it is metered"
    } else if value == "true" {
        "; no new `stop` jobs: it is metered once it is in contact and has none"
    } else if host["fenced"] == true {
        "; it can run `stop` jobs"
    } else {
        ""
    }
}

pub(super) fn facts(host: &Value) -> Vec<Fact> {
    let annotation = |key: &str| word(&host["meta"]["annotations"][key]);
    let mut facts =
        vec![("Serial", annotation("muster/serial")), ("UUID", annotation("muster/uuid"))];
    if host["meta"]["annotations"]["muster/mac"].is_string() {
        facts.push(("MAC", annotation("muster/mac")));
    }
    let own = &host["privileges"];
    let lists = ["capabilities", "groups", "cdi_devices"].map(|key| (key, own[key].as_array()));
    for (key, items) in lists {
        facts.extend(
            items.into_iter().flatten().map(|item| ("Allows", format!("{key}={}", word(item)))),
        );
    }
    facts.extend((own["privileged"] == true).then(|| ("Allows", "privileged".to_owned())));
    for part in host["facts"]["components"].as_array().into_iter().flatten() {
        match part["kind"].as_str() {
            Some("executables") if part["name"] == "root" => {
                facts.push(("Allows", "root".to_owned()));
            }
            Some("updates") => facts
                .push(("Updates", format!("{}: {}", word(&part["name"]), word(&part["detail"])))),
            Some("kubernetes") => {
                let (version, id) = (word(&part["name"]), word(&part["detail"]));
                facts.push(("Kubernetes", format!("{version}, installation {id}")));
                facts.push(("Allows", "root, for the pods of charts".to_owned()));
            }
            Some("cdi-device") => facts.push(("CDI device", word(&part["name"]))),
            Some("way") => facts.push(("Way", word(&part["name"]))),
            Some("volume-claim") => facts.push(("Claim", word(&part["name"]))),
            Some("program") => facts.push(("Program", word(&part["name"]))),
            Some("problem") => facts
                .push(("Problem", format!("{}: {}", word(&part["name"]), word(&part["detail"])))),
            _ => {}
        }
    }
    if host["facts_stale"] == true {
        facts.push((
            "Facts",
            format!("stale: out of contact for {}", age(&host["contact"]["since"])),
        ));
    }
    for run in host["runs"].as_array().into_iter().flatten().rev().take(5) {
        facts.push((
            "Operation",
            format!(
                "{} {} for {}: {}",
                word(&run["operation"]),
                word(&run["state"]),
                age(&run["since"]),
                word(&run["text"])
            ),
        ));
    }
    facts
}
