//! One agent session, from Hello until its lease has ended.
//!
//! The agent's stream may break at any time. The contact in the log stays until lease and grace
//! period are over, unless a newer session replaces it. The session never waits for the agent: if
//! the agent does not accept a message in time, the session ends.

mod backups;
mod begin;
mod commands;
mod confirm;
mod forgotten;
mod host_config;
mod last_lines;
mod lease;
mod log_sinks;
mod moves;
mod orders;
mod outdated;
mod propose;
mod restores;
mod routing;
mod secrets;
mod volumes;

use self::lease::requested_end;
use super::{
    AgentSender, EndReason, Sessions,
    logs::{LogReaders, SessionCommand},
    object_use::ObjectUse,
};
use api::v1::{self, agent_message, control_message};
use consensus::Ledger;
use model::{Digest, JobKey, Name, Report, ReportNumber, Revision, TaskOrder, TaskReport};
use node_core::{context::peers_of, rows::HostKey};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Streaming;

/// Version of the agent protocol.
const PROTOCOL: u32 = 1;

/// The answer to a report; `None` for volumes.
type ReportAnswers = Option<control_message::Message>;

/// The reason why an agent is disconnected.
enum Disconnect {
    /// The stream broke, or the agent violated the protocol.
    Gone,
    /// The agent did not renew its lease in time.
    Silent,
    /// The session has to begin anew, with another pace of renewals.
    Repaced,
    /// See [`EndReason`].
    Ended(EndReason),
    /// The node stops.
    Stopped,
}

/// One session.
pub(crate) struct Session {
    sessions: Sessions,
    host: HostKey,
    /// Its number among the sessions of the host; 0 until the log has it.
    number: u64,
    /// SHA-256 of the agent's public key, proved by the TLS handshake.
    agent_key: Digest,
    /// The time at which the agent got its certificate.
    issued_at: model::Timestamp,
    inbound: Streaming<v1::AgentMessage>,
    out: AgentSender,
    renewed_at: Instant,
    /// The full duration of a lease as the agent knows it from a grant, in ms.
    full_ms_sent: u64,
    /// The number of the last renewal, if it got no lease.
    unanswered: Option<u64>,
    /// Whether the agent answers requests for its usage.
    keeps_usage: bool,
    began_at: Instant,
    /// Set if the agent is too old for orders.
    outdated: Option<Box<outdated::OutdatedAgent>>,
    /// Whether the log began it as a metered session.
    metered: bool,
    /// Control nodes and feature level, as last sent to the agent.
    told: v1::Peers,
    /// The orders last sent to the agent.
    sent: BTreeMap<JobKey, orders::OrderMark>,
    /// The digests of the orders that the agent has from its last session, until it has got the first ones.
    known_orders: Vec<u64>,
    /// The secrets last sent to the agent.
    secrets_sent: BTreeMap<Name, secrets::SecretDigests>,
    objects: Arc<ObjectUse>,
    /// The deletions of volumes last sent to the agent.
    deletions_sent: Vec<v1::VolumeDeletion>,
    /// The copies last named to the agent as left behind.
    superseded_sent: Vec<v1::SupersededVolume>,
    /// Whether orders wait for the data of this host, or of the others in its cluster.
    awaits_data: bool,
    was_asked_for_data: bool,
    kept_sent: orders::Kept,
    volumes: volumes::ReportedVolumes,
    restores: restores::SessionRestores,
    moves: moves::SessionMoves,
    backups: backups::SessionBackups,
    routing: routing::SentTable,
    /// The orders for tasks last sent to the agent.
    tasks_sent: Vec<Arc<TaskOrder>>,
    /// The report on a task that is not proposed yet.
    task_report: Option<TaskReport>,
    /// The work on the machine last sent to the agent.
    machine_sent: v1::MachineOrders,
    /// The log sinks last sent to the agent.
    sinks_sent: Vec<log_sinks::SinkMark>,
    /// The report on an operation that is not proposed yet.
    run_report: Option<v1::HostRunReport>,
    /// Held while the last lines of a failure are stored, with the failed attempts.
    last_lines_turn: Arc<tokio::sync::Mutex<u32>>,
    readers: LogReaders,
    /// Reports not proposed yet, by message.
    waiting: VecDeque<(u64, Vec<Report>)>,
    /// Number of the next report to be proposed.
    next: ReportNumber,
    /// The reports being proposed.
    proposing: JoinSet<ReportAnswers>,
    /// The proposal of the machine's new profile.
    profile: JoinSet<()>,
}

/// The receiving ends of a session's channels.
struct SessionChannels {
    wake: Arc<Notify>,
    reroute: watch::Receiver<Revision>,
    end: watch::Receiver<Option<EndReason>>,
    commands: mpsc::Receiver<SessionCommand>,
}

impl Session {
    pub(crate) fn new(
        sessions: Sessions,
        (host, agent_key, issued_at): (HostKey, Digest, model::Timestamp),
        inbound: Streaming<v1::AgentMessage>,
        out: AgentSender,
    ) -> Self {
        Self {
            sessions,
            host,
            number: 0,
            agent_key,
            issued_at,
            inbound,
            out,
            renewed_at: Instant::now(),
            full_ms_sent: 0,
            unanswered: None,
            keeps_usage: false,
            began_at: Instant::now(),
            outdated: None,
            metered: false,
            told: v1::Peers::default(),
            sent: BTreeMap::new(),
            known_orders: Vec::new(),
            secrets_sent: BTreeMap::new(),
            objects: Arc::default(),
            deletions_sent: Vec::new(),
            superseded_sent: Vec::new(),
            awaits_data: false,
            was_asked_for_data: false,
            kept_sent: Default::default(),
            volumes: volumes::ReportedVolumes::default(),
            restores: restores::SessionRestores::default(),
            moves: moves::SessionMoves::default(),
            backups: backups::SessionBackups::default(),
            routing: routing::SentTable::default(),
            tasks_sent: Vec::new(),
            task_report: None,
            machine_sent: v1::MachineOrders::default(),
            sinks_sent: Vec::new(),
            run_report: None,
            last_lines_turn: Arc::default(),
            readers: LogReaders::default(),
            waiting: VecDeque::new(),
            next: ReportNumber::default(),
            proposing: JoinSet::new(),
            profile: JoinSet::new(),
        }
    }

    /// Runs the session to its end.
    pub(crate) async fn run(mut self, turn: Option<node_core::limits::PortTurn>) {
        // The task has the size of its largest future for as long as the session lasts, so rare ones are boxed.
        let mut channels = match Box::pin(self.begin(turn)).await {
            Ok(Some(channels)) => channels,
            Ok(None) => return,
            Err(status) => {
                let (tenant, host) = &self.host;
                tracing::info!(
                    %tenant,
                    %host,
                    error = status.message(),
                    "could not open a session"
                );
                drop(self.out.try_send(Err(status)));
                return;
            }
        };
        let session = self.number;
        self.next = ReportNumber { session: u32::try_from(session).unwrap_or(u32::MAX), item: 1 };
        let over = self.serve_agent(&mut channels).await;
        self.readers.end_all();
        // Requests that are still in the queue fail now, and not when the lease ends.
        channels.commands.close();
        while channels.commands.recv().await.is_some() {}
        self.sessions.mark_disconnected(&self.host, session);
        match over {
            Disconnect::Ended(EndReason::Superseded) => {
                self.send_goodbye("SUPERSEDED", "a newer session of this host is open").await;
            }
            Disconnect::Ended(EndReason::Distrusted) => {
                // An outdated agent stops its jobs too. An error means that the agent has disconnected.
                self.outdated = None;
                drop(self.send_orders(true).await);
                self.send_goodbye("REFUSED", "this host is distrusted, or is another machine now")
                    .await;
            }
            Disconnect::Stopped => {
                drop(self.send_peers().await);
                self.send_goodbye("SHUTDOWN", "this control node is stopping").await
            }
            // After this reason the agent returns at once.
            Disconnect::Repaced => {
                self.send_goodbye("SHUTDOWN", "the lease renewal interval has changed").await
            }
            Disconnect::Gone | Disconnect::Silent | Disconnect::Ended(EndReason::Lost) => {}
        }
        let (tenant, host) = &self.host;
        tracing::info!(%tenant, %host, session, "session ended");
        if matches!(
            over,
            Disconnect::Gone
                | Disconnect::Silent
                | Disconnect::Repaced
                | Disconnect::Ended(EndReason::Distrusted)
        ) {
            Box::pin(self.wait_for_lease_end(&mut channels)).await;
        } else {
            self.sessions.remove_entry(&self.host, session);
        }
    }

    /// Serves the agent until it disconnects or must be disconnected.
    async fn serve_agent(&mut self, channels: &mut SessionChannels) -> Disconnect {
        let stop = self.sessions.context().stop.clone();
        // Changes during the connect may have woken no session, so check the state once.
        channels.wake.notify_one();
        loop {
            let silent_at = self.silent_at();
            let gets_routes = !self.awaits_data && self.outdated.is_none();
            let going_on = tokio::select! {
                biased;
                () = stop.cancelled() => return Disconnect::Stopped,
                end = requested_end(&mut channels.end, |_| true) => return Disconnect::Ended(end),
                heard = self.inbound.message() => match heard {
                    Ok(Some(v1::AgentMessage { message: Some(heard) })) => {
                        self.handle_message(heard).await
                    }
                    Ok(Some(v1::AgentMessage { message: None })) => Ok(()),
                    Ok(None) | Err(_) => Err(AgentGone),
                },
                Some(Ok(taken)) = self.proposing.join_next() => self.answer(taken).await,
                () = channels.wake.notified() => {
                    self.sessions.check_status(&self.host);
                    if channels.end.borrow().is_some() {
                        continue;
                    }
                    if self.has_wrong_pace() {
                        return Disconnect::Repaced;
                    }
                    self.send_orders(false).await
                }
                Ok(()) = channels.reroute.changed() => {
                    self.routing.mark_outdated(*channels.reroute.borrow_and_update());
                    Ok(())
                }
                () = self.routing.due(), if gets_routes => self.send_orders(false).await,
                () = sleep(orders::RECHECK), if self.awaits_data => self.send_orders(false).await,
                Some(ask) = channels.commands.recv() => self.handle_command(ask).await,
                () = sleep_until(silent_at) => return Disconnect::Silent,
            };
            if going_on.is_err() {
                return Disconnect::Gone;
            }
        }
    }

    async fn handle_message(&mut self, heard: agent_message::Message) -> Result<(), AgentGone> {
        match heard {
            agent_message::Message::Renew(renew) => return self.on_renewal(&renew).await,
            agent_message::Message::Reports(reports) => return self.accept_reports(reports),
            agent_message::Message::Profile(profile) => {
                let profile =
                    api::convert::host::profile_from_proto(profile).map_err(|_| AgentGone)?;
                // An agent of 0.17 hides its level until it knows that of control. Its next session gets orders.
                if self.outdated.is_some()
                    && profile.agent.feature_level >= model::FEATURE_LEVEL_MIN
                {
                    return Err(AgentGone);
                }
                self.report_host(profile);
            }
            agent_message::Message::LogPart(part) => return self.pass_log(part).await,
            agent_message::Message::LogEnd(end) => {
                let id = end.id;
                return if self.readers.end(end) { self.send(cancel(id)).await } else { Ok(()) };
            }
            agent_message::Message::LastLines(report) => self.accept_last_lines(report),
            agent_message::Message::UsageReply(reply) => {
                self.sessions.pass_usage(&self.host, reply);
            }
            agent_message::Message::VolumeReport(report) => {
                self.volumes.add(&self.host, &report);
                self.propose_next();
            }
            agent_message::Message::DataReport(report) => {
                self.volumes.add_all(&self.host, report);
                self.propose_next();
            }
            agent_message::Message::TaskReport(report) => {
                self.task_report =
                    Some(api::convert::task::report_from_proto(report).map_err(|_| AgentGone)?);
                self.propose_next();
            }
            agent_message::Message::RestoreReport(report) => {
                self.restores.reported.add(report);
                self.propose_next();
            }
            agent_message::Message::MoveReport(report) => {
                self.moves.add(report);
                self.propose_next();
            }
            agent_message::Message::BackupReport(report) => {
                self.backups.add(*report);
                self.propose_next();
            }
            agent_message::Message::RehearsalReport(own) => return self.on_rehearsal(own).await,
            agent_message::Message::RunReport(report) => {
                self.run_report = Some(report);
                self.propose_next();
            }
            agent_message::Message::RoutesWritten(written) => {
                self.routing.mark_written(Revision(written.revision));
            }
            agent_message::Message::RoutesRequest(_) => self.routing.mark_lost(),
            agent_message::Message::Hello(_) => return Err(AgentGone),
        }
        Ok(())
    }

    /// Sends the addresses of the control nodes and the feature level if they changed.
    async fn send_peers(&mut self) -> Result<(), AgentGone> {
        let context = self.sessions.context();
        let now = v1::Peers { peers: peers_of(context), feature_level: begin::level_of(context) };
        if now == self.told {
            return Ok(());
        }
        self.told.clone_from(&now);
        self.routing.mark_outdated(context.ledger.read(|state| state.globals.revision));
        self.send(control_message::Message::Peers(now)).await
    }

    async fn send(&self, message: control_message::Message) -> Result<(), AgentGone> {
        let message = v1::ControlMessage { message: Some(message) };
        match timeout(crate::SEND_TIME, self.out.send(Ok(Box::new(message)))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(AgentGone),
        }
    }

    async fn send_goodbye(&self, reason: &str, text: &str) {
        let goodbye = v1::Goodbye { reason: reason.to_owned(), text: text.to_owned() };
        // An error means that the agent has disconnected.
        drop(self.send(control_message::Message::Goodbye(goodbye)).await);
    }

    fn deadline(&self) -> Instant {
        Instant::now() + crate::PROPOSE_TIME
    }
}

/// The agent disconnected or violated the protocol.
struct AgentGone;

fn cancel(id: u64) -> control_message::Message {
    control_message::Message::LogCancel(v1::LogCancel { id })
}
