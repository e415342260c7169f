//! Nodes of two builds: the feature level rises once all nodes know it, and then rejects the older
//! build.

use super::test_cluster::{TestCluster, apply_tenant, config, proposal, soon};
use crate::{Ledger, LedgerConfig, Proposal, StartError, StopReason};
use model::{Caller, Command, NodeId};
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

/// The newest level of the older build.
const OLD: u32 = model::FEATURE_LEVEL_MIN;
/// The newest level of the newer build.
const NEW: u32 = OLD + 1;

pub(super) async fn announce(cluster: &TestCluster, id: NodeId, feature_level_max: u32) {
    let (peer_addr, client_addr) = (format!("p{id}:1"), format!("c{id}:1"));
    let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
    let asked = Proposal { caller: Caller::Node(id), ..proposal(command) };
    let outcome = cluster.ledger(id).propose(asked).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

fn level(cluster: &TestCluster, id: NodeId) -> u32 {
    cluster.ledger(id).read(|state| state.globals.feature_level)
}

pub(super) async fn until_level(cluster: &TestCluster, wanted: u32) {
    let until = soon();
    while cluster.running().iter().any(|id| level(cluster, *id) != wanted) {
        assert!(Instant::now() < until, "level {wanted} is not in force in time");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Three nodes of the older build that have announced their level.
async fn three(config: LedgerConfig) -> TestCluster {
    let cluster =
        Box::pin(TestCluster::start(3, LedgerConfig { feature_level_max: OLD, ..config })).await;
    for id in cluster.running() {
        announce(&cluster, id, OLD).await;
    }
    cluster
}

async fn upgrade(cluster: &mut TestCluster, id: NodeId) {
    cluster.config.feature_level_max = NEW;
    cluster.crash(id, CrashLoss::Nothing).await;
    cluster.boot(id).await;
    cluster.wait_for_leader().await;
    announce(cluster, id, NEW).await;
}

#[tokio::test(start_paused = true)]
async fn feature_level_rises_with_the_last_upgrade_and_then_rejects_an_older_build() {
    let mut cluster = three(config()).await;
    let ids = cluster.running();
    until_level(&cluster, OLD).await;
    for (number, id) in ids.iter().enumerate() {
        cluster.converge().await;
        assert_eq!(level(&cluster, *id), OLD);
        apply_tenant(&cluster.ledger(*id), &format!("before-{number}")).await;
        upgrade(&mut cluster, *id).await;
        // Time for the leader's periodic tasks.
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    until_level(&cluster, NEW).await;
    for (number, id) in ids.iter().enumerate() {
        apply_tenant(&cluster.ledger(*id), &format!("after-{number}")).await;
    }
    let before = cluster.converge().await;
    // The older build cannot start on this folder, neither with the stored state nor when it must
    // rebuild it.
    let three = NodeId(3);
    cluster.config.feature_level_max = OLD;
    cluster.crash(three, CrashLoss::Nothing).await;
    let refused = cluster.try_boot(three).await.unwrap_err();
    assert!(matches!(refused, StartError::FeatureLevel(_)), "{refused}");
    assert!(refused.to_string().contains(&format!("feature level {NEW} is in force")), "{refused}");
    cluster.machines[&three].home.wreck();
    let refused = cluster.try_boot(three).await.unwrap_err();
    assert!(matches!(refused, StartError::FeatureLevel(_)), "{refused}");
    // The newer build can, and replaying the whole log gives the same state.
    cluster.config.feature_level_max = NEW;
    cluster.boot(three).await;
    let with_three = cluster.converge().await;
    assert_eq!(with_three.rows_hash(), before.rows_hash());
    for id in &ids {
        cluster.crash(*id, CrashLoss::Nothing).await;
        cluster.machines[id].home.wreck();
    }
    for id in &ids {
        cluster.boot(*id).await;
    }
    assert_eq!(cluster.converge().await.rows_hash(), before.rows_hash());
}

#[tokio::test(start_paused = true)]
async fn snapshot_with_a_newer_feature_level_is_rejected_by_an_older_build() {
    let mut cluster = three(LedgerConfig { log_keep_entries: 2, ..config() }).await;
    let (ids, three) = (cluster.running(), NodeId(3));
    for id in &ids {
        upgrade(&mut cluster, *id).await;
    }
    until_level(&cluster, NEW).await;
    let four = NodeId(4);
    for id in &ids {
        apply_tenant(&cluster.ledger(*id), &format!("by-{id}")).await;
        cluster.purge(*id).await;
    }
    cluster.config.feature_level_max = OLD;
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    let stopped = cluster.ledger(four);
    let stopped = tokio::spawn(async move { stopped.stopped().await });
    let deadline = Instant::now() + Duration::from_secs(3);
    let joined =
        cluster.ledger(three).add_node(four, super::test_cluster::peer(four), deadline).await;
    assert!(joined.is_err(), "it never holds the snapshot, so it never votes");
    let reason = tokio::time::timeout_at(soon(), stopped).await.unwrap().unwrap();
    assert_eq!(reason, StopReason::FeatureLevelUnknown { level: NEW, known: OLD });
}

#[tokio::test(start_paused = true)]
async fn pinned_feature_level_is_raised_by_the_operator() {
    let mut cluster = three(LedgerConfig { raise_rules: false, ..config() }).await;
    let one = NodeId(1);
    let raise = |cluster: &TestCluster| {
        let operator = model::Name::new("admin").unwrap();
        let command = Command::RaiseFeatureLevel { level: NEW };
        let asked = Proposal { caller: Caller::Operator(operator), ..proposal(command) };
        let ledger = cluster.ledger(one);
        async move { ledger.propose(asked).await.unwrap().result.is_ok() }
    };
    for id in cluster.running() {
        assert!(!raise(&cluster).await, "not everybody knows it");
        upgrade(&mut cluster, id).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(level(&cluster, one), OLD, "it stays at the minimum");
    assert!(raise(&cluster).await);
    until_level(&cluster, NEW).await;
    assert!(cluster.converge().await.tenants.is_empty());
}

#[tokio::test(start_paused = true)]
async fn feature_level_rises_only_after_every_member_announced_its_own() {
    let cluster = TestCluster::start(3, config()).await;
    for id in [NodeId(1), NodeId(2)] {
        announce(&cluster, id, NEW).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.converge().await.globals.feature_level, OLD);
    announce(&cluster, NodeId(3), NEW).await;
    until_level(&cluster, NEW).await;
}
