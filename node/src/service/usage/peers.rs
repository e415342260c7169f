//! Collects the records of all control nodes, because a host can have its session at any of them.

use api::{
    limits::PEER_BYTES_MAX,
    v1::{self, peer_relay_client::PeerRelayClient},
};
use consensus::Ledger;
use futures::future::join_all;
use model::{Name, NodeId};
use node_core::{
    NodeContext,
    usage::{UsageRecord, UsageStore},
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Time for the answer of a node. A list waits no longer for one that hangs.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The answers of all nodes.
#[derive(Default)]
pub(crate) struct Collected {
    /// A host that has moved between nodes has several.
    pub(crate) records: Vec<UsageRecord>,
    /// Nodes that are down or hang.
    pub(crate) silent: Vec<NodeId>,
}

/// Asks all nodes at once. Those in `silent`, and those that the leader has lost, are not waited for.
pub(crate) async fn collect(
    context: &NodeContext,
    tenant: &Name,
    asked: &v1::PeerUsageRequest,
    silent: &[NodeId],
) -> Collected {
    let nodes: Vec<(NodeId, bool)> = context.ledger.read(|state| {
        let others = state.nodes.iter().filter(|(id, _)| **id != context.node_id);
        others.map(|(id, node)| (*id, node.alive && !silent.contains(id))).collect()
    });
    let mut calls = Vec::new();
    for (id, may_answer) in nodes {
        calls.push(async move {
            (id, if may_answer { Box::pin(ask(context, id, asked.clone())).await } else { None })
        });
    }
    let mut all =
        Collected { records: context.usage.select(tenant, &asked.hosts), silent: Vec::new() };
    for (id, answer) in join_all(calls).await {
        match answer {
            Some(answer) => all.records.extend(answer.hosts.into_iter().map(Arc::new)),
            None => all.silent.push(id),
        }
    }
    all
}

async fn ask(
    context: &NodeContext,
    node: NodeId,
    asked: v1::PeerUsageRequest,
) -> Option<v1::PeerUsage> {
    let channel = context.peers.channel(node).ok()?;
    let mut relay = PeerRelayClient::new(channel).max_decoding_message_size(PEER_BYTES_MAX);
    Some(timeout(PEER_TIMEOUT, relay.list_usage(asked)).await.ok()?.ok()?.into_inner())
}

/// This node's answer to another one, with only the parts that it asks for.
pub(crate) fn answer(
    store: &UsageStore,
    tenant: &Name,
    asked: &v1::PeerUsageRequest,
) -> v1::PeerUsage {
    let recent = |points: &[i32]| if asked.with_recent { points.to_vec() } else { Vec::new() };
    let of_jobs = |values: &[u32]| if asked.with_jobs { values.to_vec() } else { Vec::new() };
    let reduced = |record: UsageRecord| v1::HostUsage {
        host: record.host.clone(),
        uid: record.uid.clone(),
        summary: record.summary.as_ref().map(|summary| v1::UsageSummary {
            jobs: of_jobs(&summary.jobs),
            job_cpu: of_jobs(&summary.job_cpu),
            job_memory: of_jobs(&summary.job_memory),
            ..*summary
        }),
        recent_cpu_millicores: recent(&record.recent_cpu_millicores),
        recent_memory_mib: recent(&record.recent_memory_mib),
        recent_disk_mib: recent(&record.recent_disk_mib),
        ..*record
    };
    v1::PeerUsage { hosts: store.select(tenant, &asked.hosts).into_iter().map(reduced).collect() }
}
