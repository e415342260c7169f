//! Power cuts, and damaged stores and logs.

use super::test_cluster::{DIR, TestCluster, apply_tenant, config, has_tenant, log_config, soon};
use crate::{Ledger, LedgerConfig, RaftLedger, StartError, StopReason};
use futures::{StreamExt, stream::FuturesUnordered};
use model::{NodeId, State};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use storage::{
    Disk, DiskFile, Remedy, Rng,
    disk::simulated::{CrashLoss, SimulatedDiskConfig},
    keyspace::KeyPrefix,
    kv::simulated::SimulatedKv,
};
use tokio::time::Instant;

/// Writes through all nodes until the deadline. Returns the acknowledged names.
async fn write_until(cluster: &TestCluster, round: u64, until: Instant) -> Vec<String> {
    let writers = FuturesUnordered::new();
    for id in cluster.running() {
        for lane in 0..4 {
            let ledger = cluster.ledger(id);
            writers.push(async move {
                let mut acknowledged = Vec::new();
                for n in 0.. {
                    let name = format!("r{round}-{id}-{lane}-{n}");
                    let proposed =
                        super::test_cluster::proposal(super::test_cluster::tenant(&name));
                    match tokio::time::timeout_at(until, ledger.propose(proposed)).await {
                        Ok(Ok(_)) => acknowledged.push(name),
                        Ok(Err(_)) => {}
                        Err(_) => break,
                    }
                }
                acknowledged
            });
        }
    }
    writers.collect::<Vec<_>>().await.concat()
}

async fn all_lose_power(seed: u64, config: LedgerConfig) {
    let mut rng = Rng::new(seed);
    let mut cluster = TestCluster::start(3, config).await;
    let mut acknowledged = Vec::new();
    for round in 0..4 {
        let time = Duration::from_millis(rng.between(20, 400));
        acknowledged.extend(write_until(&cluster, round, Instant::now() + time).await);
        for id in cluster.running() {
            let loss = CrashLoss::any(&mut rng);
            cluster.crash(id, loss).await;
        }
        for id in (1..=3).map(NodeId) {
            cluster.boot(id).await;
        }
        let state = cluster.converge().await;
        for name in &acknowledged {
            assert!(has_tenant(&state, name), "seed {seed}: {name} was acknowledged and is gone");
        }
    }
    assert!(acknowledged.len() > 40, "seed {seed}: only {} writes", acknowledged.len());
}

#[tokio::test(start_paused = true)]
async fn power_cut_of_all_nodes_loses_no_acknowledged_write() {
    for seed in 0..20 {
        Box::pin(all_lose_power(seed, config())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn power_cut_between_snapshots_loses_no_acknowledged_write() {
    let snapshots =
        LedgerConfig { snapshot_every_entries: 10, log_keep_entries: 2, duty_ms: 20, ..config() };
    for seed in 100..115 {
        Box::pin(all_lose_power(seed, snapshots.clone())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_store_that_does_not_open_is_rebuilt() {
    let small = LedgerConfig { log_keep_entries: 2, ..config() };
    let mut cluster = TestCluster::start(1, small).await;
    let one = NodeId(1);
    for n in 0..30 {
        apply_tenant(&cluster.ledger(one), &format!("t-{n}")).await;
    }
    cluster.purge(one).await;
    apply_tenant(&cluster.ledger(one), "after-the-snapshot").await;
    let before = cluster.ledger(one).read(State::clone);
    cluster.crash(one, CrashLoss::Unsynced).await;
    cluster.machines[&one].home.wreck();
    cluster.boot(one).await;
    cluster.wait_for_leader().await;
    let after = cluster.ledger(one).read(State::clone);
    assert_eq!(before.hash(), after.hash());
    assert!(has_tenant(&after, "t-0") && has_tenant(&after, "after-the-snapshot"));
}

/// The snapshot files of a machine, oldest first.
pub(super) async fn snapshots(cluster: &TestCluster, id: NodeId) -> Vec<PathBuf> {
    let dir = Path::new(DIR).join("snapshots");
    let names = cluster.machines[&id].disk.list(&dir).await.unwrap();
    let finished = |name: &String| name.starts_with("snapshot-") && !name.contains('.');
    names.into_iter().filter(finished).map(|name| dir.join(name)).collect()
}

pub(super) async fn flip_a_bit(cluster: &TestCluster, id: NodeId, path: &Path) {
    let disk = &cluster.machines[&id].disk;
    let bytes = disk.open(path).await.unwrap().len().await.unwrap();
    disk.flip_bit(path, bytes / 2, 3).unwrap();
}

#[tokio::test(start_paused = true)]
async fn power_cut_of_a_lone_node_with_a_damaged_snapshot_and_no_store_loses_nothing() {
    let small =
        LedgerConfig { log_keep_entries: 2, snapshot_every_entries: 10, duty_ms: 20, ..config() };
    let mut cluster = TestCluster::start(1, small).await;
    let one = NodeId(1);
    for n in 0..60 {
        apply_tenant(&cluster.ledger(one), &format!("t-{n}")).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(cluster.ledger(one).status().purged_index > Some(20));
    let before = cluster.ledger(one).read(State::hash);
    cluster.crash(one, CrashLoss::Unsynced).await;
    let newest = snapshots(&cluster, one).await.pop().unwrap();
    flip_a_bit(&cluster, one, &newest).await;
    cluster.machines[&one].home.wreck();
    cluster.boot(one).await;
    cluster.wait_for_leader().await;
    assert_eq!(cluster.ledger(one).read(State::hash), before);
    // With both snapshots damaged, the node reports the loss and the remedy.
    cluster.crash(one, CrashLoss::Unsynced).await;
    for path in snapshots(&cluster, one).await {
        flip_a_bit(&cluster, one, &path).await;
    }
    cluster.machines[&one].home.wreck();
    let found =
        crate::inspect::<_, SimulatedKv>(&cluster.machines[&one].disk, Path::new(DIR), None);
    let found = found.await.unwrap().findings;
    assert!(found.iter().any(|finding| finding.remedy == Remedy::Rejoin), "{found:?}");
    let refused = cluster.try_boot(one).await.unwrap_err();
    assert!(matches!(refused, StartError::LogLost { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_damaged_journal_stops_a_node_once() {
    let small = LedgerConfig { journal_rows_max: 10, ..config() };
    let mut cluster = TestCluster::start(1, small).await;
    let one = NodeId(1);
    for n in 0..20 {
        apply_tenant(&cluster.ledger(one), &format!("t-{n}")).await;
    }
    // No read touches the oldest rows until they are pruned.
    cluster.machines[&one].home.damage(KeyPrefix::Journal);
    let ledger = cluster.ledger(one);
    drop(
        ledger
            .propose(super::test_cluster::proposal(super::test_cluster::tenant("at-the-damage")))
            .await,
    );
    let reason = tokio::time::timeout_at(soon(), ledger.stopped()).await.unwrap();
    assert!(matches!(reason, StopReason::Fatal(_)), "{reason:?}");
    cluster.crash(one, CrashLoss::Nothing).await;
    cluster.boot(one).await;
    cluster.wait_for_leader().await;
    for n in 0..20 {
        apply_tenant(&cluster.ledger(one), &format!("later-{n}")).await;
    }
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "t-0") && has_tenant(&state, "at-the-damage"));
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_state_ahead_of_its_log_is_rebuilt() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let slow = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    let usual = SimulatedDiskConfig { sync_us: (100, 2_000), ..SimulatedDiskConfig::default() };
    let stalling = SimulatedDiskConfig { sync_us: (900_000, 900_000), ..usual.clone() };
    cluster.machines[&slow].disk.configure(stalling);
    apply_tenant(&cluster.ledger(leader), "acme").await;
    let begun = Instant::now();
    while !cluster.ledger(slow).read(|state| has_tenant(state, "acme")) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(begun.elapsed() < Duration::from_millis(500), "it is applied before it is synced");
    cluster.crash_apart(slow, CrashLoss::Unsynced, CrashLoss::Nothing).await;
    cluster.machines[&slow].disk.configure(usual);
    cluster.boot(slow).await;
    assert!(has_tenant(&cluster.converge().await, "acme"));
    // The store may be lost.
    cluster.crash(slow, CrashLoss::Nothing).await;
    cluster.machines[&slow].home.wreck();
    cluster.boot(slow).await;
    assert!(has_tenant(&cluster.converge().await, "acme"));
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_failed_sync_stops_only_its_own_node() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let ledger = cluster.ledger(leader);
    cluster.machines[&leader].disk.inject(storage::disk::simulated::InjectedFault::FailNextSync);
    let other = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    let proposed = super::test_cluster::proposal(super::test_cluster::tenant("during"));
    drop(cluster.ledger(other).propose(proposed).await);
    let reason = tokio::time::timeout_at(soon(), ledger.stopped()).await.unwrap();
    assert!(matches!(reason, StopReason::Fatal(_)), "{reason:?}");
    apply_tenant(&cluster.ledger(other), "after").await;
    cluster.crash(leader, CrashLoss::Unsynced).await;
    cluster.boot(leader).await;
    assert!(has_tenant(&cluster.converge().await, "after"));
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_node_whose_log_is_gone_does_not_vote_again() {
    let mut cluster = TestCluster::start(3, config()).await;
    apply_tenant(&cluster.ledger(NodeId(1)), "acme").await;
    cluster.converge().await;
    for id in cluster.running() {
        cluster.crash(id, CrashLoss::Nothing).await;
    }
    let one = NodeId(1);
    cluster.remove_log(one).await;
    let refused = cluster.try_boot(one).await.unwrap_err();
    assert!(matches!(refused, StartError::LogLost { .. }), "{refused}");
    // An empty log does not help, as the state contains entries that the node voted for.
    let disk = &cluster.machines[&one].disk;
    RaftLedger::make_log(disk, Path::new(DIR), &log_config()).await.unwrap();
    let refused = cluster.try_boot(one).await.unwrap_err();
    assert!(matches!(refused, StartError::LogLost { .. }), "{refused}");
    // The other two nodes are a majority.
    for id in [NodeId(2), NodeId(3)] {
        cluster.boot(id).await;
    }
    assert!(has_tenant(&cluster.converge().await, "acme"));
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_log_behind_its_snapshot_is_rejected_without_a_store() {
    let mut cluster = TestCluster::start(1, config()).await;
    let one = NodeId(1);
    apply_tenant(&cluster.ledger(one), "acme").await;
    cluster.ledger(one).snapshot().await.unwrap();
    let until = soon();
    while cluster.ledger(one).status().snapshot_index.is_none() {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.crash(one, CrashLoss::Nothing).await;
    cluster.remove_log(one).await;
    cluster.machines[&one].home.wreck();
    let disk = &cluster.machines[&one].disk;
    RaftLedger::make_log(disk, Path::new(DIR), &log_config()).await.unwrap();
    let refused = cluster.try_boot(one).await.unwrap_err();
    assert!(matches!(refused, StartError::LogLost { .. }), "{refused}");
}
