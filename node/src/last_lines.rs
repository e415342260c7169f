//! Collects the last lines of failed jobs. Each is on the node that had its host's session then, so all nodes are asked.

mod unmasked;

use api::v1::{self, peer_relay_client::PeerRelayClient};
use futures::future::join_all;
use model::{Name, NodeId, State};
use node_core::{NodeContext, peers::STATUS_TIME};
use node_sessions::{last_lines, last_lines::FailureKey};
use std::{cmp::Reverse, collections::BTreeSet};
use tokio::time::{Instant, timeout_at};

/// The last failure of each copy that a request selects, masked, from the nodes that answer in time.
pub(crate) async fn of_all_nodes(
    context: &NodeContext,
    state: &State,
    tenant: &Name,
    asked: &v1::ListLastLinesRequest,
    deadline: Instant,
) -> v1::LastLinesList {
    let deadline = deadline.min(Instant::now() + STATUS_TIME);
    let mut nodes: BTreeSet<NodeId> = state.nodes.iter().map(|(id, _)| *id).collect();
    nodes.insert(context.node_id);
    let ask = |id: NodeId| async move {
        (id, timeout_at(deadline, Box::pin(of_node(context, id, asked))).await.ok().flatten())
    };
    let mut list = merged(join_all(nodes.into_iter().map(ask)).await);
    // A node that is behind may still have a deleted deployment or tenant.
    list.failures.retain(|failure| FailureKey::of(failure).matches(state, tenant, asked));
    list.has_more |= list.failures.len() > asked.limit as usize;
    list.failures.truncate(asked.limit as usize);
    for failure in list.failures.iter_mut().filter(|failure| !failure.masked) {
        unmasked::mask(context, state, tenant, failure);
    }
    list
}

async fn of_node(
    context: &NodeContext,
    id: NodeId,
    asked: &v1::ListLastLinesRequest,
) -> Option<v1::LastLinesList> {
    if id == context.node_id {
        return Some(last_lines::list(context, asked).await);
    }
    let mut relay = PeerRelayClient::new(context.peers.channel(id).ok()?);
    Some(relay.list_last_lines(asked.clone()).await.ok()?.into_inner())
}

/// The newest failure of each copy in the answers of all nodes, the newest first.
fn merged(answers: Vec<(NodeId, Option<v1::LastLinesList>)>) -> v1::LastLinesList {
    let mut all = v1::LastLinesList::default();
    for (id, answer) in answers {
        match answer {
            Some(answer) => {
                all.has_more |= answer.has_more;
                all.failures.extend(answer.failures);
            }
            None => all.unanswered_nodes.push(id.0),
        }
    }
    all.failures
        .sort_by_key(|own| Reverse(own.time.as_ref().map(|time| (time.seconds, time.nanos))));
    let mut copies = BTreeSet::new();
    all.failures.retain(|own| copies.insert((own.job.clone(), own.host.clone())));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Timestamp;

    #[test]
    fn newest_failure_of_each_copy_wins_and_silent_nodes_are_named() {
        let failure = |host: &str, ms| v1::LastLines {
            job: "shop/north/web/0".to_owned(),
            host: host.to_owned(),
            time: api::convert::time_to_proto(Timestamp(ms)),
            ..Default::default()
        };
        let answer = |failures| Some(v1::LastLinesList { failures, ..Default::default() });
        let all = merged(vec![
            (NodeId(1), answer(vec![failure("h2", 2_000), failure("h1", 1_000)])),
            (NodeId(2), None),
            (NodeId(3), answer(vec![failure("h1", 3_000)])),
        ]);
        assert_eq!(all.failures, [failure("h1", 3_000), failure("h2", 2_000)]);
        assert_eq!(all.unanswered_nodes, [2]);
    }
}
