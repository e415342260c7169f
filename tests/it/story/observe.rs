//! Operators see usage and are told when something breaks: a disk fills, an installation crashes on twenty sites, and a
//! host is cut off. The receivers are real programs, and all delays are short settings.

mod crash;
mod dashboard;
mod disk;
mod outage;
mod servers;

use super::{tasks::apply, web::run};
use std::fs;
use tests::{Cluster, ClusterSettings};

/// The flags of every agent. The machine's own memory is no part of the story.
const AGENT_FLAGS: [&str; 5] = [
    "--set=usage.sample_every_ms=500",
    "--set=usage.record_every_ms=500",
    "--set=usage.summary_every_ms=1000",
    "--set=usage.history_bytes=1048576",
    "--set=problems.memory_short_percent=0",
];

/// Control nodes that send alerts within seconds. `more` are variables of settings, without their prefix.
fn alerting(nodes: usize, more: &[(&str, &str)]) -> ClusterSettings {
    let quick = [
        ("ALERTS__EVALUATE_EVERY_MS", "500"),
        ("ALERTS__RESOLVE_AFTER_MS", "2000"),
        ("ALERTS__SEND_EVERY_MS", "500"),
        ("ALERTS__RETRY_MAX_MS", "1000"),
    ];
    let mut settings = ClusterSettings::steady(nodes);
    for (name, value) in quick.iter().chain(more) {
        settings.env.insert(format!("MUSTER_{name}"), (*value).to_owned());
    }
    settings
}

/// Applies a resource whose spec has these fields.
fn create(cluster: &Cluster, kind: &str, name: &str, fields: &str) {
    let head = format!("apiVersion: muster/v1\nkind: {kind}\nmetadata: {{name: {name}}}");
    apply(cluster, &format!("{head}\nspec: {{{fields}}}\n")).ok();
}

/// The API token of an operator who may only view the tenant.
fn viewer_token(cluster: &Cluster) -> String {
    cluster.cli(&["role", "bind", "ann", "viewer", "--tenant", "acme"]).ok();
    cluster.token(&["--kind", "api", "--name", "ann"])
}

/// Deploys a shell script to every cluster with the label `kind=shop`.
fn deploy(cluster: &Cluster, name: &str, version: &str, script: &str) {
    let image = crate::images::image(cluster.root(), name, version, script);
    let flags = ["--selector", "kind=shop", "--replicas", "1", "--on-disconnect", "keep_running"];
    let words = ["deploy", image.to_str().unwrap(), "--name", name, "--cpu", "250m"];
    run(cluster, &[&words[..], &flags[..]].concat()).ok();
}

/// The complete lines of a file that another process appends to.
fn lines_of(cluster: &Cluster, file: &str) -> Vec<String> {
    let text = fs::read_to_string(cluster.root().join(file)).unwrap_or_default();
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'))
        .map(str::to_owned)
        .collect()
}
