//! The stream of one session: Hello, Welcome, renewals of the lease, and control's messages.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use api::limits::SESSION_BYTES_MAX;
use api::network::{RpcChannel, noting_data};
use api::v1::{self, agent_message, agents_client::AgentsClient, control_message};
use futures::StreamExt as _;
use futures::future::maybe_done;
use futures::stream::{PollNext, poll_fn, select_with_strategy};
use model::FEATURE_LEVEL_MIN;
use outbound::DialError;
use storage::with_causes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::attempts::{Answer, Attempt};
use super::pacing::ReconnectPacing;
use super::progress::SLACK;
use super::routes::ReceivedTable;
use super::{HelloInfo, KnownOrders, SessionClient, SessionEnd, SessionEvent};
use crate::contact::Contact;
use crate::control::{OutboundQueues, QUEUE_MESSAGES_MAX, message};
use crate::credentials::rejoin;
use crate::host::add_component;

/// Protocol version sent in Hello.
const PROTOCOL: u32 = 1;
/// The kind of the component that names the way of the session.
const WAY: &str = "way";
/// Unanswered renewals whose times are kept.
const RENEWALS_MAX: usize = 32;
/// The time in a grant that took longer than this is too old to judge the clock by.
const TIME_TRIP_MAX: Duration = Duration::from_secs(5);

type SessionCall = api::BoxFuture<'static, Result<Streaming<v1::ControlMessage>, Status>>;

/// A session that a node has admitted.
pub(super) struct AdmittedSession {
    pub(super) welcome: v1::Welcome,
    pub(super) calls: RpcChannel,
    pub(super) out: OutboundQueues,
    pub(super) way: Option<&'static str>,
    inbound: Streaming<v1::ControlMessage>,
    /// The time of Hello, also in ms of `CLOCK_BOOTTIME`. The first lease counts from then.
    hello_at: (Instant, u64),
    /// The orders that Hello has named.
    known_orders: KnownOrders,
    /// Has seen the profile that Hello carried.
    hello_info: watch::Receiver<HelloInfo>,
}

impl AdmittedSession {
    fn send_profile(&mut self) {
        let profile = profile_with(self.hello_info.borrow_and_update().profile.clone(), self.way);
        drop(self.out.urgent.try_send(message(agent_message::Message::Profile(profile))));
    }
}

fn profile_with(mut profile: model::HostProfile, way: Option<&str>) -> v1::HostProfile {
    if let Some(way) = way {
        add_component(&mut profile.facts, WAY, way, "");
    }
    api::convert::host::profile_to_proto(&profile)
}

impl SessionClient {
    /// Asks a node for a session. The network limits each step of the connection.
    pub(super) async fn ask(&self, calls: RpcChannel, attempt: &Attempt) -> Answer {
        let broken = |why: &str| SessionEnd::Broken(why.to_owned());
        let (out, connected, call) = self.call(calls.clone());
        let mut call = Box::pin(maybe_done(call));
        tokio::select! {
            biased;
            () = &mut call => {}
            Ok(()) = connected => {}
        }
        if let Some(Err(status)) = call.as_mut().output_mut() {
            return Err(SessionEnd::Broken(status_text(status)));
        }
        let _turn = attempt.take_turn().await;
        if self.control_nodes.session_calls().is_some()
            && Instant::now() < self.lease().overdue_at()
        {
            return Err(SessionEnd::Needless);
        }
        let (mut hello_info, way) =
            (self.hello_info.clone(), self.control_nodes.way_to(&attempt.addr));
        let known_orders = storage::lock(&self.known_orders).clone();
        let hello = self.hello(hello_info.borrow_and_update().clone(), way, &known_orders);
        let hello_at = (Instant::now(), hello.boottime_ms);
        // The queue is new, so this fails only with the call.
        drop(out.urgent.try_send(message(agent_message::Message::Hello(hello))));
        let limit = Duration::from_millis(self.config.welcome_ms);
        drop(timeout(limit, &mut call).await);
        let answer = call.as_mut().take_output();
        let answer = answer.ok_or_else(|| broken("no answer within session.welcome_ms"))?;
        let mut inbound = answer.map_err(|status| SessionEnd::Broken(status_text(&status)))?;
        let first = match timeout(limit, inbound.message()).await {
            Ok(Ok(Some(v1::ControlMessage { message: Some(first) }))) => first,
            Ok(Ok(_)) => return Err(broken("the session ended before it began")),
            Ok(Err(status)) => return Err(SessionEnd::Broken(status_text(&status))),
            Err(_elapsed) => return Err(broken("no welcome within session.welcome_ms")),
        };
        if rejoin::acceptance(&first) == Some(false) {
            rejoin::notify(self.notices.as_ref(), false).await;
        }
        match first {
            control_message::Message::Welcome(welcome) => Ok(Box::new(AdmittedSession {
                welcome,
                calls,
                out,
                way,
                inbound,
                hello_at,
                known_orders,
                hello_info,
            })),
            control_message::Message::Goodbye(goodbye) => Err(self.on_goodbye(&goodbye)),
            _ => Err(broken("the node's first message was not a welcome")),
        }
    }

    /// The call of a session with its queues. The receiver hears when there is a connection.
    fn call(&self, calls: RpcChannel) -> (OutboundQueues, oneshot::Receiver<()>, SessionCall) {
        let (urgent, urgent_out) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let (bulk, bulk_out) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let first = |(): &mut ()| PollNext::Left;
        let queues = select_with_strategy(
            ReceiverStream::new(urgent_out),
            ReceiverStream::new(bulk_out),
            first,
        );
        // The body of a call is first read when its connection is there.
        let (notice, connected) = oneshot::channel();
        let mut notice = Some(notice);
        let begin = poll_fn(move |_| {
            let _unheard = notice.take().map(|notice| notice.send(()));
            Poll::Ready(None::<v1::AgentMessage>)
        });
        let mut client = AgentsClient::new(noting_data(calls, self.lease().data_noter()))
            .max_decoding_message_size(SESSION_BYTES_MAX)
            .max_encoding_message_size(SESSION_BYTES_MAX);
        let out = begin.chain(queues);
        let call = async move { Ok(client.session(out).await?.into_inner()) };
        (OutboundQueues { urgent, bulk }, connected, Box::pin(call))
    }

    fn hello(&self, hello_info: HelloInfo, way: Option<&str>, known: &KnownOrders) -> v1::Hello {
        v1::Hello {
            profile: Some(profile_with(hello_info.profile, way)),
            newest_revision: hello_info.newest.0,
            boottime_ms: self.driver.boottime_ms(),
            incarnation: self.incarnation.clone(),
            known_orders: known.digests(),
            protocol: PROTOCOL,
            keeps_usage: self.usage.is_some(),
            // Nodes of release 0.17 read these.
            sends_last_lines: true,
            applies_routing_changes: true,
            is_renewal: true,
            watches_lease: true,
        }
    }

    /// Renews the lease and forwards control's messages until the session ends. Second connections go to `addr`.
    pub(super) async fn serve(
        &self,
        mut session: Box<AdmittedSession>,
        addr: String,
    ) -> SessionEnd {
        let mut table = ReceivedTable::default();
        let (hello_at, at_boot_ms) = session.hello_at;
        let mut sent = VecDeque::from([(0, hello_at)]);
        if self.events.send(SessionEvent::Renewing { sequence: 0, at_boot_ms }).await.is_err() {
            return SessionEnd::Stopped;
        }
        *storage::lock(&self.known_orders) = std::mem::take(&mut session.known_orders);
        // The first renewal brings the host's usage. A large fleet that connects has no time for that.
        let is_large = ReconnectPacing::of(&session.welcome).has_many_hosts();
        let first_at = Instant::now() + if is_large { SLACK } else { Duration::ZERO };
        loop {
            let renew_at = match sent.back() {
                Some((sequence, at)) if *sequence > 0 || is_large && self.lease().is_granted() => {
                    let has_stop_jobs = self.has_stop_jobs();
                    self.lease().next_renewal(*at, has_stop_jobs)
                }
                _ => first_at,
            };
            tokio::select! {
                biased;
                heard = session.inbound.message() => {
                    let end = match heard {
                        Ok(Some(v1::ControlMessage { message: Some(heard) })) => {
                            self.on_message(heard, (&session.welcome, &session.out, &addr), &sent, &mut table).await
                        }
                        Ok(Some(v1::ControlMessage { message: None })) => None,
                        Ok(None) => Some(SessionEnd::Broken("the node ended the session".to_owned())),
                        Err(status) => Some(SessionEnd::Broken(status_text(&status))),
                    };
                    if let Some(end) = end {
                        return end;
                    }
                }
                () = self.silence() => return SessionEnd::Silent,
                () = sleep_until(renew_at) => {
                    let sequence = sent.back().map_or(1, |(last, _)| last + 1);
                    sent.push_back((sequence, Instant::now()));
                    if sent.len() > RENEWALS_MAX {
                        sent.pop_front();
                    }
                    if !self.renew(&session.out, sequence).await {
                        return SessionEnd::Stopped;
                    }
                }
                changed = session.hello_info.changed() => {
                    if changed.is_err() {
                        return SessionEnd::Stopped;
                    }
                    session.send_profile();
                }
            }
        }
    }

    /// Handles a message of control, or passes it on to the main loop. Returns the end of the session, if it has come.
    async fn on_message(
        &self,
        mut heard: control_message::Message,
        (welcome, out, addr): (&v1::Welcome, &OutboundQueues, &str),
        sent: &VecDeque<(u64, Instant)>,
        table: &mut ReceivedTable,
    ) -> Option<SessionEnd> {
        // Anything else may begin work that needs the lease, or that control continues at a renewal.
        if !matches!(heard, control_message::Message::LeaseGranted(_)) {
            self.lease().rouse();
        }
        match &heard {
            control_message::Message::Goodbye(goodbye) => return Some(self.on_goodbye(goodbye)),
            control_message::Message::LeaseGranted(grant) => {
                if let Some((_, at)) = sent.iter().find(|(sequence, _)| *sequence == grant.sequence)
                {
                    self.note_grant(*at, grant);
                }
            }
            control_message::Message::ExecRequest(asked) => {
                // Over a connection of its own: a command that reads nothing would hold up the lease.
                if let Ok(calls) = self.control_nodes.calls(addr) {
                    self.commands.start(asked.id, calls);
                }
                return None;
            }
            control_message::Message::LogCancel(asked) => self.commands.cancel(asked.id),
            control_message::Message::Orders(_) if is_too_old(welcome) => {
                self.note_old_control(welcome.feature_level);
                return None;
            }
            // A new session brings all orders.
            control_message::Message::Peers(now)
                if is_too_old(welcome) && now.feature_level >= FEATURE_LEVEL_MIN =>
            {
                return Some(SessionEnd::SentAway);
            }
            control_message::Message::Orders(orders) => {
                if self.are_outdated(orders) {
                    return Some(SessionEnd::Behind);
                }
                if orders.full && welcome.session != 0 {
                    self.note_connected();
                    rejoin::notify(self.notices.as_ref(), true).await;
                }
            }
            _ => {}
        }
        if !storage::lock(&self.known_orders).complete(&mut heard) {
            return Some(SessionEnd::Broken("the node named an unknown order".to_owned()));
        }
        if !table.complete(&mut heard, &out.urgent) {
            return Some(SessionEnd::Broken("could not request the routes".to_owned()));
        }
        self.events.send(SessionEvent::Received(heard)).await.err().map(|_| SessionEnd::Stopped)
    }

    /// Notes the revision of orders, and says whether they are a full set that the main loop would reject. It would
    /// then start no `stop` job for the rest of the session.
    ///
    /// A current node has applied this host's connection, so its orders are never older. A node that a recovery or
    /// restore left out may lead a cluster of its own, and would extend leases that have expired.
    fn are_outdated(&self, orders: &v1::Orders) -> bool {
        let forwarded = self.forwarded.fetch_max(orders.revision, Ordering::Relaxed);
        orders.full && orders.revision < forwarded.max(self.hello_info.borrow().newest.0)
    }

    /// Ends when the session is given up. The pieces of a large message move that time.
    async fn silence(&self) {
        let close_at = || self.lease().close_at();
        while Instant::now() < close_at() {
            sleep_until(close_at()).await;
        }
    }

    /// Notes the grant for a renewal that was sent at `sent_at`.
    fn note_grant(&self, sent_at: Instant, grant: &v1::LeaseGranted) {
        self.lease().note_full_ttl(grant.full_ms);
        self.lease().note_grant(sent_at, grant.ttl_ms);
        let quiet_ms = if self.has_stop_jobs() { 0 } else { grant.quiet_ms };
        self.lease().note_quiet(sent_at, quiet_ms);
        if let Some(usage) = &self.usage
            && sent_at.elapsed() < TIME_TRIP_MAX
        {
            usage.note_time(grant.time_ms, self.driver.boottime_ms());
        }
    }

    /// Sends a renewal. `false` if the agent's main loop has ended.
    async fn renew(&self, out: &OutboundQueues, sequence: u64) -> bool {
        // Read before sending, so that the agent's lease never ends later than control's.
        let at_boot_ms = self.driver.boottime_ms();
        if self.events.send(SessionEvent::Renewing { sequence, at_boot_ms }).await.is_err() {
            return false;
        }
        let usage = self.usage.as_ref().and_then(|usage| usage.summary(at_boot_ms));
        let renew = v1::Renew { sequence, usage, ..Default::default() };
        // A full queue means a stalled connection. The next renewal counts instead.
        drop(out.urgent.try_send(message(agent_message::Message::Renew(renew))));
        true
    }

    fn note_old_control(&self, level: u32) {
        let reason = format!(
            "the control plane has feature level {level}, and this agent needs {FEATURE_LEVEL_MIN}"
        );
        tracing::warn!(
            reason,
            remedy =
                "upgrade the control nodes to release 0.17, or install the agent of their release",
            "ignoring orders: jobs keep running"
        );
        self.contact.note(Contact::Rejected { reason });
    }

    fn note_connected(&self) {
        let (tenant, host) = (self.host.0.to_string(), self.host.1.to_string());
        self.contact.note(Contact::Connected { tenant, host });
    }

    fn on_goodbye(&self, goodbye: &v1::Goodbye) -> SessionEnd {
        if goodbye.reason == "REFUSED" {
            self.commands.cancel_all();
            // The rejection stands until an operator acts.
            let (why, remedy) = rejoin::advice(&goodbye.text, &self.host, &self.data);
            tracing::warn!(why, remedy, "the control plane rejected this agent");
            self.contact.note(Contact::Rejected { reason: why.to_owned() });
        } else {
            tracing::info!(
                reason = goodbye.reason,
                text = goodbye.text,
                "the node closed the session"
            );
        }
        match goodbye.reason.as_str() {
            "SHUTDOWN" => SessionEnd::SentAway,
            "SUPERSEDED" => SessionEnd::Superseded,
            _ => SessionEnd::Rejected,
        }
    }
}

/// Whether the orders of a session follow rules that this agent no longer has. It still renews its lease, so that its
/// `stop` jobs go on. A rejection, which has the number 0, holds at any level.
fn is_too_old(welcome: &v1::Welcome) -> bool {
    welcome.session != 0 && welcome.feature_level < FEATURE_LEVEL_MIN
}

/// A gRPC status with its causes, as one line.
fn status_text(status: &Status) -> String {
    if let Some(error) = outbound::find_cause::<DialError>(status) {
        return format!("{error} ({})", error.step.remedy());
    }
    match std::error::Error::source(status) {
        Some(source) if source.to_string() == status.message() => with_causes(source),
        Some(source)
            if !status.message().is_empty() && with_causes(source).ends_with(status.message()) =>
        {
            status.message().to_owned()
        }
        Some(source) => format!("{}: {}", status.message(), with_causes(source)),
        None => status.message().to_owned(),
    }
}
