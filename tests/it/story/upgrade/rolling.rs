//! A rolling upgrade from the previous release, node by node, while clients write; and programs that have missed it.

use super::super::{Steps, infrastructure::packages, web::run};
use crate::{BINARY, acme_of, images, runtime, system::loss};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
    time::Duration,
};
use tests::{
    Cluster, ClusterSettings, CommandOutput, Load, LoadSettings, OperatorClient, Process, Ticks,
    number, until,
};

const NEW_LEVEL: u64 = model::FEATURE_LEVEL_MAX as u64;
const NODES: [usize; 3] = [0, 1, 2];
/// They try again as a client with several addresses does.
const CLIENTS: LoadSettings =
    LoadSettings { writers: 4, readers: 2, patience: Duration::from_secs(30), keep: true };
const REGISTRY: &str = "apiVersion: muster/v1\nkind: Registry\nmetadata: {name: main, tenant: acme}\n\
    spec: {address: registry.example.com}\n";

/// Waits until all nodes have one revision, and compares the hashes of their states.
fn compare(cluster: &Cluster) {
    let hashes: BTreeSet<_> = cluster.states(&NODES).into_values().collect();
    assert_eq!(hashes.len(), 1, "{hashes:?}");
}

/// The feature level in force, and the levels that the members know.
fn rules(cluster: &Cluster) -> (u64, Vec<u64>) {
    let status = cluster.cli(&["control", "status", "-o", "json"]).json();
    let members = status["members"].as_array().unwrap();
    let level = |of: &Value| number(of).unwrap_or(u64::MAX);
    (level(&status["rules"]), members.iter().map(|member| level(&member["rules_max"])).collect())
}

/// Applies a registry with the new CLI, through one node.
fn apply_registry(cluster: &mut Cluster, node: usize) -> CommandOutput {
    let file = cluster.root().join("registry.yaml");
    fs::write(&file, REGISTRY).unwrap();
    let before = cluster.set_binary(BINARY.into());
    let answer = cluster.cli_at(&[node], &["apply", "-f", file.to_str().unwrap()]);
    cluster.set_binary(before);
    answer
}

/// A process that must end by itself, with an error that says why; `before` was in its log already.
fn is_refused(mut process: Process, log: &Path, before: &str, level: u64) {
    until("the older release ends", 60, || !process.is_running());
    let said = fs::read_to_string(log).unwrap_or_default();
    let said = said.strip_prefix(before).unwrap();
    // It does not know the level in force, or a stored value of that level.
    let level_unknown = format!("level {level} is in force");
    let value_unknown = "has format version ";
    assert!(said.contains(&level_unknown) || said.contains(value_unknown), "{said}");
}

/// The cluster under load, with the feature level that the old program knows.
struct Upgrade {
    cluster: Cluster,
    load: Load,
    old: u64,
}

impl Upgrade {
    fn write_more(&self) {
        self.load.write_more();
        self.load.throttle();
    }

    fn compare_paused(&self) {
        self.load.pause(true);
        compare(&self.cluster);
        self.load.pause(false);
    }

    /// Starts a node again with another program.
    fn replace_node(&mut self, node: usize, binary: &str) {
        // Calls are under way when the node stops, and while it catches up.
        self.load.write_more();
        self.cluster.stop_node(node);
        self.load.write_more();
        self.cluster.set_binary(binary.into());
        self.cluster.restart_node(node);
        let level = if binary == BINARY { NEW_LEVEL } else { self.old };
        until("the node reports its level", 60, || rules(&self.cluster).1[node] == level);
        self.write_more();
    }

    /// Starts an agent again with another program.
    fn replace_agent(&mut self, agent: usize, binary: &str) {
        self.cluster.kill_agent(agent);
        self.cluster.set_binary(binary.into());
        self.cluster.start_agent(agent);
        let hosts = self.cluster.agents.len();
        until("all agents are connected", 60, || {
            self.cluster.contacts("acme", &NODES).len() == hosts
        });
    }

    /// The old program is rejected now, on a node's folder and as a new node.
    fn reject_old(&mut self, old_binary: &str) {
        let level = rules(&self.cluster).0;
        let (cluster, last) = (&mut self.cluster, NODES.len() - 1);
        cluster.stop_node(last);
        cluster.set_binary(old_binary.into());
        let before = cluster.node_log(last);
        cluster.spawn_node(last);
        let process = cluster.nodes[last].process.take().unwrap();
        is_refused(process, &cluster.root().join(format!("node-{}.log", last + 1)), &before, level);
        let (folder, log) = (cluster.root().join("newcomer"), cluster.root().join("newcomer.log"));
        fs::create_dir(&folder).unwrap();
        let token = cluster.token(&["--kind", "node"]);
        let mut command = Command::new(old_binary);
        command.arg("serve").arg("--data").arg(&folder).args(["--client-addr", "127.0.0.1:0"]);
        command.args(["--peer-addr", "127.0.0.1:0", "--join", &token]);
        command.args(["--server", &cluster.client_addr(0)]);
        is_refused(Process::start("newcomer", &mut command, &log), &log, "", level);
        cluster.set_binary(BINARY.into());
        cluster.restart_node(last);
        let said = cluster.node_log(last).split_off(before.len());
        for fault in ["produce another state", "could not copy the journal"] {
            assert!(!said.contains(fault), "{said}");
        }
        self.write_more();
    }

    /// All of the log is decided again from its first entry, each by the level it was decided by.
    fn replay(cluster: &mut Cluster) {
        // Control nodes that were out of contact are noted; tenants have only what clients wrote.
        let rows = |cluster: &Cluster| cluster.cli(&["tenant", "list", "-o", "json"]).ok();
        compare(cluster);
        let before = rows(cluster);
        for node in NODES {
            cluster.stop_node(node);
            fs::remove_dir_all(cluster.nodes[node].folder.join("kv")).unwrap();
        }
        for node in NODES {
            cluster.spawn_node(node);
        }
        until("all of them serve", 60, || cluster.cli(&["tenant", "get", "acme"]).code == 0);
        compare(cluster);
        assert_eq!(before, rows(cluster));
    }
}

/// The old CLI deploys, applies and scales through new nodes, and the new one takes over what it left.
fn use_both_clis(cluster: &mut Cluster, old_binary: &str) {
    let image = |version| images::ticker(cluster.root(), version).display().to_string();
    let (first, second, third) = (image("1.0.0"), image("1.1.0"), image("1.2.0"));
    let mut run = |binary: &str, words: &str| {
        cluster.set_binary(binary.into());
        cluster.cli(&format!("-t acme {words}").split(' ').collect::<Vec<_>>()).ok()
    };
    run(
        old_binary,
        &format!("deploy {first} --name mixed --cluster north --on-disconnect replace --port 9000"),
    );
    assert!(run(BINARY, &format!("deploy {first} --name mixed")).contains("unchanged"));
    run(BINARY, &format!("deploy {second} --name mixed --env A=1"));
    run(old_binary, &format!("deploy {third} --name mixed"));
    run(old_binary, "stop mixed");
    let deployment: Value =
        serde_json::from_str(&run(BINARY, "get deployment mixed -o json")).unwrap();
    let spec = &deployment["spec"];
    assert_eq!(
        (&spec["stopped"], &spec["overrides"]["ticker"]["env"]["A"]),
        (&true.into(), &"1".into())
    );
    let package = run(
        old_binary,
        &format!("get package ticker@{} -o yaml", spec["version"].as_str().unwrap()),
    );
    for kept in ["onDisconnect: replace", "tcp-9000: 9000", "version: 1.2.0"] {
        assert!(package.contains(kept), "{kept}: {package}");
    }
    cluster.set_binary(BINARY.into());
}

#[test]
fn nodes_and_agents_of_b048f038_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("b048f038") else { return };
    let mut cluster = upgrade_from(&old_binary, Steps::begin("upgrade from b048f038"));
    use_both_clis(&mut cluster, &old_binary);
}

fn upgrade_from(old_binary: &str, mut steps: Steps) -> Cluster {
    let mut settings = ClusterSettings::new(NODES.len());
    settings.env.insert("MUSTER_RAFT__HASH_CHECK_ENTRIES".into(), "16".into());
    let cluster = acme_of(old_binary, settings, 2);
    loss::deploy(&cluster, "keep", "keep_running");
    let runtime = runtime();
    let operator = runtime.block_on(async { OperatorClient::open(&cluster) });
    let load = Load::start(&runtime, (operator, "upgrade"), &NODES, CLIENTS);
    load.throttle();
    let old = rules(&cluster).1[0];
    until("the old program decides by all it knows", 60, || {
        rules(&cluster) == (old, vec![old; NODES.len()])
    });
    let before = cluster.all_guard_pids();
    let mut upgrade = Upgrade { cluster, load, old };
    steps.done("three old control nodes and two old agents run jobs, clients write");

    upgrade.replace_agent(0, BINARY);
    steps.done("a new agent works with old nodes");
    upgrade.replace_node(0, BINARY);
    upgrade.replace_node(1, BINARY);
    assert_eq!(rules(&upgrade.cluster).0, old, "the level rises with the last node");
    upgrade.compare_paused();
    steps.done("two of three nodes are new, all have the same state");
    upgrade.replace_node(1, old_binary);
    upgrade.compare_paused();
    let refused = apply_registry(&mut upgrade.cluster, 2);
    let says_why = refused.stderr.contains("makes no change through a control node");
    assert!(refused.code != 0 && says_why, "{refused:?}");
    apply_registry(&mut upgrade.cluster, 0).ok();
    steps.done("one of them goes back to the old program");
    upgrade.replace_node(1, BINARY);
    upgrade.replace_node(2, BINARY);
    until("the level rises by itself", 60, || {
        rules(&upgrade.cluster) == (NEW_LEVEL, vec![NEW_LEVEL; NODES.len()])
    });
    upgrade.write_more();
    upgrade.compare_paused();
    steps.done("all nodes are new, and the newest feature level is in force");
    upgrade.reject_old(old_binary);
    steps.done("the old program is rejected");
    loss::deploy_with(
        &upgrade.cluster,
        "more",
        &["--user=root", "--on-disconnect=keep_running", "--wait=5m"],
    );
    upgrade.replace_agent(1, BINARY);
    let kept = |(now, then): (&BTreeMap<String, i32>, &BTreeMap<String, i32>)| {
        then.iter().all(|(job, guard)| now.get(job) == Some(guard))
    };
    assert!(upgrade.cluster.all_guard_pids().iter().zip(&before).all(kept), "no job was touched");
    let kept = run(&upgrade.cluster, &["get", "deployment", "keep", "-o", "json"]).json();
    assert_eq!(kept["inherited_root"][0], "ticker");
    assert!(upgrade.cluster.agents.iter().all(|agent| agent.folder.join("allow-root").exists()));
    steps.done("an old agent took orders from new nodes, then was replaced; no job was touched");

    let Upgrade { mut cluster, load, .. } = upgrade;
    let told = load.end(&runtime, &NODES);
    assert_eq!(told.undone(), []);
    println!("{} writes over the upgrade", told.tries.len());
    told.check().unwrap_or_else(|anomaly| panic!("{anomaly}"));
    Upgrade::replay(&mut cluster);
    for node in NODES {
        let log = cluster.node_log(node);
        assert!(!log.contains("differ in their state"), "node {}: {log}", node + 1);
    }
    steps.done("no write failed; the whole log replays to the same state");
    cluster
}

#[test]
fn node_refuses_to_run_beside_nodes_of_84a561e() {
    let Some(old_binary) = prerequisites::old_program("84a561e") else { return };
    let mut cluster = Cluster::start(&old_binary, ClusterSettings::new(NODES.len()));
    until("the old program decides by all it knows", 60, || rules(&cluster).0 == 16);
    cluster.stop_node(2);
    cluster.set_binary(BINARY.into());
    cluster.spawn_node(2);
    let mut process = cluster.nodes[2].process.take().unwrap();
    until("the new release ends", 60, || !process.is_running());
    let log = cluster.node_log(2);
    assert!(log.contains("upgrade all control nodes to 0.17 first"), "{log}");

    // The old program takes its folder back.
    cluster.set_binary(old_binary.into());
    cluster.restart_node(2);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    compare(&cluster);
}

/// Ends all agents, and starts the only control node again with the new program.
fn upgrade_control_while_hosts_are_away(cluster: &mut Cluster) {
    (0..cluster.agents.len()).for_each(|agent| cluster.kill_agent(agent));
    cluster.stop_node(0);
    cluster.set_binary(BINARY.into());
    cluster.restart_node(0);
    until("the newest level is in force", 60, || {
        let status = cluster.ask(&[0], &["control", "status"]);
        status.is_some_and(|status| number(&status["rules"]) == Some(NEW_LEVEL))
    });
}

/// Starts the old agent of `h1`, and waits until it has the orders that change nothing.
fn let_old_agent_return(cluster: &mut Cluster, old_binary: &str) {
    cluster.set_binary(old_binary.into());
    cluster.start_agent(0);
    cluster.set_binary(BINARY.into());
    until("the old agent has a session", 60, || {
        let log = fs::read_to_string(cluster.root().join("agent-h1.log")).unwrap();
        assert!(!log.contains("could not read orders"), "{log}");
        log.contains("could not read the orders for tasks")
    });
}

#[test]
fn agent_of_84a561e_returns_and_is_upgraded() {
    let Some(old_binary) = prerequisites::old_program("84a561e") else { return };
    let mut steps = Steps::begin("an outdated agent");
    // The lease outlasts the restart of the control node.
    let settings = ClusterSettings { lease_ttl_ms: 40_000, ..ClusterSettings::new(1) };
    let mut cluster = Cluster::start(&old_binary, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "h1", &["--set=host.allow_upgrade=true"]);
    run(&cluster, &["cluster", "create", "north", "--members", "h1"]).ok();
    loss::deploy(&cluster, "keep", "keep_running");
    loss::deploy(&cluster, "once", "stop");
    let before = cluster.job_pids(0);
    assert_eq!(before.len(), 8, "{before:?}");
    steps.done("an old agent runs jobs");

    upgrade_control_while_hosts_are_away(&mut cluster);
    let_old_agent_return(&mut cluster, &old_binary);
    until("the status names the host", 30, || {
        run(&cluster, &["status"]).stdout.contains("h1 has an outdated agent")
    });
    let next = images::ticker(cluster.root(), "1.1.0").display().to_string();
    let update = run(&cluster, &["deploy", &next, "--name", "keep", "--wait=3s"]);
    let says_why = [&update.stdout, &update.stderr].iter().any(|text| text.contains("outdated"));
    assert!(update.code != 0 && says_why, "{update:?}");
    assert_eq!(cluster.job_pids(0), before);
    steps.done("it returns to a new control plane, keeps its jobs, and gets no update");

    // A `stop` job starts only under a lease.
    let (job, guard) = cluster.guard_pids(0).into_iter().find(|(job, _)| is_once(job)).unwrap();
    kill(Pid::from_raw(guard), Signal::SIGKILL).unwrap();
    until("the job runs again", 60, || {
        cluster.guard_pids(0).get(&job).is_some_and(|now| *now != guard)
    });
    let before = cluster.job_pids(0);
    steps.done("it restarts a `stop` job");

    let program = format!("#!/bin/sh\nexec {BINARY} \"$@\"\n");
    let image = packages::image(&cluster, "muster", "9.0.0", program.as_bytes(), false);
    run(&cluster, &["image", "push", &image]).ok();
    run(&cluster, &["host", "upgrade", "h1", "--to", "9.0.0", "--now", "--soak=1s", "--wait=5m"])
        .ok();
    run(&cluster, &["rollout", "status", "keep", "--wait=5m"]).ok();
    let after = cluster.job_pids(0);
    for (job, pids) in &before {
        assert_eq!(after.get(job) == Some(pids), is_once(job), "{job}: {before:?}, {after:?}");
    }
    assert!(!run(&cluster, &["status"]).stdout.contains("outdated agent"));
    steps.done("it is upgraded while its jobs run, and then gets the update");
}

/// Whether the folder of a job belongs to the deployment `once`.
fn is_once(job: &str) -> bool {
    job.contains("once")
}

#[test]
fn agent_of_84a561e_does_not_start_a_stop_job_that_has_moved() {
    let Some(old_binary) = prerequisites::old_program("84a561e") else { return };
    let mut cluster = acme_of(&old_binary, ClusterSettings::new(1), 2);
    let ticks = loss::deploy(&cluster, "once", "stop");
    assert!(!cluster.guard_pids(0).is_empty());
    upgrade_control_while_hosts_are_away(&mut cluster);
    cluster.start_agent(1);
    until("all partitions run on the upgraded host", 60, || {
        loss::hosts(&cluster, "once").values().filter(|host| *host == "h2").count() == 4
    });
    let_old_agent_return(&mut cluster, &old_binary);
    // The agent forgets a job only after its order has ended. Another copy would have shown by then.
    until("the jobs are gone on the old host", 30, || cluster.guard_pids(0).is_empty());
    assert_eq!(Ticks::read(&ticks).overlaps(), [], "no partition ran twice at once");
}
