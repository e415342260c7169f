//! `--wait` of the commands that may start rollouts: it must never report a success that has not happened.

use crate::acme;
use serde_json::json;
use std::fs;
use tests::{Cluster, CommandOutput};

/// The program fails unless all its variables are `good`.
const PROGRAM: &str =
    "#!/bin/sh\ntest \"$OWN$SECRET$LABEL\" = goodgoodgood || exit 3\nexec sleep 600\n";

fn muster(cluster: &Cluster, line: &str) -> CommandOutput {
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

fn running_till() -> Cluster {
    let cluster = acme(1, 1);
    let (program, image) = (cluster.root().join("till.sh"), cluster.root().join("till"));
    fs::write(&program, PROGRAM).unwrap();
    muster(
        &cluster,
        &format!("image init {} --name till --out {}", program.display(), image.display()),
    )
    .ok();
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
