//! An operator's day in the web console. `tests/browser/story.py` drives Chromium; this test runs the cluster, and kills its
//! nodes when the script says so.

use super::{
    Steps, browser,
    developer::example,
    tenant,
    web::{add_host, run},
};
use crate::BINARY;
use std::{
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
};
use tests::{Cluster, CommandOutput};

#[test]
fn an_operator_works_in_the_browser() {
    if !browser::require(&[]) {
        return;
    }
    let mut steps = Steps::begin("console");
    let mut cluster = tenant(3);
    add_host(&mut cluster, "till-1");
    add_host(&mut cluster, "till-2");
    run(
        &cluster,
        &["cluster", "create", "north", "--members", "till-1,till-2", "--label", "region=north"],
    )
    .ok();
    let image = run(
        &cluster,
        &["image", "push", example("ticker-exec/image").to_str().unwrap(), "-o", "json"],
    )
    .json();
    let own = (cluster.leader() + 1) % 3;
    steps.done("three control nodes and two hosts run");

    let servers: Vec<_> = (0..3).map(|node| cluster.client_addr(node)).collect();
    let mut script = browser::script(&cluster, "story.py")
        .env("MUSTER_SERVER", servers.join(","))
        .env("PAGE_NODE", &servers[own])
        .env("IMAGE", image["digest"].as_str().unwrap())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut input, mut killed) = (script.stdin.take().unwrap(), own);
    for line in BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap) {
        match line.strip_prefix("! ") {
            None => {
                steps.done(&line);
                continue;
            }
            Some("restart") => cluster.restart_node(killed),
            Some("validate") => validate(&cluster),
            Some(order) => {
                // A busy machine may have elected the page's own node since.
                if order == "kill-leader" && cluster.leader() == own {
                    cluster.cli(&["control", "transfer-leader"]).ok();
                }
                killed = if order == "kill-own" { own } else { cluster.leader() };
                cluster.kill_node(killed);
            }
        }
        writeln!(input).unwrap();
    }
    assert!(script.wait().unwrap().success(), "the script has failed");
}

/// Runs the validator once, with a test that passes.
fn validate(cluster: &Cluster) {
    let token = run(cluster, &["validator", "token", "ci"]).ok();
    let info = cluster.cli(&["control", "info", "1", "-o", "json"]).json();
    let mut runner = Command::new(BINARY);
    runner.args([
        "validator",
        "run",
        "-t",
        "acme",
        "--product",
        "shop",
        "--once",
        "--url",
        &format!("https://{}", info["web"].as_str().unwrap()),
        "--ca-file",
    ]);
    runner
        .arg(cluster.nodes[0].folder.join("admin/ca.pem"))
        .args(["--", "echo", "passed"])
        .env("MUSTER_API_TOKEN", token.trim());
    CommandOutput::of(&runner.current_dir(cluster.root()).output().unwrap()).ok();
}
