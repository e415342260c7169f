//! Recovery after a majority of control nodes is lost for good. The last node goes on with its data, agents
//! and jobs hardly notice, the cluster grows again, and the old disks are rejected. Also: one node that lost
//! its data rejoins with one command and copies everything from the others.

use super::power_cut::copy;
use crate::{BINARY, acme_of, system::loss};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tests::{Cluster, ClusterSettings, CommandOutput, Writers, number, until, until_some};

fn recover(cluster: &Cluster, index: usize, flags: &[&str]) -> CommandOutput {
    let folder = cluster.nodes[index].folder.to_str().unwrap();
    let mut words = vec!["storage", "recover", folder];
    words.extend_from_slice(flags);
    cluster.cli(&words)
}

fn rejoin(cluster: &Cluster, index: usize, flags: &[&str]) -> CommandOutput {
    let folder = cluster.nodes[index].folder.to_str().unwrap();
    cluster.cli(&[&["storage", "rejoin", folder], flags].concat())
}

/// Damages an acknowledged log entry, which has later entries behind it.
fn damage_log(cluster: &Cluster, index: usize) {
    let folder = &cluster.nodes[index].folder;
    let report =
        cluster.cli(&["storage", "inspect", folder.to_str().unwrap(), "-o", "json"]).json();
    let held = |segment: &&serde_json::Value| segment["entries"].as_u64().unwrap_or(0) > 10;
    let segments = report["log"]["segments"].as_array().unwrap();
    let segment = segments.iter().find(held).expect("a segment holds entries");
    let path = folder.join("log").join(segment["file"].as_str().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    let middle = segment["end"].as_u64().unwrap() as usize / 2;
    // Up to seven bytes between two entries mean nothing.
    bytes[middle..middle + 8].iter_mut().for_each(|byte| *byte ^= 1);
    fs::write(path, bytes).unwrap();
}

/// The log index that each node has applied; `None` if one does not answer.
fn applied(cluster: &Cluster) -> Option<Vec<u64>> {
    let of = |index| number(&cluster.inspect(index, "ledger")?["values"]["applied_index"]);
    (0..3).map(of).collect()
}

fn tenants(cluster: &Cluster) -> Vec<String> {
    let list = cluster.cli(&["get", "tenants", "-o", "json"]).json();
    let rows = list["items"].as_array().unwrap().iter();
    rows.filter_map(|row| row["meta"]["name"].as_str().map(str::to_owned)).collect()
}

/// Kills all nodes and moves the folders of two away. Returns the new places. The operator's identity is not
/// in those folders.
fn lose(cluster: &mut Cluster, gone: [usize; 2]) -> [PathBuf; 2] {
    for index in 0..3 {
        cluster.kill_node(index);
    }
    let kept = gone.map(|index| {
        let folder = &cluster.nodes[index].folder;
        let kept = folder.with_extension("kept");
        fs::rename(folder, &kept).unwrap();
        kept
    });
    copy(&kept[0].join("admin"), &cluster.nodes[gone[0]].folder.join("admin"));
    kept
}

/// Brings the old folders back at once: a majority of the former cluster. Each node is rejected.
fn turn_up(cluster: &mut Cluster, gone: [usize; 2], kept: &[PathBuf; 2]) {
    fs::remove_dir_all(&cluster.nodes[gone[0]].folder).unwrap();
    for (index, kept) in gone.iter().zip(kept) {
        fs::rename(kept, &cluster.nodes[*index].folder).unwrap();
        cluster.spawn_node(*index);
    }
    for index in gone {
        assert_eq!(cluster.ended(index), 4, "{}", cluster.node_log(index));
        assert!(cluster.node_log(index).contains("NODE_REMOVED"), "{}", cluster.node_log(index));
    }
}

#[test]
fn last_node_recovers_the_cluster_after_majority_loss() {
    const LEFT: usize = 1;
    const GONE: [usize; 2] = [0, 2];
    // Without elections by themselves a failure is caused by the test.
    let mut cluster = acme_of(BINARY, ClusterSettings::new(3).patient(), 2);
    loss::deploy(&cluster, "keep", "keep_running");
    let servers: Vec<_> = (0..3).map(|index| cluster.client_addr(index)).collect();
    let operator = cluster.nodes[0].folder.join("admin");
    assert!(Writers::run("w", &servers, &operator, (3, 40)).acknowledged() > 0);
    let placed = loss::hosts(&cluster, "keep");
    let guards: Vec<BTreeMap<_, _>> = (0..2).map(|agent| cluster.guard_pids(agent)).collect();
    let before = tenants(&cluster);
    assert!(before.len() > 1, "some writes are acknowledged");
    let running = recover(&cluster, LEFT, &["--as-only-node", "-o", "json"]);
    assert!(running.code == 1 && running.stderr.contains("RUNNING"), "{running:?}");
    until("the node that will be left has all of it", 30, || {
        applied(&cluster).is_some_and(|all| all.iter().all(|index| *index == all[0]))
    });
    let kept = lose(&mut cluster, GONE);

    let consent = recover(&cluster, LEFT, &[]);
    assert!(consent.code == 2 && consent.stderr.contains("--as-only-node"), "{consent:?}");
    let told = recover(&cluster, LEFT, &["--as-only-node", "-o", "json"]).json();
    let removed: Vec<_> =
        told["removed"].as_array().unwrap().iter().filter_map(|node| node["id"].as_u64()).collect();
    assert_eq!(removed.len(), 2, "{told:#}");
    let revision = told["revision"].as_u64().unwrap();
    assert!(revision > told["kept_revision"].as_u64().unwrap() + 1_000_000, "{told:#}");
    let again = recover(&cluster, LEFT, &["--as-only-node"]).ok();
    assert!(again.contains("is now the only node") && !again.contains("rejected"), "{again}");

    cluster.restart_node(LEFT);
    until("it leads alone", 30, || {
        cluster.cli(&["control", "status"]).stdout.contains("1 of 1 voters up, may lose 0\n")
    });
    let now = tenants(&cluster);
    assert!(before.iter().all(|name| now.contains(name)), "acknowledged writes are gone: {now:?}");
    assert_eq!(loss::hosts(&cluster, "keep"), placed, "the jobs are where they were");
    // The agents get orders of the new history, and no job of the old one was restarted.
    loss::deploy(&cluster, "more", "keep_running");
    assert_eq!(loss::hosts(&cluster, "more").len(), 4);
    for (agent, guards) in guards.iter().enumerate() {
        let now = cluster.guard_pids(agent);
        assert!(guards.iter().all(|guard| now.get(guard.0) == Some(guard.1)), "{now:?}");
    }

    let grown = [cluster.grow(&[]), cluster.grow(&[])];
    until("three may lose one again", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("3 of 3 voters up, may lose 1\n")
    });
    turn_up(&mut cluster, GONE, &kept);
    let leader =
        until_some("the new cluster has a leader", 30, || number(&cluster.status()["leader"]));
    let ids = [LEFT, grown[0], grown[1]].map(|index| cluster.node_id(index));
    assert!(ids.contains(&leader), "{leader} of {ids:?}");
    assert!(before.iter().all(|name| tenants(&cluster).contains(name)));
}

#[test]
fn node_with_a_damaged_log_rejoins_with_one_command() {
    const HURT: usize = 1;
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3).patient());
    let servers: Vec<_> = (0..3).map(|index| cluster.client_addr(index)).collect();
    let operator = cluster.nodes[0].folder.join("admin");
    assert!(Writers::run("w", &servers, &operator, (3, 40)).acknowledged() > 0);
    let (before, old) = (tenants(&cluster), cluster.node_id(HURT));
    let running = rejoin(&cluster, HURT, &[]);
    assert!(running.code == 1 && running.stderr.contains("RUNNING"), "{running:?}");
    cluster.stop_node(HURT);
    let whole = rejoin(&cluster, HURT, &[]);
    assert!(whole.code == 1 && whole.stderr.contains("NOT_DAMAGED"), "{whole:?}");
    damage_log(&cluster, HURT);
    cluster.spawn_node(HURT);
    assert_eq!(cluster.ended(HURT), 1, "{}", cluster.node_log(HURT));
    for word in ["LOG_LOST", "muster storage rejoin"] {
        assert!(cluster.node_log(HURT).contains(word), "{}", cluster.node_log(HURT));
    }

    let told = rejoin(&cluster, HURT, &["-o", "json"]).json();
    assert_eq!(told["replaced"], old, "{told:#}");
    assert!(Path::new(told["aside"].as_str().unwrap()).join("log").is_dir(), "{told:#}");
    cluster.restart_node(HURT);
    until("three may lose one again", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("3 of 3 voters up, may lose 1\n")
    });
    let new = cluster.node_id(HURT);
    assert!(told["node_id"] == new && new != old, "{told:#}");
    until("it has all that was acknowledged", 30, || {
        let own = cluster.cli_at(&[HURT], &["get", "tenants", "--stale", "-o", "name"]).stdout;
        before.iter().all(|name| own.contains(&format!("tenants/{name}\n")))
    });

    // The old machine has a new disk: the folder does not name the node.
    cluster.kill_node(HURT);
    fs::remove_dir_all(&cluster.nodes[HURT].folder).unwrap();
    let asked = rejoin(&cluster, HURT, &[]);
    assert!(asked.code == 2 && asked.stderr.contains(&format!("{new} at ")), "{asked:?}");
    rejoin(&cluster, HURT, &["--node", &new.to_string()]).ok();
    cluster.restart_node(HURT);
    until("three may lose one once more", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("3 of 3 voters up, may lose 1\n")
    });
}

/// Checks that a rejoin fails with this exit code and message.
fn refused(cluster: &Cluster, index: usize, node: u64, (code, said): (i32, &str)) {
    let answer = rejoin(cluster, index, &["--node", &node.to_string()]);
    assert!(answer.code == code && answer.stderr.contains(said), "{said}: {answer:?}");
    assert!(answer.stderr.contains("remedy: "), "{said}: {answer:?}");
}

#[test]
fn rejoin_rejects_the_wrong_node_and_can_be_repeated_after_an_interruption() {
    const LOST: usize = 2;
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3).patient());
    let (live, old) = (cluster.node_id(0), cluster.node_id(LOST));
    cluster.kill_node(LOST);
    let held = format!("contains node {old}, not node {live}");
    refused(&cluster, LOST, live, (2, &held));
    let folder = cluster.nodes[LOST].folder.clone();
    fs::remove_dir_all(&folder).unwrap();
    refused(&cluster, LOST, live, (1, &format!("node {live} is running at ")));
    refused(&cluster, LOST, 99_999, (2, "the control plane has no node 99999"));
    assert!(!folder.exists(), "a refusal changes nothing");
    assert_eq!(cluster.status()["members"].as_array().unwrap().len(), 3);

    // The rest of the old identity cannot be moved away: the command fails after the old id is removed.
    let aside = folder.join(format!("was-node-{old}"));
    fs::create_dir_all(folder.join("identity")).unwrap();
    fs::write(&aside, "in the way").unwrap();
    refused(&cluster, LOST, old, (1, "was-node-"));
    refused(&cluster, LOST, live, (2, &format!("contains an interrupted rejoin of node {old}")));
    fs::remove_file(aside).unwrap();
    let id = old.to_string();
    let named = ["--node", id.as_str(), "-o", "json"];
    let told = rejoin(&cluster, LOST, &named).json();
    assert_eq!(told["replaced"], old, "{told:#}");
    let again = rejoin(&cluster, LOST, &named).json();
    assert_eq!((&again["node_id"], &again["replaced"]), (&told["node_id"], &told["replaced"]));
    cluster.restart_node(LOST);
    until("three may lose one again", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("3 of 3 voters up, may lose 1\n")
    });
    assert_eq!(told["node_id"], cluster.node_id(LOST), "{told:#}");
}
