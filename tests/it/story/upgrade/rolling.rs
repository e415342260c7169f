//! Rolling upgrades from the programs of earlier releases, node by node, while clients write.

use super::super::Steps;
use crate::{BINARY, acme_of, images, runtime, system::loss};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
    time::Duration,
};
use tests::{
    Cluster, ClusterSettings, CommandOutput, Load, LoadSettings, OperatorClient, Process, number,
    until,
};

const NEW_LEVEL: u64 = model::FEATURE_LEVEL_MAX as u64;
const NODES: [usize; 3] = [0, 1, 2];
/// They try again as a client with several addresses does.
const CLIENTS: LoadSettings =
    LoadSettings { writers: 4, readers: 2, patience: Duration::from_secs(30), keep: true };
/// The feature level that introduced registries.
const REGISTRY_LEVEL: u64 = 5;
/// The feature level of the last release whose nodes do not merge manifests, as a new CLI needs.
const CLI_MERGES_LEVEL: u64 = 9;
const REGISTRY: &str = "apiVersion: muster/v1\nkind: Registry\nmetadata: {name: main, tenant: acme}\n\
    spec: {address: registry.example.com}\n";

/// Waits until all nodes have one revision, and compares the hashes of their states.
fn compare(cluster: &Cluster) {
    let hashes: BTreeSet<_> = cluster.states(&NODES).into_values().collect();
    assert_eq!(hashes.len(), 1, "{hashes:?}");
}

/// The feature level in force, and the levels that the members know.
fn rules(cluster: &Cluster) -> (u64, Vec<u64>) {
    let status = cluster.cli(&["cluster", "status", "-o", "json"]).json();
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

    /// The new CLI works with an old node, or says that the node needs an upgrade.
    fn apply_through_old_node(&mut self, node: usize) {
        let answer = apply_registry(&mut self.cluster, node);
        if self.old <= CLI_MERGES_LEVEL {
            let says_why = answer.stderr.contains("upgrade the control nodes");
            assert!(answer.code == 1 && says_why, "{answer:?}");
        } else {
            assert_eq!(answer.code, 0, "{answer:?}");
        }
    }

    /// The old program is rejected now, on a node's folder and as a new node.
    fn reject_old(&mut self, old_binary: &str) {
        let level = rules(&self.cluster).0;
        let (cluster, last) = (&mut self.cluster, NODES.len() - 1);
        let migrates = self.old < u64::from(model::LEVEL_JOURNAL_STORE);
        until("the store is migrated", 30, || {
            !migrates || cluster.node_log(last).contains("the store now keeps only the journal")
        });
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
        // The old program named the migrated store, and the new one starts from snapshot and log.
        let said = cluster.node_log(last).split_off(before.len());
        assert!(!migrates || said.contains("has format version 2"), "{said}");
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
fn nodes_and_agents_of_7a9f804_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("7a9f804") else { return };
    upgrade_from(&old_binary, Steps::begin("upgrade from 7a9f804"));
}

#[test]
fn nodes_and_agents_of_0f76ee7_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("0f76ee7") else { return };
    let mut cluster = upgrade_from(&old_binary, Steps::begin("upgrade from 0f76ee7"));
    let mut steps = Steps::begin("upgrade from 0f76ee7");
    use_both_clis(&mut cluster, &old_binary);
    steps.done("the old and the new CLI change one deployment in turn, and it keeps its settings");
}

#[test]
fn nodes_and_agents_of_4beb903_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("4beb903") else { return };
    upgrade_from(&old_binary, Steps::begin("upgrade from 4beb903"));
}

#[test]
fn nodes_and_agents_of_157b343_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("157b343") else { return };
    upgrade_from(&old_binary, Steps::begin("upgrade from 157b343"));
}

#[test]
fn nodes_and_agents_of_84a561e_are_replaced_one_by_one_under_load() {
    let Some(old_binary) = prerequisites::old_program("84a561e") else { return };
    let mut cluster = upgrade_from(&old_binary, Steps::begin("upgrade from 84a561e"));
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
    if old < REGISTRY_LEVEL {
        let rejected = apply_registry(&mut upgrade.cluster, 0);
        assert!(rejected.code != 0 && rejected.stderr.contains("RULES_UNKNOWN"), "{rejected:?}");
    }
    upgrade.apply_through_old_node(2);
    steps.done("one of them goes back to the old program");
    upgrade.replace_node(1, BINARY);
    upgrade.replace_node(2, BINARY);
    let new = rules(&upgrade.cluster).1[0];
    until("the level rises by itself", 60, || {
        rules(&upgrade.cluster) == (new, vec![new; NODES.len()])
    });
    for node in NODES {
        until("every node takes the new kind", 30, || {
            apply_registry(&mut upgrade.cluster, node).code == 0
        });
    }
    upgrade.write_more();
    upgrade.compare_paused();
    steps.done("all nodes are new, and the newest feature level is in force");
    if old < NEW_LEVEL {
        upgrade.reject_old(old_binary);
        steps.done("the old program is rejected");
    }
    loss::deploy(&upgrade.cluster, "more", "keep_running");
    upgrade.replace_agent(1, BINARY);
    let kept = |(now, then): (&BTreeMap<String, i32>, &BTreeMap<String, i32>)| {
        then.iter().all(|(job, guard)| now.get(job) == Some(guard))
    };
    assert!(upgrade.cluster.all_guard_pids().iter().zip(&before).all(kept), "no job was touched");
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
