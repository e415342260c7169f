//! The lease of a session: its renewals, its pace and its end.

use super::{AgentGone, EndReason, Session, SessionChannels, requested_end};
use api::v1::{self, control_message};
use consensus::Ledger;
use model::{LeaseTimes, State};
use std::time::Duration;
use storage::Failpoint;
use tokio::time::{Instant, sleep, sleep_until};

impl<L: Ledger> Session<L> {
    pub(super) async fn renew(&mut self, renew: &v1::Renew, session: u64) -> Result<(), AgentGone> {
        self.renewed_at = Instant::now();
        let points = self.sessions.context().ledger.failpoints();
        points.pass(Failpoint::LeaseBeforeLookup).await;
        let Some(granted) = self.may_grant(session) else {
            tracing::debug!(
                host = %self.host.1,
                "no lease granted: no quorum, or this host may not have one"
            );
            return Ok(());
        };
        points.pass(Failpoint::LeaseBeforeGrant).await;
        let ttl_ms = u64::try_from(granted.as_millis()).unwrap_or(u64::MAX);
        let grant = v1::LeaseGranted { sequence: renew.sequence, ttl_ms };
        self.send(control_message::Message::LeaseGranted(grant)).await
    }

    /// The lease that this node may grant now.
    fn may_grant(&self, session: u64) -> Option<Duration> {
        let context = self.sessions.context();
        let (tenant, host) = &self.host;
        // Read the quorum confirmation first: the state may only be newer than it.
        let support = context.ledger.leases().confirmation()?;
        let may = |state: &State| state.may_renew(context.node_id, (tenant, host), session);
        let times = LeaseTimes { ttl: support.ttl, ..self.sessions.times() };
        times.grant(Some(support.age(context.clock.now()))).filter(|_| context.ledger.read(may))
    }

    /// The time at which the host is lost without another renewal.
    pub(super) fn silent_at(&self) -> Instant {
        self.renewed_at + self.sessions.lost_after() + self.sessions.longer_silence(self.metered)
    }

    /// Whether the host has become metered, or is no longer. Only a new session gets another pace.
    pub(super) fn has_wrong_pace(&self) -> bool {
        let (tenant, host) = &self.host;
        let wanted = |state: &State| state.wants_metered_session(tenant, host);
        self.sessions.context().ledger.read(wanted) != self.metered
    }

    /// Waits until the lease has certainly ended, then declares the host lost, unless a newer event
    /// makes that unnecessary.
    pub(super) async fn wait_for_lease_end(self, channels: &mut SessionChannels) {
        let silent_at = self.silent_at();
        let Self { sessions, host, inbound, out, .. } = self;
        // This ends the stream for the agent.
        drop((inbound, out));
        let stop = sessions.context().stop.clone();
        let pause = Duration::from_millis(sessions.config().sweep_ms.max(1));
        let lost = async {
            sleep_until(silent_at).await;
            let admission = &sessions.inner.admission;
            admission.note_agent();
            loop {
                let turn = admission.loss().await;
                let is_due = Instant::now() >= silent_at + admission.patience();
                if is_due && sessions.declare_lost(&host, channels.session).await.is_ok() {
                    return;
                }
                drop(turn);
                sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = requested_end(&mut channels.end, |end| end != EndReason::Distrusted) => {}
            () = lost => {}
        }
        sessions.remove_entry(&host, channels.session);
    }
}
