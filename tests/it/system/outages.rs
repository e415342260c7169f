//! Processes are killed at the worst moments: no acknowledged write is lost, and the cluster converges.

use crate::{
    BINARY, acme, images,
    system::loss::{deploy, hosts},
};
use nix::sys::signal::Signal;
use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::{Command, Stdio},
};
use tests::{Cluster, ClusterSettings, CommandOutput, Ticks, until};
use tokio::time::Instant;

/// Bytes of the unfinished uploads in a node's store.
fn uploaded(folder: &Path) -> u64 {
    let mut bytes = 0;
    let mut open = vec![folder.join("blobs")];
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => open.push(entry.path()),
                Ok(found) => bytes += found.len(),
                Err(_) => {}
            }
        }
    }
    bytes
}

fn tenants(cluster: &Cluster) -> Vec<String> {
    cluster.cli(&["get", "tenants", "-o", "name"]).ok().lines().map(str::to_owned).collect()
}

fn inspect_actors_lists_all_nodes_and_names_one_that_is_down(cluster: &mut Cluster) {
    // For each node, whether it answers.
    let nodes = |cluster: &Cluster| {
        let table = cluster.cli(&["inspect", "actors", "--no-headers"]).ok();
        let row = |line: &str| {
            (line.split(' ').next().unwrap().to_owned(), !line.contains("unreachable"))
        };
        table.lines().map(row).collect::<BTreeMap<_, _>>()
    };
    until("every node has actors", 30, || {
        let nodes = nodes(cluster);
        nodes.len() == 3 && nodes.values().all(|answers| *answers)
    });
    cluster.kill_node(2);
    until("one of three does not answer", 30, || {
        let nodes = nodes(cluster);
        let silent = nodes.values().filter(|answers| !**answers).count();
        (nodes.len(), silent) == (3, 1)
    });
}

#[test]
fn upload_resumes_through_another_node_when_the_leader_dies() {
    let mut cluster = acme(3, 1);
    let image = images::large(cluster.root(), 64);
    let servers: Vec<_> = (0..3).map(|index| cluster.client_addr(index)).collect();
    let leader = cluster.leader();
    // The upload goes to the leader.
    let mut order = vec![servers[leader].clone()];
    order.extend(servers.iter().filter(|addr| **addr != servers[leader]).cloned());
    let push = Command::new(BINARY)
        .args(["-t", "acme", "image", "push", image.to_str().unwrap(), "-o", "json"])
        .env("MUSTER_IDENTITY", cluster.nodes[0].folder.join("admin"))
        .env("MUSTER_SERVER", order.join(","))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let folder = cluster.nodes[leader].folder.clone();
    until("a part of the image is durable", 30, || uploaded(&folder) > 4 << 20);
    cluster.kill_node(leader);
    let image = CommandOutput::of(&push.wait_with_output().unwrap()).json();
    let number = |field: &str| image[field].as_u64().unwrap_or_else(|| panic!("{field}: {image}"));
    let size = image["size_bytes"].as_u64().or_else(|| image["size_bytes"].as_str()?.parse().ok());
    let (size, chunk) = (size.unwrap(), 1 << 20);
    // Acknowledged chunks are durable on a majority: the next node knew them.
    let resumed = number("resumed_from");
    assert!(
        resumed > 2 * chunk && resumed < size,
        "the upload resumes at its last position: {image}"
    );
    assert!(number("sent_bytes") <= size + chunk, "nothing acknowledged is sent again: {image}");
    let listed = cluster.cli(&["-t", "acme", "image", "list", "-o", "json"]).json();
    assert_eq!(listed["items"][0]["digest"], image["digest"]);
    cluster.restart_node(leader);
    let digest = image["digest"].as_str().unwrap().trim_start_matches("sha256:").to_owned();
    until("the node that died gets its copy", 60, || {
        cluster.nodes[leader].folder.join("blobs/blobs/sha256").join(&digest).exists()
    });
}

#[test]
fn a_deployment_survives_the_death_of_each_kind_of_process() {
    // The jobs end with their lease, which has to outlast the restart of an agent on a busy machine.
    let settings = ClusterSettings { lease_ttl_ms: 10_000, ..ClusterSettings::new(3) };
    let mut cluster = crate::acme_of(crate::BINARY, settings, 2);
    let ticks = cluster.root().join("ticks");
    fs::create_dir_all(&ticks).unwrap();
    let image = images::ticker(cluster.root(), "1.0.0");
    let env = format!("TICKS={}", ticks.display());
    let words = ["-t", "acme", "deploy", image.to_str().unwrap(), "--name", "shop"];
    let flags = ["--cluster", "north", "--env", &env, "--on-disconnect", "stop"];
    cluster.cli(&[&words[..], &flags[..]].concat()).ok();
    // In the middle of the deployment.
    let leader = cluster.leader();
    cluster.kill_node(leader);
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    cluster.restart_node(leader);

    let follower = (cluster.leader() + 1) % 3;
    cluster.kill_node(follower);
    cluster.cli(&["tenant", "create", "while-away"]).ok();
    cluster.restart_node(follower);
    until("the follower has caught up", 30, || {
        cluster.cli_at(&[follower], &["get", "tenant", "while-away"]).code == 0
    });

    let (before, session) = (cluster.job_pids(0), cluster.session("acme", 0).unwrap());
    assert!(!before.is_empty(), "the first host has jobs");
    cluster.kill_agent(0);
    cluster.start_agent(0);
    until("the new agent has spoken to control", 60, || {
        cluster.session("acme", 0).is_some_and(|current| current > session)
    });
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    assert_eq!(cluster.job_pids(0), before, "an agent's death touches no process of a job");

    let guard = *cluster.guard_pids(0).values().next().unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(guard), Signal::SIGKILL).unwrap();
    until("another guard runs the job", 60, || {
        cluster.guard_pids(0).values().all(|pid| *pid != guard)
            && hosts(&cluster, "shop").len() == 4
    });

    let known = tenants(&cluster);
    for index in 0..3 {
        cluster.kill_node(index);
    }
    for index in 0..3 {
        cluster.restart_node(index);
    }
    until("all three serve again", 60, || cluster.cli(&["get", "tenants"]).code == 0);
    assert_eq!(tenants(&cluster), known, "every acknowledged write is there");
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    assert_eq!(Ticks::read(&ticks).overlaps(), [], "no partition ran twice at once");
}

/// Whether the leader counts a node as alive.
fn alive(cluster: &Cluster, index: usize) -> bool {
    let addr = cluster.client_addr(index);
    let Some(status) = cluster.ask(&[0, 1, 2], &["control", "status"]) else { return true };
    let members = status["members"].as_array().cloned().unwrap_or_default();
    let member = members.iter().find(|member| member["client_addr"] == addr.as_str());
    member.is_none_or(|member| member["alive"].as_bool() == Some(true))
}

#[test]
fn stopped_control_node_cannot_renew_leases() {
    let cluster = acme(3, 2);
    let ticks = deploy(&cluster, "shop", "stop");
    assert_eq!(cluster.contacts("acme", &[0, 1, 2]).len(), 2);
    // A node that has a session: the leader, if it has one.
    let leader = cluster.leader();
    let holders = cluster.contacts("acme", &[0, 1, 2]);
    let holds = |index: usize| holders.values().any(|node| *node == cluster.node_id(index));
    let stopped = if holds(leader) { leader } else { (0..3).find(|index| holds(*index)).unwrap() };
    let stopped_id = cluster.node_id(stopped);
    println!("node {stopped_id} is stopped; the sessions are {holders:?}");
    cluster.nodes[stopped].process.as_ref().unwrap().signal(Signal::SIGSTOP);
    let began = Instant::now();
    until("the node is lost", 30, || !alive(&cluster, stopped));
    until("it holds no session", 60, || {
        cluster.contacts("acme", &[0, 1, 2]).values().all(|node| *node != stopped_id)
    });
    until("its leases and their grace have ended", 30, || began.elapsed().as_secs() >= 8);
    until("another node leads", 30, || cluster.cli(&["tenant", "create", "later"]).code == 0);
    until("all hosts are in contact again", 60, || cluster.contacts("acme", &[0, 1, 2]).len() == 2);
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    println!("its hosts are in contact elsewhere after {:?}", began.elapsed());
    cluster.nodes[stopped].process.as_ref().unwrap().signal(Signal::SIGCONT);
    until("the node is back", 30, || alive(&cluster, stopped));
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    assert_eq!(Ticks::read(&ticks).overlaps(), [], "no partition ran twice at once");
    assert!(tenants(&cluster).contains(&"tenants/later".to_owned()));
}

/// Whether every `stop` job ends within `seconds` after the leader lost its links to the other nodes. Agents
/// still reach it, and it must not renew their leases. Afterwards the jobs run again.
pub(crate) fn cut_off_leader_lets_jobs_stop(cluster: &Cluster, seconds: u64) -> bool {
    let ticks = deploy(cluster, "shop", "stop");
    let leader = cluster.leader();
    let peers: Vec<_> = (0..3).filter(|index| *index != leader).collect();
    let signal = |signal| {
        for peer in &peers {
            cluster.nodes[*peer].process.as_ref().unwrap().signal(signal);
        }
    };
    signal(Signal::SIGSTOP);
    let began = Instant::now();
    let mut all = false;
    until("every partition has stopped, or the time is over", seconds + 5, || {
        all = stopped(&ticks) == 4;
        all || began.elapsed().as_secs() >= seconds
    });
    signal(Signal::SIGCONT);
    if all {
        let resumed = Instant::now();
        until("they run again", 90, || {
            let listed = |kind| cluster.cli(&["-t", "acme", "get", kind, "--no-headers"]).stdout;
            assert!(resumed.elapsed().as_secs() < 180, "{}{}", listed("jobs"), listed("hosts"));
            hosts(cluster, "shop").len() == 4 && stopped(&ticks) == 0
        });
        cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
        assert_eq!(Ticks::read(&ticks).overlaps(), [], "no partition ran twice at once");
    }
    all
}

#[test]
fn isolated_control_node_cannot_renew_leases() {
    let cluster = crate::acme_of(BINARY, ClusterSettings::new(3).patient(), 2);
    assert!(cut_off_leader_lets_jobs_stop(&cluster, 20), "every partition has stopped");
}

/// Number of partitions whose last copy has recorded `stop`.
fn stopped(ticks: &Path) -> usize {
    let files = fs::read_dir(ticks).unwrap().flatten().map(|entry| entry.path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "ticks"));
    files.filter(|path| fs::read_to_string(path).unwrap().trim_end().ends_with("stop")).count()
}

#[test]
fn restarted_node_answers_linearizable_reads_and_a_dead_one_is_named() {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(3));
    let follower = (cluster.leader() + 1) % 3;
    for round in 0..5 {
        cluster.kill_node(follower);
        let tenant = format!("while-away-{round}");
        cluster.cli(&["tenant", "create", &tenant]).ok();
        let began = Instant::now();
        cluster.restart_node(follower);
        let up = began.elapsed();
        // A linearizable read: the node has the writes that it missed.
        until("it reads", 30, || {
            cluster.cli_at(&[follower], &["get", "tenant", &tenant]).code == 0
        });
        println!("a killed node is up after {up:?} and has read after {:?}", began.elapsed());
    }
    inspect_actors_lists_all_nodes_and_names_one_that_is_down(&mut cluster);
}
