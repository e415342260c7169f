//! Control nodes are added and removed under load. No acknowledged write is lost, the history is
//! linearizable, and a removed node cannot return.

use crate::{BINARY, acme_of, runtime};
use nix::sys::signal::Signal;
use std::{collections::BTreeSet, fs, time::Duration};
use tests::{
    Cluster, ClusterSettings, Load, LoadResult, LoadSettings, OperatorClient, number, until,
};
use tokio::runtime::Runtime;

/// Clients that never repeat a write.
const CLIENTS: LoadSettings =
    LoadSettings { writers: 4, readers: 2, patience: Duration::ZERO, keep: true };

fn load(runtime: &Runtime, cluster: &Cluster, name: &str, nodes: &[usize]) -> Load {
    // Later nodes are dialled when they exist.
    let operator = runtime.block_on(async { OperatorClient::open_for(cluster, 6) });
    Load::start(runtime, (operator, name), nodes, CLIENTS)
}

fn judge(what: &str, told: &LoadResult) {
    let (all, refused, unknown) = (told.tries.len(), told.refused().len(), told.unknown().len());
    println!("{what}: {all} writes, {refused} rejected, {unknown} unknown");
    told.check().unwrap_or_else(|anomaly| panic!("{what}: {anomaly}"));
}

fn ids(rows: &serde_json::Value) -> BTreeSet<u64> {
    rows.as_array().unwrap().iter().map(|row| number(&row["id"]).unwrap()).collect()
}

/// Checks that the Raft group, the rows of the state and these nodes agree, and that `spare` nodes may fail.
fn agree(cluster: &Cluster, nodes: &[usize], spare: u64) {
    let expected: BTreeSet<_> = nodes.iter().map(|index| cluster.node_id(*index)).collect();
    let quorum = format!("{0} of {0} voters up, may lose {spare}\n", nodes.len());
    // The contacted node may learn of the last change a little later.
    until(&format!("nodes {expected:?} are all there are"), 20, || {
        let rows = cluster.cli(&["control", "members", "-o", "json"]).json();
        let shown = cluster.cli(&["control", "status"]).ok();
        let named = |id: &u64| shown.contains(&format!("node-{id} "));
        ids(&cluster.status()["members"]) == expected
            && ids(&rows["items"]) == expected
            && shown.contains(&quorum)
            && expected.iter().all(named)
    });
}

/// Removes a running node. Its process stops and says why.
fn remove(cluster: &mut Cluster, index: usize) {
    let id = cluster.node_id(index).to_string();
    let said = cluster.cli(&["control", "remove", &id]).ok();
    assert_eq!(said, format!("node/{id} removed\n"));
    assert_eq!(cluster.ended(index), 4, "{}", cluster.node_log(index));
    let log = cluster.node_log(index);
    assert!(log.contains("NODE_REMOVED") && log.contains("muster storage rejoin"), "{log}");
    // The leader may still be finishing the removal: repeating the command helps with it.
    until("the removal is complete", 20, || {
        cluster.cli(&["control", "remove", &id]).ok() == format!("node/{id} unchanged\n")
    });
}

fn refused(cluster: &Cluster, arguments: &[&str], reason: &str) {
    let answer = cluster.cli(arguments);
    assert_eq!(answer.code, 1, "{arguments:?}: {answer:?}");
    assert!(answer.stderr.contains(reason), "{arguments:?}: {}", answer.stderr);
    assert!(answer.stderr.contains("remedy: "), "{arguments:?}: {}", answer.stderr);
}

#[test]
fn a_cluster_grows_and_shrinks_under_load() {
    let runtime = runtime();
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1).patient());
    let load = load(&runtime, &cluster, "grow", &[0]);
    refused(&cluster, &["control", "remove", "1"], "LAST_NODE");
    refused(&cluster, &["control", "transfer-leader"], "NO_SUCCESSOR");
    for _ in 1..4 {
        let index = cluster.grow(&[]);
        load.call(&(0..=index).collect::<Vec<_>>());
    }
    load.throttle();
    agree(&cluster, &[0, 1, 2, 3], 1);
    // The fifth node joins as a learner, and cannot lead before it votes.
    let fifth = cluster.grow(&["--learner"]);
    let id = cluster.node_id(fifth).to_string();
    refused(&cluster, &["control", "transfer-leader", &id], "LEARNER");
    until("it is promoted", 30, || cluster.cli(&["control", "promote", &id]).code == 0);
    agree(&cluster, &[0, 1, 2, 3, 4], 2);
    load.call(&[0, 1, 2, 3, 4]);
    load.write_more();
    let leader = cluster.leader();
    let mut left: Vec<_> = (0..5).filter(|index| *index != leader).collect();
    // The leader is removed, and another node.
    let other = if left[0] == 0 { left.remove(1) } else { left.remove(0) };
    for gone in [leader, other] {
        load.call(&left);
        remove(&mut cluster, gone);
        load.write_more();
    }
    load.throttle();
    agree(&cluster, &left, 1);
    let told = load.end(&runtime, &left);
    judge("1 -> 5 -> 3", &told);
    assert_eq!((told.refused(), told.unknown()), (vec![], vec![]));
}

#[test]
fn dead_node_is_replaced_and_cannot_return() {
    let runtime = runtime();
    // Not so slow that a dead node counts as alive for long.
    let slower = [("HEARTBEAT_MS", "100"), ("ELECTION_MIN_MS", "500"), ("ELECTION_MAX_MS", "800")];
    let mut settings = ClusterSettings::new(3);
    settings.env = slower.map(|(name, ms)| (format!("MUSTER_RAFT__{name}"), ms.to_owned())).into();
    let mut cluster = Cluster::start(BINARY, settings);
    let load = load(&runtime, &cluster, "replace", &[0, 1]);
    load.write_more();
    let old = cluster.node_id(2);
    cluster.kill_node(2);
    load.throttle();
    until("the leader misses it", 30, || {
        let to = cluster.cli(&["control", "transfer-leader", &old.to_string()]);
        assert_ne!(to.code, 0);
        to.stderr.contains("NODE_SILENT")
    });
    let live = cluster.node_id(1).to_string();
    refused(&cluster, &["control", "remove", &live], "QUORUM_AT_RISK");
    // The cluster loses its disk, which returns later.
    let folder = cluster.nodes[2].folder.clone();
    let kept = folder.with_extension("kept");
    fs::rename(&folder, &kept).unwrap();
    let index = cluster.grow(&[]);
    let new = cluster.node_id(index);
    assert!(new > old, "{new} after {old}");
    until("three of four are up", 20, || {
        cluster.cli(&["control", "status"]).ok().contains("3 of 4 voters up, may lose 0\n")
    });
    refused(&cluster, &["control", "promote", "99999"], "UNKNOWN_NODE");
    load.write_more();
    cluster.cli(&["control", "remove", &format!("node-{old}")]).ok();
    load.throttle();
    agree(&cluster, &[0, 1, index], 1);
    load.call(&[0, 1, index]);
    load.write_more();
    load.throttle();
    // The machine starts again on its old disk.
    fs::rename(&kept, &folder).unwrap();
    cluster.spawn_node(2);
    assert_eq!(cluster.ended(2), 4, "{}", cluster.node_log(2));
    let log = cluster.node_log(2);
    assert!(log.contains("NODE_REMOVED") && log.contains("was removed"), "{log}");
    agree(&cluster, &[0, 1, index], 1);
    let told = load.end(&runtime, &[0, 1, index]);
    judge("replaced", &told);
    // Without a majority there is no leader, and the remaining node says so.
    cluster.kill_node(1);
    cluster.kill_node(index);
    until("the node reports that there is no leader", 30, || {
        let shown = cluster.cli(&["control", "status"]).ok();
        assert!(!shown.contains("no quorum") || shown.contains("no leader: "), "{shown}");
        shown.contains("no leader: ")
            && shown.contains("1 of 3 voters up, no quorum, 1 more needed")
    });
}

/// A session may outlive every node that existed at its start, and so may an operator's certificate.
#[test]
fn agents_and_operators_learn_the_addresses_of_new_nodes() {
    let mut cluster = acme_of(BINARY, ClusterSettings::new(1).patient(), 1);
    let first = cluster.node_id(0);
    for _ in 0..3 {
        cluster.grow(&[]);
    }
    let (kept, newest) = (cluster.agents[0].folder.join("servers.json"), cluster.client_addr(3));
    until("the agent hears of them", 60, || {
        fs::read_to_string(&kept).is_ok_and(|kept| kept.contains(&newest))
    });
    let operator = cluster.nodes[0].folder.join("admin");
    until("the CLI hears of them", 60, || {
        // The operator gets only the address of the first node.
        cluster.run(&operator, "", &["get", "hosts"]).ok();
        fs::read_to_string(operator.join("client.json")).is_ok_and(|kept| kept.contains(&newest))
    });
    remove(&mut cluster, 0);
    assert!(cluster.run(&operator, "", &["-t", "acme", "get", "hosts"]).ok().contains("h1"));
    until("another node has its session", 60, || {
        cluster.contacts("acme", &[1, 2, 3]).get("h1").is_some_and(|node| *node != first)
    });
}

#[test]
fn leader_transfer_under_load_fails_no_write() {
    let runtime = runtime();
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3).patient());
    let load = load(&runtime, &cluster, "move", &[0, 1, 2]);
    for round in 0..4 {
        load.write_more();
        let from = cluster.leader();
        let to = (from + 1 + round % 2) % 3;
        let id = cluster.node_id(to).to_string();
        let asked = cluster.cli(&["control", "transfer-leader", &id]);
        assert_eq!(asked.ok(), format!("node/{id} leads\n"));
        assert_eq!(cluster.leader(), to);
    }
    load.write_more();
    let told = load.end(&runtime, &[0, 1, 2]);
    judge("4 transfers", &told);
    assert_eq!((told.refused(), told.unknown()), (vec![], vec![]));

    // Now the leader is stopped, as a service manager does it.
    for round in 0..3 {
        let load = self::load(&runtime, &cluster, &format!("stop-{round}"), &[0, 1, 2]);
        load.write_more();
        let leader = cluster.leader();
        cluster.nodes[leader].process.as_ref().unwrap().signal(Signal::SIGTERM);
        assert_eq!(cluster.ended(leader), 0, "{}", cluster.node_log(leader));
        let others: Vec<_> = (0..3).filter(|index| *index != leader).collect();
        load.call(&others);
        load.write_more();
        let told = load.end(&runtime, &others);
        judge(&format!("graceful stop {round}"), &told);
        assert_eq!(told.unknown(), []);
        let refused = told.refused();
        assert!(refused.iter().all(|(node, _)| *node == leader), "{refused:?}");
        cluster.restart_node(leader);
        until("all three are up", 30, || {
            cluster.cli(&["control", "status"]).stdout.contains("3 of 3 voters up")
        });
    }
}

#[test]
fn node_answers_a_request_to_remove_itself_before_it_stops() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    let operator = cluster.nodes[0].folder.join("admin");
    let leader = cluster.leader();
    let follower = (0..3).rfind(|index| *index != leader).unwrap();
    // The CLI knows only the node to remove: first a follower, then the leader.
    for index in [follower, leader] {
        let id = cluster.node_id(index).to_string();
        let addr = cluster.client_addr(index);
        let said = cluster.run(&operator, &addr, &["control", "remove", &id]);
        assert_eq!(
            (said.code, said.stdout),
            (0, format!("node/{id} removed\n")),
            "{}",
            said.stderr
        );
        assert_eq!(cluster.ended(index), 4, "{}", cluster.node_log(index));
    }
    let left = (0..3).find(|index| ![follower, leader].contains(index)).unwrap();
    agree(&cluster, &[left], 0);
}

#[test]
fn unfinished_removal_is_reported_and_completes_later() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    let transfer = |cluster: &Cluster, to: u64| {
        cluster.cli(&["control", "transfer-leader", &to.to_string()]).stderr
    };
    let leader = cluster.leader();
    let others: Vec<_> = (0..3).filter(|index| *index != leader).collect();
    let (dead, live) = (others[0], others[1]);
    cluster.kill_node(dead);
    let id = cluster.node_id(live).to_string();
    let missing = cluster.node_id(dead);
    until("the leader misses it", 30, || transfer(&cluster, missing).contains("NODE_SILENT"));
    refused(&cluster, &["control", "remove", &id], "QUORUM_AT_RISK");
    refused(&cluster, &["control", "remove", &id, "--force"], "REMOVAL_BEGUN");
    let shown = cluster.cli(&["control", "status"]).ok();
    assert!(shown.contains("1 of 2 voters up, no quorum, 1 more needed\n"), "{shown}");
    assert!(shown.contains(&format!("removing node {id} has started but not finished")), "{shown}");
    assert!(!shown.contains("may lose"), "{shown}");
    cluster.restart_node(dead);
    until("it is ended", 30, || {
        !cluster.cli(&["control", "status"]).stdout.contains("has started but not finished")
            && cluster.cli(&["control", "remove", &id]).code == 0
    });
    assert_eq!(cluster.ended(live), 4, "{}", cluster.node_log(live));
    agree(&cluster, &[leader, dead], 0);
}

#[test]
fn dead_node_cleanup_keeps_enough_voters() {
    let mut settings = ClusterSettings::new(4).patient();
    for (name, value) in
        [("NODE_LOST_MS", "1000"), ("DEAD_NODE_CLEANUP_MS", "4000"), ("MIN_VOTERS", "3")]
    {
        settings.env.insert(format!("MUSTER_RAFT__{name}"), value.to_owned());
    }
    let mut cluster = Cluster::start(BINARY, settings);
    let gone = cluster.node_id(3);
    cluster.kill_node(3);
    until("the policy removes it", 60, || !ids(&cluster.status()["members"]).contains(&gone));
    agree(&cluster, &[0, 1, 2], 1);
    cluster.spawn_node(3);
    assert_eq!(cluster.ended(3), 4, "{}", cluster.node_log(3));
    // The next node stays a member however long it is away: the cluster needs three voters.
    cluster.kill_node(2);
    let away = cluster.node_id(2);
    let since = tokio::time::Instant::now();
    until("it is away for longer than that", 30, || since.elapsed().as_secs() >= 7);
    assert!(ids(&cluster.status()["members"]).contains(&away));
    cluster.restart_node(2);
    agree(&cluster, &[0, 1, 2], 1);
}

#[test]
fn wiped_node_receives_a_snapshot_under_load() {
    let runtime = runtime();
    let mut settings = ClusterSettings::new(3).patient();
    for (name, value) in [
        ("RAFT__SNAPSHOT_EVERY_ENTRIES", "100"),
        ("RAFT__LOG_KEEP_ENTRIES", "20"),
        ("RAFT__DUTY_MS", "100"),
        ("LOG__SEGMENT_BYTES", "65536"),
    ] {
        settings.env.insert(format!("MUSTER_{name}"), value.to_owned());
    }
    let mut cluster = Cluster::start(BINARY, settings);
    let load = load(&runtime, &cluster, "wiped", &[0, 1]);
    load.write_more();
    until("the log begins after its first entry", 60, || {
        let ledger = cluster.inspect(0, "ledger").unwrap_or_default();
        number(&ledger["values"]["purged_index"]).is_some_and(|index| index > 0)
    });
    let old = cluster.node_id(2);
    cluster.kill_node(2);
    fs::remove_dir_all(&cluster.nodes[2].folder).unwrap();
    let before = load.written();
    let index = cluster.grow(&[]);
    assert!(load.written() > before, "writes went on");
    assert!(
        cluster.node_log(index).contains("installed a snapshot"),
        "{}",
        cluster.node_log(index)
    );
    cluster.cli(&["control", "remove", &old.to_string()]).ok();
    load.throttle();
    agree(&cluster, &[0, 1, index], 1);
    load.call(&[0, 1, index]);
    load.write_more();
    let told = load.end(&runtime, &[0, 1, index]);
    judge("wiped and copied", &told);
    assert!(told.unknown().is_empty() && told.refused().is_empty(), "{told:?}");
}
