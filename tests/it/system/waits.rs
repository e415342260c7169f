//! `--wait` of the commands that may start rollouts: it must never report a success that has not happened.

use crate::{BINARY, acme_of};
use serde_json::json;
use std::fs;
use tests::{Cluster, ClusterSettings, CommandOutput, until};

/// The program fails unless all its variables are `good`, or one is `slow`.
const PROGRAM: &str =
    "#!/bin/sh\ncase $OWN$SECRET$LABEL in goodgoodgood | *slow*) exec sleep 600; esac\nexit 3\n";

pub(super) fn muster(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.cli(&["-t", "acme"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

/// Applies the deployment `till` with a value of the variable `OWN`.
fn apply(cluster: &Cluster, own: &str, flags: &str) -> CommandOutput {
    let mut deployment = muster(cluster, "get deployment/till --export -o json").json();
    deployment["spec"]["overrides"]["till"]["env"]["OWN"] = own.into();
    let file = cluster.root().join("till.yaml");
    fs::write(&file, deployment.to_string()).unwrap();
    muster(cluster, &format!("apply -f {} {flags}", file.display()))
}

/// A wait ends at the first report of a failure. The rollout is held a moment later.
fn until_held(cluster: &Cluster) {
    until("the rollout is held", 30, || {
        let deployments = muster(cluster, "get deployments -o json").json();
        deployments["items"].as_array().unwrap().iter().any(|own| own["rollout"]["phase"] == "HELD")
    });
}

fn has_copies_on(cluster: &Cluster, name: &str) -> bool {
    let jobs = muster(cluster, "get jobs -o json").json();
    let has_copy =
        |job: &serde_json::Value| job["key"]["cluster"] == name && job["placements"][0].is_object();
    jobs["items"].as_array().unwrap().iter().any(has_copy)
}

fn running_till() -> Cluster {
    running_till_on(1)
}

fn running_till_on(hosts: usize) -> Cluster {
    let cluster = acme_of(BINARY, ClusterSettings::steady(1), hosts);
    let (program, image) = (cluster.root().join("till.sh"), cluster.root().join("till"));
    fs::write(&program, PROGRAM).unwrap();
    muster(
        &cluster,
        &format!("image init {} --name till --out {}", program.display(), image.display()),
    )
    .ok();
    let file = image.join("application.json");
    let mut description: serde_json::Value =
        serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    description["stateless"] = true.into();
    fs::write(file, description.to_string()).unwrap();
    muster(&cluster, "secret set key value=good").ok();
    muster(&cluster, "cluster label cluster/north mood=good").ok();
    let env = "--env OWN=good --env LABEL=${cluster.labels.mood} --env-secret SECRET=key/value";
    muster(
        &cluster,
        &format!("deploy {} --cluster north --replicas 1 {env} --wait 2m", image.display()),
    )
    .ok();
    cluster
}

#[test]
fn failed_apply_fails_again_when_repeated_and_a_rollback_ends_the_failure() {
    let cluster = running_till();
    let failed = apply(&cluster, "bad", "--wait 2m");
    assert!(
        failed.code == 4 && failed.stderr.contains("app till replica 0: CRASHED"),
        "{failed:?}"
    );
    until_held(&cluster);
    let failed = apply(&cluster, "bad", "--wait");
    let message =
        "error: the update of deployment till failed on cluster north: app till replica 0: CRASHED";
    assert!(failed.code == 4 && failed.stderr.contains(message), "{failed:?}");

    let again = apply(&cluster, "bad", "--wait -o json");
    let (answer, error): (serde_json::Value, serde_json::Value) = (
        serde_json::from_str(&again.stdout).unwrap(),
        serde_json::from_str(&again.stderr).unwrap(),
    );
    assert_eq!((again.code, &answer["outcomes"][0]["changed"]), (4, &json!(false)));
    let stored = error["error"]["message"].as_str().unwrap();
    assert!(stored.starts_with("deployment till failed: held: generation 1 runs"), "{stored}");

    let table = muster(&cluster, "rollback deployment/till --wait").ok();
    assert!(table.contains("1 of 1 replicas running"), "{table}");
}

#[test]
fn wait_fails_if_a_later_change_undoes_its_own() {
    let cluster = running_till();
    let generation =
        || muster(&cluster, "get deployment/till -o json").json()["meta"]["generation"].take();
    // An update counts as running only after ten seconds, so the later command comes first.
    let overtaken = |first: &str, later: &str| {
        let before = generation();
        std::thread::scope(|scope| {
            let pipeline = scope.spawn(|| muster(&cluster, &format!("{first} --wait 2m")));
            until("the change is stored", 30, || generation() != before);
            muster(&cluster, later).ok();
            pipeline.join().unwrap()
        })
    };
    for (first, later) in [
        ("deploy --name till --keep-version --env OTHER=1", "rollback till"),
        ("secret set key value=slow", "secret set key value=good"),
        ("cluster label north mood=slow", "cluster label north mood=good"),
    ] {
        let waited = overtaken(first, later);
        assert!(waited.code == 4 && waited.stderr.contains(" by operator:"), "{first}: {waited:?}");
    }
    assert_eq!(overtaken("secret set key value=slow", "stop till --wait 2m").code, 3);
    assert_eq!(muster(&cluster, "get jobs -o json").json()["items"][0]["phase"], "STOPPED");
}

#[test]
fn failed_rollout_of_a_secret_is_a_failure_of_its_command() {
    let failed = muster(&running_till(), "secret set key value=bad --wait 2m");
    assert_eq!(failed.code, 4, "{failed:?}");
}

#[test]
fn label_waits_only_for_the_deployments_that_it_affects() {
    let cluster = running_till();
    assert_eq!(
        muster(&cluster, "cluster label north other=1 --wait").ok(),
        "cluster/north applied\n"
    );
    for attempt in ["first", "repeated"] {
        let failed = muster(&cluster, "cluster label north mood=bad --wait 2m");
        assert_eq!(failed.code, 4, "{attempt}: {failed:?}");
    }
}

#[test]
fn manifest_of_a_cluster_waits_in_the_tenant_that_it_names() {
    let cluster = running_till();
    let mut north = muster(&cluster, "get cluster/north --export -o json").json();
    north["metadata"]["tenant"] = "acme".into();
    north["metadata"]["labels"]["mood"] = "bad".into();
    let file = cluster.root().join("north.yaml");
    fs::write(&file, north.to_string()).unwrap();
    let failed = cluster.cli(&["apply", "-f", file.to_str().unwrap(), "--wait", "2m"]);
    assert_eq!(failed.code, 4, "{failed:?}");
}

#[test]
fn deploy_without_a_source_changes_settings_only_if_it_says_so() {
    let cluster = running_till();
    let version =
        || muster(&cluster, "get deployment/till -o json").json()["spec"]["version"].take();
    let before = version();
    // As after `muster deploy $IMAGE` with an unset variable.
    let refused = muster(&cluster, "deploy --name till --env OWN=bad");
    assert!(refused.code == 2 && refused.stderr.contains("--keep-version"), "{refused:?}");
    assert_eq!(muster(&cluster, "deploy --name till --keep-version --version 2").code, 2);
    let failed = muster(&cluster, "deploy --name till --keep-version --env OWN=bad --wait 2m");
    assert_eq!((failed.code, version()), (4, before), "{failed:?}");
}

#[test]
fn change_of_members_waits_until_the_jobs_run_on_them() {
    let cluster = running_till_on(2);
    let host = || {
        let jobs = muster(&cluster, "get jobs -o json").json();
        let [copy] = &jobs["items"][0]["placements"].as_array().unwrap()[..] else {
            panic!("{jobs}")
        };
        assert_eq!(jobs["items"][0]["phase"], "RUNNING");
        copy["host"].as_str().unwrap().to_owned()
    };
    let first = host();
    muster(&cluster, &format!("cluster remove-host north {first} --wait 2m")).ok();
    let second = host();
    assert_ne!(first, second);
    for verb in ["cluster remove-host north", "delete host"] {
        let unasked = muster(&cluster, &format!("{verb} {second}"));
        let says = |words: &str| unasked.code == 1 && unasked.stderr.contains(words);
        assert!(says("stops 1 job of till") && says("--allow-removal cluster"), "{unasked:?}");
    }
    assert_eq!(host(), second);
    let nowhere = muster(&cluster, &format!("cluster remove-host north {second} --yes --wait 1s"));
    assert!(nowhere.code == 3 && nowhere.stderr.contains("deployment till is"), "{nowhere:?}");
    muster(&cluster, &format!("cluster add-host north {first} --wait 2m")).ok();
    assert_eq!(host(), first);

    let mut north = muster(&cluster, "get cluster/north --export -o json").json();
    north["spec"]["members"] = json!([second]);
    let file = cluster.root().join("north.yaml");
    fs::write(&file, north.to_string()).unwrap();
    muster(&cluster, &format!("apply -f {}", file.display())).ok();
    // A repeated command changes nothing, and still waits.
    muster(&cluster, &format!("apply -f {} --wait 2m", file.display())).ok();
    assert_eq!(host(), second);
}

#[test]
fn cluster_waits_for_the_deployments_that_begin_or_cease_to_select_it() {
    let cluster = running_till_on(2);
    muster(&cluster, "deploy --name till --keep-version --selector mood --wait 2m").ok();
    muster(&cluster, "cluster remove-host north h2 --wait 2m").ok();
    let failed = muster(&cluster, "cluster create south --members h2 --label mood=bad --wait 8s");
    assert!([3, 4].contains(&failed.code) && failed.stderr.contains("till"), "{failed:?}");
    muster(&cluster, "cluster label south mood- --wait 2m").ok();
    muster(&cluster, "cluster label north mood- --wait 2m").ok();
    assert!(!has_copies_on(&cluster, "north") && !has_copies_on(&cluster, "south"));
}

#[test]
fn deploy_waits_until_its_jobs_have_left_a_former_cluster() {
    let cluster = running_till_on(2);
    let removed = muster(&cluster, "cluster remove-host north h2 h22 --wait 2m");
    assert!(removed.stderr.contains("\"h22\" is not among the members"), "{removed:?}");
    muster(&cluster, "cluster create south --members h2 --label mood=good").ok();
    muster(&cluster, "deploy --name till --keep-version --selector mood --wait 2m").ok();
    assert!(has_copies_on(&cluster, "south"));
    let only_north = "deploy --name till --keep-version --cluster north --wait 2m";
    let unasked = muster(&cluster, only_north);
    assert!(unasked.code == 1 && unasked.stderr.contains("--allow-removal cluster"), "{unasked:?}");
    muster(&cluster, &format!("{only_north} --allow-removal cluster")).ok();
    assert!(!has_copies_on(&cluster, "south"));
    muster(&cluster, "delete deployment/till --wait 2m").ok();
    assert_eq!(muster(&cluster, "get deployments -o json").json()["items"], json!([]));
}

/// Adds version 2 of the package `till`, whose application has these fields too.
fn add_version(cluster: &Cluster, mut application: serde_json::Value) {
    let packages = muster(cluster, "get packages -o json").json();
    application["image"] = packages["items"][0]["applications"][0]["artifacts"]["main"].clone();
    for (field, value) in [("name", "till"), ("version", "1"), ("driver", "exec")] {
        application[field] = value.into();
    }
    application["numPartitions"] = 1.into();
    let package = json!({
        "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "till" },
        "spec": { "version": "2", "applications": [application] },
    });
    let file = cluster.root().join("package.yaml");
    fs::write(&file, package.to_string()).unwrap();
    muster(cluster, &format!("apply -f {}", file.display())).ok();
}

#[test]
fn removed_label_of_a_host_waits_until_its_job_has_stopped() {
    let mut cluster = running_till_on(2);
    add_version(&cluster, json!({ "everyHost": true, "hostSelector": { "scanner": "yes" } }));
    muster(&cluster, "host label h1 scanner=yes").ok();
    muster(&cluster, "host label h2 scanner=yes").ok();
    muster(&cluster, "deploy till@2 --name each --cluster north --env OWN=goodgoodgood --wait 2m")
        .ok();
    // The job runs on without its agent, and the host counts as in contact until its lease ends.
    cluster.kill_agent(1);
    let early = muster(&cluster, "host label h2 scanner- --wait 1s");
    assert!(early.code == 3 && early.stderr.contains("yet to stop on host h2"), "{early:?}");
    cluster.start_agent(1);
    muster(&cluster, "host label h2 scanner- --wait 2m").ok();
}

#[test]
fn stop_job_is_not_taken_for_running_after_a_restart_of_control() {
    let mut cluster = running_till();
    add_version(&cluster, json!({ "stateless": true, "onDisconnect": "stop" }));
    muster(&cluster, "deploy till@2 --wait 2m").ok();
    cluster.kill_node(0);
    cluster.kill_agent(0);
    cluster.restart_node(0);
    let early = muster(&cluster, "status till --wait 1s");
    assert!(early.code == 3 && early.stderr.contains("host h1 has not reported"), "{early:?}");
    cluster.start_agent(0);
    muster(&cluster, "status till --wait 2m").ok();
}

#[test]
fn label_of_a_host_waits_for_the_job_that_needs_it() {
    let cluster = running_till_on(2);
    add_version(&cluster, json!({ "stateless": true, "hostSelector": { "scanner": "yes" } }));
    muster(&cluster, "host register h1 --label scanner=yes").ok();
    muster(&cluster, "deploy till@2 --wait 2m").ok();
    let sheet = cluster.root().join("hosts.csv");
    fs::write(&sheet, "name,label.scanner\nh1,yes\n").unwrap();
    let state = || muster(&cluster, "get deployment/till -o json").json()["state"].take();
    let import = format!("import {}", sheet.display());
    for (from, to, line) in [("h1", "h2", "register h2 --label scanner=yes"), ("h2", "h1", &import)]
    {
        muster(&cluster, &format!("host register {to} --unset label.scanner")).ok();
        muster(&cluster, &format!("cluster create north --members {to}")).ok();
        until(&format!("the job has left {from}"), 60, || {
            state() == "DOWN" && !has_copies_on(&cluster, "north")
        });
        muster(&cluster, &format!("host {line} --wait 2m")).ok();
        assert_eq!(state(), "RUNNING", "{line}");
    }
}

#[test]
fn decision_about_a_release_waits_for_its_followers() {
    let cluster = running_till();
    let (good, broken) = (cluster.root().join("till"), cluster.root().join("broken"));
    let program = cluster.root().join("till.sh");
    fs::write(&program, "#!/bin/sh\nexit 3\n").unwrap();
    let init = format!("image init {} --name till --out {}", program.display(), broken.display());
    muster(&cluster, &init).ok();
    muster(&cluster, "product create shop").ok();
    for (version, image) in [(1, &good), (2, &good), (3, &broken)] {
        muster(&cluster, &format!("release submit shop@{version} --image {}", image.display()))
            .ok();
    }
    let decide =
        |decision: &str| muster(&cluster, &format!("release {decision} --reason x --wait 2m"));
    decide("certify shop@2 --override").ok();
    let env = "--env OWN=good --env SECRET=good --env LABEL=good";
    muster(
        &cluster,
        &format!("deploy shop@2 --cluster north --replicas 1 --follow certified {env} --wait"),
    )
    .ok();
    let older = decide("certify shop@1 --override");
    assert!(older.code == 3 && older.stderr.contains("shop keeps version 2"), "{older:?}");
    let failed = decide("certify shop@3 --override");
    assert_eq!(failed.code, 4, "{failed:?}");
    until_held(&cluster);
    assert!(decide("revoke shop@3").ok().contains("1 of 1 replicas running"));
}

#[test]
fn scale_resume_and_retry_wait_for_their_rollouts() {
    let cluster = running_till();
    let table = muster(&cluster, "scale till 2 --wait 2m").ok();
    assert!(table.contains("2 of 2 replicas running"), "{table}");
    assert_eq!(apply(&cluster, "bad", "--wait 2m").code, 4);
    for line in ["rollout resume till --wait 2m", "retry deployment till --wait 2m"] {
        until_held(&cluster);
        let failed = muster(&cluster, line);
        assert_eq!(failed.code, 4, "{line}: {failed:?}");
    }
}
