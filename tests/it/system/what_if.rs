//! Compares `what-if` runs on a backup of a real cluster with the behaviour of that cluster.

use crate::acme;
use serde_json::Value;
use std::{fs, os::unix::fs::PermissionsExt};
use tests::{Cluster, CommandOutput};

/// The lease of test clusters.
const LEASE: &str = "6s";

fn backup(cluster: &Cluster) -> String {
    let file = cluster.root().join("state.backup").display().to_string();
    cluster.cli(&["control", "backup", &file]).ok();
    file
}

fn what_if(cluster: &Cluster, words: &[&str]) -> CommandOutput {
    let mut all = vec!["what-if", "--lease", LEASE, "-o", "json"];
    all.extend(words);
    cluster.cli(&all)
}

fn count(report: &Value, name: &str) -> u64 {
    report["applications"][0][name].as_u64().unwrap()
}

/// Checks the prediction for the loss of a host, with `there` of the four partitions of a `stop` deployment.
pub(super) fn predicts_moves(cluster: &Cluster, host: &str, there: u64) {
    let file = backup(cluster);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let script = format!("host={host} cut");
    let words = ["--from", &file, "--script", &script, "--until", "2m"];
    let report = what_if(cluster, &words).json();
    assert_eq!(count(&report, "moves"), there, "all partitions of the host move: {report}");
    assert_eq!(count(&report, "duplicate_ms"), 0);
    assert_eq!(count(&report, "running"), 4);
    assert_eq!(report["totals"]["hosts_lost"], 1);
    let outage = count(&report, "longest_below_ms");
    assert!((2_000..10_000).contains(&outage), "the grace of a lease and a start: {outage} ms");
    let again = what_if(cluster, &["--from", &file, "--script", &script, "--until", "2m"]).json();
    assert_eq!(report, again, "the same seed, the same report");

    // Of the cluster itself, without a file.
    let live = what_if(cluster, &["--from", "live", "--script", &script, "--until", "2m"]);
    assert_eq!(count(&live.json(), "moves"), there);
}

#[test]
fn bad_changes_scripts_and_backups_are_rejected() {
    let cluster = acme(1, 1);
    let file = backup(&cluster);
    change_is_rejected_as_by_the_cluster(&cluster, &file);
    script_and_backup_errors_have_a_remedy(&cluster, &file);
}

fn change_is_rejected_as_by_the_cluster(cluster: &Cluster, file: &str) {
    let documents = cluster.root().join("shop.yaml");
    fs::write(
        &documents,
        "apiVersion: muster/v1\nkind: Deployment\nmetadata: {name: shop}\n\
         spec: {package: shop, version: \"9.9\", targets: {clusters: [north]}}\n",
    )
    .unwrap();
    let documents = documents.to_str().unwrap();
    let real = cluster.cli(&["-t", "acme", "-o", "json", "apply", "-f", documents]);
    let real: Value = serde_json::from_str(&real.stderr).unwrap();
    let simulated = what_if(cluster, &["--from", file, "--apply", documents, "--until", "1m"]);
    assert_eq!(simulated.code, 4, "{simulated:?}");
    let report: Value = serde_json::from_str(&simulated.stdout).unwrap();
    let change = &report["changes"][0];
    assert_eq!(change["taken"], false);
    assert_eq!(
        (&change["code"], &change["message"]),
        (&real["error"]["reason"], &real["error"]["message"])
    );
}

fn script_and_backup_errors_have_a_remedy(cluster: &Cluster, file: &str) {
    let host = cluster.agents[0].host.clone();
    let slip = format!("host={host}x down 1h");
    let refused = cluster.cli(&["what-if", "--from", file, "--script", &slip]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains(&format!("did you mean host={host}?")), "{refused:?}");
    let refused = cluster.cli(&["what-if", "--from", file, "--script", "8% hosts clock off 1m"]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("clock of a control node"), "{refused:?}");

    let bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() - 5]).unwrap();
    let refused = cluster.cli(&["what-if", "--from", file]);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("BACKUP"), "{refused:?}");
}
