//! Leases of hosts never outlast the leader's last exchange with the node that grants them.

use super::test_cluster::{TestCluster, config, proposal, soon};
use crate::{Ledger, Proposal};
use model::{Caller, Command, NodeId};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(50);

/// Three nodes with rows in the state and leases of [`TTL`]. Returns the leader and one other node.
async fn three() -> (TestCluster, NodeId, NodeId) {
    let cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    for id in cluster.running() {
        let (peer_addr, client_addr) = (format!("p{id}:1"), format!("c{id}:1"));
        let command = Command::ApplyNode {
            id,
            peer_addr,
            client_addr,
            feature_level_max: model::FEATURE_LEVEL_MIN,
        };
        let asked = Proposal { caller: Caller::Node(id), ..proposal(command) };
        assert!(cluster.ledger(leader).propose(asked).await.unwrap().result.is_ok());
        cluster.ledger(id).leases().set_ttl(TTL);
    }
    let other = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    (cluster, leader, other)
}

async fn until(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < Duration::from_secs(20), "not within time: {what}");
        sleep(LOOK).await;
    }
}

fn rests_on(cluster: &TestCluster, id: NodeId) -> Option<Instant> {
    cluster.ledger(id).leases().confirmation().map(|confirmation| confirmation.at)
}

#[tokio::test(start_paused = true)]
async fn node_that_stopped_replicating_cannot_renew_leases_by_asking() {
    let (cluster, leader, other) = Box::pin(three()).await;
    until("leases rest on something", || rests_on(&cluster, other).is_some()).await;
    // The node receives the leader's messages and sends requests, but its disk hangs: it never
    // answers.
    cluster.net.mute(other);
    let counts = || cluster.ledger(leader).read(|state| state.is_alive(other));
    let lost_by = || (!counts()).then(|| cluster.ledger(leader).leases().silence(other)).flatten();
    until("the leader holds it for lost", || lost_by().is_some()).await;
    let begun = Instant::now();
    while begun.elapsed() < TTL {
        sleep(LOOK).await;
        let silence = lost_by().unwrap();
        let at = rests_on(&cluster, other).unwrap();
        assert!(
            at.elapsed() >= silence,
            "what it grants outlasts the leader's count by {silence:?}"
        );
    }
    assert!(lost_by().unwrap() >= TTL, "its questions count for nothing");
    // Reads still work.
    assert!(cluster.ledger(other).linearize(soon()).await.is_ok());
    cluster.net.heal();
    until("it is back", counts).await;
    until("it may grant again", || rests_on(&cluster, other).unwrap().elapsed() < TTL / 4).await;
}

#[tokio::test(start_paused = true)]
async fn node_unreachable_for_the_leader_cannot_renew_leases_by_asking() {
    let (cluster, leader, other) = Box::pin(three()).await;
    until("leases rest on something", || rests_on(&cluster, other).is_some()).await;
    cluster.net.deafen(other);
    let counts = || cluster.ledger(leader).read(|state| state.is_alive(other));
    until("the leader holds it for lost", || !counts()).await;
    for _ in 0..100 {
        sleep(LOOK).await;
        let silence = cluster.ledger(leader).leases().silence(other).unwrap();
        let at = rests_on(&cluster, other).unwrap();
        assert!(at.elapsed() >= silence, "{:?} {silence:?}", at.elapsed());
    }
    assert!(rests_on(&cluster, other).unwrap().elapsed() > Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn nodes_with_different_ttls_grant_the_shorter_and_wait_for_the_longer() {
    let (cluster, leader, other) = Box::pin(three()).await;
    let leases = |id| cluster.ledger(id).leases().clone();
    until("leases rest on something", || rests_on(&cluster, other).is_some()).await;
    leases(other).set_ttl(TTL * 3);
    until("the leader knows", || leases(leader).longest_ttl() == TTL * 3).await;
    assert_eq!(leases(other).confirmation().map(|confirmation| confirmation.ttl), Some(TTL));
    leases(other).set_ttl(TTL / 2);
    assert_eq!(leases(other).confirmation().map(|confirmation| confirmation.ttl), Some(TTL / 2));
}
