//! A node applies the entries of a large state on a thread of its own.

use crate::{BINARY, acme_of};
use std::fs;
use tests::{Cluster, ClusterSettings};

const HOSTS: usize = 1_100;

fn has_apply_thread(cluster: &Cluster) -> bool {
    let pid = cluster.nodes[0].process.as_ref().unwrap().pid();
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    threads.any(|own| fs::read(own.path().join("comm")).is_ok_and(|name| name == b"apply\n"))
}

#[test]
fn changes_of_a_large_state_survive_a_crash() {
    let mut cluster = acme_of(BINARY, ClusterSettings::steady(1), 1);
    assert!(!has_apply_thread(&cluster));
    let file = cluster.root().join("hosts.yaml");
    let host = |n| format!("---\napiVersion: muster/v1\nkind: Host\nmetadata: {{name: s{n}}}\n");
    for first in (0..HOSTS).step_by(100) {
        fs::write(&file, (first..first + 100).map(host).collect::<String>()).unwrap();
        cluster.cli(&["-t", "acme", "apply", "-f", file.to_str().unwrap()]).ok();
    }
    cluster.cli(&["-t", "acme", "host", "label", "s7", "kind=till"]).ok();
    assert!(has_apply_thread(&cluster));

    cluster.kill_node(0);
    cluster.restart_node(0);
    cluster.cli(&["-t", "acme", "host", "label", "s1099", "kind=till"]).ok();
    let tills =
        cluster.cli(&["-t", "acme", "get", "hosts", "-l", "kind=till", "-o", "json"]).json();
    assert_eq!(tills["items"].as_array().unwrap().len(), 2, "{tills}");
}
