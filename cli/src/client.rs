//! Calls the control nodes: one after the other until one answers, within one deadline.
//!
//! The rules for retries are in `retry`. Each try sends the node its deadline, so that the node
//! reports what is missing before the CLI gives up.

mod credential;
mod tenant;

mod request_id;

pub(crate) use request_id::now_ms;
pub use request_id::request_id;

use crate::{
    dial::{dial, within},
    failure::{Failure, exit},
    global::GlobalFlags,
    node_channel::NodeChannel,
    profile::ClientProfile,
    renewal::OperatorIdentity,
    retry::{CallKind, TryResult, next_pause},
    token_login::TokenLogin,
};
use api::{
    json::{Schema, SchemaError},
    network::{GrpcConfig, Network},
    reason::UNKNOWN_OUTCOME,
    rpc::Method,
    status::ClientError,
};
use futures::future::LocalBoxFuture;
use outbound::{ControlNetwork, DialError, find_cause};
use serde_json::Value;
use std::{
    cell::Cell,
    mem::take,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

/// Timeout of a try while other servers have not been tried in this round. A node that is cut off
/// from its peers holds a call until the call's own deadline. Elections take less. It grows with each
/// round, for slow links.
pub(crate) const TRY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a change that a node tries on its state first. For thousands of clusters that takes seconds, and the
/// next node would begin anew.
const COMPUTED_TRY_TIMEOUT: Duration = Duration::from_secs(10);
/// No round begins with less time. A try that the deadline cuts off would turn a clear answer into an unknown outcome.
const LAST_TRY_MIN: Duration = Duration::from_secs(1);
/// Bytes per second at which a busy node checks a file and copies it to the others.
const READ_RATE_MIN: u64 = 1 << 20;

/// Connections to the control nodes of one cluster, as one operator.
///
/// A call goes to one node after the other until a node answers, the deadline (`--timeout`) passes,
/// or no other node could answer differently. If a change may have been carried out but no node
/// confirmed it, the call fails with `UNKNOWN_OUTCOME`. Retries carry the same request id, so the
/// cluster carries out the change once.
pub struct Client {
    /// The operator's certificate; `None` with an API token, and in tests.
    pub(crate) operator: Option<OperatorIdentity>,
    token: Option<Arc<TokenLogin>>,
    network: ControlNetwork,
    servers: Vec<(String, Mutex<Channel>)>,
    current: AtomicUsize,
    /// Whether changes may go through nodes of an older release.
    pub(crate) accepts_older: bool,
    /// Deadline of one call, including its retries.
    pub(crate) timeout: Duration,
    tenant: Option<String>,
    schema: Schema,
}

impl Client {
    /// Takes the API token, or else loads the identity that the flags name. Does not dial yet.
    ///
    /// # Errors
    /// If there is no usable token or certificate, or no server address.
    pub fn open(global: &GlobalFlags) -> Result<Self, Failure> {
        let token = TokenLogin::of(global)?.map(Arc::new);
        let (operator, servers, tenant) = if token.is_some() {
            (None, global.server.clone(), global.tenant.clone())
        } else {
            let ClientProfile { bundle, folder, servers, tenant } = ClientProfile::load(global)?;
            (Some(OperatorIdentity::new(bundle, folder)?), servers, tenant)
        };
        let mut client = Self {
            operator,
            token,
            network: ControlNetwork::for_command(),
            servers: Vec::new(),
            current: AtomicUsize::new(0),
            accepts_older: false,
            timeout: Duration::from_secs(global.timeout),
            tenant,
            schema: load_schema()?,
        };
        let credential = client.credential()?;
        for addr in servers {
            let (addr, channel) =
                dial(&client.network, addr, credential.clone(), GrpcConfig::default())?;
            client.servers.push((addr, Mutex::new(channel)));
        }
        Ok(client)
    }

    /// Sends a read, and retries it until a node answers.
    ///
    /// # Errors
    /// The cluster's rejection, or `UNREACHABLE` if no node answered in time.
    pub async fn call<M: Method<Request: Clone>>(
        &self,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, Failure> {
        let send = |node: NodeChannel, limit| node.send(method, request.clone(), Some(limit));
        self.retry(CallKind::Read, Some(TRY_TIMEOUT), self.timeout, send).await
    }

    /// Sends a change, and retries it under the [`request_id`] in its request.
    ///
    /// # Errors
    /// The cluster's rejection: the change has no effect. `UNREACHABLE` if no node answered in
    /// time. `UNKNOWN_OUTCOME` if a try may have been carried out.
    pub async fn change<M: Method<Request: Clone>>(
        &self,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, Failure> {
        let send = |node: NodeChannel, limit| node.send(method, request.clone(), Some(limit));
        self.retry(CallKind::Idempotent, Some(TRY_TIMEOUT), self.timeout, send).await
    }

    /// Sends a change like [`Client::change`], with time for a node to compute it.
    pub(crate) async fn computed_change<M: Method<Request: Clone>>(
        &self,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, Failure> {
        let send = |node: NodeChannel, limit| node.send(method, request.clone(), Some(limit));
        self.retry(CallKind::Idempotent, Some(COMPUTED_TRY_TIMEOUT), self.timeout, send).await
    }

    /// Calls like [`Client::call`], but each try may use all the time left. For calls that take
    /// long, and for changes without a request id: these are not retried after an unknown outcome.
    pub(crate) async fn call_as<M: Method<Request: Clone>>(
        &self,
        effect: CallKind,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, Failure> {
        let send = |node: NodeChannel, limit| node.send(method, request.clone(), Some(limit));
        self.retry(effect, None, self.timeout, send).await
    }

    /// Sends a change for which a node reads a whole file. The time for that is added to the timeout.
    pub(crate) async fn change_file<M: Method<Request: Clone>>(
        &self,
        bytes: u64,
        method: M,
        request: M::Request,
    ) -> Result<M::Response, Failure> {
        let timeout = self.timeout + Duration::from_secs(bytes / READ_RATE_MIN);
        let send = |node: NodeChannel, limit| node.send(method, request.clone(), Some(limit));
        self.retry(CallKind::Idempotent, None, timeout, send).await
    }

    /// Calls one node after the other. A try ends after `try_timeout`, or after a third of the time
    /// left. The last try of a round may use all of it. `send` gets the channel and time of one try.
    pub(crate) async fn retry<T, Try: Future<Output = Result<T, Status>>>(
        &self,
        effect: CallKind,
        try_timeout: Option<Duration>,
        timeout: Duration,
        send: impl Fn(NodeChannel, Duration) -> Try,
    ) -> Result<T, Failure> {
        // The response goes past the loop, so that the loop is compiled once and not for each method.
        let response = Cell::new(None);
        let keep =
            async |channel, limit| send(channel, limit).await.map(|got| response.set(Some(got)));
        self.try_servers(effect, try_timeout, timeout, &|channel, limit| {
            Box::pin(keep(channel, limit))
        })
        .await?;
        Ok(response.take().unwrap_or_else(|| unreachable!("a try has succeeded")))
    }

    async fn try_servers<'a>(
        &self,
        effect: CallKind,
        try_timeout: Option<Duration>,
        timeout: Duration,
        send: &dyn Fn(NodeChannel, Duration) -> LocalBoxFuture<'a, Result<(), Status>>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + timeout;
        let mut pauses = 0;
        let (mut tries, mut unknown) = (0, false);
        // An answer with a reason says more than a connection error of another node.
        let (mut last_reason, mut last_dial) = (None, None);
        let mut last_unsupported = None;
        // Whether a node that knows the call has answered in this round.
        let mut has_hope = false;
        loop {
            tries += 1;
            let round_over = tries % self.servers.len() == 0;
            let left = deadline.saturating_duration_since(Instant::now());
            let round = u32::try_from(tries.div_ceil(self.servers.len())).unwrap_or(u32::MAX);
            let most = try_timeout.filter(|_| !round_over).map(|most| most.saturating_mul(round));
            let limit = most.map_or(left, |most| most.min(left / 3));
            let (addr, channel) = self.server();
            let answer = within(&self.network, (addr, limit, deadline), send(channel, limit)).await;
            // Nothing is sent without a connection. Tests make theirs on another network.
            let dials = self.operator.is_some() || self.token.is_some();
            let is_unsent = answer.is_none() && dials && self.network.way_to(addr).is_none();
            let status = match answer {
                Some(Ok(())) => return Ok(()),
                Some(Err(status)) => status,
                None => Status::deadline_exceeded(format!("{addr} did not answer in time")),
            };
            let try_result =
                if is_unsent { TryResult::NotExecuted } else { TryResult::of(&status) };
            unknown |= try_result == TryResult::Unknown;
            if try_result == TryResult::Unsupported {
                last_unsupported = Some(status.clone());
            } else if !ClientError::from(status.clone()).reason.is_empty() {
                (last_reason, has_hope) = (Some(status.clone()), true);
            } else if find_cause::<DialError>(&status).is_some()
                && (last_dial.is_none() || addr == self.servers[0].0)
            {
                // The first server is the one that has answered last time.
                last_dial = Some(status.clone());
            }
            let pause = if round_over || try_result == TryResult::Overloaded {
                next_pause(&mut pauses)
            } else {
                Duration::ZERO
            };
            let all_unsupported =
                round_over && !take(&mut has_hope) && !unknown && last_unsupported.is_some();
            let needed =
                if pause.is_zero() { pause } else { pause + LAST_TRY_MIN.min(timeout / 3) };
            if !try_result.may_repeat(effect)
                || all_unsupported
                || Instant::now() + needed >= deadline
            {
                let rejected = try_result == TryResult::Rejected;
                let answered = rejected && ClientError::from(status.clone()).answers_all_tries;
                let telling = last_reason.or(last_unsupported).or(last_dial);
                let status = telling.filter(|_| !rejected).unwrap_or(status);
                return Err(if unknown && effect != CallKind::Read && !answered {
                    self.unknown(&status, tries)
                } else {
                    self.failure(&status, tries)
                });
            }
            self.next_server();
            tokio::time::sleep(pause).await;
        }
    }

    /// The descriptors of the API.
    pub(crate) fn schema(&self) -> &api::json::Schema {
        &self.schema
    }

    /// Converts an API message to JSON.
    pub(crate) fn json<M: api::json::Message>(&self, message: &M) -> Result<Value, Failure> {
        self.schema.write(message).map_err(|error| broken(&error))
    }

    /// Converts JSON of the API to a message.
    pub(crate) fn read<M: api::json::Message>(&self, json: &Value) -> Result<M, Failure> {
        let read = self.schema.read(json);
        read.map_err(|bad| Failure::usage(bad.message, &bad.remedy).at(&bad.field))
    }

    /// Returns the current server and its channel, for streams. Their readers resume them.
    pub(crate) fn server(&self) -> (&str, NodeChannel) {
        let index = self.current.load(Ordering::Relaxed) % self.servers.len();
        let (addr, channel) = &self.servers[index];
        (addr, NodeChannel::new(storage::lock(channel).clone(), self.accepts_older))
    }

    /// Makes later calls use new connections, which present the current certificate. Running calls go on.
    pub(crate) fn reconnect(&self) {
        let Ok(credential) = self.credential() else { return };
        for (addr, channel) in &self.servers {
            if let Ok((_, new)) =
                dial(&self.network, addr.clone(), credential.clone(), GrpcConfig::default())
            {
                *storage::lock(channel) = new;
            }
        }
    }

    /// Returns a channel to the current server with a connection of its own, which survives a stall; `None` in tests.
    pub(crate) fn own_channel(&self) -> Option<NodeChannel> {
        dial(
            &self.network.patient(),
            self.server().0.to_owned(),
            self.credential().ok()?,
            GrpcConfig::default().for_agents(),
        )
        .ok()
        .map(|(_, channel)| NodeChannel::new(channel, self.accepts_older))
    }

    /// Returns the addresses of all known servers.
    pub(crate) fn addresses(&self) -> Vec<&str> {
        self.servers.iter().map(|(addr, _)| addr.as_str()).collect()
    }

    /// Returns the number of servers.
    pub(crate) fn servers_count(&self) -> usize {
        self.servers.len()
    }

    /// Switches to the next server.
    pub(crate) fn next_server(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// Converts a node's error to the failure that the user sees.
    pub(crate) fn failure(&self, status: &Status, tries: usize) -> Failure {
        let mut failure = Failure::from_status(status);
        if TryResult::of(status) != TryResult::Rejected {
            self.note(&mut failure, tries);
            if failure.remedy.is_empty() {
                let step = find_cause::<DialError>(status).map(|error| error.step);
                let own = step
                    .filter(|step| *step != outbound::Step::Connection)
                    .map(outbound::Step::remedy);
                failure.remedy =
                    own.unwrap_or("check that the control nodes are running and reachable").into();
            }
        }
        failure
    }

    /// The failure for a change that may have been carried out. `last` is the last answer.
    fn unknown(&self, last: &Status, tries: usize) -> Failure {
        let last = Failure::from_status(last);
        let message =
            "no control node confirmed the change: it may have been carried out".to_owned();
        let remedy = "check whether it was carried out; if not, run the command again";
        let mut failure = Failure::of(exit::ERROR, UNKNOWN_OUTCOME, message, remedy);
        failure.code = last.code.clone();
        let word = if last.reason.is_empty() { last.code } else { last.reason };
        failure.metadata.insert("last_answer".into(), format!("{word}: {}", last.message));
        self.note(&mut failure, tries);
        failure
    }

    fn note(&self, failure: &mut Failure, tries: usize) {
        let silent = ["UNAVAILABLE", "DEADLINE_EXCEEDED"].contains(&failure.code.as_str());
        if failure.reason.is_empty() && silent {
            // No node answered, so the CLI itself gives the reason.
            failure.reason = "UNREACHABLE".into();
        }
        failure.metadata.insert("servers".into(), self.addresses().join(", "));
        failure.metadata.insert("tries".into(), tries.to_string());
    }
}

pub(crate) fn broken(error: &SchemaError) -> Failure {
    let message = format!("the answer cannot be read: {error}");
    Failure::of(exit::ERROR, "ANSWER", message, "use a CLI version that matches the control plane")
}

/// The descriptors of the API, for a verb that has no client.
pub(crate) fn load_schema() -> Result<Schema, Failure> {
    Schema::load().map_err(|error| broken(&error))
}

#[cfg(test)]
#[path = "client/tests.rs"]
pub(crate) mod tests;
