//! Checks whether a planned start is still valid.
//!
//! A start may wait for its turn or for a compiler. Meanwhile the lease may expire and be granted
//! again, and control may have moved the job in between, so a live lease proves nothing. Each
//! planned start is therefore recorded with its order and lease. The main loop reports changes here
//! at once, and the start checks its validity before each of its parts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use model::{JobKey, OnDisconnect, Workload};

use crate::agent_state::{AgentState, Fence};

/// Planned starts, and the lease and orders that they depend on.
#[derive(Debug, Default)]
pub(crate) struct StartValidity {
    state: Mutex<LeaseAndOrders>,
}

#[derive(Debug, Default)]
struct LeaseAndOrders {
    /// Whether the current session has delivered a full set of orders.
    orders_received: bool,
    /// End of the lease in ms of `CLOCK_BOOTTIME`; `None` before the first lease.
    until_boot_ms: Option<u64>,
    /// The longest lease granted so far, counted from its arrival, in ms.
    longest_ms: u64,
    /// Number of leases that were granted after the previous one had expired.
    gaps: u64,
    starts: BTreeMap<JobKey, PendingStart>,
}

/// A planned start, and the conditions it was planned under.
#[derive(Debug)]
struct PendingStart {
    fence: Fence,
    gaps: u64,
    withdrawn: bool,
}

/// Reasons why a start is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StaleStart {
    /// Its order is not in force any more.
    Order,
    /// Its lease has expired, or the current session has not delivered orders yet.
    Lease,
}

impl StartValidity {
    /// Records a start, planned under this order and the current lease.
    pub(crate) fn begun(&self, key: &JobKey, fence: Fence) {
        let mut state = self.state();
        let gaps = state.gaps;
        state.starts.insert(key.clone(), PendingStart { fence, gaps, withdrawn: false });
    }

    /// Removes a finished start.
    pub(crate) fn over(&self, key: &JobKey) {
        self.state().starts.remove(key);
    }

    /// Records whether the current session has delivered a full set of orders.
    pub(crate) fn session(&self, orders_received: bool) {
        self.state().orders_received = orders_received;
    }

    /// Records a lease that was granted at `now_boot_ms`.
    pub(crate) fn granted(&self, until_boot_ms: u64, now_boot_ms: u64) {
        let mut state = self.state();
        if state.until_boot_ms.is_some_and(|before| before <= now_boot_ms) {
            state.gaps += 1;
        }
        state.until_boot_ms = Some(until_boot_ms);
        state.longest_ms = state.longest_ms.max(until_boot_ms.saturating_sub(now_boot_ms));
    }

    /// Whether a job can run between two lease renewals. A `stop` job must have ended before the
    /// lease does, so it stops `stop_grace_ms` + `margin_ms` earlier. A lease renewed after each
    /// quarter always has three quarters left. A job that needs more time would stop and start at
    /// each renewal.
    ///
    /// # Errors
    /// The reason, and the longest `stop_grace_ms` that works.
    pub(crate) fn fits(&self, workload: &Workload, margin_ms: u64) -> Result<(), String> {
        let grace = workload.stop_grace_ms;
        let longest_ms = self.state().longest_ms;
        let max = (longest_ms / 4 * 3).saturating_sub(margin_ms);
        // Before the first grant the length of a lease is unknown.
        if workload.on_disconnect != OnDisconnect::Stop || longest_ms == 0 || grace <= max {
            return Ok(());
        }
        Err(format!(
            "must stop before its lease expires, and its grace period of {grace} ms leaves no time to run between \
             two renewals: set stop_grace_ms to at most {max}"
        ))
    }

    /// Cancels starts whose orders have changed.
    pub(crate) fn orders(&self, agent_state: &AgentState) {
        for (key, start) in &mut self.state().starts {
            let order = agent_state.job(key).and_then(|job| job.running_order());
            let valid = order.is_some_and(|order| order.fence() == start.fence);
            start.withdrawn |= !valid;
        }
    }

    /// Whether a job has a start whose order has changed.
    pub(crate) fn is_withdrawn(&self, key: &JobKey) -> bool {
        self.state().starts.get(key).is_some_and(|start| start.withdrawn)
    }

    /// Whether the recorded start of a job is still valid.
    ///
    /// # Errors
    /// The reason why not.
    pub(crate) fn check(
        &self,
        key: &JobKey,
        policy: OnDisconnect,
        now_boot_ms: u64,
    ) -> Result<(), StaleStart> {
        let state = self.state();
        let start =
            state.starts.get(key).filter(|start| !start.withdrawn).ok_or(StaleStart::Order)?;
        let lives = state.until_boot_ms.is_some_and(|until| until > now_boot_ms);
        let same = start.gaps == state.gaps;
        match policy {
            OnDisconnect::Stop if !(lives && same && state.orders_received) => {
                Err(StaleStart::Lease)
            }
            OnDisconnect::Stop | OnDisconnect::KeepRunning | OnDisconnect::Replace => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, LeaseAndOrders> {
        storage::lock(&self.state)
    }
}
