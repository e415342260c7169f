//! `stopAfter`: a `stop` job that outlives its host's lease.
//!
//! Such a job still never runs twice, for the following reasons:
//!
//! 1. When the loss of a host is in the log, all of its leases have ended (see `lease`). So a copy
//!    has ended at most its `stopAfter` later: its guard adds only that time to the lease.
//! 2. The `stopAfter` of a placement never gets shorter. An update that shortens it retires the
//!    copy, which keeps its workload. So the host runs the copy with at most the time in its row.
//! 3. The leader counts on its monotonic clock from when it first saw the loss, and then proposes a
//!    [`StopWait`]. That names the loss, so it is rejected if the host has returned since.
//! 4. While [`Host::may_still_run`] holds, the copy's row is neither evicted nor dropped. The row
//!    keeps the job from getting another host, and holds up the deletion of its host and its
//!    deployment. No other machine joins or connects as the host, and volumes stay bound to it.
//!
//! A restore or recovery breaks rule 2, because it loses updates. A copy then counts as having the
//! longest `stopAfter` until its host confirms it. An operator who declares the host lost ends
//! every wait, and vouches that the machine is off.

#[cfg(test)]
mod tests;

use crate::{
    Application, Contact, Host, Name, OnDisconnect, Placement, Rejection, State, Uid,
    decide::check::CheckResult, deployment::workload::has_stopped, limits::STOP_AFTER_MAX_MS,
    rejection::Code,
};
use serde::{Deserialize, Serialize};

/// A time that has to pass after one loss of a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StopWait {
    /// Tenant.
    pub tenant: Name,
    /// Host.
    pub host: Name,
    /// Uid of the host: one that is registered again counts its sessions anew.
    pub uid: Uid,
    /// The session that was lost.
    pub session: u64,
    /// The time since the loss, in ms.
    pub waited_ms: u64,
}

impl StopWait {
    /// The time that the leader counts, in ms. NTP may change the speed of each clock by 0.05 %.
    pub fn due_after_ms(&self) -> u64 {
        self.waited_ms.saturating_add(self.waited_ms / 1_000)
    }
}

impl Placement {
    /// The longest time by which this copy may outlive its host's lease as a `stop` job, in ms.
    pub fn stop_after_ms(&self) -> u64 {
        if *self.unconfirmed {
            STOP_AFTER_MAX_MS
        } else if has_stopped(self) {
            0
        } else {
            *self.scheduled.workload.process.stop_after_ms
        }
    }
}

impl Host {
    /// Whether this host is lost, and the wait for one of its `stop` copies has not ended.
    pub(crate) fn may_still_run(&self, copy: &Placement) -> bool {
        self.is_waited_for() && copy.stop_after_ms() > *self.waited_ms
    }

    fn is_waited_for(&self) -> bool {
        matches!(self.contact, Contact::Lost { .. }) && !self.declared_lost
    }
}

impl State {
    /// The wait that ends next on a lost host; `None` if none of its `stop` jobs can still run.
    pub fn next_stop_wait(&self, tenant: &Name, host: &Name) -> Option<StopWait> {
        let row = self.host(tenant, host).filter(|row| row.is_waited_for())?;
        let copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        let running = copies.filter(|copy| copy.host == *host && row.may_still_run(copy));
        let waited_ms = running.map(Placement::stop_after_ms).min()?;
        let (uid, session) = (row.meta.uid, row.contact.session());
        Some(StopWait { tenant: tenant.clone(), host: host.clone(), uid, session, waited_ms })
    }

    /// Rejects a successor while the machine that it has displaced may run a `stop` job. That machine was stopped for its
    /// replacement, so it can have one only if it has got orders since the restore.
    pub(crate) fn check_displaced_machine(&self, tenant: &Name, host: &Name) -> CheckResult {
        let Some(row) = self.host(tenant, host) else { return Ok(()) };
        let is_displaced = row.succession.as_deref().is_some_and(|own| own.follows_orders);
        let may_run = |copy: &Placement| match row.contact {
            Contact::Connected { .. } => copy.stop_after_ms() > 0,
            Contact::Lost { .. } | Contact::Never => row.may_still_run(copy),
        };
        let mut copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        if !is_displaced || !copies.any(|copy| copy.host == *host && may_run(copy)) {
            return Ok(());
        }
        let message = format!("the replaced machine of host {host} may still run a `stop` job");
        let remedy = format!(
            "wait for its stopAfter, at most 24 hours, or run `muster host declare-lost {host}` if that machine is off"
        );
        Err(Rejection { remedy, ..Code::HostEnrolled.reject(message).at("host") })
    }
}

/// Checks the `stopAfter` of an application.
pub(crate) fn check(application: &Application, field: &str) -> CheckResult {
    let stop_after_ms = *application.process.stop_after_ms;
    if stop_after_ms > STOP_AFTER_MAX_MS {
        return Err(Code::Range
            .reject("stopAfter is at most 24h")
            .at(field)
            .with("min", 0_u64)
            .with("max", STOP_AFTER_MAX_MS));
    }
    if stop_after_ms > 0 && application.on_disconnect != OnDisconnect::Stop {
        let policy = application.on_disconnect.as_str();
        let message = format!("stopAfter needs onDisconnect: stop, not {policy}");
        return Err(Code::ProcessInvalid.reject(message).at(field));
    }
    Ok(())
}
