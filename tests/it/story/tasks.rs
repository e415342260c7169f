//! One-time tasks on a small fleet: output and exit codes, limits, a site that is away, and a power cut.

use super::{
    Steps,
    containers::{Registry, oci_layout, output},
    require_containers, tenant,
    web::run,
};
use serde_json::{Value, json};
use std::{fs, path::Path};
use tests::{Cluster, CommandOutput, job_port_flags, until, until_some};

/// Three control nodes, and the shops `s1`, `s2`, .. with one host each. `None` if the hosts cannot run containers.
pub(super) fn shops(count: u16) -> Option<Cluster> {
    let mut cluster = tenant(3);
    for site in 1..=count {
        let (host, [from, to]) = (format!("h{site}"), job_port_flags());
        cluster.add_agent("acme", &host, &[&from, &to]);
        run(
            &cluster,
            &["cluster", "create", &format!("s{site}"), "--label", "kind=shop", "--members", &host],
        )
        .ok();
    }
    require_containers(&cluster, "h1").then_some(cluster)
}

pub(super) fn apply(cluster: &Cluster, manifests: &str) -> CommandOutput {
    let file = cluster.root().join("manifests.yaml");
    fs::write(&file, manifests).unwrap();
    run(cluster, &["apply", "-f", file.to_str().unwrap()])
}

/// The targets of a task, with their runs.
pub(super) fn targets(cluster: &Cluster, task: &str) -> Vec<Value> {
    run(cluster, &["describe", "task", task, "-o", "json"]).json()["targets"]
        .as_array()
        .unwrap()
        .clone()
}

fn wait_for(cluster: &Cluster, task: &str, states: &[&str]) {
    until(&format!("{task} is {states:?}"), 60, || {
        targets(cluster, task).iter().map(|target| &target["state"]).eq(states)
    });
}

fn push_busybox(cluster: &Cluster) {
    let (tar, busybox) =
        (cluster.root().join("busybox.tar"), output("sh", &["-c", "command -v busybox"]));
    let folder = Path::new(busybox.trim()).parent().unwrap().to_str().unwrap();
    output("tar", &["-C", folder, "-chf", tar.to_str().unwrap(), "busybox"]);
    let config = json!({ "Entrypoint": ["/busybox", "sh", "-c"], "Volumes": { "/scratch": {} } });
    Registry::of(cluster).push(
        cluster,
        &oci_layout(&cluster.root().join("busybox"), &[tar], &config),
        "acme/sh:1",
    );
}

fn sh(cluster: &Cluster, flags: &str, script: &str) -> CommandOutput {
    let flags: Vec<&str> = flags.split(' ').collect();
    run(cluster, &[&["run", "sh:1"], &flags[..], &["--", script]].concat())
}

fn on_one_target(cluster: &Cluster, steps: &mut Steps) {
    let said = sh(cluster, "--cluster s1", "echo out; echo err >&2; printf end; exit 3");
    assert_eq!((said.code, said.stdout.as_str()), (3, "out\nend"), "{said:?}");
    assert!(said.stderr.ends_with("err\n"), "{said:?}");
    let said = sh(cluster, "--host h2 --name long", "echo x >/scratch/x; /busybox seq 100000").ok();
    assert!(said.lines().map(|line| line.parse::<u32>().unwrap()).eq(1..=100_000));
    let kept = run(cluster, &["logs", "task/long"]).ok();
    assert!(kept.len() == 64 << 10 && said.ends_with(&kept), "{} bytes", kept.len());
    steps.done(
        "on one target it prints both streams and exits with the task's code; 64 KiB are kept",
    );

    let said = sh(cluster, "--cluster s1 --task-timeout 1s", "/busybox sleep 60");
    assert!(said.code == 125 && said.stderr.contains("after its timeout of 1s"), "{said:?}");
    let flags = "--cluster s1 --name count -v own:/own --retries 2";
    assert_eq!(
        sh(
            cluster,
            flags,
            "echo . >>/own/n; /busybox wc -l </own/n; [ $(/busybox wc -l </own/n) = 2 ]"
        )
        .ok(),
        "1\n2\n"
    );
    assert_eq!(
        run(cluster, &["get", "volumes", "-o", "name"]).ok(),
        "tenants/acme/volumes/count/s1/own\n"
    );
    steps.done("a timeout stops it, a retry finds its named volume, and no other volume is left");

    run(cluster, &["secret", "set", "api", "token=t0ps3cret"]).ok();
    sh(
        cluster,
        "--cluster s1 --name secret --env-secret T=api/token",
        "echo is $T; [ $T = t0ps3cret ]",
    )
    .ok();
    assert_eq!(run(cluster, &["logs", "task/secret"]).ok(), "is ***\n");
    for (name, role) in [("ann", "viewer"), ("bob", "exec")] {
        cluster.cli(&["role", "bind", name, role, "--tenant", "acme"]).ok();
        let (token, identity) =
            (cluster.token(&["--kind", "operator", "--name", name]), cluster.root().join(name));
        cluster.run(&identity, &cluster.client_addr(0), &["login", "--token", &token]).ok();
        let said = cluster.run(
            &identity,
            &cluster.client_addr(0),
            &["run", "sh:1", "--cluster", "s1", "--", "echo hi"],
        );
        assert_eq!(
            (said.stdout == "hi\n", said.stderr.contains("exec")),
            (role == "exec", role != "exec"),
            "{said:?}"
        );
    }
    assert!(run(cluster, &["get", "tasks"]).ok().contains("operator:bob"));
    steps.done("it gets secrets, which its stored output hides; it needs the role exec, and its caller is kept");
}

#[test]
fn tasks_run_once_on_a_fleet() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar"]) {
        return;
    }
    let mut steps = Steps::begin("tasks");
    let Some(mut cluster) = shops(3) else { return };
    push_busybox(&cluster);
    steps.done("three control nodes, three shops");
    on_one_target(&cluster, &mut steps);

    let said = sh(
        &cluster,
        "--selector kind=shop",
        "[ $MUSTER_CLUSTER != s2 ] && echo fine || { echo full; exit 9; }",
    );
    assert!(
        said.code == 4
            && said.stdout.starts_with("== s1, s3: SUCCEEDED\nfine\n\n== s2: FAILED\nfull\n"),
        "{said:?}"
    );
    assert_eq!(
        sh(&cluster, "--selector kind=shop --name bad --parallel 1 --max-failures 0", "exit 1")
            .code,
        4
    );
    wait_for(&cluster, "bad", &["FAILED", "SKIPPED", "SKIPPED"]);
    steps
        .done("on many it groups equal outputs, and a failure keeps the other sites from starting");

    cluster.kill_agent(2);
    let count = "echo . >>/own/n; echo started; /busybox sleep 12; /busybox wc -l </own/n";
    sh(&cluster, "--selector kind=shop --name once -v own:/own -d", count).ok();
    sh(&cluster, "--cluster s3 --name late --deadline 1s -d", "true").ok();
    for site in ["s1", "s2"] {
        until("it has started", 30, || {
            run(&cluster, &["logs", "task/once", "--target", site]).stdout == "started\n"
        });
    }
    let leader = cluster.leader();
    cluster.kill_agent(0);
    cluster.lose_host(1);
    cluster.kill_node(leader);
    cluster.restart_node(leader);
    wait_for(&cluster, "late", &["EXPIRED"]);
    (0..3).for_each(|agent| cluster.start_agent(agent));
    wait_for(&cluster, "once", &["SUCCEEDED", "UNKNOWN", "SUCCEEDED"]);
    assert!(
        run(&cluster, &["logs", "task/once"])
            .ok()
            .starts_with("== s1, s3: SUCCEEDED\nstarted\n1\n")
    );
    steps.done("it outlives its agent and the leader, is UNKNOWN after a power cut, and runs when a site returns");

    run(&cluster, &["retry", "task", "once"]).ok();
    until_some("it runs again", 30, || {
        targets(&cluster, "once")[1]["runs"][1].as_object().cloned()
    });
    run(&cluster, &["cancel", "once"]).ok();
    wait_for(&cluster, "once", &["SUCCEEDED", "CANCELLED", "SUCCEEDED"]);
    let exported = run(&cluster, &["get", "task", "once", "-o", "yaml"]).ok();
    assert!(apply(&cluster, &exported).ok().contains("unchanged"));
    steps.done("an operator retries and cancels it; applying its manifest again runs nothing");
}
