//! A rule that panics: on all nodes, on some, and no longer after an upgrade.
//!
//! All nodes share a thread, and so the planted bug. A node has it if it applies the entry while the bug is planted.

use super::{
    feature_level::{announce, until_level},
    power::snapshots,
    test_cluster::{
        TestCluster, apply_tenant, config, has_tenant, proposal, tenant, wait_until, with_id,
    },
};
use crate::{Ledger, LedgerConfig, Proposal, StartError, WatchError, log::entry::has_panicked};
use futures::future::join_all;
use model::{Caller, FEATURE_LEVEL_MAX, Name, NodeId, Outcome, PlantedBug, Stamp, State};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{collections::BTreeSet, time::Duration};
use storage::disk::simulated::CrashLoss;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn plant(is_planted: bool) {
    PlantedBug::plant_here(is_planted.then_some(PlantedBug::PanicInRule));
}

/// Returns the leader, and the other nodes.
async fn start(nodes: u64, config: LedgerConfig) -> (TestCluster, NodeId, Vec<NodeId>) {
    plant(false);
    let cluster = Box::pin(TestCluster::start(nodes, config)).await;
    for id in cluster.running() {
        announce(&cluster, id, FEATURE_LEVEL_MAX).await;
    }
    until_level(&cluster, FEATURE_LEVEL_MAX).await;
    let leader = cluster.wait_for_leader().await;
    let others = cluster.running().into_iter().filter(|id| *id != leader).collect();
    (cluster, leader, others)
}

/// As [`start`], with nodes that have announced the level of 0.17.
async fn beside_previous_release() -> (TestCluster, NodeId, Vec<NodeId>) {
    plant(false);
    let cluster = Box::pin(TestCluster::start(3, config())).await;
    for id in cluster.running() {
        announce(&cluster, id, 17).await;
    }
    let leader = cluster.wait_for_leader().await;
    let others: Vec<_> = cluster.running().into_iter().filter(|id| *id != leader).collect();
    (cluster, leader, others)
}

/// A person's proposal, whose answer is not delayed.
fn of_operator(asked: Proposal) -> Proposal {
    Proposal { caller: Caller::Operator(Name::new("admin").unwrap()), ..asked }
}

async fn ask(cluster: &TestCluster, at: NodeId, name: &str) -> Outcome {
    cluster.ledger(at).propose(of_operator(proposal(tenant(name)))).await.unwrap()
}

/// Writes past several comparisons of hashes. Returns the state on which all nodes agree, and checks that none stops.
async fn agreed(cluster: &TestCluster) -> State {
    for number in 0..20 {
        let asked = with_id(tenant(&format!("later-{number}")), cluster.now(), 100 + number);
        let outcome = cluster.ledger(cluster.wait_for_leader().await).propose(asked).await.unwrap();
        assert!(outcome.result.is_ok(), "{outcome:?}");
    }
    sleep(5 * SECOND).await;
    assert!(cluster.running().iter().all(|id| !cluster.ledger(*id).is_stopped_for_test()));
    cluster.converge().await
}

async fn restart_all(cluster: &mut TestCluster, is_store_lost: bool) {
    let all = cluster.running();
    for id in &all {
        cluster.crash(*id, CrashLoss::Unsynced).await;
        if is_store_lost {
            cluster.machines[id].home.wreck();
        }
    }
    for id in all {
        Box::pin(cluster.boot(id)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_panicking_commands_of_an_entry_are_rejected_also_by_a_corrected_program() {
    let (mut cluster, leader, _) = start(3, config()).await;
    plant(true);
    let (ledger, now) = (cluster.ledger(leader), cluster.now());
    let index = ledger.status().last_log_index;
    let names = ["first", "panic", "between", "panic-too", "last"];
    let request = |number: usize| of_operator(with_id(tenant(names[number]), now, number as u128));
    let outcomes = join_all((0..5).map(|number| ledger.propose(request(number)))).await;
    let outcomes: Vec<_> = outcomes.into_iter().map(Result::unwrap).collect();
    assert_eq!(
        outcomes.iter().map(has_panicked).collect::<Vec<_>>(),
        [false, true, false, true, false]
    );
    assert_eq!(ledger.status().last_log_index, index.map(|index| index + 1), "they share an entry");
    let covers = |id: &NodeId| cluster.ledger(*id).status().snapshot_index > index;
    wait_until("each node has a snapshot", || cluster.running().iter().all(covers)).await;

    for is_planted in [true, false] {
        plant(is_planted);
        restart_all(&mut cluster, true).await;
        let state = agreed(&cluster).await;
        assert_eq!(names.map(|name| has_tenant(&state, name)), [true, false, true, false, true]);
        assert_eq!(cluster.ledger(leader).propose(request(1)).await.unwrap(), outcomes[1]);
        for id in cluster.running() {
            let panic = cluster.ledger(id).last_rule_panic().unwrap();
            assert_eq!((&*panic.command, &*panic.message), ("ApplyTenant", "the planted bug"));
        }
    }
    assert!(ask(&cluster, leader, "panic").await.result.is_ok());
}

#[tokio::test(start_paused = true)]
async fn rejection_survives_a_power_cut_before_the_snapshot() {
    for (nodes, is_corrected) in [(1, false), (1, true), (3, false), (3, true)] {
        let (mut cluster, leader, _) = start(nodes, config()).await;
        plant(true);
        assert!(has_panicked(&ask(&cluster, leader, "panic").await));
        assert!(snapshots(&cluster, leader).await.is_empty());
        plant(!is_corrected);
        restart_all(&mut cluster, false).await;
        assert!(!has_tenant(&agreed(&cluster).await, "panic"), "{nodes} nodes, {is_corrected}");
    }
}

#[tokio::test(start_paused = true)]
async fn follower_that_decides_otherwise_takes_the_snapshot_of_the_leader() {
    for leader_panics in [true, false] {
        let (mut cluster, leader, others) = start(3, config()).await;
        cluster.net.isolate(others[0]);
        plant(leader_panics);
        let outcome = ask(&cluster, leader, "panic").await;
        sleep(2 * SECOND).await;
        plant(!leader_panics);
        let mut watch = cluster.ledger(others[0]).watch(outcome.revision).unwrap();
        cluster.net.heal();
        let ended = tokio::time::timeout(10 * SECOND, watch.next()).await.unwrap();
        assert!(
            matches!(ended, Some(Err(WatchError::Lagged { .. }))),
            "watchers must read again: {ended:?}"
        );
        assert_eq!(has_tenant(&agreed(&cluster).await, "panic"), !leader_panics);
        assert_eq!(cluster.wait_for_leader().await, leader);
        cluster.crash(others[0], CrashLoss::Unsynced).await;
        cluster.boot(others[0]).await;
        assert_eq!(has_tenant(&agreed(&cluster).await, "panic"), !leader_panics);
    }
}

#[tokio::test(start_paused = true)]
async fn answer_of_the_leader_holds_against_all_followers_and_only_a_success_after_an_election() {
    for (leader_panics, loses_lead) in [(true, false), (false, false), (true, true), (false, true)]
    {
        let (mut cluster, leader, others) = start(3, config()).await;
        // The followers learn of the commit only after the answer.
        plant(leader_panics);
        let ledger = cluster.ledger(leader);
        let (last, mut metrics) =
            (ledger.status().last_log_index, ledger.inner_core().raft.metrics());
        let stall = async {
            while ledger.status().committed_index <= last {
                metrics.changed().await.unwrap();
            }
            *cluster.net.stall.lock().unwrap() = Some((leader, Instant::now() + SECOND / 10));
        };
        let (outcome, ()) = tokio::join!(Box::pin(ask(&cluster, leader, "panic")), stall);
        plant(!leader_panics);
        assert_eq!(has_panicked(&outcome), leader_panics);
        if loses_lead && leader_panics {
            cluster.crash(leader, CrashLoss::Unsynced).await;
            cluster.wait_for_leader().await;
            cluster.boot(leader).await;
        } else if loses_lead {
            ledger.hand_over().await;
        }
        let state = agreed(&cluster).await;
        let is_accepted = !leader_panics || loses_lead;
        assert_eq!(has_tenant(&state, "panic"), is_accepted, "{leader_panics}, {loses_lead}");
        assert!(
            others.iter().chain([&leader]).any(|id| cluster
                .ledger(*id)
                .status()
                .purged_index
                .is_some()),
            "none took a snapshot: {leader_panics}, {loses_lead}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn follower_that_panics_under_the_previous_release_waits_and_a_corrected_program_continues() {
    let (mut cluster, leader, others) = beside_previous_release().await;
    cluster.net.old.lock().unwrap().extend([leader, others[1]]);
    cluster.net.isolate(others[0]);
    ask(&cluster, leader, "panic").await;
    sleep(SECOND).await;
    plant(true);
    cluster.net.heal();
    let ledger = cluster.ledger(others[0]);
    wait_until("it panics", || ledger.last_rule_panic().is_some()).await;
    for number in 0..20 {
        apply_tenant(&cluster.ledger(leader), &format!("meanwhile-{number}")).await;
        sleep(SECOND / 5).await;
    }
    assert!(
        !ledger.is_stopped_for_test() && ledger.linearize(Instant::now() + SECOND).await.is_err()
    );
    plant(false);
    cluster.crash(others[0], CrashLoss::Nothing).await;
    cluster.boot(others[0]).await;
    assert!(has_tenant(&agreed(&cluster).await, "panic"));
}

#[tokio::test(start_paused = true)]
async fn program_that_panics_on_an_accepted_command_does_not_start() {
    let (mut cluster, id, _) = start(1, config()).await;
    apply_tenant(&cluster.ledger(id), "panic").await;
    cluster.crash(id, CrashLoss::Nothing).await;
    plant(true);
    let refused = cluster.try_boot(id).await.unwrap_err();
    assert!(matches!(refused, StartError::PanicInReplay { .. }), "{refused}");
    plant(false);
    cluster.boot(id).await;
    assert!(has_tenant(&cluster.converge().await, "panic"));
}

#[tokio::test(start_paused = true)]
async fn only_node_without_its_store_does_not_drop_an_accepted_command() {
    let (mut cluster, id, _) = start(1, config()).await;
    apply_tenant(&cluster.ledger(id), "panic").await;
    for number in 0..10 {
        apply_tenant(&cluster.ledger(id), &format!("next-{number}")).await;
    }
    cluster.crash(id, CrashLoss::Unsynced).await;
    cluster.machines[&id].home.wreck();
    plant(true);
    if cluster.try_boot(id).await.is_ok() {
        wait_until("it stops", || cluster.ledger(id).is_stopped_for_test()).await;
        cluster.crash(id, CrashLoss::Nothing).await;
    }
    plant(false);
    cluster.boot(id).await;
    assert!(has_tenant(&agreed(&cluster).await, "panic"));
}

#[tokio::test(start_paused = true)]
async fn followers_that_panic_on_an_accepted_command_wait_for_their_leader() {
    let (mut cluster, leader, others) = beside_previous_release().await;
    cluster.net.old.lock().unwrap().insert(leader);
    let ledger = cluster.ledger(leader);
    let (last, mut metrics) = (ledger.status().last_log_index, ledger.inner_core().raft.metrics());
    let stall = async {
        while ledger.status().committed_index <= last {
            metrics.changed().await.unwrap();
        }
        *cluster.net.stall.lock().unwrap() = Some((leader, Instant::now() + SECOND / 10));
    };
    tokio::join!(Box::pin(ask(&cluster, leader, "panic")), stall);
    plant(true);
    let followers: Vec<_> = others.iter().map(|id| cluster.ledger(*id)).collect();
    let both_lack = || followers.iter().all(|node| node.inner_core().lacks_accepted_command());
    wait_until("both know that they differ", both_lack).await;
    cluster.crash(leader, CrashLoss::Nothing).await;
    sleep(60 * SECOND).await;
    assert!(both_lack(), "one of them has become the leader");
    drop(followers);
    plant(false);
    cluster.net.old.lock().unwrap().clear();
    cluster.boot(leader).await;
    assert!(has_tenant(&agreed(&cluster).await, "panic"));
}

#[tokio::test(start_paused = true)]
async fn loop_that_repeats_a_panic_floods_neither_the_log_nor_the_disk() {
    for (varies, revisions_max) in [(false, 10), (true, 121)] {
        let (cluster, leader, others) = start(3, config()).await;
        plant(true);
        let ledger = cluster.ledger(others[0]);
        let revision = || ledger.read(|state| state.globals.revision.0);
        let (began, first, mut taken) = (Instant::now(), revision(), BTreeSet::new());
        while began.elapsed() < 120 * SECOND {
            let name = format!("panic-{}", if varies { revision() } else { 0 });
            assert!(has_panicked(&ledger.propose(proposal(tenant(&name))).await.unwrap()));
            taken.extend(cluster.ledger(leader).status().snapshot_index);
        }
        assert!(revision() - first <= revisions_max, "{} revisions", revision() - first);
        assert!((1..=10).contains(&taken.len()), "{} snapshots", taken.len());
        assert!(ask(&cluster, others[0], "other").await.result.is_ok());
    }
}

#[test]
fn trial_run_answers_a_panic_and_keeps_its_fork() {
    plant(true);
    let (time, caller) = (model::Timestamp(1), Caller::System);
    let stamp = Stamp { time, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
    let mut fork = State::default();
    for (name, panics) in [("first", false), ("panic", true)] {
        let tried = crate::try_out(&mut fork, &stamp, &tenant(name), &|matches| Some(matches()));
        assert_eq!(has_panicked(&tried.outcome), panics);
    }
    assert!(has_tenant(&fork, "first") && !has_tenant(&fork, "panic"));
    plant(false);
}
