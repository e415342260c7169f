//! A job that exceeds its memory limit is killed, and its reason says so. An executable is not root unless both sides agree.

use crate::{BINARY, acme, images};
use tests::{Cluster, ClusterSettings, until};

#[test]
fn an_exec_job_over_its_memory_dies_with_reason_oom() {
    if !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root") {
        return;
    }
    let cluster = acme(1, 1);
    let image = images::hog(cluster.root());
    let words = ["-t", "acme", "deploy", image.to_str().unwrap(), "--name", "hog"];
    let flags = ["--cluster", "north", "--replicas", "1", "--memory", "32MiB"];
    cluster.cli(&[&words[..], &flags[..]].concat()).ok();
    until("the job is reported as out of memory", 60, || {
        let list = cluster.cli(&["-t", "acme", "get", "jobs", "-o", "json"]).json();
        list["items"][0]["placements"][0]["current"]["error"]["reason"] == "OOM"
    });
}

#[test]
fn executable_is_root_only_if_it_asks_and_its_host_allows_that() {
    if !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root") {
        return;
    }
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "strict", &["--set=executables.allow_root=false"]);
    cluster.add_agent("acme", "open", &["--set=executables.allow_root=true"]);
    let script = "#!/bin/sh\necho >>rows && echo \"$MUSTER_CLUSTER $(id -u)\"\nexec sleep 600\n";
    let image = images::image(cluster.root(), "who", "1.0.0", script).display().to_string();
    let run = |words: &str| cluster.cli(&Vec::from_iter(format!("-t acme {words}").split(' ')));
    let prints = |name: &str, line: &str| {
        until(line, 60, || run(&format!("logs {name}")).stdout.contains(line));
    };
    for host in ["strict", "open"] {
        run(&format!("cluster create {host} --members {host}")).ok();
    }
    let deploy = |flags: &str| run(&format!("deploy {image} --replicas 1 {flags}"));
    deploy("--name plain --cluster open").ok();
    deploy("--name asks --cluster open --user root").ok();
    let denied = deploy("--name denied --cluster strict --user root");
    assert!(format!("{denied:?}").contains("muster agent allow root"), "{denied:?}");
    prints("plain", "open 65534");
    prints("asks", "open 0");
    assert!(cluster.guard_pids(0).is_empty());
    let replaced = run("host replace open --with strict --yes");
    assert!(replaced.code != 0 && replaced.stderr.contains("asks runs as root"), "{replaced:?}");

    // It gets the file that it has written as root.
    deploy("--name asks --user nobody").ok();
    prints("asks", "open 65534");
}
