//! The thresholds of a node's problems, and their way to the people who may see them.

use super::*;
use crate::tests::node::TestNode;
use api::v1::{Health, fleet_client::FleetClient};
use identity::Principal;
use model::{Command, Role, Scope, Timestamp};
use node_core::{
    Config, Peers,
    clock::time,
    testing::{TestContext, operator, tenant},
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The kind and the health of each problem that a node has some time after its start.
fn judged(node: &TestContext, after_ms: u64) -> Vec<String> {
    let all = judge::problems(&node.context, node.context.started_at.plus_ms(after_ms));
    let line = |own: &v1::Problem| format!("{} {}", own.id, node_fleet::word(own.health()));
    all.iter().map(|own| line(own).replace("control/node-1/", "")).collect()
}

#[test]
fn disk_is_a_problem_by_its_share_its_room_and_its_inodes() {
    let node = TestContext::new(Config::default());
    let with = |used_mib: u64, available_mib: u64, inodes_percent| {
        let (used_bytes, available_bytes) = (used_mib << 20, available_mib << 20);
        let space = Space { used_bytes, available_bytes, inodes_percent };
        node.context.vitals.lock().disks.insert(DISK, space);
        judged(&node, 0).concat()
    };
    assert_eq!([with(89, 11, 89), with(950_000, 50_000, 0), with(0, 0, 0)], [""; 3]);
    assert_eq!([with(90, 10, 0), with(1, 99, 90), with(495_000, 5_000, 0)], ["disk degraded"; 3]);
    assert_eq!([with(99, 1, 0), with(1, 99, 100)], ["disk failing"; 2]);
    let folder = tempfile::tempdir().unwrap();
    assert!(space_of(folder.path()).is_some_and(|space| space.available_bytes > 0));
    assert!(space_apart(&folder.path().join("not/yet"), folder.path()).is_none());
    assert!(space_apart(&folder.path().join("not/yet"), "/proc".as_ref()).is_some());
}

#[test]
fn backup_is_a_problem_when_it_fails_or_is_late() {
    let node = TestContext::new(Config::default());
    let (start, backups) = (node.context.started_at, &node.context.backups);
    let after = |ms| judged(&node, ms).concat();
    assert_eq!([after(HOUR_MS), after(2 * HOUR_MS)], ["", "backups degraded"]);
    *backups.lock() = (Some(start), String::new());
    assert_eq!([after(DAY_MS + HOUR_MS), after(2 * DAY_MS)], ["", "backups degraded"]);
    assert_eq!(after(3 * DAY_MS), "backups failing");
    *backups.lock() = (Some(start), "no space".to_owned());
    assert_eq!(after(0), "backups degraded");
    *backups.lock() = (Some(Timestamp(start.0 - 9 * DAY_MS)), String::new());
    assert_eq!(after(0), "backups degraded", "a node that was switched off pages nobody");
}

#[test]
fn panic_in_a_rule_is_a_problem_for_a_day_without_its_message() {
    let mut config = Config::default();
    config.backups.every_ms = 0;
    let node = TestContext::new(config);
    let at = node.context.started_at;
    node.context.memory_ledger().note_rule_panic(consensus::RulePanic {
        at,
        revision: model::Revision(7),
        command: "ApplyHost".to_owned(),
        message: "data of a tenant".to_owned(),
    });
    assert_eq!(judged(&node, DAY_MS - 1), ["rule-panic degraded"]);
    assert_eq!(judged(&node, DAY_MS), [""; 0]);
    let text = judge::problems(&node.context, at).remove(0).text;
    assert!(text.contains("ApplyHost") && !text.contains("data of a tenant"), "{text}");
}

#[test]
fn certificates_are_problems_before_they_expire() {
    let mut config = Config::default();
    config.backups.every_ms = 0;
    let node = TestContext::new(config);
    let own = node.bundle(Principal::Node { id: 1 });
    let left = |end_ms: u64| end_ms - node.context.started_at.0;
    let (life_ms, of_authority) =
        (left(own.valid_ms().1), left(own.authority_valid_ms().unwrap().1));
    node.context.vitals.lock().certificate = Some(RotatingCertificate::new(own));
    assert_eq!(judged(&node, life_ms / 3 * 2), [""; 0]);
    assert_eq!(judged(&node, life_ms - DAY_MS), ["certificate degraded"]);
    assert_eq!(
        judged(&node, of_authority - 90 * DAY_MS),
        ["certificate failing", "authority degraded"]
    );
    assert_eq!(judged(&node, of_authority + 200 * DAY_MS), ["certificate failing"]);
}

async fn register(node: &TestNode, id: u64, peer_addr: &str) {
    let command = Command::ApplyNode {
        id: NodeId(id),
        peer_addr: peer_addr.to_owned(),
        client_addr: format!("127.0.0.1:{id}"),
        feature_level_max: model::FEATURE_LEVEL_MAX,
    };
    node.decide_as(Caller::Node(NodeId(id)), command).await;
}

#[tokio::test]
async fn another_node_learns_the_problems_and_only_admins_read_them() {
    let node = TestNode::start().await;
    node.decide(tenant("acme")).await;
    register(&node, 1, &node.peer_addr).await;
    *node.context.backups.lock() = (None, "no space".to_owned());
    look(&node.context).await;

    let certificate = RotatingCertificate::new(node.bundle(Principal::Node { id: 2 }));
    let trust = node.context.authority.trust();
    let tls =
        identity::client_config(&trust, Some(certificate), time(&node.context.clock)).unwrap();
    let addr = node.peer_addr.clone();
    let peers =
        Peers::new(api::Tcp::default(), tls, Default::default(), move |_| Some(addr.clone()));
    let (node_id, vitals, backups) = (NodeId(2), Default::default(), Default::default());
    let other = NodeContext { node_id, peers, vitals, backups, ..node.context.clone() };
    assert_eq!(other.control_problems().unknown.len(), 1);
    look(&other).await;
    assert_eq!(other.control_problems().all[0].title, "Control node 1 cannot make backups");
    let cut_off = NodeContext { peers: Peers::none(), ..other };
    look(&cut_off).await;
    let (state, now) = cut_off.fork();
    let seen =
        |ms| cut_off.vitals.problems(&state, &[].into(), node_id, now.plus_ms(ms)).all.remove(0).id;
    assert_eq!([seen(0), seen(HOUR_MS)], ["control/node-1/backups", "control/node-1/down"]);

    register(&node, 2, "127.0.0.1:3").await;
    node.decide_as(Caller::System, Command::MarkNode { id: node_id, alive: false }).await;
    let state = node.context.fork().0;
    let of_voters = |ids: &[u64]| {
        let voters = ids.iter().copied().map(NodeId).collect();
        node.context.vitals.problems(&state, &voters, NodeId(1), now).all[0].health()
    };
    assert_eq!([of_voters(&[1]), of_voters(&[1, 2])], [Health::Lost, Health::Failing]);
    let acme = Scope::Tenant(node_core::testing::name("acme"));
    let all = vec![Health::Lost, Health::Degraded];
    for (who, scope, wanted) in [("ann", acme, Vec::new()), ("bob", Scope::Cluster, all)] {
        node.bind(who, scope, Role::Admin).await;
        let asked = v1::FleetSummaryRequest { tenant: "acme".to_owned(), group_by: None };
        let mut client = FleetClient::new(node.client(Some(operator(who))));
        let summary = client.get_summary(asked).await.unwrap().into_inner();
        assert_eq!(summary.problems.iter().map(v1::Problem::health).collect::<Vec<_>>(), wanted);
        assert_eq!(summary.problems_total as usize, wanted.len());
    }
}

#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_has_no_leader() {
    let node = TestContext::new(Config::default());
    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(node.context.has_leader(), "a single node is its own majority");
    for id in [1, 2, 3] {
        let (peer_addr, client_addr) = (format!("10.0.0.{id}:1"), format!("10.0.0.{id}:2"));
        let (id, feature_level_max) = (NodeId(id), model::FEATURE_LEVEL_MAX);
        let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
        node.decide_as(Caller::Node(id), command).await;
    }
    node.context.linearize(node.context.longest()).await.unwrap();
    assert!(node.context.has_leader());
    tokio::time::advance(Duration::from_secs(6)).await;
    assert!(!node.context.has_leader());
}
