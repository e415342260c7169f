//! Only the new host of a move gets the volumes of the old one.

use super::*;
use model::{ClusterSpec, CopyProgress, DataMove, Event, MoveStep, Revision, State, Timestamp};
use node_core::testing::draft;
use std::sync::Arc;

const MOVE: Revision = Revision(7);

/// The state of a node, with a move from `h1` to `h2`.
fn state_with_move(node: &TestNode) -> State {
    let stored = Arc::new(DataMove {
        id: MOVE,
        deployment: name("d1"),
        cluster: name("c1"),
        from: name("h1"),
        to: name("h2"),
        jobs: Vec::new(),
        volumes: Vec::new(),
        step: MoveStep::Copy,
        stepped: MOVE,
        since: Timestamp(0),
        stop: 0,
        progress: CopyProgress::default(),
        interruptions: 0,
        failure: None,
        healthy: Vec::new().into(),
        return_reason: None.into(),
        unfit: Vec::new().into(),
    });
    let mut state = node.context.ledger.read(State::clone);
    let context = planner::context_of(&state);
    model::evolve(&mut state, &context, &Event::MoveStored { tenant: name("acme"), stored });
    state
}

#[tokio::test]
async fn only_the_new_host_of_a_move_reaches_the_old_one() {
    let (first, hosts) = (TestNode::start().await, ["h1", "h2", "h3"]);
    first.decide(tenant("acme")).await;
    let papers = hosts.map(|own| first.bundle(agent("acme", own)));
    for (own, papers) in hosts.iter().zip(&papers) {
        first.decide(host("acme", own)).await;
        first.join(papers).await;
    }
    let spec = ClusterSpec::of(hosts.map(name).into());
    first.decide(Command::ApplyCluster { tenant: name("acme"), draft: draft("c1"), spec }).await;
    let node = Box::pin(first.successor(state_with_move(&first), false)).await;

    let fetch = async |caller: usize, id: u64| {
        let asked = v1::MoveRequest { tenant: "acme".to_owned(), id, ..Default::default() };
        let channel = node.client_as(Some(&papers[caller]));
        let answer =
            ask!(channel, volumes_client::VolumesClient.fetch_move(tokio_stream::once(asked)));
        answer.unwrap_err()
    };
    for (caller, id) in [(0, MOVE.0), (2, MOVE.0), (1, MOVE.0 + 1)] {
        let refused = fetch(caller, id).await;
        assert_eq!(refused.code(), Code::NotFound, "{refused:?}");
        assert!(refused.message().contains("no such move"), "{refused:?}");
    }
    let passed = api::status::ClientError::from(fetch(1, MOVE.0).await);
    assert_eq!(passed.reason, "HOST_NOT_CONNECTED", "the old host has no agent in this test");
}
