//! Control nodes restart at other addresses and rejoin their cluster.

use crate::{BINARY, acme_of};
use std::{fs, path::Path, process::Command};
use tests::{Cluster, ClusterSettings, Process, number, until};

const NODES: [usize; 3] = [0, 1, 2];

/// Waits until a node follows the log, and group and state have its present addresses.
fn wait_until_rejoined(cluster: &Cluster, node: usize) {
    let id = cluster.node_id(node);
    let (client, peer) = (cluster.client_addr(node), cluster.peer_addr(node));
    let has_addresses = |row: &serde_json::Value| {
        number(&row["id"]) == Some(id) && row["client_addr"] == client && row["peer_addr"] == peer
    };
    until(&format!("node-{} has rejoined", node + 1), 60, || {
        let status = cluster.ask(&[node], &["control", "status"]).unwrap_or_default();
        let recorded = status["members"].as_array().into_iter().flatten().any(has_addresses);
        let rows = cluster.ask(&[node], &["get", "nodes"]).unwrap_or_default();
        let has_row = rows["items"].as_array().into_iter().flatten().any(has_addresses);
        let all_up = |from: usize| {
            let status = cluster.ask(&[from], &["control", "status"]).unwrap_or_default();
            number(&status["quorum"]["up"]) == Some(cluster.nodes.len() as u64)
        };
        recorded && has_row && (0..cluster.nodes.len()).all(all_up)
    });
}

fn write_through_each(cluster: &Cluster, name: &str) {
    for node in 0..cluster.nodes.len() {
        cluster.cli_at(&[node], &["tenant", "create", &format!("{name}-{node}")]).ok();
    }
}

fn copy_folder(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// Starts a node from a copy of a folder, which must end as `NODE_COPIED`.
fn assert_rejected(folder: &Path, flags: &[&str]) {
    let log = folder.with_extension("log");
    let mut command = Command::new(BINARY);
    command.arg("serve").arg("--data").arg(folder).args(flags);
    let mut copy = Process::start("copy", command.env("MUSTER_WEB__ADDR", "127.0.0.1:0"), &log);
    until("the copy ends", 60, || !copy.is_running());
    let said = fs::read_to_string(&log).unwrap();
    assert!(said.contains("from another copy of this folder"), "{said}");
}

#[test]
fn all_nodes_move_one_at_a_time_and_an_agent_follows() {
    let mut cluster = acme_of(BINARY, ClusterSettings::steady(NODES.len()), 1);
    let servers = cluster.agents[0].folder.join("servers.json");
    // The followers move under one leader, which has to call them at their new addresses.
    let leader = cluster.leader();
    for node in NODES.into_iter().filter(|node| *node != leader).chain([leader]) {
        cluster.stop_node(node);
        cluster.readdress_node(node);
        cluster.restart_node(node);
        wait_until_rejoined(&cluster, node);
        write_through_each(&cluster, &format!("moved-{node}"));
        until("the agent knows the new address", 60, || {
            fs::read_to_string(&servers).is_ok_and(|kept| kept.contains(&cluster.client_addr(node)))
        });
        until("the agent is in contact", 60, || {
            cluster.contacts("acme", &NODES).contains_key("h1")
        });
    }
    // Every address that the agent was started with is gone.
    let session = cluster.session("acme", 0);
    cluster.kill_agent(0);
    cluster.start_agent(0);
    until("the agent has a new session", 60, || cluster.session("acme", 0) > session);
}

#[test]
fn majority_moves_at_once() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(NODES.len()));
    for node in [1, 2] {
        cluster.stop_node(node);
        cluster.readdress_node(node);
    }
    for node in [1, 2] {
        cluster.restart_node(node);
    }
    for node in [1, 2] {
        wait_until_rejoined(&cluster, node);
    }
    write_through_each(&cluster, "moved");
}

#[test]
fn all_nodes_move_at_once_if_they_are_told_the_addresses() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(NODES.len()));
    for node in NODES {
        cluster.stop_node(node);
        cluster.readdress_node(node);
    }
    let peers = format!("node.peers={:?}", NODES.map(|node| cluster.peer_addr(node)));
    for node in NODES {
        cluster.launch_node(node, &["--set".to_owned(), peers.clone()]);
    }
    for node in NODES {
        wait_until_rejoined(&cluster, node);
    }
    write_through_each(&cluster, "moved");
}

#[test]
fn only_node_moves_and_is_found_by_a_new_one() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::steady(1));
    cluster.stop_node(0);
    cluster.readdress_node(0);
    cluster.restart_node(0);
    wait_until_rejoined(&cluster, 0);
    cluster.grow(&[]);
    write_through_each(&cluster, "moved");
}

#[test]
fn copies_of_a_folder_do_not_take_the_place_of_their_node() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::steady(NODES.len()));
    let (early, left) = (cluster.root().join("early"), cluster.root().join("left"));
    write_through_each(&cluster, "before");
    cluster.stop_node(2);
    copy_folder(&cluster.nodes[2].folder, &early);
    copy_folder(&cluster.nodes[2].folder, &left);
    cluster.restart_node(2);
    let elsewhere = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    assert_rejected(&early, &elsewhere);
    // Without its former addresses the copy starts, and the other nodes reject it.
    fs::remove_file(early.join("addr.json")).unwrap();
    assert_rejected(&early, &elsewhere);

    cluster.stop_node(2);
    cluster.readdress_node(2);
    cluster.restart_node(2);
    wait_until_rejoined(&cluster, 2);
    assert_rejected(&left, &[]);
    wait_until_rejoined(&cluster, 2);
    write_through_each(&cluster, "kept");
}
