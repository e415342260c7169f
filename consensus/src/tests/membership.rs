//! Members are added, promoted and removed, and leadership is transferred, also across a leader
//! change.

use super::test_cluster::{
    TestCluster, apply_tenant, config, has_tenant, peer, proposal, soon, tenant,
};
use crate::{
    Error, Ledger, LedgerConfig, MemberChange, MembershipError, Method, Proposal, StopReason,
};
use model::{Caller, Command, FEATURE_LEVEL_MAX, NodeId};
use std::time::Duration;
use storage::disk::simulated::CrashLoss;
use tokio::time::Instant;

const LOOK: Duration = Duration::from_millis(20);

async fn until(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < Duration::from_secs(60), "not within time: {what}");
        tokio::time::sleep(LOOK).await;
    }
}

/// Nodes 1 to `nodes` with rows in the state, and the newest feature level in force.
async fn known(nodes: u64, config: LedgerConfig) -> TestCluster {
    let cluster = Box::pin(TestCluster::start(nodes, config)).await;
    for id in (1..=nodes).map(NodeId) {
        row(&cluster, id).await;
    }
    let leader = cluster.wait_for_leader().await;
    until("the feature level", || {
        cluster.ledger(leader).read(|state| state.globals.feature_level) == FEATURE_LEVEL_MAX
    })
    .await;
    cluster
}

async fn row(cluster: &TestCluster, id: NodeId) {
    let (peer_addr, client_addr) = (format!("p{id}:1"), format!("c{id}:1"));
    let command =
        Command::ApplyNode { id, peer_addr, client_addr, feature_level_max: FEATURE_LEVEL_MAX };
    propose(cluster, Caller::Node(id), command).await.unwrap();
}

async fn propose(cluster: &TestCluster, caller: Caller, command: Command) -> Result<(), String> {
    let leader = cluster.wait_for_leader().await;
    let asked = Proposal { caller, ..proposal(command) };
    let outcome = cluster.ledger(leader).propose(asked).await.unwrap();
    outcome.result.map(drop).map_err(|refused| refused.code)
}

async fn change(cluster: &TestCluster, change: MemberChange) -> Result<(), Error> {
    let leader = cluster.wait_for_leader().await;
    cluster.ledger(leader).change_members(change, soon()).await
}

/// The three steps of an operator's removal.
async fn remove(cluster: &TestCluster, id: NodeId) -> Result<(), Error> {
    change(cluster, MemberChange::Demote { id, force: false }).await?;
    propose(cluster, Caller::System, Command::RemoveNode { id }).await.unwrap();
    change(cluster, MemberChange::Remove { id }).await
}

fn others(cluster: &TestCluster, leader: NodeId) -> Vec<NodeId> {
    cluster.running().into_iter().filter(|id| *id != leader).collect()
}

fn refusal(answer: Result<(), Error>) -> MembershipError {
    let Err(Error::Members(refusal)) = answer else { panic!("{answer:?}") };
    refusal
}

fn voters(cluster: &TestCluster, at: NodeId) -> Vec<u64> {
    let members = cluster.ledger(at).members();
    members.iter().filter(|member| member.voter).map(|member| member.id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn learner_is_promoted_only_after_it_caught_up() {
    let lag = LedgerConfig { learner_lag_entries: 2, ..config() };
    let mut cluster = known(1, lag).await;
    let (one, two) = (NodeId(1), NodeId(2));
    let unknown = refusal(change(&cluster, MemberChange::Promote { id: two }).await);
    assert_eq!(unknown, MembershipError::Unknown { node: two });
    cluster.add_machine(two).await;
    cluster.boot(two).await;
    let learn = MemberChange::Learn { id: two, peer: peer(two) };
    change(&cluster, learn.clone()).await.unwrap();
    change(&cluster, learn).await.unwrap();
    row(&cluster, two).await;
    cluster.converge().await;
    assert_eq!(voters(&cluster, one), [1]);
    let transfer = MemberChange::Transfer { from: one, to: Some(two) };
    assert_eq!(refusal(change(&cluster, transfer).await), MembershipError::Learner { node: two });
    // The learner no longer confirms entries. First it lags behind, then it counts as out of
    // contact.
    cluster.net.mute(two);
    for n in 0..5 {
        apply_tenant(&cluster.ledger(one), &format!("t-{n}")).await;
    }
    let refused = refusal(change(&cluster, MemberChange::Promote { id: two }).await);
    assert!(matches!(refused, MembershipError::Lagging { lag: 5.., max: 2, .. }), "{refused:?}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    let refused = refusal(change(&cluster, MemberChange::Promote { id: two }).await);
    assert_eq!(refused, MembershipError::Silent { node: two });
    cluster.net.heal();
    cluster.converge().await;
    until("it has caught up", || cluster.ledger(one).inner_core().lag(two) == Ok(Some(0))).await;
    change(&cluster, MemberChange::Promote { id: two }).await.unwrap();
    change(&cluster, MemberChange::Promote { id: two }).await.unwrap();
    assert_eq!(voters(&cluster, one), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn leadership_goes_to_the_named_node_and_every_write_has_an_outcome() {
    let cluster = known(3, config()).await;
    for round in 0..6 {
        let from = cluster.wait_for_leader().await;
        let to = others(&cluster, from)[round % 2];
        // Writes without a request id: after an unknown outcome they are not retried.
        let writers: Vec<_> = (1..=3)
            .flat_map(|node| (0..4).map(move |lane| (node, lane)))
            .map(|(node, lane)| {
                let ledger = cluster.ledger(NodeId(node));
                tokio::spawn(async move {
                    for write in 0..10 {
                        apply_tenant(&ledger, &format!("r{round}-n{node}-l{lane}-w{write}")).await;
                    }
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(5)).await;
        let transfer = MemberChange::Transfer { from, to: Some(to) };
        change(&cluster, transfer.clone()).await.unwrap();
        change(&cluster, transfer).await.unwrap();
        for writer in writers {
            writer.await.unwrap();
        }
        assert_eq!(cluster.wait_for_leader().await, to);
    }
    let state = cluster.converge().await;
    assert_eq!(state.tenants.len(), 6 * 3 * 4 * 10);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_not_transferred_to_an_unreachable_or_unknown_node() {
    let mut cluster = known(3, config()).await;
    let from = cluster.wait_for_leader().await;
    let away = others(&cluster, from)[0];
    cluster.crash(away, CrashLoss::Unsynced).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let refused = refusal(change(&cluster, MemberChange::Transfer { from, to: Some(away) }).await);
    assert_eq!(refused, MembershipError::Silent { node: away });
    let refused =
        refusal(change(&cluster, MemberChange::Transfer { from, to: Some(NodeId(9)) }).await);
    assert_eq!(refused, MembershipError::Unknown { node: NodeId(9) });
    assert_eq!(cluster.wait_for_leader().await, from, "it still leads");
    apply_tenant(&cluster.ledger(from), "still").await;
    // Without a named node, leadership goes to the reachable one.
    change(&cluster, MemberChange::Transfer { from, to: None }).await.unwrap();
    let leader = cluster.wait_for_leader().await;
    assert!(leader != from && leader != away);
    // The transfer is done. Repeating the request must not move leadership again.
    change(&cluster, MemberChange::Transfer { from, to: None }).await.unwrap();
    assert_eq!(cluster.wait_for_leader().await, leader);
}

#[tokio::test(start_paused = true)]
async fn removal_that_would_cost_the_majority_is_rejected() {
    let mut cluster = known(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let [away, here] = others(&cluster, leader)[..] else { panic!() };
    cluster.crash(away, CrashLoss::Unsynced).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let demote = |id| MemberChange::Demote { id, force: false };
    let refused = refusal(change(&cluster, demote(here)).await);
    let expected = MembershipError::NoQuorum { node: here, voters: 2, up: 1, needed: 2 };
    assert_eq!(refused, expected);
    remove(&cluster, away).await.unwrap();
    assert_eq!(voters(&cluster, leader).len(), 2);
    // The leader can be removed too, after a transfer. The last voter stays.
    remove(&cluster, leader).await.unwrap();
    assert_eq!(voters(&cluster, here), [here.0]);
    assert_eq!(cluster.ledger(leader).stopped().await, StopReason::Removed { node: leader });
    let last = cluster.ledger(here).change_members(demote(here), soon()).await;
    assert_eq!(refusal(last), MembershipError::LastVoter { node: here });
    apply_tenant(&cluster.ledger(here), "alone").await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_stops_and_cannot_rejoin() {
    let mut cluster = known(3, config()).await;
    let leader = cluster.wait_for_leader().await;
    let [gone, dead] = others(&cluster, leader)[..] else { panic!() };
    // The first node runs during its removal and learns of it from the log.
    remove(&cluster, gone).await.unwrap();
    let begun = Instant::now();
    assert_eq!(cluster.ledger(gone).stopped().await, StopReason::Removed { node: gone });
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    cluster.crash(gone, CrashLoss::Nothing).await;
    // It may start again, but its own state records the removal.
    cluster.boot(gone).await;
    assert_eq!(cluster.ledger(gone).stopped().await, StopReason::Removed { node: gone });
    let add = MemberChange::Add { id: gone, peer: peer(gone) };
    let refused = cluster.ledger(leader).change_members(add, soon()).await;
    assert_eq!(refusal(refused), MembershipError::Removed { node: gone });
    // The second node is down during its removal and learns of it from its peers.
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    cluster.ledger(leader).add_node(four, peer(four), soon()).await.unwrap();
    row(&cluster, four).await;
    cluster.crash(dead, CrashLoss::Unsynced).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let steps =
        [MemberChange::Demote { id: dead, force: false }, MemberChange::Remove { id: dead }];
    cluster.ledger(leader).change_members(steps[0].clone(), soon()).await.unwrap();
    propose_at(&cluster, leader, Command::RemoveNode { id: dead }).await;
    cluster.ledger(leader).change_members(steps[1].clone(), soon()).await.unwrap();
    cluster.net.bar(dead);
    cluster.boot(dead).await;
    assert_eq!(cluster.ledger(dead).stopped().await, StopReason::Removed { node: dead });
}

async fn propose_at(cluster: &TestCluster, at: NodeId, command: Command) {
    let outcome = cluster.ledger(at).propose(proposal(command)).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn next_leader_finishes_an_interrupted_removal() {
    let mut cluster = known(4, config()).await;
    let leader = cluster.wait_for_leader().await;
    let gone = others(&cluster, leader)[0];
    // The state records the removal. Then the leader crashes before Raft removes the node.
    propose(&cluster, Caller::System, Command::RemoveNode { id: gone }).await.unwrap();
    cluster.crash(leader, CrashLoss::Unsynced).await;
    let next = others(&cluster, gone)[0];
    until("raft let it go", || {
        cluster.ledger(next).members().iter().all(|member| member.id != gone)
    })
    .await;
    cluster.boot(leader).await;
    assert_eq!(cluster.ledger(gone).stopped().await, StopReason::Removed { node: gone });
    cluster.crash(gone, CrashLoss::Nothing).await;
    let ids = |cluster: &TestCluster| -> (Vec<u64>, Vec<u64>) {
        let rows =
            cluster.ledger(next).read(|state| state.nodes.iter().map(|(id, _)| id.0).collect());
        (voters(cluster, next), rows)
    };
    cluster.converge().await;
    let (group, rows) = ids(&cluster);
    assert_eq!(group, rows, "the group and the state agree");
    assert_eq!(group.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn dead_members_are_removed_one_by_one_down_to_min_voters() {
    let policy = LedgerConfig { dead_node_cleanup_ms: 20_000, min_voters: 3, ..config() };
    let mut cluster = known(5, policy).await;
    let leader = cluster.wait_for_leader().await;
    let away: Vec<_> = others(&cluster, leader).into_iter().take(2).collect();
    cluster.crash(away[0], CrashLoss::Unsynced).await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(voters(&cluster, leader).len(), 5, "not yet");
    until("the dead one is let go", || voters(&cluster, leader).len() == 4).await;
    cluster.crash(away[1], CrashLoss::Unsynced).await;
    until("the next one too", || voters(&cluster, leader).len() == 3).await;
    let third = others(&cluster, leader)[0];
    cluster.crash(third, CrashLoss::Unsynced).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(voters(&cluster, leader).len(), 3, "no fewer than three");
    apply_tenant(&cluster.ledger(leader), "alive").await;
    let rows = cluster.ledger(leader).read(|state| state.nodes.len());
    assert_eq!(rows, 3);
}

#[tokio::test(start_paused = true)]
async fn graceful_stop_leaves_no_write_with_unknown_outcome() {
    let mut cluster = known(3, config()).await;
    for round in 0..5 {
        let leader = cluster.wait_for_leader().await;
        let stopping = cluster.ledger(leader);
        let writers: Vec<_> = others(&cluster, leader)
            .into_iter()
            .flat_map(|node| (0..4).map(move |lane| (node, lane)))
            .map(|(node, lane)| {
                let ledger = cluster.ledger(node);
                tokio::spawn(async move {
                    for write in 0..20 {
                        apply_tenant(&ledger, &format!("r{round}-n{node}-l{lane}-w{write}")).await;
                    }
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(7)).await;
        stopping.shutdown().await;
        for writer in writers {
            writer.await.unwrap();
        }
        cluster.crash(leader, CrashLoss::Nothing).await;
        cluster.boot(leader).await;
    }
    let state = cluster.converge().await;
    assert_eq!(state.tenants.len(), 5 * 2 * 4 * 20);
    assert!(has_tenant(&state, "r0-n1-l0-w0") || has_tenant(&state, "r0-n2-l0-w0"));
    assert!(cluster.net.calls.lock().unwrap()[&Method::TransferLeader] >= 5);
}

#[tokio::test(start_paused = true)]
async fn held_queue_commits_nothing_and_closed_queue_rejects_pending_proposals() {
    let cluster = known(1, config()).await;
    let ledger = cluster.ledger(NodeId(1));
    let queue = &ledger.inner_core().queue;
    let ask = |name: &'static str| {
        let ledger = ledger.clone();
        tokio::spawn(async move { ledger.propose(proposal(tenant(name))).await })
    };
    assert!(queue.hold(soon()).await);
    let waits = ask("waits");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!ledger.read(|state| has_tenant(state, "waits")));
    queue.release();
    assert!(waits.await.unwrap().is_ok());
    assert!(queue.hold(soon()).await);
    let waits = ask("too-late");
    tokio::time::sleep(Duration::from_millis(500)).await;
    queue.close(soon()).await;
    assert_eq!(waits.await.unwrap(), Err(Error::Stopped), "certainly not done");
    assert_eq!(ask("later").await.unwrap(), Err(Error::Stopped));
    assert!(!ledger.read(|state| has_tenant(state, "too-late")));
}

#[tokio::test(start_paused = true)]
async fn uncommitted_membership_change_is_not_reported_as_done() {
    let mut cluster = known(3, config()).await;
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    change(&cluster, MemberChange::Learn { id: four, peer: peer(four) }).await.unwrap();
    cluster.converge().await;
    let leader = cluster.wait_for_leader().await;
    cluster.net.isolate(leader);
    let ledger = cluster.ledger(leader);
    let ask = |ms| {
        let until = Instant::now() + Duration::from_millis(ms);
        ledger.change_members(MemberChange::Promote { id: four }, until)
    };
    // The first try puts the change into the leader's own log. The second finds it there when it
    // gets the lock, the third at once.
    let (first, second) = tokio::join!(ask(100), ask(300));
    let told = [first, second, ask(100).await];
    assert!(told.iter().all(Result::is_err), "it is told that node 4 votes: {told:?}");
}
