//! Ends the trial of a configuration early, so that its revert comes before the `stop` jobs have to end.
//!
//! It only reads the lease. Guards end the jobs in time whatever happens here.

use super::OperationRunner;
use crate::machine::OperationInput;
use api::v1::HostRunState;
use guard::files::boottime_ms;
use std::{future::pending, time::Duration};
use tokio::time::timeout;

pub(super) const AWAITS_RENEWAL: &str = "waiting for a renewal of its lease";
const NO_CONTACT: &str = "it had no contact with the control plane in time to keep its stop jobs \
    running; a stopAfter gives them longer";

/// The most time that is kept for a revert, in ms.
const RESERVE_MS_MAX: u64 = 20_000;
/// A restart of the agent takes this time in ms, and these round trips, until it has a lease.
const RESTART_MS: u64 = 500;
const RESTART_TRIPS: u64 = 6;

fn time_until(boot_ms: u64) -> Duration {
    Duration::from_millis(boot_ms.saturating_sub(boottime_ms()))
}

impl OperationRunner {
    /// The time to keep for a revert, in ms: half of what the `stop` jobs have left when a renewal arrives. `None`
    /// without such jobs, or if the link is too slow for that. An early revert would then save nothing.
    pub(super) async fn lease_reserve(&self, run: u64) -> Option<u64> {
        let stops_at_ms = self.situation.borrow().stops_at_ms?;
        self.report(run, HostRunState::Running, AWAITS_RENEWAL);
        let mut situation = self.situation.clone();
        let is_renewed = |now: &OperationInput| now.stops_at_ms != Some(stops_at_ms);
        let trip_ms = situation.wait_for(is_renewed).await.ok()?.round_trip_ms;
        let reserve_ms = (stops_at_ms.saturating_sub(boottime_ms()) / 2).min(RESERVE_MS_MAX);
        (reserve_ms >= RESTART_MS + RESTART_TRIPS * trip_ms).then_some(reserve_ms)
    }

    /// Gives up a step once only the reserve is left. While renewals arrive, the step may take any time.
    pub(super) async fn within_lease<T>(
        &self,
        reserve_ms: Option<u64>,
        step: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let mut situation = self.situation.clone();
        let overdue = async {
            loop {
                let known = situation.borrow().stops_at_ms;
                let left = known
                    .zip(reserve_ms)
                    .map_or(Duration::MAX, |(at, reserve)| time_until(at.saturating_sub(reserve)));
                let changed =
                    async { situation.wait_for(|now| now.stops_at_ms != known).await.is_ok() };
                match timeout(left, changed).await {
                    Ok(true) => {}
                    Ok(false) => pending::<()>().await,
                    Err(_) => return,
                }
            }
        };
        tokio::select! {
            biased;
            ended = step => ended,
            () = overdue => Err(NO_CONTACT.to_owned()),
        }
    }

    /// The time since the boot, in ms, by which an agent that restarts now needs a new lease. As in an upgrade, half of
    /// the lease is left for the way back. If little is left, it first waits for a renewal.
    pub(super) async fn restart_deadline(
        &self,
        reserve_ms: Option<u64>,
    ) -> Result<Option<u64>, String> {
        let known = self.situation.borrow().stops_at_ms;
        let Some((at, reserve)) = known.zip(reserve_ms) else { return Ok(None) };
        if at < boottime_ms() + 3 * reserve {
            let mut situation = self.situation.clone();
            let renewed = async {
                drop(situation.wait_for(|now| now.stops_at_ms != known).await);
                Ok(())
            };
            self.within_lease(reserve_ms, renewed).await?;
        }
        Ok(self.situation.borrow().stops_at_ms.map(|at| at.midpoint(boottime_ms())))
    }

    /// Waits for the first lease of this start. On a slow link it comes long before the last order.
    pub(super) async fn await_lease(&self, until_ms: u64) -> Result<(), String> {
        let mut situation = self.situation.clone();
        let granted = situation.wait_for(|now| now.in_contact || now.stops_at_ms.is_some());
        timeout(time_until(until_ms), granted).await.map(drop).map_err(|_| NO_CONTACT.to_owned())
    }
}
