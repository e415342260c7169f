//! Hosts that pay for their traffic. They renew less often, so their loss is noticed later.
//!
//! The pace of a session is decided in the log when it begins ([`Host::metered`]), and holds until the next one. So a
//! host whose label is removed keeps its long time, and gets no `stop` job, until it has connected again. Safety does
//! not depend on that: a grant never lets `stop` jobs run for longer than the ordinary lease.

use crate::{Host, JobKey, Name, OnDisconnect, Placement, State};

impl Host {
    /// The label, own or inherited, that asks for a metered session with the value `true`.
    pub const METERED_LABEL: &str = "muster/metered";
    /// A metered session renews this many times less often, and may be silent as many times longer.
    pub const METERED_FACTOR: u32 = 6;

    /// Whether it has the label of a metered host.
    pub fn has_metered_label(&self) -> bool {
        self.label(Self::METERED_LABEL) == Some("true")
    }
}

impl State {
    /// Whether a host takes no `stop` job, because it is metered or is to become so. The job that keeps it from
    /// that may still be updated.
    pub(crate) fn is_metered_for(&self, key: &JobKey, row: &Host) -> bool {
        let has_it = || {
            let mut copies = self.jobs.get(key).into_iter().flat_map(|job| &job.placements);
            copies.any(|copy| copy.host == row.meta.name && copy.scheduled.active && is_stop(copy))
        };
        *row.metered || self.asks_for_metered(row) && !has_it()
    }

    /// Whether a session that begins now is metered. `stop` jobs that the host already has need the ordinary pace.
    pub fn wants_metered_session(&self, tenant: &Name, host: &Name) -> bool {
        let row = self.host(tenant, host).filter(|row| self.asks_for_metered(row));
        row.is_some_and(|row| !self.may_run_stop_job(tenant, row))
    }

    /// Whether a host has a `stop` job, or runs an earlier version of a job, which may be one.
    pub fn may_run_stop_job(&self, tenant: &Name, row: &Host) -> bool {
        let host = &row.meta.name;
        let runs_other_spec = |copy: &Placement| {
            copy.current.as_ref().is_some_and(|current| {
                current.spec_revision != copy.scheduled.workload.spec_revision
            })
        };
        let mut copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        copies.any(|copy| {
            copy.host == *host && (is_stop(copy) || !*row.metered && runs_other_spec(copy))
        })
    }

    fn asks_for_metered(&self, row: &Host) -> bool {
        !self.is_before(14) && row.has_metered_label()
    }
}

fn is_stop(copy: &Placement) -> bool {
    copy.scheduled.workload.on_disconnect == OnDisconnect::Stop
}
