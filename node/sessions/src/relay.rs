//! Passes an agent's call on to the node that can answer it.
//!
//! Behind a load balancer, each connection of an agent reaches any node. That node checks the agent's certificate, and
//! names its host and key to the other one, which applies the same rules as to a call of its own.

use super::{ExecInputs, Sessions};
use api::v1::{self, peer_relay_client::PeerRelayClient};
use consensus::Ledger;
use futures::StreamExt;
use model::{Contact, Digest, NodeId, State};
use node_core::rows::HostKey;
use std::{sync::Arc, time::Duration};
use storage::lock;
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

/// Most calls that wait for one other node to accept them. Each takes a connection of its peer port, which Raft needs too.
const OPENING_MAX: usize = 16;
/// Time for another node to accept such a call.
const OPENING: Duration = Duration::from_secs(10);
/// Time for another node to renew a lease. The agent asks again afterwards.
const RENEWAL: Duration = Duration::from_secs(2);
/// The bits of a request's id that count. The others are the last bits of the node's id.
const NUMBER_BITS: u32 = 32;

/// The id of a node's request with this number.
pub(crate) fn request_id(node: NodeId, number: u64) -> u64 {
    (node.0 << NUMBER_BITS) | (number % (1 << NUMBER_BITS))
}

impl Sessions {
    /// Connects an agent's call with the command that it names, wherever that waits. The id tells the node, because the
    /// host may have another session by now.
    ///
    /// # Errors
    /// As [`Sessions::answer_exec`]; UNAVAILABLE if that node does not answer.
    pub(crate) async fn route_exec(
        &self,
        host: HostKey,
        mut output: Streaming<v1::ExecOutput>,
    ) -> Result<ExecInputs, Status> {
        let first = timeout(api::limits::HOST_WAIT_MAX, output.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for the id"))??;
        let (first, context) = (first.unwrap_or_default(), self.context());
        let id = first.id;
        let has_asked = |node: &NodeId| request_id(*node, id) == id;
        let asker = |state: &State| state.nodes.iter().map(|(node, _)| *node).find(has_asked);
        let Some(node) = context.ledger.read(asker).filter(|_| !has_asked(&context.node_id)) else {
            return self.answer_exec((&host, id), output.boxed(), false);
        };
        let (relayed, messages) = mpsc::channel(1);
        let (tenant, host) = (host.0.to_string(), host.1.to_string());
        // Cannot fail: the queue is new.
        drop(relayed.try_send(v1::PeerExecOutput { tenant, host, output: Some(first) }));
        tokio::spawn(pass_output(output, relayed));
        let new = || Arc::new(Semaphore::new(OPENING_MAX));
        let turns = lock(&self.inner.relays_opening).entry(node).or_insert_with(new).clone();
        let opening = async {
            let _turn = turns.acquire().await;
            // Over a connection of its own: streams that nobody reads would stall all others on a shared one.
            let mut peer = PeerRelayClient::new(context.peers.own_channel(node)?);
            peer.answer_exec(ReceiverStream::new(messages)).await
        };
        let input = timeout(OPENING, Box::pin(opening)).await.map_err(|_| no_answer(node))??;
        Ok(input.into_inner().boxed())
    }

    /// Renews a lease outside its session, at the node that held the session.
    ///
    /// # Errors
    /// As [`Sessions::renew`]; UNAVAILABLE too if that node does not answer.
    pub(crate) async fn route_renewal(
        &self,
        (host, key): (HostKey, Digest),
        request: v1::RenewLeaseRequest,
    ) -> Result<u64, Status> {
        let context = self.context();
        let holder = |state: &State| match state.host(&host.0, &host.1)?.contact {
            Contact::Connected { node, session, .. } if session == request.session => Some(node),
            Contact::Connected { .. } | Contact::Lost { .. } | Contact::Never => None,
        };
        let Some(node) = context.ledger.read(holder).filter(|node| *node != context.node_id) else {
            return self.renew(&host, request.session, &(key, request.incarnation));
        };
        let relayed = v1::PeerRenewRequest {
            tenant: host.0.to_string(),
            host: host.1.to_string(),
            agent_key: key.0.to_vec().into(),
            request: Some(request),
        };
        let mut peer = PeerRelayClient::new(context.peers.channel(node)?);
        match timeout(RENEWAL, Box::pin(peer.renew_lease(relayed))).await {
            Ok(Ok(answer)) => Ok(answer.into_inner().ttl_ms),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => Err(status),
            Ok(Err(_)) | Err(_) => Err(no_answer(node)),
        }
    }
}

/// Ends with the agent's output, also with its error: the reader notices that the exit code is missing.
async fn pass_output(mut output: Streaming<v1::ExecOutput>, to: mpsc::Sender<v1::PeerExecOutput>) {
    let pass = async {
        while let Ok(Some(message)) = output.message().await {
            let message = v1::PeerExecOutput { output: Some(message), ..Default::default() };
            if to.send(message).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = to.closed() => {}
        () = pass => {}
    }
}

fn no_answer(node: NodeId) -> Status {
    Status::unavailable(format!("node {node}, which serves this host, cannot answer now"))
}
