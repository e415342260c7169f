//! Asks agents for the history of their usage.

use super::{Sessions, logs::SessionCommand};
use api::v1::{self, peer_relay_client::PeerRelayClient};
use model::NodeId;
use node_core::{limits::FairPool, rows::HostKey, usage::history};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering},
    time::Duration,
};
use storage::lock;
use tokio::{sync::oneshot, time::timeout};
use tonic::Status;

/// Requests that wait for agents: at this node, and for one host.
const REQUESTS_MAX: usize = 256;
const REQUESTS_PER_HOST_MAX: usize = 8;
/// Time for an agent to read its history and send it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

/// The host is part of the key, so that an agent can answer only its own requests.
type Waiting = BTreeMap<(HostKey, u64), oneshot::Sender<v1::UsageHistory>>;

/// The requests that wait for an agent.
pub(crate) struct UsageCalls {
    slots: Arc<FairPool>,
    waiting: Mutex<Waiting>,
}

impl UsageCalls {
    pub(crate) fn new() -> Self {
        Self { slots: FairPool::new(REQUESTS_MAX), waiting: Mutex::default() }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }

    fn begin(
        &self,
        host: &HostKey,
        id: u64,
        answer: oneshot::Sender<v1::UsageHistory>,
    ) -> Result<PendingCall<'_>, Status> {
        let mut waiting = self.waiting();
        let of_host = waiting.range((host.clone(), 0)..=(host.clone(), u64::MAX)).count();
        if of_host >= REQUESTS_PER_HOST_MAX {
            return Err(api::status::overloaded());
        }
        waiting.insert((host.clone(), id), answer);
        Ok(PendingCall { calls: self, key: (host.clone(), id) })
    }
}

/// Removes a request when its caller leaves.
struct PendingCall<'a> {
    calls: &'a UsageCalls,
    key: (HostKey, u64),
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.calls.waiting().remove(&self.key);
    }
}

impl Sessions {
    /// The checked history of a host with a session on this node. An agent that keeps none is not asked.
    ///
    /// # Errors
    /// UNAVAILABLE `HOST_NOT_CONNECTED`, `OVERLOADED`, or DEADLINE_EXCEEDED if the agent does not answer.
    pub async fn read_usage(
        &self,
        host: &HostKey,
        mut request: v1::UsageRequest,
    ) -> Result<v1::UsageHistory, Status> {
        let session =
            self.entries().get(host).and_then(|own| Some((own.commands.clone()?, own.keeps_usage)));
        let (commands, keeps_usage) = session.ok_or_else(api::status::host_not_connected)?;
        if !keeps_usage {
            let note =
                "The agent keeps no history of usage. One of an earlier release needs an upgrade.";
            return Ok(v1::UsageHistory { notes: vec![note.to_owned()], ..Default::default() });
        }
        let calls = &self.inner.usage_calls;
        let _slot = calls.slots.one_for(&host.0)?;
        request.id = self.inner.log_ids.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let _pending = calls.begin(host, request.id, answer)?;
        let command = SessionCommand::Usage(Box::new(request.clone()));
        let exchange = async move {
            commands.send(command).await.ok()?;
            answered.await.ok()
        };
        let answer = timeout(ANSWER_TIMEOUT, exchange).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("the agent did not answer"))?;
        Ok(history::checked(&request, answer.ok_or_else(api::status::host_not_connected)?))
    }

    /// Like [`Sessions::read_usage`], for a host whose session is on `node`, which may be another one.
    pub async fn read_usage_at(
        &self,
        node: NodeId,
        host: &HostKey,
        request: v1::UsageRequest,
    ) -> Result<v1::UsageHistory, Status> {
        let context = self.context();
        if node == context.node_id {
            return self.read_usage(host, request).await;
        }
        let (tenant, host) = (host.0.to_string(), host.1.to_string());
        let relayed = v1::PeerHistoryRequest { tenant, host, request: Some(request) };
        let mut relay = PeerRelayClient::new(context.peers.channel(node)?);
        Ok(relay.read_usage(relayed).await?.into_inner())
    }

    /// Passes an agent's answer to the request that waits for it, if there is one.
    pub(crate) fn pass_usage(&self, host: &HostKey, reply: v1::UsageReply) {
        let answer = self.inner.usage_calls.waiting().remove(&(host.clone(), reply.id));
        if let Some(answer) = answer {
            // An error means that the caller has left.
            drop(answer.send(reply.history.unwrap_or_default()));
        }
    }
}
