//! Nodes at rest wake only for heartbeats, and still notice a silent leader in time.

use super::test_cluster::{TestCluster, config, peer, soon};
use crate::{Ledger, MemberChange, Method};
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use std::time::Duration;
use storage::disk::simulated::{CrashLoss, SimulatedDiskConfig};
use tokio::time::{Instant, sleep, timeout_at};

const SECOND: Duration = Duration::from_secs(1);

fn calls(cluster: &TestCluster, method: Method) -> u64 {
    cluster.net.calls.lock().unwrap().get(&method).copied().unwrap_or_default()
}

/// Three nodes at the newest feature level.
async fn upgraded() -> TestCluster {
    let cluster = TestCluster::start(3, config()).await;
    for id in (1..=3).map(NodeId) {
        super::feature_level::announce(&cluster, id, model::FEATURE_LEVEL_MAX).await;
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn follower_at_rest_wakes_only_for_calls_and_asks_for_votes_in_time() {
    let cluster = upgraded().await;
    let leader = cluster.wait_for_leader().await;
    sleep(3 * SECOND).await;
    let follower = cluster.ledger(NodeId(leader.0 % 3 + 1));
    let (appends, votes) = (calls(&cluster, Method::Append), calls(&cluster, Method::PreVote));
    // openraft sends its metrics whenever it wakes.
    let (mut metrics, mut wakes) = (follower.inner_core().raft.metrics(), 0);
    let until = Instant::now() + SECOND;
    while timeout_at(until, metrics.changed()).await.is_ok() {
        wakes += 1;
    }
    assert!(wakes <= 40, "it woke {wakes} times");
    let heartbeats = (calls(&cluster, Method::Append) - appends) / 2;
    // The confirmations for leases cause none.
    assert!((6..=7).contains(&heartbeats), "{heartbeats} heartbeats");
    assert_eq!(calls(&cluster, Method::PreVote), votes);

    cluster.net.isolate(leader);
    sleep(Duration::from_millis(config().election_max_ms)).await;
    assert_eq!(calls(&cluster, Method::PreVote), votes, "the lease of the leader still counts");
    sleep(Duration::from_millis(config().election_max_ms)).await;
    assert!(calls(&cluster, Method::PreVote) > votes, "no follower asked for votes");
}

#[tokio::test(start_paused = true)]
async fn learner_of_a_single_voter_gets_heartbeats_during_reads() {
    let mut cluster = TestCluster::start(1, config()).await;
    let (leader, id) = (cluster.ledger(NodeId(1)), NodeId(2));
    cluster.add_machine(id).await;
    cluster.boot(id).await;
    leader.change_members(MemberChange::Learn { id, peer: peer(id) }, soon()).await.unwrap();
    let before = calls(&cluster, Method::Append);
    for _ in 0..100 {
        leader.linearize(soon()).await.unwrap();
        sleep(SECOND / 100).await;
    }
    let heartbeats = calls(&cluster, Method::Append) - before;
    assert!(heartbeats >= 6, "{heartbeats} heartbeats");
}

/// The time until another node leads.
async fn replacement_of(cluster: &TestCluster, leader: NodeId) -> Duration {
    let (began, others) = (Instant::now(), (1..=3).map(NodeId).filter(|id| *id != leader));
    while !others.clone().any(|id| cluster.ledger(id).inner_core().leadership.borrow().is_leader) {
        assert!(began.elapsed() < 10 * SECOND, "no other node leads");
        sleep(SECOND / 200).await;
    }
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn stall_is_no_election_but_a_killed_or_hung_leader_is_replaced() {
    let mut cluster = upgraded().await;
    for phase_ms in (0..150).step_by(15) {
        let rest = 3 * SECOND + Duration::from_millis(phase_ms);
        sleep(rest).await;
        let (leader, votes) = (cluster.wait_for_leader().await, calls(&cluster, Method::Vote));
        *cluster.net.stall.lock().unwrap() = Some((leader, Instant::now() + SECOND * 7 / 10));
        sleep(rest).await;
        assert_eq!(calls(&cluster, Method::Vote), votes, "a stall has caused an election");

        cluster.net.isolate(leader);
        assert!(replacement_of(&cluster, leader).await < 2 * SECOND);
        cluster.net.heal();
        sleep(rest).await;

        let leader = cluster.wait_for_leader().await;
        cluster.crash(leader, CrashLoss::Unsynced).await;
        assert!(replacement_of(&cluster, leader).await < SECOND / 3);
        cluster.boot(leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_with_slow_disks_elect_a_leader_in_a_few_terms() {
    for nodes in [1, 3, 5] {
        let mut cluster = TestCluster::start(nodes, config()).await;
        for id in (1..=nodes).map(NodeId) {
            cluster.crash(id, CrashLoss::Unsynced).await;
        }
        for id in (1..=nodes).map(NodeId) {
            cluster.boot(id).await;
            let slow = SimulatedDiskConfig { sync_us: (600_000, 800_000), ..Default::default() };
            cluster.machines[&id].disk.configure(slow);
        }
        sleep(20 * SECOND).await;
        let role = cluster.ledger(NodeId(1)).inner_core().raft.server_metrics();
        let role = role.borrow_watched().clone();
        assert!(role.current_leader.is_some() && role.vote.leader_id.term <= 2 * nodes, "{role}");
    }
}
