//! A replica with a changed state: which nodes stop, and what happens if no majority agrees.

use super::test_cluster::{
    TestCluster, apply_tenant, config, has_tenant, proposal, soon, tenant, with_id,
};
use crate::{Error, Ledger, LedgerConfig, Proposal, StartError, StopReason, snapshot};
use model::{NodeId, Timestamp};
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::{task::JoinHandle, time::Instant};

/// Exchanges hashes often. Otherwise fast writers would finish before the first exchange.
fn busy() -> LedgerConfig {
    LedgerConfig { duty_ms: 20, ..config() }
}

fn stopping(cluster: &TestCluster, id: NodeId) -> JoinHandle<StopReason> {
    let ledger = cluster.ledger(id);
    tokio::spawn(async move { ledger.stopped().await })
}

async fn in_time<T>(what: &str, task: JoinHandle<T>) -> T {
    match tokio::time::timeout_at(soon(), task).await {
        Ok(done) => done.unwrap(),
        Err(_) => panic!("{what} did not happen in time"),
    }
}

/// Writes through `at`, where the cluster may reject writes for a while. Returns the number
/// accepted.
async fn write(cluster: &TestCluster, at: NodeId, round: &str, writes: usize) -> usize {
    let mut taken = 0;
    for n in 0..writes {
        let deadline = Instant::now() + Duration::from_millis(300);
        let asked = Proposal { deadline, ..proposal(tenant(&format!("{round}-{n}"))) };
        taken += usize::from(cluster.ledger(at).propose(asked).await.is_ok());
    }
    taken
}

/// The log index of a node's dump of row hashes, and whether tenant acme is in it.
async fn rows(cluster: &TestCluster, id: NodeId) -> (String, bool) {
    let text = cluster.note(id, snapshot::ROWS).await.unwrap();
    let head = text.lines().next().unwrap().to_owned();
    let index = head.split("log index ").nth(1).unwrap().split(',').next().unwrap();
    let has = text.lines().any(|line| line.starts_with("Tenant") && line.contains("acme"));
    (index.to_owned(), has)
}

async fn diverged_node_stops(of_three: impl Fn(NodeId, &TestCluster) -> NodeId) {
    let mut cluster = Box::pin(TestCluster::start(3, busy())).await;
    let leader = cluster.wait_for_leader().await;
    let diverged = of_three(leader, &cluster);
    let others: Vec<_> = cluster.running().into_iter().filter(|id| *id != diverged).collect();
    apply_tenant(&cluster.ledger(leader), "acme").await;
    cluster.converge().await;
    cluster.ledger(diverged).corrupt_for_test();
    let stopped = stopping(&cluster, diverged);
    for n in 0..40 {
        // The leader may stop before it answers. With a request id the same request is sent again.
        let asked = with_id(tenant(&format!("t-{n}")), Timestamp(1_000_000), n);
        let outcome = cluster.ledger(others[0]).propose(asked).await.unwrap();
        assert!(outcome.result.is_ok(), "{outcome:?}");
    }
    let reason = in_time("the end of the diverged one", stopped).await;
    assert!(matches!(reason, StopReason::Diverged { .. }), "{reason:?}");
    assert!(reason.to_string().contains("state-hashes"), "{reason}");
    for id in &others {
        assert!(!cluster.ledger(*id).is_stopped_for_test(), "node {id} goes on");
    }
    // Both sides wrote their row hashes for the same index.
    let (diverged_index, diverged_has) = rows(&cluster, diverged).await;
    let (index, has) = rows(&cluster, others[0]).await;
    assert_eq!((diverged_has, has), (false, true));
    assert_eq!(diverged_index, index);
    cluster.crash(diverged, CrashLoss::Nothing).await;
    apply_tenant(&cluster.ledger(others[0]), "while-it-is-away").await;
    cluster.boot(diverged).await;
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "acme") && has_tenant(&state, "t-39"));
    let before = cluster.note(diverged, snapshot::REBUILT_NOTE).await.unwrap();
    assert!(before.starts_with("rebuilt from the log"), "{before}");
    // The rebuilt node takes part again.
    write(&cluster, diverged, "later", 20).await;
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn diverged_follower_stops_and_is_rebuilt() {
    Box::pin(diverged_node_stops(|leader, cluster| {
        cluster.running().into_iter().find(|id| *id != leader).unwrap()
    }))
    .await;
}

#[tokio::test(start_paused = true)]
async fn diverged_leader_stops_and_the_others_continue() {
    Box::pin(diverged_node_stops(|leader, _| leader)).await;
}

#[tokio::test(start_paused = true)]
async fn two_differing_voters_keep_running_and_reject_writes() {
    let mut cluster = TestCluster::start(2, busy()).await;
    let leader = cluster.wait_for_leader().await;
    let other = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    apply_tenant(&cluster.ledger(leader), "acme").await;
    cluster.converge().await;
    cluster.ledger(other).corrupt_for_test();
    let before = write(&cluster, leader, "before", 40).await;
    assert!(before < 40, "the dispute is noted");
    for at in [leader, other] {
        let deadline = Instant::now() + Duration::from_secs(2);
        let asked = Proposal { deadline, ..proposal(tenant("refused")) };
        assert_eq!(cluster.ledger(at).propose(asked).await, Err(Error::Disputed));
        assert!(!cluster.ledger(at).is_stopped_for_test(), "node {at} is not stopped by guess");
        assert!(cluster.ledger(at).linearize(soon()).await.is_ok(), "what there is can be read");
    }
    // The operator finds out which node is wrong, and rebuilds its state.
    cluster.crash(other, CrashLoss::Nothing).await;
    cluster.machines[&other].home.wreck();
    cluster.boot(other).await;
    apply_tenant(&cluster.ledger(leader), "after").await;
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "acme") && has_tenant(&state, "after"));
}

#[tokio::test(start_paused = true)]
async fn returning_voter_ends_a_dispute() {
    let mut cluster = TestCluster::start(3, busy()).await;
    let leader = cluster.wait_for_leader().await;
    apply_tenant(&cluster.ledger(leader), "acme").await;
    cluster.converge().await;
    let away = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.crash(away, CrashLoss::Nothing).await;
    cluster.ledger(leader).corrupt_for_test();
    let rest = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    assert!(write(&cluster, rest, "before", 40).await < 40, "the dispute is noted");
    let stopped = stopping(&cluster, leader);
    assert!(!stopped.is_finished(), "one against one");
    cluster.boot(away).await;
    let reason = in_time("the verdict", stopped).await;
    assert!(matches!(reason, StopReason::Diverged { .. }), "{reason:?}");
    apply_tenant(&cluster.ledger(rest), "after").await;
    cluster.crash(leader, CrashLoss::Nothing).await;
    cluster.boot(leader).await;
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "acme") && has_tenant(&state, "after"));
}

#[tokio::test(start_paused = true)]
async fn node_with_a_diverged_snapshot_does_not_restart_forever() {
    let small = LedgerConfig { log_keep_entries: 2, ..busy() };
    let mut cluster = TestCluster::start(3, small).await;
    let leader = cluster.wait_for_leader().await;
    let diverged = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    apply_tenant(&cluster.ledger(leader), "acme").await;
    cluster.converge().await;
    cluster.ledger(diverged).corrupt_for_test();
    cluster.purge(diverged).await;
    for round in ["first", "second"] {
        let stopped = stopping(&cluster, diverged);
        write(&cluster, leader, round, 40).await;
        let reason = in_time(round, stopped).await;
        assert!(matches!(reason, StopReason::Diverged { .. }), "{reason:?}");
        cluster.crash(diverged, CrashLoss::Nothing).await;
        if round == "first" {
            cluster.boot(diverged).await;
        }
    }
    for _ in 0..2 {
        let refused = cluster.try_boot(diverged).await.unwrap_err();
        assert!(matches!(refused, StartError::Diverged { .. }), "{refused}");
        assert!(refused.to_string().contains("join it again"), "{refused}");
    }
    apply_tenant(&cluster.ledger(leader), "without-it").await;
}
