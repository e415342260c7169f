//! The stream of one session: Hello, Welcome, renewals of the lease, and control's messages.

use std::collections::VecDeque;
use std::time::Duration;

use api::limits::SESSION_BYTES_MAX;
use api::network::RpcChannel;
use api::v1::{self, agent_message, agents_client::AgentsClient, control_message};
use futures::stream::{PollNext, select_with_strategy};
use model::PlantedBug;
use storage::with_causes;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::routes::ReceivedTable;
use super::{HelloInfo, OutboundQueues, SessionClient, SessionEnd, SessionEvent, message};
use crate::control::commands::CommandRunner;
use crate::control::contact::Contact;
use crate::credentials::rejoin;

/// Protocol version sent in Hello.
const PROTOCOL: u32 = 1;
/// Unanswered renewals whose times are kept.
const RENEWALS_MAX: usize = 32;
/// The time in a grant that took longer than this is too old to judge the clock by.
const TIME_TRIP_MAX: Duration = Duration::from_secs(5);

/// A session that a node has admitted.
pub(super) struct AdmittedSession {
    pub(super) welcome: v1::Welcome,
    pub(super) calls: RpcChannel,
    pub(super) out: OutboundQueues,
    inbound: Streaming<v1::ControlMessage>,
    /// Has seen the profile that Hello carried.
    hello_info: watch::Receiver<HelloInfo>,
}

impl AdmittedSession {
    fn send_profile(&mut self) {
        let profile = self.hello_info.borrow_and_update().profile.clone();
        let profile = api::convert::host::profile_to_proto(&profile);
        drop(self.out.urgent.try_send(message(agent_message::Message::Profile(profile))));
    }
}

impl SessionClient {
    /// Asks a node for a session.
    pub(super) async fn ask(&self, calls: RpcChannel) -> Result<Box<AdmittedSession>, SessionEnd> {
        let broken = |why: &str| SessionEnd::Broken(why.to_owned());
        let limit = Duration::from_millis(self.config.welcome_ms);
        let mut hello_info = self.hello_info.clone();
        let opened = timeout(limit, self.open(&mut hello_info, calls.clone())).await;
        let opened = opened.map_err(|_elapsed| broken("no answer within session.welcome_ms"))?;
        let (out, mut inbound) = opened.map_err(SessionEnd::Broken)?;
        let first = match timeout(limit, inbound.message()).await {
            Ok(Ok(Some(v1::ControlMessage { message: Some(first) }))) => first,
            Ok(Ok(_)) => return Err(broken("the session ended before it began")),
            Ok(Err(status)) => return Err(SessionEnd::Broken(status_text(&status))),
            Err(_elapsed) => return Err(broken("no welcome within session.welcome_ms")),
        };
        if rejoin::acceptance(&first) == Some(false) {
            rejoin::notify(self.notices.as_ref(), false, self.config.call_ms).await;
        }
        match first {
            control_message::Message::Welcome(welcome) => {
                Ok(Box::new(AdmittedSession { welcome, calls, out, inbound, hello_info }))
            }
            control_message::Message::Goodbye(goodbye) => Err(self.on_goodbye(&goodbye)),
            _ => Err(broken("the node's first message was not a welcome")),
        }
    }

    async fn open(
        &self,
        hello_info: &mut watch::Receiver<HelloInfo>,
        calls: RpcChannel,
    ) -> Result<(OutboundQueues, Streaming<v1::ControlMessage>), String> {
        let (urgent, urgent_out) = mpsc::channel(self.config.queue_messages_max.max(2));
        let (bulk, bulk_out) = mpsc::channel(self.config.queue_messages_max.max(2));
        let hello_info = hello_info.borrow_and_update().clone();
        let hello = v1::Hello {
            profile: Some(api::convert::host::profile_to_proto(&hello_info.profile)),
            newest_revision: hello_info.newest.0,
            boottime_ms: self.driver.boottime_ms(),
            incarnation: self.incarnation.clone(),
            sends_last_lines: true,
            applies_routing_changes: true,
            protocol: PROTOCOL,
            watches_lease: !PlantedBug::StayWithFailedNode.is_planted(),
            keeps_usage: self.usage.is_some(),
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
        Ok((OutboundQueues { urgent, bulk }, answer.into_inner()))
    }

    /// Renews the lease and forwards control's messages until the session ends. `addr` is the node's own address.
    pub(super) async fn serve(
        &self,
        mut session: Box<AdmittedSession>,
        addr: String,
    ) -> SessionEnd {
        let (mut commands, mut table) = (CommandRunner::default(), ReceivedTable::default());
        let mut sent: VecDeque<(u64, Instant)> = VecDeque::new();
        loop {
            let give_up_at = self.lease().give_up_at();
            let has_stop_jobs = self.has_stop_jobs();
            let next = |(_, at): &(u64, Instant)| self.lease().next_renewal(*at, has_stop_jobs);
            let renew_at = sent.back().map_or_else(Instant::now, next);
            tokio::select! {
                biased;
                heard = session.inbound.message() => {
                    let mut heard = match heard {
                        Ok(Some(v1::ControlMessage { message: Some(heard) })) => heard,
                        Ok(Some(v1::ControlMessage { message: None })) => continue,
                        Ok(None) => return SessionEnd::Broken("the node ended the session".to_owned()),
                        Err(status) => return SessionEnd::Broken(status_text(&status)),
                    };
                    match &heard {
                        control_message::Message::Goodbye(goodbye) => return self.on_goodbye(goodbye),
                        control_message::Message::LeaseGranted(grant) => {
                            if let Some((_, at)) = sent.iter().find(|(sequence, _)| *sequence == grant.sequence) {
                                self.note_grant(*at, grant);
                            }
                        }
                        control_message::Message::ExecRequest(asked) => {
                            // Over a connection of its own: a command that reads nothing would hold up the lease.
                            if let Ok(calls) = self.control_nodes.calls(&addr) {
                                commands.start(asked.id, self.driver.clone(), self.forwarder.clone(), calls);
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
                            if session.welcome.session != 0 {
                                self.note_connected();
                                rejoin::notify(self.notices.as_ref(), true, self.config.call_ms).await;
                            }
                        }
                        _ => {}
                    }
                    if !table.complete(&mut heard, &session.out.urgent) {
                        return SessionEnd::Broken("could not request the routes".to_owned());
                    }
                    if self.events.send(SessionEvent::Received(heard)).await.is_err() {
                        return SessionEnd::Stopped;
                    }
                }
                () = sleep_until(give_up_at) => return SessionEnd::Silent,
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

    /// Notes the grant for a renewal that was sent at `sent_at`.
    fn note_grant(&self, sent_at: Instant, grant: &v1::LeaseGranted) {
        self.lease().note_grant(sent_at, grant.ttl_ms);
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
        let renew = v1::Renew { sequence, sent_at_boottime_ms: at_boot_ms, usage };
        // A full queue means a stalled connection. The next renewal counts instead.
        drop(out.urgent.try_send(message(agent_message::Message::Renew(renew))));
        true
    }

    fn note_connected(&self) {
        let (tenant, host) = (self.host.0.to_string(), self.host.1.to_string());
        self.contact.note(Contact::Connected { tenant, host });
    }

    fn on_goodbye(&self, goodbye: &v1::Goodbye) -> SessionEnd {
        if goodbye.reason == "REFUSED" {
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

/// A gRPC status with its causes, as one line.
fn status_text(status: &Status) -> String {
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
