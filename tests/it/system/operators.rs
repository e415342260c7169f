//! Errors and outputs for operators, of the CLI and of `serve`: each is correct, has the documented
//! shape, and names a remedy.

mod pipeline;

use crate::BINARY;
use serde_json::Value;
use std::{fs, path::Path, process::Command};
use tests::{Cluster, ClusterSettings, CommandOutput, until};

fn muster(words: &[&str], env: &[(&str, &str)]) -> CommandOutput {
    let mut command = Command::new(BINARY);
    command.args(words).env_remove("MUSTER_SERVER").env_remove("MUSTER_TOKEN");
    command.envs(env.iter().copied());
    CommandOutput::of(&command.output().unwrap())
}

/// The error object of a command with `-o json`.
fn error(answer: &CommandOutput) -> Value {
    let said = answer.stderr.lines().find(|line| line.starts_with('{'));
    let said = said.unwrap_or_else(|| panic!("it is no JSON: {answer:?}"));
    let said: Value = serde_json::from_str(said).unwrap();
    assert_ne!(said["error"]["remedy"], "", "{said}");
    said["error"].clone()
}

#[test]
fn control_nodes_are_accepted_by_every_name_that_is_shown() {
    let cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    for (words, name) in [
        (vec!["get", "node", "node-1", "-o", "name"], "nodes/1\n"),
        (vec!["get", "node", "1", "-o", "name"], "nodes/1\n"),
        (vec!["get", "nodes", "-o", "name"], "nodes/1\n"),
        (vec!["describe", "node", "node-1", "-o", "name"], "nodes/1\n"),
        (vec!["control", "status", "-o", "name"], "nodes/1\n"),
        (vec!["control", "members", "-o", "name"], "nodes/1\n"),
    ] {
        assert_eq!(cluster.cli(&words).ok(), name, "{words:?}");
    }
    assert!(cluster.cli(&["describe", "node", "node-1"]).ok().contains("client_addr"));
    let missing = cluster.cli(&["get", "node", "node-11", "-o", "json"]);
    let missing = error(&missing);
    assert_eq!(missing["reason"], "NOT_FOUND");
    assert_eq!(missing["remedy"], "did you mean node node-1?");
    let far = error(&cluster.cli(&["get", "node", "4711", "-o", "json"]));
    assert_eq!(far["remedy"], "see `muster get nodes`, or `muster get hosts` for edge machines");
    let deleted = cluster.cli(&["delete", "node", "node-1", "-o", "json"]);
    assert_eq!(deleted.code, 2, "{deleted:?}");
    let deleted = error(&deleted);
    assert!(deleted["remedy"].as_str().unwrap().contains("muster control remove 1"), "{deleted}");
    // An empty variable counts as unset.
    let operator = cluster.nodes[0].folder.join("admin").display().to_string();
    let empty =
        [("MUSTER_SERVER", ""), ("MUSTER_TENANT", ""), ("MUSTER_IDENTITY", operator.as_str())];
    assert_eq!(muster(&["get", "nodes", "-o", "name"], &empty).ok(), "nodes/1\n");
}

#[test]
fn serve_rejects_the_folder_of_another_cluster_and_a_wildcard_address() {
    let one = Cluster::start(BINARY, ClusterSettings::new(1));
    let mut other = Cluster::start(BINARY, ClusterSettings::new(1));
    let (foreign, own) = (one.token(&["--kind", "node"]), other.token(&["--kind", "node"]));
    let id = other.status()["cluster_id"].as_str().unwrap().to_owned();
    other.stop_node(0);
    let data = other.nodes[0].folder.display().to_string();
    let server = one.client_addr(0);
    let join = ["serve", "--data", &data, "-o", "json", "--server", &server, "--join"];
    let refused = muster(&[&join[..], &[&foreign]].concat(), &[]);
    assert_eq!(refused.code, 2, "{refused:?}");
    let refused = error(&refused);
    assert_eq!((&refused["reason"], &refused["field"]), (&"OTHER_CLUSTER".into(), &"join".into()));
    let message = refused["message"].as_str().unwrap();
    assert!(
        message.contains(&data) && message.contains(&format!("node 1 of control plane {id}")),
        "{message}"
    );
    // The node's own join flags may stay in a unit file.
    let again = muster(&[&join[..], &[&own, "--set", "nonsense=1"]].concat(), &[]);
    assert_eq!(error(&again)["reason"], "SETTING");
    // A token of the wrong kind is named as such.
    let agent = one.token(&["--kind", "operator", "--name", "ann"]);
    let fresh = one.root().join("fresh").display().to_string();
    let ports = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    let join = ["serve", "--data", &fresh, "-o", "json", "--server", &server, "--join", &agent];
    let refused = error(&muster(&[&join[..], &ports].concat(), &[]));
    assert_eq!(refused["reason"], "TOKEN_KIND", "{refused}");

    let nowhere = one.root().join("nowhere");
    let serve = ["serve", "--bootstrap", "-o", "json", "--data", nowhere.to_str().unwrap()];
    for (flags, field) in [
        (["--client-addr", "0.0.0.0:0", "--peer-addr", "127.0.0.1:0"], "client_addr"),
        (["--client-addr", "127.0.0.1:0", "--peer-addr", "[::]:0"], "peer_addr"),
        (["--advertise-peer", "0.0.0.0:7401", "--client-addr", "127.0.0.1:0"], "advertise_peer"),
    ] {
        let refused = muster(&[&serve[..], &flags].concat(), &[]);
        assert_eq!(refused.code, 2, "{refused:?}");
        let refused = error(&refused);
        assert_eq!(
            (&refused["reason"], &refused["field"]),
            (&"ADVERTISE".into(), &field.into()),
            "{refused}"
        );
        assert!(refused["remedy"].as_str().unwrap().contains("--advertise-"), "{refused}");
    }
    assert!(!nowhere.exists(), "a rejected command leaves no files");
}

#[test]
fn advertised_addresses_are_kept_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let serve = ["serve", "--data", data.to_str().unwrap()];
    let addr = || -> Option<Value> {
        serde_json::from_str(&fs::read_to_string(data.join("addr.json")).ok()?).ok()
    };
    let run = |flags: &[&str]| {
        let _ = fs::remove_file(folder.path().join("log"));
        let mut command = Command::new(BINARY);
        command.args(serve).args(flags).env_remove("MUSTER_SERVER");
        tests::Process::start("node", &mut command, &folder.path().join("log"))
    };
    let first = [
        "--bootstrap",
        "--client-addr",
        "0.0.0.0:0",
        "--peer-addr",
        "0.0.0.0:0",
        "--advertise-client",
        "localhost:7",
        "--advertise-peer",
        "localhost:8",
    ];
    let mut node = run(&first);
    until("it serves", 60, || addr().is_some());
    node.kill();
    let before = addr().unwrap();
    assert_eq!(before["advertise_peer"], "localhost:8");
    fs::rename(data.join("addr.json"), folder.path().join("before")).unwrap();
    fs::copy(folder.path().join("before"), data.join("addr.json")).unwrap();
    let mut node = run(&[]);
    until("it serves again", 60, || addr().is_some_and(|now| now["pid"] != before["pid"]));
    node.kill();
    let now = addr().unwrap();
    for key in ["client", "peer", "advertise_client", "advertise_peer"] {
        assert_eq!(now[key], before[key], "{key}");
    }
}

#[test]
fn damaged_log_names_one_remedy_and_exit_codes_match_the_docs() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.stop_node(0);
    let folder = cluster.nodes[0].folder.clone();
    for entry in fs::read_dir(folder.join("log")).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    let data = folder.display().to_string();
    let damaged = muster(&["serve", "--data", &data, "-o", "json"], &[]);
    let said = error(&damaged);
    assert_eq!(said["reason"], "LOG_LOST", "{said}");
    assert!(!said["remedy"].as_str().unwrap().contains("goes on from its folder"), "{said}");
    let verified = muster(&["storage", "verify", &data], &[]);

    let missing = ["get", "hosts", "--server", "127.0.0.1:1", "--timeout", "1", "-o", "json"];
    let operator = folder.join("admin").display().to_string();
    let nobody = muster(&missing, &[("MUSTER_IDENTITY", &operator)]);
    assert_ne!(error(&nobody)["reason"], "");
    // clap's errors have the same shape.
    let wrong = muster(&["get", "hosts", "--nope", "-o", "json"], &[]);
    let said = error(&wrong);
    assert_eq!((&said["reason"], &said["field"]), (&"USAGE".into(), &"arguments".into()));
    assert!(said["message"].as_str().unwrap().contains("--nope"), "{said}");
    let people = muster(&["get", "hosts", "--nope"], &[]);
    assert!(people.stderr.contains("Usage: "), "{people:?}");
    let help = muster(&["get", "--help", "-o", "json"], &[]);
    let codes = [help.code, nobody.code, wrong.code, verified.code];
    assert_eq!((codes, damaged.code, people.code), ([0, 1, 2, 4], 1, 2));
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/exit-codes.md");
    let page = fs::read_to_string(page).unwrap();
    for code in [codes[0], codes[1], codes[2], i32::from(console_exit::NOT_REACHED), codes[3]] {
        assert!(page.contains(&format!("\n| {code} | ")), "{code} is not on the page");
    }
}

/// The exit code for a hanging cluster comes from its definition: this test has no such cluster.
mod console_exit {
    pub(super) use cli::exit::NOT_REACHED;
}
