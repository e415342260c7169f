//! Grants leases, also to a host whose session has broken and whose next one is not admitted yet.
//!
//! `model::LeaseTimes` has the rules.

use super::Sessions;
use consensus::Ledger;
use model::{Digest, LeaseTimes, PlantedBug, State};
use node_core::rows::HostKey;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// A host may renew its lease without a session for this many times the TTL. It gets no orders meanwhile, so it must
/// not count as in contact forever.
const TTLS_WITHOUT_SESSION_MAX: u32 = 15;

/// The renewals of a session that arrive outside its stream.
pub(crate) struct OutsideRenewals {
    /// The key and the run of the agent that opened the session.
    agent: (Digest, String),
    first: Option<Instant>,
    last: Option<Instant>,
    /// Whether this node may have proposed the loss of the host.
    is_closed: bool,
}

impl OutsideRenewals {
    pub(crate) fn new(agent_key: Digest, incarnation: String) -> Self {
        Self { agent: (agent_key, incarnation), first: None, last: None, is_closed: false }
    }

    /// The key of the session's agent.
    pub(crate) fn key(&self) -> Digest {
        self.agent.0
    }

    /// Notes a renewal, if it is allowed.
    fn accept(&mut self, agent: &(Digest, String), ttl: Duration) -> bool {
        let is_allowed = (self.agent == *agent || PlantedBug::RenewForOtherAgent.is_planted())
            && (!self.is_closed || PlantedBug::RenewDuringLoss.is_planted())
            && self.first.is_none_or(|first| first.elapsed() < ttl * TTLS_WITHOUT_SESSION_MAX);
        if is_allowed {
            self.last = Some(Instant::now());
            self.first = self.first.or(self.last);
        }
        is_allowed
    }
}

/// A lease.
pub(crate) struct Grant {
    pub(crate) ttl_ms: u64,
    /// Its duration if the confirmation were new.
    pub(crate) full_ms: u64,
}

impl Sessions {
    /// The lease that this node may grant now for a session.
    pub(crate) fn may_grant(&self, key @ (tenant, host): &HostKey, session: u64) -> Option<Grant> {
        let context = self.context();
        // Read the quorum confirmation first: the state may only be newer than it.
        let support = context.ledger.leases().confirmation()?;
        let ttl = context.ledger.read(|state| {
            let metered = state.hosts.get(key).is_some_and(|row| *row.metered);
            // A `stop` job that only the lost history knows must end with the lease that it has.
            let is_unknown = state.may_have_lost_leases() && state.owes_data(tenant, host);
            let may = !is_unknown && state.may_renew(context.node_id, (tenant, host), session);
            may.then(|| self.full_ttl(state, support.ttl, metered))
        })?;
        let granted =
            LeaseTimes { ttl, ..self.times() }.grant(Some(support.age(context.clock.now())))?;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Some(Grant { ttl_ms: ms(granted), full_ms: ms(ttl) })
    }

    /// The TTL of a lease if the leader has `confirmed` one of the settings.
    pub(crate) fn full_ttl(&self, state: &State, confirmed: Duration, metered: bool) -> Duration {
        let follows_fleet = self.context().config.lease.follows_fleet() && !metered;
        confirmed.max(Duration::from_millis(if follows_fleet {
            state.globals.lease.ttl_ms
        } else {
            0
        }))
    }

    /// Renews the lease of a session outside its stream, and returns its duration in ms. `agent` is the caller's key
    /// and incarnation.
    ///
    /// # Errors
    /// FAILED_PRECONDITION if this node will not renew that lease again; UNAVAILABLE if it cannot do so now.
    pub fn renew(
        &self,
        host: &HostKey,
        session: u64,
        agent: &(Digest, String),
    ) -> Result<u64, Status> {
        let is_accepted = self.entries().get_mut(host).is_some_and(|entry| {
            entry.session == session && entry.renewals.accept(agent, self.times().ttl)
        });
        if !is_accepted {
            return Err(Status::failed_precondition("this node no longer holds the session"));
        }
        let granted = self.may_grant(host, session).map(|grant| grant.ttl_ms);
        granted.ok_or_else(|| Status::unavailable("this node cannot grant a lease now"))
    }

    /// Ends the renewals of a session before its loss is proposed. `false` if one came within `silence`.
    pub(crate) fn close_renewals(&self, host: &HostKey, session: u64, silence: Duration) -> bool {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(host).filter(|entry| entry.session == session) else {
            return true;
        };
        let is_silent = entry.renewals.last.is_none_or(|last| last.elapsed() >= silence);
        entry.renewals.is_closed |= is_silent || PlantedBug::LoseRenewedHost.is_planted();
        entry.renewals.is_closed
    }
}
