//! A host is lost: its `stop` partitions move and run once; its `keep_running` partitions stay.

use crate::{BINARY, acme, acme_of, images, system::what_if};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::{collections::BTreeMap, fs, path::PathBuf};
use tests::{Cluster, ClusterSettings, Ticks, until, until_some};
use tokio::time::Instant;

fn ticks(cluster: &Cluster) -> PathBuf {
    let folder = cluster.root().join("ticks");
    fs::create_dir_all(&folder).unwrap();
    // Agents with the default settings run the jobs as an unprivileged user.
    for (open, mode) in [(cluster.root(), 0o755), (folder.as_path(), 0o777)] {
        fs::set_permissions(open, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
    }
    folder
}

pub(crate) fn deploy(cluster: &Cluster, name: &str, policy: &str) -> PathBuf {
    deploy_with(cluster, name, &["--on-disconnect", policy, "--wait=5m"])
}

pub(crate) fn deploy_with(cluster: &Cluster, name: &str, flags: &[&str]) -> PathBuf {
    let image = images::ticker(cluster.root(), "1.0.0");
    let folder = ticks(cluster);
    let env = format!("TICKS={}", folder.display());
    let image = image.to_str().unwrap();
    let mut words = vec!["-t", "acme", "deploy", image, "--name", name];
    words.extend(["--cluster", "north", "--env", &env]);
    words.extend(flags);
    cluster.cli(&words).ok();
    folder
}

/// The host of each running partition of a deployment.
pub(crate) fn hosts(cluster: &Cluster, deployment: &str) -> BTreeMap<u64, String> {
    let list = cluster
        .cli(&["-t", "acme", "get", "jobs", "--deployment", deployment, "-o", "json"])
        .json();
    let jobs = list["items"].as_array().unwrap().clone();
    let running = |job: &Value| {
        let placement = job["placements"].as_array()?.last()?.clone();
        let phase = placement["current"]["phase"].as_str()?.to_owned();
        let host = placement["host"].as_str()?.to_owned();
        (phase == "RUNNING").then_some((job["key"]["partition"].as_u64().unwrap_or(0), host))
    };
    jobs.iter().filter_map(running).collect()
}

#[test]
fn stop_partitions_of_a_lost_host_move_as_predicted_and_never_run_twice() {
    let cluster = acme_of(BINARY, ClusterSettings::new(3).patient(), 3);
    let folder = deploy(&cluster, "once", "stop");
    let before = hosts(&cluster, "once");
    assert_eq!(before.len(), 4);
    let lost =
        cluster.agents.iter().position(|agent| before.values().any(|host| *host == agent.host));
    let lost = lost.expect("some host has a partition");
    let host = cluster.agents[lost].host.clone();
    let there = before.values().filter(|placed| **placed == host).count();
    what_if::predicts_moves(&cluster, &host, there as u64);
    // A stopped agent can neither renew its lease nor stop its jobs. Its guards stop them.
    cluster.agents[lost].process.as_ref().unwrap().signal(Signal::SIGSTOP);
    let began = Instant::now();
    let moved = until_some("its partitions run elsewhere", 15, || {
        Some(hosts(&cluster, "once"))
            .filter(|now| now.len() == 4 && now.values().all(|placed| *placed != host))
    });
    let took = began.elapsed();
    println!("partitions of a lost host ran elsewhere after {took:?}");
    assert!(took.as_secs() < 20, "the lease of 6 s counts, not the default one");
    let moves = moved.iter().filter(|(slot, host)| before.get(*slot) != Some(*host)).count();
    assert_eq!(moves, there, "as predicted: {before:?} became {moved:?}");
    cluster.agents[lost].process.as_ref().unwrap().signal(Signal::SIGCONT);
    until("the host is back", 30, || {
        let text = cluster.cli(&["-t", "acme", "get", "host", &host, "-o", "json"]).ok();
        text.contains("\"CONNECTED\"")
    });
    // When no guard runs there any more, the agent has its new orders. Another copy would have shown by then.
    until("its jobs are gone there", 30, || cluster.guard_pids(lost).is_empty());
    // On a busy machine another host may miss a lease meanwhile, and its partitions restart.
    let now = hosts(&cluster, "once");
    let has_moved = |(partition, host)| moved.get(partition) != Some(host);
    assert!(!now.iter().any(has_moved), "nothing moves back: {now:?}, before {moved:?}");
    let ticks = Ticks::read(&folder);
    assert_eq!(ticks.jobs(), 4);
    assert_eq!(ticks.overlaps(), [], "no partition ran twice at once");
}

#[test]
fn keep_running_partitions_stay_where_they_are() {
    let mut cluster = acme(1, 2);
    deploy(&cluster, "keep", "keep_running");
    let before = hosts(&cluster, "keep");
    assert_eq!(before.len(), 4);
    let host = cluster.agents[0].host.clone();
    let guards = cluster.guard_pids(0);
    assert!(!guards.is_empty());
    cluster.kill_agent(0);
    until("control holds the host for lost", 30, || {
        cluster.cli(&["-t", "acme", "get", "host", &host, "-o", "json"]).ok().contains("\"LOST\"")
    });
    let state = cluster.cli(&["-t", "acme", "get", "deployment", "keep", "-o", "json"]).json();
    assert_eq!(state["state"], "UNKNOWN");
    assert_eq!(hosts(&cluster, "keep"), before, "no partition moved");
    cluster.start_agent(0);
    until("the deployment runs again", 60, || {
        let found = cluster.cli(&["-t", "acme", "get", "deployment", "keep", "-o", "json"]).json();
        found["state"] == "RUNNING"
    });
    assert_eq!(cluster.guard_pids(0), guards, "the same guards, never restarted");
}
