//! Declares hosts lost when no node holds their session.
//!
//! A contact that names this node, but has no session here, is from before a restart of the node.
//! It ends after the longest time that a lease could last, counted from when this node first saw
//! it.
//!
//! The leader ends contacts that name a lost node. They end after the same time, counted from the
//! leader's last exchange with that node and from when the leader first saw the contact, because
//! the host may have a lease from another node. By then all granted leases are over
//! (`model::LeaseTimes` has the argument), and an agent that connected to another node has a newer
//! session. A host without `stop` jobs may have been quiet, so it gets more time for that.

use super::{Sessions, fleet_lease::LossWait};
use consensus::{Leadership, Ledger};
use futures::future::join_all;
use model::{
    Caller, Command, Contact, Host, LeaseTimes, PlantedBug, Revision, SessionStatus, State,
    session_status,
};
use node_core::rows::HostKey;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// A pass reads all hosts, so a large fleet gets fewer passes.
pub(crate) const PAUSE_PER_HOST: Duration = Duration::from_micros(300);
/// Losses of one pass. They are proposed at once: later, a lost node may have returned and granted leases again.
const LOSSES_MAX: usize = 64;

/// Ends contacts without a session, until the node stops.
pub(crate) async fn run(sessions: Sessions) {
    let mut seen: BTreeMap<(HostKey, u64), Instant> = BTreeMap::new();
    let mut ages = ContactAges::default();
    let mut pass_at = Instant::now();
    // The inputs of the last pass, if it found nothing. The same inputs need no further pass.
    let mut found_nothing_in = None;
    loop {
        sleep(crate::SWEEP).await;
        if Instant::now() < pass_at {
            continue;
        }
        let hosts = sessions.context().ledger.read(|state| state.hosts.len());
        pass_at = Instant::now() + PAUSE_PER_HOST * u32::try_from(hosts).unwrap_or(u32::MAX);
        // Only the leader needs the ages, and it counts from its election in any case.
        let Leadership { is_leader, term, .. } = *sessions.context().ledger.leadership().borrow();
        let tables =
            sessions.context().ledger.read(|state| (state.hosts.hash(), state.nodes.hash()));
        let held = sessions.entries().len();
        // A leader that steps down during a pass misses the contacts of lost nodes, and may be elected again.
        let inputs = Some((tables, held, is_leader, term));
        if inputs == found_nothing_in {
            continue;
        }
        if is_leader {
            sessions.context().ledger.read(|state| ages.update(state))
        } else {
            ages = ContactAges::default()
        }
        let stray = sessions.abandoned_contacts();
        found_nothing_in = inputs.filter(|_| stray.is_empty());
        seen.retain(|contact, _| stray.contains_key(contact));
        let ttl = sessions.context().ledger.leases().longest_ttl();
        let others = LeaseTimes { ttl, ..sessions.times() };
        let mut due = Vec::new();
        for (contact, silence) in stray {
            let is_metered =
                |state: &State| state.hosts.get(&contact.0).is_some_and(|row| *row.metered);
            let metered = sessions.context().ledger.read(is_metered);
            // It covers the lease of a large fleet and the pace of a metered host.
            let (wait, own) = (sessions.loss_wait(metered), sessions.times());
            let longer = wait.silence - (own.ttl + own.grace) + sessions.inner.admission.patience();
            let (times, silence) = match silence {
                Some(silence) if PlantedBug::LoseNewcomer.is_planted() => (others, silence),
                Some(silence) => {
                    let silence = silence.min(ages.age(&contact));
                    (others, silence.saturating_sub(sessions.quiet_failover(&contact.0)))
                }
                None => {
                    let since = seen.entry(contact.clone()).or_insert_with(Instant::now);
                    (sessions.times(), since.elapsed())
                }
            };
            if times.is_over(silence.saturating_sub(longer)) {
                due.push((contact, wait));
            }
        }
        if due.len() > LOSSES_MAX {
            pass_at = Instant::now();
        }
        let declare = async |((key, session), wait): &((HostKey, u64), LossWait)| {
            tracing::info!(tenant = %key.0, host = %key.1, session, "no node holds the session of a host");
            // The next pass retries after an error.
            drop(sessions.declare_lost(key, *session, *wait).await);
        };
        join_all(due.iter().take(LOSSES_MAX).map(declare)).await;
    }
}

/// The time at which this node first saw each contact.
#[derive(Default)]
struct ContactAges {
    hosts: BTreeMap<HostKey, (u64, Instant)>,
    /// The revision of the last pass. Without a new one the contacts are the same.
    at: Option<Revision>,
}

impl ContactAges {
    fn update(&mut self, state: &State) {
        if self.at.replace(state.globals.revision) == Some(state.globals.revision) {
            return;
        }
        let now = Instant::now();
        // Both are ordered by host, so one pass finds each contact.
        let mut known = std::mem::take(&mut self.hosts).into_iter().peekable();
        let contacts = state.hosts.iter().map(|(host, row)| {
            while known.next_if(|(other, _)| other < host).is_some() {}
            let session = row.contact.session();
            let same = known.next_if(|(other, (earlier, _))| other == host && *earlier == session);
            same.unwrap_or_else(|| (host.clone(), (session, now)))
        });
        self.hosts = contacts.collect();
    }

    fn age(&self, (host, session): &(HostKey, u64)) -> Duration {
        let known = self.hosts.get(host).filter(|(known, _)| known == session);
        known.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

impl Sessions {
    /// The further time that a host gets to leave a lost node.
    fn quiet_failover(&self, key: &HostKey) -> Duration {
        let context = self.context();
        Duration::from_millis(context.ledger.read(|state| match state.hosts.get(key) {
            Some(row) if !state.may_run_stop_job(&key.0, row) => {
                context.config.lease.quiet_failover_ms(state)
            }
            _ => 0,
        }))
    }

    /// Contacts without a session that this node must end. For those of a lost node, with the time
    /// since the leader's last exchange with it.
    fn abandoned_contacts(&self) -> BTreeMap<(HostKey, u64), Option<Duration>> {
        let context = self.context();
        let held: BTreeMap<HostKey, u64> =
            self.entries().iter().map(|(host, entry)| (host.clone(), entry.session)).collect();
        let is_stray = |state: &State, key: &HostKey, host: &Host| {
            let Contact::Connected { node, session, .. } = host.contact else { return None };
            let stray = || (key.clone(), session);
            if node == context.node_id {
                let left = held.get(key).is_none_or(|held| *held < session);
                return left.then(|| (stray(), None));
            }
            // Only the leader knows how long a node has been silent.
            let silence = context.ledger.leases().silence(node)?;
            (!state.is_alive(node)).then(|| (stray(), Some(silence)))
        };
        context.ledger.read(|state| {
            state.hosts.iter().filter_map(|(key, host)| is_stray(state, key, host)).collect()
        })
    }

    /// Declares the host of a session lost, unless the state already says so. The timeout is below
    /// `raft.node_lost_ms`, so that a node cannot return and be lost again in the meantime.
    pub(crate) async fn declare_lost(
        &self,
        (tenant, host): &HostKey,
        session: u64,
        waited: LossWait,
    ) -> Result<(), tonic::Status> {
        let context = self.context();
        let now = context
            .ledger
            .read(|state| session_status(state.host(tenant, host), context.node_id, session));
        let is_over = matches!(now, SessionStatus::Superseded | SessionStatus::Lost);
        if is_over && !PlantedBug::LoseReplaced.is_planted() {
            return Ok(());
        }
        let command = Command::LoseHost {
            tenant: tenant.clone(),
            host: host.clone(),
            session,
            lease_ms: waited.lease_ms.into(),
        };
        let node_lost = Duration::from_millis(context.config.raft.node_lost_ms);
        let deadline = Instant::now() + node_lost.min(crate::PROPOSE_TIME);
        let caller = Caller::Node(context.node_id);
        let outcome = context.propose(caller, None, command, deadline).await?;
        match outcome.result {
            Ok(_) => tracing::info!(%tenant, %host, session, "a host is out of contact"),
            // The host has a newer session or was deleted. Or the lease has grown, and a later pass ends the contact.
            Err(rejection) => {
                let code = rejection.code;
                tracing::debug!(%tenant, %host, session, code, "host not declared lost");
            }
        }
        Ok(())
    }
}
