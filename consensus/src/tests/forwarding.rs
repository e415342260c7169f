//! Commands that share a call to the leader keep their own outcomes.

use super::{
    feature_level::{announce, until_level},
    test_cluster::{TestCluster, config, has_tenant, proposal, tenant, with_id},
};
use crate::{Error, Ledger, LedgerConfig, Method, Proposal, RaftLedger};
use futures::future::join_all;
use model::{Command, FEATURE_LEVEL_MAX, Name, NodeId, Outcome};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, timeout};

/// Three nodes with the newest feature level in force. Returns the leader and the ledger of a follower.
async fn three() -> (TestCluster, NodeId, RaftLedger) {
    let config = LedgerConfig { command_bytes_max: 1 << 10, ..config() };
    let cluster = Box::pin(TestCluster::start(3, config)).await;
    for id in cluster.running() {
        announce(&cluster, id, FEATURE_LEVEL_MAX).await;
    }
    until_level(&cluster, FEATURE_LEVEL_MAX).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.ledger(NodeId(leader.0 % 3 + 1));
    (cluster, leader, follower)
}

fn calls(cluster: &TestCluster) -> u64 {
    cluster.net.calls.lock().unwrap().get(&Method::Propose).copied().unwrap_or_default()
}

async fn together(ledger: &RaftLedger, all: Vec<Proposal>) -> Vec<Result<Outcome, Error>> {
    join_all(all.into_iter().map(|asked| ledger.propose(asked))).await
}

#[tokio::test(start_paused = true)]
async fn commands_share_a_call_and_keep_their_outcomes() {
    let (cluster, _, follower) = three().await;
    let rejected = Command::DeleteTenant { tenant: Name::new("nobody").unwrap() };
    let Command::ApplyTenant { draft, .. } = tenant("large") else { unreachable!("a tenant") };
    let large = Command::ApplyTenant { draft, display_name: "x".repeat(2 << 10) };
    let all = [tenant("first"), rejected, large, tenant("last")].map(proposal);
    let before = calls(&cluster);
    let outcomes = together(&follower, all.into()).await;
    assert_eq!(calls(&cluster) - before, 1);
    let [Ok(first), Ok(rejected), Err(Error::TooLarge { .. }), Ok(last)] = &outcomes[..] else {
        panic!("{outcomes:?}")
    };
    assert!(first.result.is_ok() && last.result.is_ok() && first.revision != last.revision);
    assert_eq!(rejected.result.as_ref().unwrap_err().code, "UNKNOWN_TENANT");
}

#[tokio::test(start_paused = true)]
async fn hung_call_holds_up_no_later_command_and_each_ends_at_its_own_deadline() {
    let (cluster, _, follower) = three().await;
    let (began, ms) = (Instant::now(), Duration::from_millis);
    let hang = async |name: &str, within_ms| {
        let asked = Proposal { deadline: began + ms(within_ms), ..proposal(tenant(name)) };
        assert_eq!(follower.propose(asked).await, Err(Error::Unknown), "{name}");
        let took = began.elapsed();
        assert!((ms(within_ms)..ms(within_ms + 10)).contains(&took), "{name} took {took:?}");
    };
    cluster.net.lose_answers.store(true, Ordering::SeqCst);
    let later = async {
        while !follower.read(|state| has_tenant(state, "short") && has_tenant(state, "long")) {
            assert!(began.elapsed() < ms(200), "the first commands were not applied");
            tokio::time::sleep(ms(5)).await;
        }
        // By now the leader has answered them too.
        tokio::time::sleep(ms(20)).await;
        cluster.net.lose_answers.store(false, Ordering::SeqCst);
        timeout(ms(50), follower.propose(proposal(tenant("later")))).await.unwrap().unwrap();
    };
    let hung = join_all([hang("short", 400), hang("long", 1_000)]);
    tokio::join!(hung, Box::pin(later));
}

#[tokio::test(start_paused = true)]
async fn caller_that_gives_up_does_not_cancel_the_others_of_its_call() {
    let (cluster, _, follower) = three().await;
    let before = calls(&cluster);
    let mut first = Box::pin(follower.propose(proposal(tenant("first"))));
    let mut second = Box::pin(follower.propose(proposal(tenant("second"))));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    // The call is under way when this ends.
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(first);
    assert!(second.await.unwrap().result.is_ok());
    assert_eq!(calls(&cluster) - before, 1);
}

#[tokio::test(start_paused = true)]
async fn change_of_leader_ends_a_shared_call_and_only_commands_with_an_id_are_repeated() {
    let (cluster, leader, follower) = three().await;
    cluster.net.isolate(leader);
    let began = Instant::now();
    let all = vec![proposal(tenant("plain")), with_id(tenant("repeated"), cluster.now(), 7)];
    let outcomes = together(&follower, all).await;
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    let [Err(Error::Unknown), Ok(repeated)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert!(repeated.result.is_ok(), "{repeated:?}");
    cluster.net.heal();
    assert!(!has_tenant(&cluster.converge().await, "plain"));
}

#[tokio::test(start_paused = true)]
async fn follower_learns_the_time_with_a_majority() {
    let s = Duration::from_secs;
    let (cluster, leader, follower) = three().await;
    let leader = cluster.ledger(leader);
    leader.leases().set_ttl(s(20));
    leader.leases().set_longest_break(s(5));
    for _ in 0..10 {
        tokio::time::sleep(s(1)).await;
        leader.linearize(Instant::now() + s(1)).await.unwrap();
    }
    // Until now, the follower has taken every pause for a break.
    follower.leases().set_longest_break(s(5));
    follower.linearize(Instant::now() + s(1)).await.unwrap();
    let now = follower.leases().confirmation().unwrap().clock;
    assert!(follower.leases().unbroken_for(now) >= s(9));
}
