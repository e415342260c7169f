//! Updates and restarts that a busy application defers.
//!
//! The host asks the idle probe and keeps the limit. To control, the wait is like a slow download: no progress deadline
//! runs meanwhile, and later waves pass the cluster once another one has proven the update.

use crate::{
    CurrentState, Deployment, Job, Name, Placement, State, state::index::DeploymentClusterKey,
};

/// The reason of a copy whose order waits for a busy application.
pub const DEFERRED: &str = "DEFERRED";
/// The reason with which a copy reports that it was still busy at the end of `maxDefer`.
pub const DEFER_EXPIRED: &str = "DEFER_EXPIRED";

impl Job {
    /// The host that defers its present order, with the report that says so.
    pub fn deferral(&self) -> Option<(&Name, &CurrentState)> {
        let copies = self.placements.iter().filter(|copy| copy.scheduled.active || *copy.standby);
        let mut reports = copies.filter_map(|copy| {
            let current = copy.current.as_ref()?;
            (current.order == copy.scheduled.revision).then_some((&copy.host, current))
        });
        reports.find(|(_, own)| own.error.as_ref().is_some_and(|error| error.reason == DEFERRED))
    }
}

impl Deployment {
    /// Whether its present change asks no idle probe: one with `--now`, or an operator's rollback.
    pub(crate) fn is_urgent(&self) -> bool {
        self.rollout.as_ref().is_some_and(|rollout| *rollout.now)
            || self.restart.as_ref().is_some_and(|restart| restart.now)
    }

    /// Whether an automatic rollback takes a copy away from the failed update.
    pub(crate) fn takes_back(&self, copy: &Placement) -> bool {
        let runs = copy.current.as_ref().map(|current| current.spec_revision);
        *self.note.is_automatic_rollback
            && self.specs().any(|(at, _, spec)| Some(at) == runs && !spec.runs_like(&self.spec))
    }
}

impl State {
    /// Whether an application of a deployment has an idle probe, in any of the specs that its clusters run.
    pub(crate) fn has_idle_probes(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut all =
            row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, &row.meta.name, at));
        all.any(|(_, workload)| workload.serving.probes.idle.is_some())
    }

    /// The host's text about the application that defers a deployment's change on a cluster.
    pub(crate) fn deferral_on(
        &self,
        (tenant, name, cluster): &DeploymentClusterKey,
    ) -> Option<&str> {
        let mut jobs = self.jobs_of_deployment_cluster(tenant, name, cluster);
        let (_, report) = jobs.find_map(|(_, job)| job.deferral())?;
        Some(&report.error.as_ref()?.text)
    }
}
