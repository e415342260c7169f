//! Data below the minimum feature level: it opens among nodes of this release, and not beside older ones.

use super::{
    feature_level::{announce, until_level},
    store_migration::{stop_with_old_store, stored},
    test_cluster::{TestCluster, apply_tenant, config, has_tenant, peer, soon, wait_until},
};
use crate::{Ledger, LedgerConfig, MemberChange, StopReason};
use model::{Command, FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, NodeId, Revision, State};
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::time::{sleep, timeout};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Three nodes of the release with this level, with the tenant `old`.
async fn three(level: u32) -> TestCluster {
    let config = LedgerConfig { feature_level_max: level, raise_rules: false, ..config() };
    let cluster = Box::pin(TestCluster::start(3, config)).await;
    cluster.net.old.lock().unwrap().extend(ALL);
    for id in ALL {
        announce(&cluster, id, level).await;
    }
    until_level(&cluster, level).await;
    apply_tenant(&cluster.ledger(ALL[0]), "old").await;
    cluster.converge().await;
    cluster
}

/// Starts a node with the release of this level.
async fn start(cluster: &mut TestCluster, id: NodeId, level: u32) {
    cluster.config.feature_level_max = level;
    cluster.net.old.lock().unwrap().remove(&id);
    cluster.net.old.lock().unwrap().extend((level < FEATURE_LEVEL_MAX).then_some(id));
    Box::pin(cluster.boot(id)).await;
}

async fn refusal(cluster: &TestCluster, id: NodeId) -> StopReason {
    let ledger = cluster.ledger(id);
    let (read, reason) =
        tokio::join!(ledger.linearize(soon()), timeout(Duration::from_secs(15), ledger.stopped()));
    assert!(read.is_err(), "it has served a read");
    reason.unwrap()
}

#[tokio::test(start_paused = true)]
async fn node_stops_beside_older_ones_and_its_release_takes_the_folder_back() {
    for is_store_lost in [false, true] {
        let mut cluster = three(14).await;
        let id = cluster.wait_for_leader().await;
        stop_with_old_store(&mut cluster, id).await;
        let mut before = stored(&cluster, id);
        if is_store_lost {
            cluster.machines[&id].home.wreck();
            before.1 = 0;
        }
        let leader = cluster.ledger(cluster.wait_for_leader().await);
        let term = leader.status().term;
        apply_tenant(&leader, "meanwhile").await;
        start(&mut cluster, id, FEATURE_LEVEL_MAX).await;
        let reason = refusal(&cluster, id).await;
        assert!(matches!(reason, StopReason::OlderNodes { level: 14, .. }), "{reason}");
        assert!(reason.to_string().contains("to 0.17 first"), "{reason}");
        cluster.crash(id, CrashLoss::Unsynced).await;
        assert_eq!(stored(&cluster, id), before);
        assert_eq!(leader.status().term, term, "the old nodes were disturbed");
        start(&mut cluster, id, 14).await;
        let state = cluster.converge().await;
        assert!(state.globals.feature_level == 14 && has_tenant(&state, "meanwhile"));
    }
}

#[tokio::test(start_paused = true)]
async fn majority_of_this_release_does_not_lead_while_an_older_node_answers() {
    let mut cluster = three(16).await;
    let old =
        ALL.into_iter().find(|id| !cluster.ledger(*id).leadership().borrow().is_leader).unwrap();
    // The old node lacks an entry, so it cannot be elected either.
    cluster.crash(old, CrashLoss::Nothing).await;
    let new = cluster.running();
    apply_tenant(&cluster.ledger(new[0]), "later").await;
    for id in &new {
        cluster.crash(*id, CrashLoss::Nothing).await;
    }
    start(&mut cluster, old, 16).await;
    for id in &new {
        start(&mut cluster, *id, FEATURE_LEVEL_MAX).await;
    }
    for id in new {
        assert_eq!(refusal(&cluster, id).await, StopReason::OlderNodes { level: 16, node: old });
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_of_this_release_raise_the_level_first_also_over_a_dead_member() {
    let mut cluster = three(14).await;
    let dead = ALL[2];
    cluster.crash(dead, CrashLoss::Nothing).await;
    wait_until("it is lost", || !cluster.ledger(ALL[0]).read(|state| state.is_alive(dead))).await;
    let found = cluster.converge().await.globals.revision;
    for id in &ALL[..2] {
        stop_with_old_store(&mut cluster, *id).await;
    }
    for id in &ALL[..2] {
        start(&mut cluster, *id, FEATURE_LEVEL_MAX).await;
    }
    let (reader, writer) = (cluster.ledger(ALL[0]), cluster.ledger(ALL[1]));
    let read = async {
        reader.linearize(soon()).await.unwrap();
        reader.read(State::clone)
    };
    let (state, written) = tokio::join!(read, Box::pin(apply_tenant(&writer, "new")));
    assert_eq!(state.globals.feature_level, FEATURE_LEVEL_MIN);
    assert!(has_tenant(&state, "old") && !state.is_alive(dead));
    cluster.converge().await;
    let raise = Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MIN };
    let raised = writer.journal(found, 100).unwrap().into_iter().find(|row| row.command == raise);
    assert!(raised.unwrap().revision < written.revision);
    assert_eq!(writer.journal(Revision(0), 1).unwrap()[0].revision, Revision(1));

    start(&mut cluster, dead, 14).await;
    let reason = timeout(Duration::from_secs(10), cluster.ledger(dead).stopped()).await.unwrap();
    assert!(matches!(reason, StopReason::FeatureLevelUnknown { .. }), "{reason}");
    cluster.crash(dead, CrashLoss::Nothing).await;
    start(&mut cluster, dead, FEATURE_LEVEL_MAX).await;
    assert!(has_tenant(&cluster.converge().await, "new"));
}

#[tokio::test(start_paused = true)]
async fn node_that_replays_old_levels_runs_beside_the_previous_release() {
    let mut cluster = three(FEATURE_LEVEL_MIN).await;
    let (id, leader) = (NodeId(4), cluster.wait_for_leader().await);
    cluster.add_machine(id).await;
    start(&mut cluster, id, FEATURE_LEVEL_MAX).await;
    cluster.ledger(leader).add_node(id, peer(id), soon()).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    let transfer = MemberChange::Transfer { from: leader, to: Some(id) };
    cluster.ledger(id).change_members(transfer, soon()).await.unwrap();
    apply_tenant(&cluster.ledger(id), "new").await;
    assert_eq!(cluster.converge().await.globals.feature_level, FEATURE_LEVEL_MIN);
}
