//! The lease of a session: its renewals, its pace and its end.

use super::{AgentGone, EndReason, Session, SessionChannels};
use crate::renewal::Grant;
use api::v1::{self, control_message};
use consensus::Ledger;
use model::State;
use storage::Failpoint;
use tokio::time::{Instant, sleep, sleep_until};

impl Session {
    /// Renews the lease, and does the periodic work of the session.
    pub(super) async fn on_renewal(&mut self, renew: &v1::Renew) -> Result<(), AgentGone> {
        self.renew(renew).await?;
        self.keep_usage(renew);
        self.confirm();
        // A stop of the deployment ends such a wait without a change of the job.
        if self.has_deferrable_stop() || self.backups.has_plan {
            self.send_orders(false).await?;
        }
        self.send_peers().await
    }

    async fn renew(&mut self, renew: &v1::Renew) -> Result<(), AgentGone> {
        self.renewed_at = Instant::now();
        self.grant(renew.sequence, renew.usage.is_some()).await
    }

    /// Answers a renewal that was sent before `renewed_at`, if this node may grant a lease now.
    pub(super) async fn grant(&mut self, sequence: u64, tells_time: bool) -> Result<(), AgentGone> {
        self.unanswered = Some(sequence);
        let points = self.sessions.context().ledger.failpoints();
        points.pass(Failpoint::LeaseBeforeLookup).await;
        let Some(Grant { ttl_ms, full_ms }) = self.sessions.may_grant(&self.host, self.number)
        else {
            tracing::debug!(
                host = %self.host.1,
                "no lease granted: no quorum, or this host may not have one"
            );
            return Ok(());
        };
        self.unanswered = None;
        points.pass(Failpoint::LeaseBeforeGrant).await;
        let time_ms = if tells_time { self.sessions.context().clock.now().0 } else { 0 };
        let quiet_ms = self.quiet_ms(ttl_ms, full_ms);
        let is_news =
            !self.metered && std::mem::replace(&mut self.full_ms_sent, full_ms) != full_ms;
        let full_ms = if is_news { full_ms } else { 0 };
        let grant = v1::LeaseGranted { sequence, ttl_ms, time_ms, full_ms, quiet_ms };
        self.send(control_message::Message::LeaseGranted(grant)).await
    }

    /// The time for which the host may be quiet after a grant of `ttl_ms`; 0 if anything waits for its renewals.
    fn quiet_ms(&self, ttl_ms: u64, full_ms: u64) -> u64 {
        // A short grant may be the first sign that this node has lost its majority.
        if ttl_ms < full_ms - full_ms / 8 || self.has_deferrable_stop() {
            return 0;
        }
        let (context, (tenant, host)) = (self.sessions.context(), &self.host);
        let is_at_rest = context.ledger.read(|state| {
            // A leader of release 0.17 would not wait for the quiet hosts of a lost node.
            !state.is_before(18)
                && state.routes_owed(tenant, host).is_none()
                && state.host(tenant, host).is_some_and(|row| {
                    row.present_run().is_none()
                        && row.freed_ports.is_empty()
                        && !state.may_run_stop_job(tenant, row)
                })
        });
        if is_at_rest { context.config.lease.quiet_ms(full_ms, self.metered) } else { 0 }
    }

    /// Answers the renewal that has waited for the host's report after a restore. The next one may come too late.
    pub(super) async fn renew_after_report(&mut self) -> Result<(), AgentGone> {
        let Some(sequence) = self.unanswered else { return Ok(()) };
        self.renew(&v1::Renew { sequence, ..Default::default() }).await
    }

    /// Keeps the summary of a renewal. It follows the grant, and only writes to memory.
    fn keep_usage(&self, renew: &v1::Renew) {
        let Some(summary) = &renew.usage else { return };
        let context = self.sessions.context();
        let now = context.clock.now();
        context
            .ledger
            .read(|state| context.usage.add(state, (&self.host, self.number), summary, now));
    }

    /// The time at which the host is lost without another renewal.
    pub(super) fn silent_at(&self) -> Instant {
        self.renewed_at + self.sessions.loss_wait(self.metered).silence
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
        let Self { sessions, host, number, inbound, out, renewed_at, metered, .. } = self;
        // This ends the stream for the agent.
        drop((inbound, out));
        let stop = sessions.context().stop.clone();
        let lost = async {
            sleep_until(silent_at).await;
            let admission = &sessions.inner.admission;
            admission.note_agent();
            loop {
                let turn = admission.loss().await;
                let patience = admission.patience();
                let (outside, wait) = (sessions.loss_wait(false), sessions.loss_wait(metered));
                let silence = outside.silence + patience;
                let is_due = renewed_at.elapsed() >= wait.silence + patience
                    && sessions.close_renewals(&host, number, silence);
                if is_due && sessions.declare_lost(&host, number, outside).await.is_ok() {
                    return;
                }
                drop(turn);
                sleep(crate::SWEEP).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = requested_end(&mut channels.end, |end| end != EndReason::Distrusted) => {}
            () = lost => {}
        }
        sessions.remove_entry(&host, number);
    }
}

/// Waits for a request to end the session, for one of the reasons that `counts` accepts.
pub(super) async fn requested_end(
    end: &mut tokio::sync::watch::Receiver<Option<EndReason>>,
    counts: impl Fn(EndReason) -> bool,
) -> EndReason {
    let said = end.wait_for(|said| said.is_some_and(&counts)).await.ok().and_then(|said| *said);
    match said {
        Some(end) => end,
        None => std::future::pending().await,
    }
}
