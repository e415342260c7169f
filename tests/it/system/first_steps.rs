//! The output of commands that a new user meets early.

use crate::BINARY;
use std::fs;
use tests::{Cluster, ClusterSettings};

fn control_plane() -> Cluster {
    let cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster
}

#[test]
fn empty_list_can_be_applied_alone_and_between_manifests() {
    let cluster = control_plane();
    cluster.cli(&["-t", "acme", "cluster", "create", "north"]).ok();
    let get = |kind| cluster.cli(&["-t", "acme", "get", kind, "-o", "yaml"]).ok();
    let file = cluster.root().join("all.yaml");
    let apply = |text: String| {
        fs::write(&file, text).unwrap();
        cluster.cli(&["-t", "acme", "apply", "-f", file.to_str().unwrap()])
    };
    assert_eq!(apply(get("routes")).ok(), "");
    assert_eq!(
        apply(get("routes") + &get("clusters") + &get("sites")).ok(),
        "cluster/north unchanged\n"
    );
    assert_eq!(apply(String::new()).code, 2, "the program that writes the file may have failed");
}

#[test]
fn described_secret_is_a_list_of_facts() {
    let cluster = control_plane();
    cluster.cli(&["-t", "acme", "secret", "set", "db", "user=shop", "password=s3cret"]).ok();
    let text = cluster.cli(&["-t", "acme", "secret", "describe", "db"]).ok();
    let facts =
        "Name:        db\nKeys:        password,user\nVersion:     1\nUsed by:     nothing\n";
    assert!(text.starts_with(facts) && !text.contains("s3cret"), "{text}");
    let document = cluster.cli(&["-t", "acme", "secret", "describe", "db", "-o", "json"]).json();
    assert_eq!(document["spec"]["keys"][0], "password");
}
