//! Nodes at rest wake only for heartbeats, and still notice a silent leader in time.

use super::test_cluster::{TestCluster, config, peer, soon};
use crate::{Ledger, MemberChange, Method};
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const SECOND: Duration = Duration::from_secs(1);

fn calls(cluster: &TestCluster, method: Method) -> u64 {
    cluster.net.calls.lock().unwrap().get(&method).copied().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn follower_at_rest_wakes_only_for_calls_and_asks_for_votes_in_time() {
    let cluster = TestCluster::start(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    sleep(SECOND).await;
    let follower = cluster.ledger(NodeId(leader.0 % 3 + 1));
    let (appends, votes) = (calls(&cluster, Method::Append), calls(&cluster, Method::PreVote));
    // openraft sends its metrics whenever it wakes. Its tick alone would wake it 100 times.
    let (mut metrics, mut wakes) = (follower.inner_core().raft.metrics(), 0);
    let until = Instant::now() + SECOND;
    while timeout_at(until, metrics.changed()).await.is_ok() {
        wakes += 1;
    }
    assert!(wakes <= 70, "it woke {wakes} times");
    let heartbeats = (calls(&cluster, Method::Append) - appends) / 2;
    assert!((19..=27).contains(&heartbeats), "{heartbeats} heartbeats");
    assert_eq!(calls(&cluster, Method::PreVote), votes);

    cluster.net.isolate(leader);
    sleep(Duration::from_millis(config().election_max_ms)).await;
    assert_eq!(calls(&cluster, Method::PreVote), votes, "the lease of the leader still counts");
    // The longest election timeout, and two ticks.
    sleep(Duration::from_millis(config().election_max_ms + 20)).await;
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
    assert!(heartbeats >= 15, "{heartbeats} heartbeats");
}
