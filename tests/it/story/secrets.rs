//! A secret on its way to a job: missing at first, then set, changed, kept through a reboot without a link, and
//! encrypted anew. Nothing but the job ever has its value in plain text.

use super::{
    Steps, tenant,
    web::{add_host, answers, endpoints, fetch, image, pids, run},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::{fs, path::Path, process::Command};
use tests::{Cluster, CommandOutput, until, until_some};

/// Part of all values. Nobody else writes it.
const MARKER: &str = "q7XvMarker";

fn marked(folder: &Path) -> Vec<String> {
    files_with(folder, MARKER)
}

/// Files below a folder that contain a text as it is, in hexadecimal, or as JSON has bytes.
pub(super) fn files_with(folder: &Path, text: &str) -> Vec<String> {
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    let numbers: Vec<_> = text.bytes().map(|byte| byte.to_string()).collect();
    let forms = ["-e", text, "-e", &digits, "-e", &numbers.join(",")];
    let found = Command::new("grep").arg("-rlaF").args(forms).arg(folder).output().unwrap();
    String::from_utf8(found.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// Sets a value from a file outside the cluster's folder.
fn set(cluster: &Cluster, value: &str) -> CommandOutput {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("greeting");
    fs::write(&file, format!("{MARKER}-{value}")).unwrap();
    run(cluster, &["secret", "set", "shop", "--from-file", file.to_str().unwrap()])
}

/// Package and deployment of the web server, which gets its greeting from a secret.
fn manifests(digest: &Value) -> String {
    let secret = json!({ "name": "shop", "key": "greeting" });
    let in_file = json!({ "name": "shop", "key": "greeting", "file": true });
    let joined = json!({ "parts": [{ "secret": secret }, { "text": " at ${cluster.name}" }] });
    let application = |name: &str, env: Value| {
        json!({
            "name": name, "version": "1.0.0", "driver": "exec", "numPartitions": 1, "stateless": true,
            "image": digest, "ports": { "http": "auto" }, "env": env,
            "readinessProbe": { "httpGet": { "path": "/health", "port": "http" }, "periodSeconds": 1 },
        })
    };
    let package = json!({
        "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "shop" },
        "spec": { "version": "1", "applications": [
            application("web", json!({ "ADDRESS": "127.0.0.1", "GREETING": { "join": joined } })),
            application("file", json!({ "ADDRESS": "127.0.0.1", "GREETING_FILE": { "secret": in_file } })),
        ] },
    });
    let deployment = json!({
        "apiVersion": "muster/v1", "kind": "Deployment", "metadata": { "name": "shop" },
        "spec": { "package": "shop", "version": "1", "targets": { "selector": { "sells": "food" } } },
    });
    format!("{package}\n---\n{deployment}\n")
}

fn all_answer(cluster: &Cluster, value: &str) -> bool {
    let answers = answers(cluster);
    answers.len() == 4
        && answers.iter().filter(|answer| answer.contains(" at store-")).count() == 2
        && answers.iter().all(|answer| answer.starts_with(&format!("{MARKER}-{value} ")))
}

#[test]
#[expect(clippy::too_many_lines, reason = "one story, step by step")]
fn secrets_reach_their_jobs_only() {
    let mut steps = Steps::begin("secrets");
    let mut cluster = tenant(3);
    for site in 1..=3 {
        let (host, name) = (format!("h{site}"), format!("store-{site}"));
        add_host(&mut cluster, &host);
        let sells = if site == 3 { "sells=tools" } else { "sells=food" };
        run(&cluster, &["cluster", "create", &name, "--label", sells, "--members", &host]).ok();
    }
    let web = image(&cluster, "1.0.0", json!({}));
    run(&cluster, &["image", "push", web.to_str().unwrap()]).ok();
    steps.done("three control nodes, three sites");

    let digest =
        run(&cluster, &["get", "images", "-o", "json"]).json()["items"][0]["digest"].clone();
    let file = cluster.root().join("shop.yaml");
    fs::write(&file, manifests(&digest)).unwrap();
    run(&cluster, &["apply", "-f", file.to_str().unwrap()]).ok();
    let status = until_some("the jobs say that the secret is missing", 30, || {
        let status = run(&cluster, &["describe", "deployment", "shop"]).stdout;
        status.contains("secret shop with key greeting not found").then_some(status)
    });
    assert!(status.contains("NO_SECRET"), "{status}");
    steps.done("a deployment is applied, and its jobs name the secret that is missing");

    set(&cluster, "one").ok();
    until("all jobs have the value", 30, || all_answer(&cluster, "one"));
    steps.done(
        "the secret is set, and the jobs start by themselves with it, as a variable and as a file",
    );

    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    let before = pids(&cluster);
    let again = set(&cluster, "one").ok();
    assert!(again.contains("unchanged"), "{again}");
    let rotated = run(&cluster, &["secret", "rotate-keys"]).ok();
    assert!(rotated.contains("a new key encrypts 1 secret"), "{rotated}");
    assert_eq!(pids(&cluster), before);
    steps.done("the same value again, and a new key for the tenant, restart no job");

    set(&cluster, "two").ok();
    let updated_sites = || {
        let is_new =
            |address: &str| fetch(address, "/").is_some_and(|(_, text)| text.contains("-two "));
        let updated = endpoints(&cluster).into_iter().filter(|(_, address)| is_new(address));
        updated.map(|(job, _)| job.contains("store-1")).collect::<BTreeSet<_>>().len()
    };
    let first = until_some("a site has the new value", 30, || {
        Some(updated_sites()).filter(|sites| *sites > 0)
    });
    assert_eq!(first, 1, "the other site waits until the first one is stable");
    run(&cluster, &["rollout", "status", "shop", "--wait=5m"]).ok();
    assert!(all_answer(&cluster, "two"), "{:?}", answers(&cluster));
    steps.done("a changed value restarts its jobs, one site first");

    let deleted = run(&cluster, &["secret", "delete", "shop"]);
    assert!(deleted.stderr.contains("deployments/shop"), "{deleted:?}");
    let mut said = String::new();
    for words in [
        &["secret", "list"][..],
        &["secret", "describe", "shop"],
        &["get", "secrets", "-o", "json"],
        &["get", "secrets", "-o", "yaml"],
        &["get", "jobs", "-o", "json"],
        &["get", "events"],
        &["describe", "deployment", "shop"],
    ] {
        said += &run(&cluster, words).ok();
    }
    assert!(said.contains("greeting") && said.contains("deployments/shop"), "{said}");
    assert!(!said.contains(MARKER), "{said}");
    let backup = cluster.root().join("state.backup");
    run(&cluster, &["control", "backup", backup.to_str().unwrap()]).ok();
    assert_eq!(marked(cluster.root()), Vec::<String>::new(), "all data folders, logs and a backup");
    let processes = Command::new("ps").args(["-eo", "args"]).output().unwrap().stdout;
    assert!(!String::from_utf8_lossy(&processes).contains(MARKER));
    let sealed = |host: &str| cluster.root().join(format!("agent-{host}/secrets.sealed")).exists();
    assert_eq!(["h1", "h2", "h3"].map(sealed), [true, true, false], "only hosts that need it");
    steps.done("no list, watch, log, disk, backup or process list has the value");

    let addresses: Vec<_> = endpoints(&cluster).into_iter().map(|(_, address)| address).collect();
    (0..3).for_each(|node| cluster.kill_node(node));
    cluster.lose_host(0);
    cluster.start_agent(0);
    until("the jobs of the site run again", 30, || {
        let texts = addresses.iter().filter_map(|address| fetch(address, "/"));
        texts.filter(|(_, body)| body.starts_with(&format!("{MARKER}-two "))).count() == 4
    });
    assert_eq!(marked(cluster.root()), Vec::<String>::new());
    steps.done("a site reboots without a link, and its jobs start with the secret");
}
