//! The agent's session with control: one at a time, with any control node.
//!
//! `SessionClient` connects, sends Hello, renews the lease and forwards control's messages. It
//! decides nothing about jobs. When a session ends, it tries the next control node after a pause.
//! The pause doubles after each round of all known nodes, and a hash of the host's name spreads it,
//! so that a thousand agents that lost the same node do not reconnect at once. In a large fleet, hosts
//! with `stop` jobs go first (`crowd`).

mod crowd;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::limits::SESSION_BYTES_MAX;
use api::v1::{self, agent_message, agents_client::AgentsClient, control_message};
use futures::stream::{PollNext, select_with_strategy};
use model::{HostProfile, Name, Revision};
use planner::retry;
use storage::with_causes;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use self::crowd::Crowd;
use crate::config::SessionConfig;
use crate::control::commands::CommandRunner;
use crate::control::nodes::{ControlNodePool, spread};
use crate::credentials::rejoin::{self, AcceptanceNotice};
use crate::driver::Driver;

/// Protocol version sent in Hello.
const PROTOCOL: u32 = 1;

/// After this long without a session the agent logs a warning with a remedy.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(300);

/// The agent's half of a session's first message.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HelloInfo {
    /// Hardware, capacity and drivers.
    pub(crate) profile: HostProfile,
    /// Revision of the newest orders received.
    pub(crate) newest: Revision,
    /// Whether jobs would end with the lease. It is not sent.
    pub(crate) has_stop_jobs: bool,
}

/// The session's outgoing queues. Messages in `urgent` overtake those in `bulk`.
#[derive(Clone, Debug)]
pub(crate) struct Outbound {
    pub(crate) urgent: mpsc::Sender<v1::AgentMessage>,
    pub(crate) bulk: mpsc::Sender<v1::AgentMessage>,
}

/// Events that the session sends to the agent's main loop.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are messages")]
pub(crate) enum SessionEvent {
    /// A session started.
    Opened(Outbound, v1::Peers),
    /// A renewal is about to be sent.
    Renewing { sequence: u64, at_boot_ms: u64 },
    /// Control sent a message.
    Received(control_message::Message),
    /// The session ended.
    Closed,
}

/// Connects to control nodes and keeps a session open.
pub(crate) struct SessionClient {
    pub(crate) control_nodes: Arc<ControlNodePool>,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) config: SessionConfig,
    pub(crate) hello_info: watch::Receiver<HelloInfo>,
    pub(crate) events: mpsc::Sender<SessionEvent>,
    /// Receives whether control accepts this machine, if the agent has a join token to use
    /// otherwise.
    pub(crate) notices: Option<mpsc::Sender<AcceptanceNotice>>,
    /// Tenant and host.
    pub(crate) host: (Name, Name),
    /// The agent's data folder, for remedies.
    pub(crate) data: PathBuf,
    /// A hash of tenant and host that spreads the pauses of different hosts.
    pub(crate) spread_seed: u64,
    pub(crate) incarnation: String,
}

/// How a session ended.
enum SessionEnd {
    /// The node did not answer, or the connection broke. Holds the reason.
    Broken(String),
    /// The node's state is older than the agent's orders: a recovery or restore left the node out,
    /// or its disk was set back.
    Behind,
    /// The node sent Goodbye. `stay_away`: wait for `session.retry_max_ms`.
    Goodbye { stay_away: bool },
    /// The agent's main loop has ended.
    Stopped,
}

impl SessionClient {
    /// Keeps a session open until the agent ends.
    pub(crate) async fn run(mut self) {
        let (mut attempt, mut crowd) = (0_u64, Crowd::default());
        // Start of the time without a session; `None` after the warning was logged.
        let mut unreachable_since = Some(Instant::now());
        loop {
            let known = self.control_nodes.known();
            let count = known.len().max(1) as u64;
            let at = usize::try_from(self.spread_seed.wrapping_add(attempt) % count).unwrap_or(0);
            let Some(addr) = known.get(at) else {
                tracing::warn!(
                    remedy = "restart the agent with --server ADDR",
                    "no control node is known: this agent works without control"
                );
                return;
            };
            let began = Instant::now();
            let mut opened = false;
            let end = self.session(addr, &mut opened, &mut crowd).await;
            self.control_nodes.note_session(None, self.spread_seed);
            if opened && self.events.send(SessionEvent::Closed).await.is_err() {
                return;
            }
            // A session with an outdated node does not count as a session.
            let served = opened && !matches!(end, SessionEnd::Behind);
            attempt = if served { attempt.wrapping_add(1) % count } else { attempt + 1 };
            if served {
                unreachable_since = Some(Instant::now());
            } else if unreachable_since.is_some_and(|since| since.elapsed() >= UNREACHABLE_AFTER) {
                unreachable_since = None;
                tracing::warn!(
                    known = known.join(" "),
                    remedy =
                        "if the control nodes were replaced, restart the agent with --server ADDR",
                    "no known control node accepts a session: jobs keep running"
                );
            }
            let round = if served { 0 } else { attempt.saturating_sub(1) / count };
            // A host with `stop` jobs has no time to wait for a node that may be down.
            let has_time = !self.hello_info.borrow().has_stop_jobs;
            self.control_nodes.set_patient(round > 0 || (has_time && crowd.is_large()));
            let later = (self.config.retry_first_ms << round.min(16)).min(self.config.retry_max_ms);
            let pause = match end {
                SessionEnd::Stopped => return,
                SessionEnd::Goodbye { stay_away: true } => self.config.retry_max_ms,
                SessionEnd::Goodbye { stay_away: false } => self.config.retry_first_ms,
                SessionEnd::Broken(why) => {
                    let lasted_ms = began.elapsed().as_millis();
                    tracing::info!(addr, why, lasted_ms, "no session with this control node");
                    later
                }
                SessionEnd::Behind => {
                    tracing::warn!(
                        addr,
                        remedy = "wipe the node if a recovery or restore left it out; if its disk was set back to an older \
                                  state, see docs/recovery.md",
                        "ignoring an outdated control node: its state is older than this agent's orders"
                    );
                    later
                }
            };
            let hash = self.hash(attempt);
            let for_others =
                if served && has_time { crowd.giving_way(hash) } else { Duration::ZERO };
            sleep(Duration::from_millis(spread(pause, hash)).max(for_others)).await;
        }
    }

    /// A random-looking number that spreads the pauses of hosts.
    fn hash(&self, attempt: u64) -> u64 {
        let text = format!("{} {attempt} {}", self.spread_seed, self.incarnation);
        retry::stable_hash([text.as_str()])
    }

    async fn session(&mut self, addr: &str, opened: &mut bool, crowd: &mut Crowd) -> SessionEnd {
        let limit = Duration::from_millis(self.config.welcome_ms);
        let calls = match self.control_nodes.calls(addr) {
            Ok(calls) => calls,
            Err(error) => return SessionEnd::Broken(with_causes(&error)),
        };
        let (out, inbound) = match timeout(limit, self.open(calls.clone())).await {
            Ok(Ok(session)) => session,
            Ok(Err(why)) => return SessionEnd::Broken(why),
            Err(_elapsed) => {
                return SessionEnd::Broken("no answer within session.welcome_ms".to_owned());
            }
        };
        let mut inbound = inbound;
        let welcome = match timeout(limit, inbound.message()).await {
            Ok(Ok(Some(v1::ControlMessage { message: Some(first) }))) => first,
            Ok(Ok(_)) => return SessionEnd::Broken("the session ended before it began".to_owned()),
            Ok(Err(status)) => return SessionEnd::Broken(status_text(&status)),
            Err(_elapsed) => {
                return SessionEnd::Broken("no welcome within session.welcome_ms".to_owned());
            }
        };
        if rejoin::acceptance(&welcome) == Some(false) {
            rejoin::notify(self.notices.as_ref(), false, self.config.call_ms).await;
        }
        let welcome = match welcome {
            control_message::Message::Welcome(welcome) => welcome,
            control_message::Message::Goodbye(goodbye) => return self.on_goodbye(&goodbye),
            _ => {
                return SessionEnd::Broken("the node's first message was not a welcome".to_owned());
            }
        };
        (*opened, *crowd) = (true, Crowd::of(&welcome));
        tracing::info!(addr, session = welcome.session, node = welcome.node_id, "session open");
        let (peers, feature_level) = (welcome.peers.clone(), welcome.feature_level);
        let event = SessionEvent::Opened(out.clone(), v1::Peers { peers, feature_level });
        if self.events.send(event).await.is_err() {
            return SessionEnd::Stopped;
        }
        let own = welcome.peers.iter().find(|peer| peer.id == welcome.node_id);
        // The address that was dialled may stand for several nodes.
        let addr = own.map_or(addr, |peer| peer.client_addr.as_str());
        // An older node would send an image of any size over this connection.
        let shared = (feature_level >= model::LEVEL_SCALE).then_some((addr, calls));
        self.control_nodes.note_session(shared, self.spread_seed);
        self.run_session(&welcome, (&out, addr), &mut inbound, crowd).await
    }

    async fn open(
        &mut self,
        calls: api::network::RpcChannel,
    ) -> Result<(Outbound, Streaming<v1::ControlMessage>), String> {
        let (urgent, urgent_out) = mpsc::channel(self.config.queue_messages_max.max(2));
        let (bulk, bulk_out) = mpsc::channel(self.config.queue_messages_max.max(2));
        let hello_info = self.hello_info.borrow_and_update().clone();
        let hello = v1::Hello {
            profile: Some(api::convert::host::profile_to_proto(&hello_info.profile)),
            newest_revision: hello_info.newest.0,
            boottime_ms: self.driver.boottime_ms(),
            incarnation: self.incarnation.clone(),
            protocol: PROTOCOL,
        };
        // Cannot fail: the queue is new and holds at least 2 messages.
        drop(urgent.try_send(message(agent_message::Message::Hello(hello))));
        let first = |(): &mut ()| PollNext::Left;
        let out = select_with_strategy(
            ReceiverStream::new(urgent_out),
            ReceiverStream::new(bulk_out),
            first,
        );
        let mut client = AgentsClient::new(calls)
            .max_decoding_message_size(SESSION_BYTES_MAX)
            .max_encoding_message_size(SESSION_BYTES_MAX);
        let answer = client.session(out).await.map_err(|status| status_text(&status))?;
        Ok((Outbound { urgent, bulk }, answer.into_inner()))
    }

    /// Renews the lease and forwards control's messages until the session ends.
    async fn run_session(
        &mut self,
        welcome: &v1::Welcome,
        (out, addr): (&Outbound, &str),
        inbound: &mut Streaming<v1::ControlMessage>,
        crowd: &mut Crowd,
    ) -> SessionEnd {
        let every = Duration::from_millis(welcome.renew_every_ms.max(10));
        // After half a lease without a grant the node may be cut off from the others; another node
        // may not be.
        let patience = Duration::from_millis((welcome.lease_ttl_ms / 2).max(1_000));
        let (mut sequence, mut renew_at) = (0, Instant::now());
        let mut commands = CommandRunner::default();
        let mut silent_since = Instant::now();
        loop {
            tokio::select! {
                biased;
                heard = inbound.message() => {
                    let heard = match heard {
                        Ok(Some(v1::ControlMessage { message: Some(heard) })) => heard,
                        Ok(Some(v1::ControlMessage { message: None })) => continue,
                        Ok(None) => return SessionEnd::Broken("the node ended the session".to_owned()),
                        Err(status) => return SessionEnd::Broken(status_text(&status)),
                    };
                    match &heard {
                        control_message::Message::Goodbye(goodbye) => return self.on_goodbye(goodbye),
                        control_message::Message::LeaseGranted(_) => {
                            silent_since = Instant::now();
                            crowd.note_grant();
                        }
                        control_message::Message::ExecRequest(asked) => {
                            // Over a connection of its own: a command that reads nothing would hold up the lease.
                            if let Ok(calls) = self.control_nodes.calls(addr) {
                                commands.start(asked.id, self.driver.clone(), calls);
                            }
                            continue;
                        }
                        control_message::Message::LogCancel(asked) => commands.cancel(asked.id),
                        // A current node has applied this host's connection, so its orders are
                        // never older. A node that a recovery or restore left out may lead a
                        // cluster of its own, and would extend leases that have expired.
                        control_message::Message::Orders(orders) if orders.full => {
                            if orders.revision < self.hello_info.borrow().newest.0 {
                                return SessionEnd::Behind;
                            }
                            if welcome.session != 0 {
                                rejoin::notify(self.notices.as_ref(), true, self.config.call_ms).await;
                            }
                        }
                        _ => {}
                    }
                    if self.events.send(SessionEvent::Received(heard)).await.is_err() {
                        return SessionEnd::Stopped;
                    }
                }
                () = sleep_until(renew_at) => {
                    if silent_since.elapsed() >= patience {
                        return SessionEnd::Broken("the node grants no lease".to_owned());
                    }
                    sequence += 1;
                    renew_at = Instant::now() + every;
                    // Read before sending, so that the agent's lease never ends later than
                    // control's.
                    let at_boot_ms = self.driver.boottime_ms();
                    let renewing = SessionEvent::Renewing { sequence, at_boot_ms };
                    if self.events.send(renewing).await.is_err() {
                        return SessionEnd::Stopped;
                    }
                    let renew = v1::Renew { sequence, sent_at_boottime_ms: at_boot_ms };
                    let renew = message(agent_message::Message::Renew(renew));
                    // A full queue means a stalled connection. The next renewal counts instead.
                    drop(out.urgent.try_send(renew));
                }
                changed = self.hello_info.changed() => {
                    if changed.is_err() {
                        return SessionEnd::Stopped;
                    }
                    let profile = self.hello_info.borrow_and_update().profile.clone();
                    let profile = api::convert::host::profile_to_proto(&profile);
                    drop(out.urgent.try_send(message(agent_message::Message::Profile(profile))));
                }
            }
        }
    }

    fn on_goodbye(&self, goodbye: &v1::Goodbye) -> SessionEnd {
        if goodbye.reason == "REFUSED" {
            // The rejection stands until an operator acts.
            let (why, remedy) = rejoin::advice(&goodbye.text, &self.host, &self.data);
            tracing::warn!(why, remedy, "control rejects this agent");
        } else {
            tracing::info!(
                reason = goodbye.reason,
                text = goodbye.text,
                "the node closed the session"
            );
        }
        SessionEnd::Goodbye { stay_away: goodbye.reason != "SHUTDOWN" }
    }
}

pub(crate) fn message(message: agent_message::Message) -> v1::AgentMessage {
    v1::AgentMessage { message: Some(message) }
}

/// A gRPC status with its causes, as one line.
fn status_text(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(source) if source.to_string() == status.message() => with_causes(source),
        Some(source) => format!("{}: {}", status.message(), with_causes(source)),
        None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests;
