//! The questions after the incident: what ran, which commit brought it, and who did what.

use super::{Commits, PASSWORD, WEBHOOK_TOKEN};
use crate::story::web::run;
use serde_json::Value;
use tests::{Cluster, until_some};

fn items(cluster: &Cluster, words: &[&str]) -> Vec<Value> {
    run(cluster, &[words, &["-o", "json"]].concat()).json()["items"].as_array().unwrap().clone()
}

pub(super) fn read_the_past(cluster: &Cluster, commits: &Commits) {
    let events = items(cluster, &["get", "events", "--deployment", "shop"]);
    let crash = events.iter().find(|event| {
        event["resource"].as_str().unwrap().contains("/jobs/")
            && event["event"].as_str().unwrap().contains("CRASHED")
    });
    let time = crash.unwrap_or_else(|| panic!("{events:?}"))["time"].as_str().unwrap();
    let then = run(cluster, &["get", "jobs", "--at", time]).ok();
    let crashed: Vec<_> = then.lines().filter(|job| job.contains("CRASHED")).collect();
    assert!(crashed.len() == 1 && crashed[0].contains("2.0.0"), "{then}");
    assert_eq!(then.lines().filter(|job| job.contains("1.0.0")).count(), 2, "{then}");
    assert!(!run(cluster, &["get", "jobs", "-o", "wide"]).ok().contains("2.0.0"));
    let described = run(cluster, &["describe", "deployment", "shop", "--at", time]).ok();
    assert!(described.contains("CRASHED") && !described.contains("3.0.0"), "{described}");

    let changes = items(cluster, &["diff", "deployment", "shop", "--since", "1h"]);
    let authors = changes.iter().filter(|change| change["caller"] != "system").map(|change| {
        let commit = change["commit"].as_str().filter(|commit| !commit.is_empty());
        commit.unwrap_or(change["caller"].as_str().unwrap())
    });
    let expected = [&commits.first, &commits.broken, "operator:admin", &commits.repaired];
    assert_eq!(authors.collect::<Vec<_>>(), expected, "{changes:?}");
    for words in [&["diff", "--since", "1h"][..], &["rollout", "history", "shop"]] {
        let text = run(cluster, words).ok();
        assert!(text.contains(&commits.broken[..7]) && text.contains("the new database"), "{text}");
    }
}

pub(super) fn read_the_audit_log(cluster: &Cluster, commits: &Commits) {
    let records = until_some("the audit log has the denied call", 30, || {
        let records = items(cluster, &["audit", "-A", "--since", "1h"]);
        let is_denied = |one: &Value| one["outcome"] == "denied" && one["caller"] == "operator:ci";
        records.iter().any(is_denied).then_some(records)
    });
    let steps_of = |commit: &str| {
        let own = records.iter().filter(|record| record["details"]["commit"] == commit);
        let own = own.filter(|record| record["resource"] == "tenants/acme/gitsources/stores");
        let actions = own.map(|record| record["action"].as_str().unwrap());
        actions.filter_map(|action| action.strip_prefix("commit.")).collect::<Vec<_>>()
    };
    assert_eq!(steps_of(&commits.broken), ["apply"]);
    assert_eq!(steps_of(&commits.emptied), ["reject"]);
    assert_eq!(steps_of(&commits.mistyped), ["wait"]);
    assert_eq!(steps_of(&commits.repaired), ["apply"], "the leader died during its fetch");
    assert_eq!(steps_of(&commits.approved), ["wait", "approve", "apply"]);
    let by_hand = items(cluster, &["audit", "--by", "admin", "--resource", "deployment/shop"]);
    assert_eq!(by_hand.len(), 1, "{by_hand:?}");
    let text = Value::from(records).to_string();
    for action in ["token.create", "secret.apply", "gitsource.apply"] {
        assert!(text.contains(action), "{action}: {text}");
    }
    assert!(!text.contains(PASSWORD) && !text.contains(WEBHOOK_TOKEN), "{text}");
}
