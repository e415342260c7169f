//! Bad links and clocks on control nodes that have sessions of hosts: leases stay correct, and jobs run only
//! where they may.

use crate::{BINARY, acme_of, system::loss};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tests::{
    Cluster, ClusterSettings, Faults, Load, LoadSettings, OperatorClient, Ticks, WriteOutcome,
    number, until,
};

/// Three nodes with injected faults, and two hosts; `None` if faults cannot be injected here.
fn faulty(lease_ttl_ms: u64) -> Option<(Cluster, Arc<Faults>)> {
    let faults = Arc::new(Faults::build(3)?);
    let mut settings = ClusterSettings { lease_ttl_ms, ..ClusterSettings::new(3) };
    settings.faults = Some(faults.clone());
    Some((acme_of(BINARY, settings, 2), faults))
}

/// The leader's id, by the answer of some nodes.
pub(crate) fn leader_id(cluster: &Cluster, nodes: &[usize]) -> Option<u64> {
    number(&cluster.ask(nodes, &["control", "status"])?["leader"])
}

#[test]
fn isolated_leader_cannot_renew_leases_and_its_hosts_reconnect() {
    let Some((cluster, faults)) = faulty(6_000) else { return };
    let ticks = loss::deploy(&cluster, "shop", "stop");
    let leader = cluster.leader();
    let cut_off = leader_id(&cluster, &[leader]).unwrap();
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    println!("node {cut_off} is cut off; the sessions are {:?}", cluster.contacts("acme", &others));
    faults.network().part(&[leader], &others);
    let began = tokio::time::Instant::now();
    until("another node leads", 30, || {
        leader_id(&cluster, &others).is_some_and(|id| id != cut_off)
    });
    until("all hosts are in contact with the others", 60, || {
        let contacts = cluster.contacts("acme", &others);
        contacts.len() == 2 && contacts.values().all(|node| *node != cut_off)
    });
    until("its leases and their grace have ended", 30, || began.elapsed().as_secs() >= 8);
    until("every partition runs", 60, || {
        let words = ["-t", "acme", "get", "jobs", "--deployment", "shop"];
        let jobs = cluster.ask(&others, &words).unwrap_or_default();
        let phase = |job: &Value| {
            Some(job["placements"].as_array()?.last()?["current"]["phase"] == "RUNNING")
        };
        let jobs = jobs["items"].as_array().cloned().unwrap_or_default();
        jobs.len() == 4 && jobs.iter().all(|job| phase(job) == Some(true))
    });
    faults.network().heal();
    until("the node that was cut off follows", 30, || {
        leader_id(&cluster, &[leader]).is_some_and(|id| id != cut_off)
    });
    cluster.cli(&["-t", "acme", "status", "shop", "--wait=5m"]).ok();
    assert_eq!(Ticks::read(&ticks).overlaps(), [], "no partition ran twice at once");
}

#[test]
fn slow_disks_and_clock_jumps_lose_no_host_and_move_no_job() {
    // A lease of 10 s does not end by itself on a busy machine. All clock jumps are longer.
    let Some((cluster, faults)) = faulty(10_000) else { return };
    let ticks = loss::deploy(&cluster, "shop", "stop");
    slow_disks_cost_time_and_no_lease(&cluster, &faults);
    clock_jumps_touch_no_job(&cluster, &faults);
    assert_eq!(Ticks::read(&ticks).overlaps(), []);
}

fn clock_jumps_touch_no_job(cluster: &Cluster, faults: &Faults) {
    let (before, all) = ((cluster.guard_pids(0), cluster.guard_pids(1)), [0, 1, 2]);
    let runtime = crate::runtime();
    for (node, off_ms) in [(0, 240_000), (1, -240_000), (2, 120_000), (0, -120_000), (1, 0)] {
        faults.set_clock(node, off_ms);
        // One renewal for each jump. All pauses together are longer than a lease.
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(2_500)).await });
        assert_eq!(cluster.contacts("acme", &all).len(), 2, "node {node} is off by {off_ms} ms");
    }
    cluster.cli(&["tenant", "create", "later"]).ok();
    assert_eq!((cluster.guard_pids(0), cluster.guard_pids(1)), before, "no job was touched");
}

fn slow_disks_cost_time_and_no_lease(cluster: &Cluster, faults: &Faults) {
    let before = || {
        (
            cluster.guard_pids(0),
            cluster.guard_pids(1),
            cluster.session("acme", 0),
            cluster.session("acme", 1),
        )
    };
    let (calm, began) = (before(), tokio::time::Instant::now());
    (0..3).for_each(|node| faults.slow_syncs(node, Duration::from_millis(200)));
    // Several writers, so that the logs never rest for twice the time of a lease.
    let (runtime, patience) = (crate::runtime(), Duration::from_secs(30));
    let operator = runtime.block_on(async { OperatorClient::open(cluster) });
    let clients = LoadSettings { writers: 3, readers: 0, patience, keep: true };
    let load = Load::start(&runtime, (operator, "slow"), &[0, 1, 2], clients);
    until("two leases have passed", 30, || began.elapsed() >= Duration::from_secs(20));
    let told = load.end(&runtime, &[]);
    assert_eq!(told.undone(), []);
    for node in 0..3 {
        let mut tries = told.tries.iter().filter(|attempt| attempt.node == node);
        assert!(tries.any(|attempt| matches!(attempt.change, WriteOutcome::Done(_))), "{node}");
    }
    assert_eq!(before(), calm, "the same guards and sessions");
    faults.mend_disks();
}
