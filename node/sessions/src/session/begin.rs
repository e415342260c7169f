//! Begins a session: Hello, the entry in the log, Welcome and all orders; or a rejection.

use super::{PROTOCOL, Session, SessionChannels, outdated::OutdatedAgent, volumes};
use crate::{SessionEntry, duplicate_agents, renewal::OutsideRenewals};
use api::v1::{self, agent_message, control_message};
use consensus::Ledger;
use model::{
    Caller, Class, Command, FEATURE_LEVEL_MIN, Facts, Host, HostProfile, OnDisconnect, Outcome,
    PlantedBug, Rejection, Reply, Revision, State,
};
use node_core::{
    context::{NodeContext, peers_of},
    grpc_status,
    grpc_status::{rejected, rejection},
    limits::PortTurn,
    rows::HostKey,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};

/// Reason to reject a machine with a copy of another agent's folder.
const HOST_COPIED: &str = "HOST_COPIED";
/// The incarnation stays in memory with the session.
const INCARNATION_BYTES_MAX: usize = 256;
/// About the time that control needs to begin one session.
const CROWD_MS_PER_HOST: u64 = 2;

impl Session {
    /// Handles Hello, writes the entry to the log, and sends Welcome and all orders. `None` if the
    /// host is rejected for good or has a newer session; the agent got the reason. The port's turn lasts as long.
    pub(super) async fn begin(
        &mut self,
        _turn: Option<PortTurn>,
    ) -> Result<Option<SessionChannels>, Status> {
        let (profile, newest, incarnation) = self.hello().await?;
        let Outcome { revision, result } = tokio::select! {
            biased;
            outcome = self.connect(profile, newest) => outcome?,
            // The agent has connected to another node; this proposal would end its newer session.
            () = self.out.closed() => return Err(Status::cancelled("the agent disconnected")),
        };
        // The proposal may have waited long, and the host may have got a lease from another node
        // since. So the lease counts from now.
        if !PlantedBug::SessionFromHello.is_planted() {
            self.renewed_at = Instant::now();
        }
        self.began_at = Instant::now();
        let session = match result {
            Ok(Reply::Session(session)) => session,
            Ok(_) => return Err(Status::internal("unexpected reply to ConnectHost")),
            Err(rejection) => {
                self.reject(revision, &rejection).await;
                return Ok(None);
            }
        };
        self.number = session;
        let (end, ended) = watch::channel(None);
        let (commands, asked) = mpsc::channel(crate::QUEUE_MESSAGES_MAX);
        let wake = Arc::new(Notify::new());
        let (reroute, rerouted) = watch::channel(revision);
        let entry = SessionEntry {
            session,
            wake: wake.clone(),
            reroute,
            objects: self.objects.clone(),
            end,
            commands: Some(commands),
            keeps_usage: self.keeps_usage,
            renewals: OutsideRenewals::new(self.agent_key, incarnation),
        };
        if !self.sessions.register(&self.host, entry) {
            self.send_goodbye("SUPERSEDED", "a newer session of this host is open").await;
            return Ok(None);
        }
        let (tenant, host) = &self.host;
        tracing::info!(%tenant, %host, session, "session open");
        let channels = SessionChannels { wake, reroute: rerouted, end: ended, commands: asked };
        let deadline = self.deadline();
        let caught_up = self.sessions.context().ledger.wait_for(revision, deadline).await;
        let greeted = match caught_up {
            Ok(()) => match self.recheck_volumes(newest).await {
                Ok(()) => self.send_welcome().await,
                failed => failed,
            },
            Err(error) => Err(grpc_status::of_ledger(&error)),
        };
        match greeted {
            Ok(()) => Ok(Some(channels)),
            // The contact is in the log, so it must stay until its lease ends.
            Err(status) => {
                drop(self.out.try_send(Err(status)));
                Ok(Some(channels))
            }
        }
    }

    /// Holds back the orders of an agent that has lost its state, until it has confirmed its volumes.
    async fn recheck_volumes(&self, newest: Revision) -> Result<(), Status> {
        let (context, (tenant, host)) = (self.sessions.context(), self.host.clone());
        let command = context.ledger.read(|state| volumes::recheck(state, &self.host, newest));
        let Some(command) = command else { return Ok(()) };
        let caller = Caller::Agent { tenant, host };
        let outcome = Box::pin(self.propose_connection(caller, command)).await?;
        let applied = context.ledger.wait_for(outcome.revision, self.deadline()).await;
        applied.map_err(|error| grpc_status::of_ledger(&error))
    }

    async fn send_welcome(&mut self) -> Result<(), Status> {
        let is_metered =
            |state: &State| state.hosts.get(&self.host).is_some_and(|row| *row.metered);
        self.metered = self.sessions.context().ledger.read(is_metered);
        let welcome = self.welcome(self.number);
        self.told =
            v1::Peers { peers: welcome.peers.clone(), feature_level: welcome.feature_level };
        let gone = || Status::cancelled("the agent disconnected");
        self.send(control_message::Message::Welcome(welcome)).await.map_err(|_| gone())?;
        self.send_orders(true).await.map_err(|_| gone())?;
        if let Some(sequence) = self.unanswered {
            self.grant(sequence, false).await.map_err(|_| gone())?;
        }
        self.request_last_lines().await.map_err(|_| gone())
    }

    /// Reads Hello: the host's profile, the newest revision of the agent's orders, and its incarnation.
    async fn hello(&mut self) -> Result<(HostProfile, Revision, String), Status> {
        let limit = Duration::from_millis(self.sessions.config().hello_ms);
        let first = timeout(limit, self.inbound.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for Hello"))??;
        let Some(v1::AgentMessage { message: Some(agent_message::Message::Hello(hello)) }) = first
        else {
            return Err(Status::invalid_argument("a session must begin with Hello"));
        };
        if hello.protocol != PROTOCOL {
            let text = format!("this node speaks protocol {PROTOCOL}, not {}", hello.protocol);
            return Err(Status::failed_precondition(text));
        }
        self.keeps_usage = hello.keeps_usage;
        let profile = hello.profile.unwrap_or_default();
        let profile = api::convert::host::profile_from_proto(profile);
        let profile = profile.map_err(rejected)?;
        if hello.incarnation.len() > INCARNATION_BYTES_MAX {
            let text = format!("incarnation: at most {INCARNATION_BYTES_MAX} bytes are allowed");
            return Err(Status::invalid_argument(text));
        }
        let newest = Revision(hello.newest_revision);
        if profile.agent.feature_level < FEATURE_LEVEL_MIN {
            self.outdated = Some(Box::new(OutdatedAgent::new(newest)));
        } else {
            // Hello counts as the first renewal.
            (self.unanswered, self.known_orders) = (Some(0), hello.known_orders);
        }
        Ok((profile, newest, hello.incarnation))
    }

    async fn connect(&self, profile: HostProfile, newest: Revision) -> Result<Outcome, Status> {
        let context = self.sessions.context();
        self.sessions.inner.admission.note_agent();
        // The lease of a `stop` job may have little time left.
        if !context.ledger.read(|state| has_stop_jobs(state, &self.host)) {
            self.sessions.next_round().await;
        }
        let (node, agent_key) = (context.node_id, self.agent_key);
        let ((tenant, host), profile) = (self.host.clone(), Box::new(profile));
        let facts = profile.facts.clone();
        let command = Command::ConnectHost { tenant, host, node, agent_key, profile };
        let caller = Caller::Node(node);
        if let Some(refused) = self.expected_rejection(&caller, &command).await? {
            return Box::pin(self.spare_forgotten(refused, newest)).await;
        }
        self.check_revision(newest).await?;
        match self.reject_copy(&facts).await? {
            Some(refused) => Ok(refused),
            None => {
                let outcome = self.propose_connection(caller, command).await?;
                if outcome.result.is_ok() {
                    self.sessions.inner.copies.forget(&self.host);
                }
                Ok(outcome)
            }
        }
    }

    /// Waits out a full queue: the agent would come back with another handshake.
    async fn propose_connection(
        &self,
        caller: Caller,
        command: Command,
    ) -> Result<Outcome, Status> {
        let (context, deadline) = (self.sessions.context(), self.deadline());
        loop {
            match context.propose(caller.clone(), None, command.clone(), deadline).await {
                Err(full)
                    if full.code() == Code::ResourceExhausted
                        && Instant::now() + crate::SWEEP < deadline =>
                {
                    sleep(crate::SWEEP).await;
                }
                answer => return answer,
            }
        }
    }

    /// Rejects a machine with a copy of the folder of the agent in contact: see `copies`.
    async fn reject_copy(&self, facts: &Facts) -> Result<Option<Outcome>, Status> {
        let context = self.sessions.context();
        let is_copy =
            || context.ledger.read(|state| duplicate_agents::is_copy(state, &self.host, facts));
        if !is_copy() {
            return Ok(None);
        }
        // The local state may be outdated.
        context.linearize(self.deadline()).await?;
        if !is_copy() {
            return Ok(None);
        }
        let is_successor = |state: &State| {
            let row = state.hosts.get(&self.host);
            row.and_then(|row| row.succession.as_deref()).is_some_and(|own| own.is_awaited)
        };
        if context.ledger.read(is_successor) {
            return Err(Status::unavailable("the lease of the replaced machine has not ended yet"));
        }
        self.sessions.inner.copies.reject(&self.host, facts);
        let (tenant, host) = &self.host;
        let message = format!("another machine with the same key is in contact as host {host}");
        let remedy = format!(
            "if this agent's folder is a copy, delete it here, create a token with `muster token create --kind agent \
             --tenant {tenant}`, and start the agent with --join TOKEN and another --host; if the other machine is \
             gone, wait until the host is out of contact"
        );
        let result = Err(rejection(Class::FailedPrecondition, HOST_COPIED, &message, &remedy));
        let revision = context.ledger.read(|state| state.globals.revision);
        Ok(Some(Outcome { revision, result }))
    }

    /// Rejects an agent whose orders have a newer revision than this node and its leader. A
    /// recovery or a restore left this node out, or its disk was reset to an older state. Nothing
    /// may be written then: each entry would raise this node's revision, until agents accepted its
    /// orders and stopped jobs that it does not know.
    async fn check_revision(&self, newest: Revision) -> Result<(), Status> {
        let context = self.sessions.context();
        let known = || context.ledger.read(|state| state.globals.revision);
        if newest > known() {
            context.linearize(self.deadline()).await?;
        }
        match known() {
            known if newest > known => Err(Status::failed_precondition(format!(
                "this control node is at revision {known}, but the agent has orders of revision \
                 {newest}: a recovery or restore left the node out, or its disk was reset to an \
                 older state; see docs/recovery.md"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the rejection that the log would certainly give. A rejected host retries often, and
    /// this avoids an entry for each attempt.
    async fn expected_rejection(
        &self,
        caller: &Caller,
        command: &Command,
    ) -> Result<Option<Outcome>, Status> {
        let context = self.sessions.context();
        let dry_run = || context.dry_run(caller.clone(), command);
        if dry_run().result.is_ok() {
            return Ok(None);
        }
        // The local state may be outdated.
        let current = context.ledger.linearize(self.deadline()).await;
        current.map_err(|error| grpc_status::of_ledger(&error))?;
        Ok(Some(dry_run()).filter(|outcome| outcome.result.is_err()))
    }

    /// Rejects a host. If it was deleted, distrusted or replaced by another machine, it also gets
    /// an empty list of orders, so that it stops all jobs. So does a copy of another machine.
    async fn reject(&self, revision: Revision, rejection: &Rejection) {
        let (tenant, host) = &self.host;
        let code = &rejection.code;
        tracing::info!(%tenant, %host, code, "rejected a session");
        let welcome = control_message::Message::Welcome(self.welcome(0));
        let (full, revision) = (true, revision.0);
        let ledger = &self.sessions.context().ledger;
        // A tenant that is younger than the certificate has only the name of the host's. Certificates count whole seconds.
        let joined_by = self.issued_at.plus_ms(1_000);
        let tenant_deleted = ledger.read(|state| {
            super::orders::is_deleted(state, tenant)
                || state.tenants.get(tenant).is_some_and(|row| row.meta.created_at > joined_by)
        });
        let orders = v1::Orders { full, revision, tenant_deleted, ..Default::default() };
        let keeps_nothing = [
            "HOST_DELETED",
            "HOST_REPLACED",
            "NOT_JOINED",
            "UNTRUSTED_HOST",
            "UNKNOWN_HOST",
            "UNKNOWN_TENANT",
        ];
        let is_copy = || {
            let copies = &self.sessions.inner.copies;
            code == HOST_COPIED && copies.is_certain(&self.host, self.sessions.lost_after())
        };
        let ends_jobs = keeps_nothing.contains(&code.as_str()) || is_copy();
        if ends_jobs && self.send(welcome).await.is_ok() {
            drop(self.send(control_message::Message::Orders(orders)).await);
        }
        self.send_goodbye("REFUSED", &rejection_text(rejection)).await;
    }

    fn welcome(&self, session: u64) -> v1::Welcome {
        let context = self.sessions.context();
        let factor = if self.metered { u64::from(Host::METERED_FACTOR) } else { 1 };
        // An agent leaves a node whose grants are short, and a leader with other settings may confirm only a shorter lease.
        let support = context.ledger.leases().confirmation();
        let confirmed = support.map_or(self.sessions.times().ttl, |support| support.ttl);
        let ttl =
            context.ledger.read(|state| self.sessions.full_ttl(state, confirmed, self.metered));
        v1::Welcome {
            session,
            lease_ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).saturating_mul(factor),
            renew_every_ms: context.config.lease.renew_every_ms().saturating_mul(factor),
            peers: peers_of(context),
            node_id: context.node_id.0,
            feature_level: level_of(context),
            metered: self.metered,
            crowd_ms: context.ledger.read(|state| state.hosts.len() as u64) * CROWD_MS_PER_HOST,
            time_ms: context.clock.now().0,
            web_url: context.config.web.tunnel_url(),
        }
    }
}

fn has_stop_jobs(state: &State, (tenant, host): &HostKey) -> bool {
    state.jobs_on(tenant, host).any(|(_, job)| job.workload.on_disconnect == OnDisconnect::Stop)
}

/// The feature level in force.
pub(super) fn level_of(context: &NodeContext) -> u32 {
    context.ledger.read(|state| state.globals.feature_level)
}

/// A rejection in one line. The agent logs it for its operator.
fn rejection_text(Rejection { code, message, remedy, .. }: &Rejection) -> String {
    format!("{code}: {message}; {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::rejection::Code;

    #[test]
    fn rejection_text_has_code_message_and_remedy() {
        let rejection = Code::NotJoined.reject("no machine has joined".to_owned());
        let told = rejection_text(&rejection);
        assert!(told.starts_with("NOT_JOINED: no machine has joined; "), "{told}");
        assert!(!rejection.remedy.is_empty() && told.ends_with(&rejection.remedy), "{told}");
    }
}
