//! One of three control nodes fails, first as a follower and then as the leader, and no job ends. The lease is the
//! default, and the jobs have Docker's stop grace of 10 s, so they begin to stop 9.5 s after their last renewal.

use crate::{BINARY, images, system::faults::leader_id};
use nix::sys::signal::Signal;
use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};
use tests::{Cluster, ClusterSettings, DiskError, Faults, until, until_some};
use tokio::time::Instant;

const NODES: [usize; 3] = [0, 1, 2];
/// The position of all hosts in [`Fleet::uplinks`].
const HOSTS: usize = 3;
/// Without a lease from another node, every job of the failed node's hosts has begun to stop after this long.
const FAILURE: Duration = Duration::from_secs(12);

/// Three nodes, and two hosts with `stop` jobs.
struct Fleet {
    cluster: Cluster,
    /// Disks of the nodes, and the links between them.
    faults: Arc<Faults>,
    /// The links from the hosts to the nodes.
    uplinks: Faults,
}

impl Fleet {
    fn start(agent: &str) -> Option<Self> {
        let (faults, uplinks) = (Arc::new(Faults::build(3)?), Faults::build(4)?);
        let settings = ClusterSettings {
            lease_ttl_ms: 20_000,
            faults: Some(faults.clone()),
            ..ClusterSettings::new(3)
        };
        let mut cluster = Cluster::start(BINARY, settings);
        cluster.cli(&["tenant", "create", "acme"]).ok();
        // Nothing dials the hosts.
        let addrs = NODES.map(|node| cluster.client_addr(node));
        uplinks.connect(&[&addrs[..], &["127.0.0.1:1".to_owned()]].concat());
        cluster.set_env(uplinks.env(HOSTS, None));
        cluster.set_binary(agent.into());
        cluster.add_agent("acme", "h1", &[]);
        cluster.add_agent("acme", "h2", &[]);
        cluster.set_binary(BINARY.into());
        cluster.set_env(BTreeMap::new());
        cluster.cli(&["-t", "acme", "cluster", "create", "north", "--members", "h1,h2"]).ok();

        let image = images::idler(cluster.root(), 10_000);
        let image = image.to_str().unwrap();
        cluster.cli(&["-t", "acme", "deploy", image, "--cluster", "north", "--user=root"]).ok();
        let fleet = Self { cluster, faults, uplinks };
        until("both hosts run two jobs", 60, || fleet.jobs().iter().all(|jobs| jobs.len() == 2));
        Some(fleet)
    }

    /// The process ids of the running jobs of each host.
    fn jobs(&self) -> [BTreeMap<String, String>; 2] {
        [0, 1].map(|host| {
            let mut jobs = self.cluster.job_pids(host);
            let folder = self.cluster.agents[host].folder.join("jobs");
            jobs.retain(|job, _| {
                let state =
                    fs::read_to_string(folder.join(job).join("state.json")).unwrap_or_default();
                serde_json::from_str::<serde_json::Value>(&state)
                    .is_ok_and(|state| state["phase"] == "running")
            });
            jobs
        })
    }

    /// A node that has the session of a host, and the wanted role.
    fn victim(&self, leads: bool) -> usize {
        let cluster = &self.cluster;
        until_some("a node with a session has the role", 60, || {
            let holder = *cluster.contacts("acme", &NODES).get("h1")?;
            let node = NODES.into_iter().find(|node| cluster.node_id(*node) == holder)?;
            if (leader_id(cluster, &NODES)? == holder) == leads {
                return Some(node);
            }
            let next = if leads { holder } else { cluster.node_id((node + 1) % 3) };
            cluster.cli(&["control", "transfer-leader", &next.to_string()]);
            None
        })
    }

    fn others(node: usize) -> Vec<usize> {
        NODES.into_iter().filter(|other| *other != node).collect()
    }

    fn signal(&self, node: usize, signal: Signal) {
        self.cluster.nodes[node].process.as_ref().unwrap().signal(signal);
    }

    fn cut_from_peers(&mut self, node: usize) {
        self.faults.network().part(&[node], &Self::others(node));
    }

    fn cut_from_hosts(&mut self, node: usize) {
        self.uplinks.network().part(&[node], &[HOSTS]);
    }

    fn repair(&mut self, node: usize) {
        self.faults.network().heal();
        self.uplinks.network().heal();
        self.faults.mend_disks();
        let process = &mut self.cluster.nodes[node].process;
        if process.as_mut().is_some_and(|process| process.is_running()) {
            self.signal(node, Signal::SIGCONT);
        } else {
            *process = None;
            self.cluster.restart_node(node);
        }
        self.cluster.states(&NODES);
    }
}

fn no_job_ends(agent: &str, fail: impl Fn(&mut Fleet, usize)) {
    let Some(mut fleet) = Fleet::start(agent) else { return };
    let before = fleet.jobs();
    for leads in [false, true] {
        let node = fleet.victim(leads);
        fail(&mut fleet, node);
        let (began, others) = (Instant::now(), Fleet::others(node));
        // A faulty disk shows only when there is something to write.
        let tenant = format!("after-{leads}");
        fleet.cluster.cli_at(&others, &["--timeout", "5", "tenant", "create", &tenant]);
        until("the failure has lasted", 60, || began.elapsed() >= FAILURE);
        assert_eq!(fleet.jobs(), before, "node {node} failed; it was the leader: {leads}");
        assert_eq!(fleet.cluster.contacts("acme", &others).len(), 2);
        if !leads {
            fleet.repair(node);
        }
    }
}

#[test]
fn killed_node_ends_no_job() {
    no_job_ends(BINARY, |fleet, node| fleet.cluster.kill_node(node));
}

#[test]
fn hanging_node_ends_no_job() {
    no_job_ends(BINARY, |fleet, node| fleet.signal(node, Signal::SIGSTOP));
}

#[test]
fn node_without_power_ends_no_job() {
    no_job_ends(BINARY, |fleet, node| {
        // Its peers and hosts do not learn that its connections are gone.
        fleet.cut_from_peers(node);
        fleet.cut_from_hosts(node);
        fleet.cluster.kill_node(node);
    });
}

#[test]
fn node_with_a_full_disk_ends_no_job() {
    no_job_ends(BINARY, |fleet, node| fleet.faults.fail_writes(node, DiskError::Full));
}

#[test]
fn node_with_a_stalled_disk_ends_no_job() {
    no_job_ends(BINARY, |fleet, node| {
        fleet.faults.slow_syncs(node, FAILURE + Duration::from_secs(2))
    });
}

#[test]
fn node_that_is_cut_off_from_its_peers_ends_no_job() {
    no_job_ends(BINARY, Fleet::cut_from_peers);
}

#[test]
fn node_that_is_cut_off_from_its_hosts_ends_no_job() {
    no_job_ends(BINARY, Fleet::cut_from_hosts);
}

#[test]
fn node_that_is_cut_off_from_its_peers_ends_no_job_of_an_earlier_agent() {
    let Some(agent) = prerequisites::old_program("b048f038") else { return };
    no_job_ends(&agent, Fleet::cut_from_peers);
}
