//! Three nodes: forwarding, loss of the leader, outages, membership, periodic tasks.

use super::test_cluster::{
    TestCluster, apply_tenant, config, has_tenant, peer, proposal, soon, tenant, with_id,
};
use crate::{Error, Ledger, LedgerConfig, Method, Proposal};
use model::{Caller, Command, NodeId, Timestamp};
use std::{sync::atomic::Ordering, time::Duration};
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn single_node_restarts_with_its_state() {
    let mut cluster = TestCluster::start(1, config()).await;
    let one = NodeId(1);
    let outcome = apply_tenant(&cluster.ledger(one), "acme").await;
    cluster.crash(one, CrashLoss::Unsynced).await;
    cluster.boot(one).await;
    cluster.wait_for_leader().await;
    let ledger = cluster.ledger(one);
    assert!(ledger.linearize(soon()).await.unwrap() >= outcome.revision);
    assert!(ledger.read(|state| has_tenant(state, "acme")));
    assert!(ledger.is_initialized().await);
    ledger.bootstrap(peer(one)).await.unwrap();
    apply_tenant(&ledger, "beta").await;
}

#[tokio::test(start_paused = true)]
async fn leader_crash_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    apply_tenant(&cluster.ledger(follower), "before").await;
    cluster.crash(leader, CrashLoss::Unsynced).await;
    let lost_at = Instant::now();
    apply_tenant(&cluster.ledger(follower), "after").await;
    assert!(lost_at.elapsed() < Duration::from_secs(2), "{:?}", lost_at.elapsed());
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "before") && has_tenant(&state, "after"));
    cluster.boot(leader).await;
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "before") && has_tenant(&state, "after"));
}

#[tokio::test(start_paused = true)]
async fn every_node_reads_the_writes_of_all_nodes() {
    let cluster = TestCluster::start(3, config()).await;
    for writer in 1..=3 {
        let name = format!("by-{writer}");
        let outcome = apply_tenant(&cluster.ledger(NodeId(writer)), &name).await;
        for reader in 1..=3 {
            let ledger = cluster.ledger(NodeId(reader));
            assert!(ledger.linearize(soon()).await.unwrap() >= outcome.revision);
            assert!(ledger.read(|state| has_tenant(state, &name)), "{writer} by {reader}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_serves_neither_linearizable_reads_nor_writes() {
    let cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    cluster.net.isolate(leader);
    let cut_off = cluster.ledger(leader);
    let quorum_at = cut_off.leadership().borrow().quorum_at.unwrap();
    let short = || Instant::now() + Duration::from_millis(800);
    assert!(matches!(cut_off.linearize(short()).await, Err(Error::NotLeader { .. })));
    let write = Proposal { deadline: short(), ..proposal(tenant("lost")) };
    let failed = cut_off.propose(write).await.unwrap_err();
    assert!(matches!(failed, Error::NotLeader { .. } | Error::Unknown), "{failed:?}");
    assert!(
        cut_off.leadership().borrow().quorum_at.unwrap() <= quorum_at + Duration::from_millis(100)
    );
    let other = cluster.wait_for_leader().await;
    assert_ne!(other, leader);
    apply_tenant(&cluster.ledger(other), "kept").await;
    cluster.net.heal();
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "kept"));
    assert!(!has_tenant(&state, "lost"));
}

#[tokio::test(start_paused = true)]
async fn node_catches_up_from_the_log_after_a_short_outage() {
    let mut cluster = TestCluster::start(3, config()).await;
    let away = NodeId(3);
    cluster.crash(away, CrashLoss::Unsynced).await;
    let leader = cluster.wait_for_leader().await;
    for n in 0..20 {
        apply_tenant(&cluster.ledger(leader), &format!("t-{n}")).await;
    }
    cluster.boot(away).await;
    assert!(has_tenant(&cluster.converge().await, "t-19"));
    assert_eq!(cluster.ledger(away).status().snapshot_index, None);
}

#[tokio::test(start_paused = true)]
async fn node_catches_up_from_a_snapshot_after_a_long_outage() {
    let small = LedgerConfig { log_keep_entries: 2, log_hold_bytes: 0, ..config() };
    let mut cluster = TestCluster::start(3, small).await;
    let away = NodeId(3);
    cluster.crash(away, CrashLoss::Unsynced).await;
    let leader = cluster.wait_for_leader().await;
    for n in 0..30 {
        apply_tenant(&cluster.ledger(leader), &format!("t-{n}")).await;
    }
    for id in cluster.running() {
        cluster.purge(id).await;
    }
    cluster.boot(away).await;
    assert!(has_tenant(&cluster.converge().await, "t-29"));
    assert!(cluster.net.calls.lock().unwrap()[&Method::Snapshot] > 0);
    let until = soon();
    while cluster.ledger(away).status().snapshot_index.is_none() {
        assert!(Instant::now() < until, "no snapshot is kept");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // The installed snapshot survives a crash.
    cluster.crash(away, CrashLoss::Unsynced).await;
    cluster.boot(away).await;
    assert!(has_tenant(&cluster.converge().await, "t-29"));
}

#[tokio::test(start_paused = true)]
async fn request_id_is_applied_once_across_a_leader_change() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    let ledger = cluster.ledger(follower);
    let at = Timestamp(1_000_000);
    // The leader applies the command, but its answers are lost. Then it crashes.
    cluster.net.lose_answers.store(true, Ordering::SeqCst);
    let asked = tokio::spawn({
        let ledger = ledger.clone();
        async move { ledger.propose(with_id(tenant("once"), at, 42)).await }
    });
    let until = soon();
    while !cluster.ledger(follower).read(|state| has_tenant(state, "once")) {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let first = ledger.read(|state| state.tenants.iter().next().unwrap().1.meta.revision);
    cluster.crash(leader, CrashLoss::Unsynced).await;
    cluster.net.lose_answers.store(false, Ordering::SeqCst);
    let outcome = asked.await.unwrap().unwrap();
    assert_eq!(outcome.revision, first, "the repeat got another answer");
    let again = ledger.propose(with_id(tenant("once"), at, 42)).await.unwrap();
    assert_eq!(again, outcome);
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_without_a_request_id_is_not_retried() {
    let cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.net.lose_answers.store(true, Ordering::SeqCst);
    let before = cluster.net.calls.lock().unwrap().get(&Method::Propose).copied();
    let outcome = cluster.ledger(follower).propose(proposal(tenant("maybe"))).await;
    assert_eq!(outcome, Err(Error::Unknown));
    let after = cluster.net.calls.lock().unwrap().get(&Method::Propose).copied();
    assert_eq!(after.unwrap_or(0), before.unwrap_or(0) + 1);
}

#[tokio::test(start_paused = true)]
async fn graceful_stop_transfers_leadership_at_once() {
    let cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let stopping = cluster.ledger(leader);
    let began = Instant::now();
    stopping.shutdown().await;
    assert_eq!(stopping.stopped().await, crate::StopReason::Shutdown);
    let follower = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    apply_tenant(&cluster.ledger(follower), "after").await;
    assert!(began.elapsed() < Duration::from_millis(150), "{:?}", began.elapsed());
    assert_eq!(stopping.propose(proposal(tenant("late"))).await, Err(Error::Stopped));
}

#[tokio::test(start_paused = true)]
async fn members_are_added_and_removed_through_any_node() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    cluster.ledger(follower).add_node(four, peer(four), soon()).await.unwrap();
    cluster.ledger(follower).add_node(four, peer(four), soon()).await.unwrap();
    apply_tenant(&cluster.ledger(four), "by-four").await;
    cluster.converge().await;
    let voters = |cluster: &TestCluster, at: NodeId| {
        let members = cluster.ledger(at).members();
        members.iter().filter(|member| member.voter).count()
    };
    assert_eq!(voters(&cluster, four), 4);
    cluster.ledger(four).remove_node(follower, soon()).await.unwrap();
    let leader = cluster.wait_for_leader().await;
    assert_eq!(voters(&cluster, leader), 3);
    apply_tenant(&cluster.ledger(four), "without").await;
}

#[tokio::test(start_paused = true)]
async fn leader_marks_unreachable_nodes_as_lost() {
    let mut cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    for id in cluster.running() {
        let (peer_addr, client_addr) = (format!("p{id}:1"), format!("c{id}:1"));
        let command = Command::ApplyNode {
            id,
            peer_addr,
            client_addr,
            feature_level_max: model::FEATURE_LEVEL_MIN,
        };
        let caller = Caller::Node(id);
        let outcome = Proposal { caller, ..proposal(command) };
        let outcome = cluster.ledger(leader).propose(outcome).await.unwrap();
        assert!(outcome.result.is_ok(), "{outcome:?}");
    }
    let away = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.crash(away, CrashLoss::Nothing).await;
    let alive = |cluster: &TestCluster| {
        cluster.ledger(leader).read(|state| state.nodes.get(&away).map(|node| node.alive))
    };
    let until = Instant::now() + Duration::from_secs(20);
    while alive(&cluster) != Some(false) {
        assert!(Instant::now() < until, "the loss was not noted");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.boot(away).await;
    while alive(&cluster) != Some(true) {
        assert!(Instant::now() < until, "the return was not noted");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn too_large_command_is_rejected_with_its_own_error_at_every_node() {
    let max = 4 << 10;
    let cluster = TestCluster::start(3, LedgerConfig { command_bytes_max: max, ..config() }).await;
    for id in (1..=3).map(NodeId) {
        let Command::ApplyTenant { mut draft, display_name } = tenant("large") else {
            unreachable!("a tenant is applied")
        };
        draft.annotations.insert("note".to_owned(), "x".repeat(max));
        let large = Command::ApplyTenant { draft, display_name };
        let began = Instant::now();
        let refused = cluster.ledger(id).propose(proposal(large)).await.unwrap_err();
        let Error::TooLarge { bytes, max: told } = refused else { panic!("{id}: {refused:?}") };
        assert!(bytes > told && told == max as u64, "{bytes} of {told}");
        assert!(refused.certainly_not_done());
        assert!(began.elapsed() < Duration::from_secs(1), "it is not tried again");
        apply_tenant(&cluster.ledger(id), &format!("after-{id}")).await;
    }
    assert!(!has_tenant(&cluster.converge().await, "large"));
}
