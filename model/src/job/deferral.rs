//! Updates and restarts that a busy application defers.
//!
//! The host asks the idle probe and keeps the limit. To control, the wait is like a slow download: no progress deadline
//! runs meanwhile, and later waves pass the cluster once another one has proven the update.

use crate::{
    CurrentState, Deployment, DeploymentCluster, Job, JobKey, Name, OnDisconnect, Phase, Placement,
    State, VolumeKey, Workload,
    job::feasible::{able, belongs, fits},
    state::index::DeploymentClusterKey,
};

/// The reason of a copy whose order waits for a busy application.
pub const DEFERRED: &str = "DEFERRED";
/// The reason with which a copy reports that it was still busy at the end of `maxDefer`.
pub const DEFER_EXPIRED: &str = "DEFER_EXPIRED";

impl Placement {
    fn has_idle_probe(&self) -> bool {
        self.scheduled.workload.serving.probes.idle.is_some()
    }

    fn is_leaving(&self) -> bool {
        !self.scheduled.active && !*self.standby
    }

    /// Whether its host may keep it running for a busy application, although its order is inactive.
    pub(crate) fn may_defer_stop(&self) -> bool {
        self.is_leaving() && (self.has_idle_probe() || self.deferral().is_some())
    }

    fn deferral(&self) -> Option<&CurrentState> {
        let current =
            self.current.as_ref().filter(|report| report.order == self.scheduled.revision);
        current.filter(|report| report.error.as_ref().is_some_and(|error| error.reason == DEFERRED))
    }
}

impl Job {
    /// Whether an update moves the job away from this copy, which may be busy.
    pub(crate) fn may_defer_move(&self, copy: &Placement) -> bool {
        copy.may_defer_stop() && self.is_updated_since(copy)
    }

    fn is_updated_since(&self, copy: &Placement) -> bool {
        self.active && self.workload != copy.scheduled.workload
    }

    /// Whether no host has begun to start it.
    pub(crate) fn is_unstarted(&self) -> bool {
        let mut reports = self.placements.iter().map(|copy| copy.current.as_ref());
        reports.all(|report| report.is_some_and(|report| report.phase == Phase::Accepted))
    }

    /// The host that defers its present order, with the report that says so.
    pub fn deferral(&self) -> Option<(&Name, &CurrentState)> {
        self.placements.iter().find_map(|copy| Some((&copy.host, copy.deferral()?)))
    }
}

impl Deployment {
    /// Whether its present change asks no idle probe: one with `--now`, or an operator's rollback.
    pub(crate) fn is_urgent(&self) -> bool {
        let was_urgent =
            *self.note.urgent_revision == self.workload_revision && self.restart.is_none();
        self.rollout.as_ref().map_or(was_urgent, |rollout| *rollout.now)
            || self.restart.as_ref().is_some_and(|restart| restart.now)
    }

    /// Whether an automatic rollback takes a copy away from the failed update.
    pub(crate) fn takes_back(&self, copy: &Placement) -> bool {
        let runs = copy.current.as_ref().map(|current| current.spec_revision);
        *self.note.is_automatic_rollback
            && self
                .unpinned_specs()
                .any(|(at, _, spec)| Some(at) == runs && !spec.runs_like(&self.spec))
    }
}

impl State {
    /// Whether an application of a deployment has an idle probe, in any of the specs that its clusters run.
    pub(crate) fn has_idle_probes(&self, tenant: &Name, row: &Deployment) -> bool {
        let mut all =
            row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, &row.meta.name, at));
        all.any(|(_, workload)| workload.serving.probes.idle.is_some())
    }

    /// Whether a copy that has to stop first asks the idle probes of its group. It does if a change of its deployment
    /// removes or moves it. Stops, drains and rollbacks ask nobody.
    pub(crate) fn stops_when_idle(&self, key: &JobKey, job: &Job, copy: &Placement) -> bool {
        let JobKey { tenant, deployment, cluster, .. } = key;
        if !copy.is_leaving() || job.active && !job.is_updated_since(copy) {
            return false;
        }
        let group = &copy.scheduled.workload.process.group;
        let is_asked = |(other, row): (&JobKey, &Job)| {
            other.deployment == *deployment
                && row.placements.iter().any(|member| {
                    member.host == copy.host
                        && member.is_leaving()
                        && member.has_idle_probe()
                        && member.scheduled.workload.process.group == *group
                })
        };
        let is_ordinary = |row: &Deployment| {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            // A cluster that returns to an earlier spec leaves a version that may be broken.
            let goes_forward = |part: &DeploymentCluster| {
                part.targeted && copy.scheduled.workload.spec_revision <= row.revision_on(part)
            };
            row.meta.deletion.is_none()
                && !row.spec.is_stopped_on(cluster)
                && !row.is_urgent_on(cluster)
                && !row.takes_back(copy)
                && self.deployment_clusters.get(&at).is_some_and(goes_forward)
        };
        (copy.has_idle_probe() || group.is_some() && self.jobs_on(tenant, &copy.host).any(is_asked))
            && self.deployment(tenant, deployment).is_some_and(is_ordinary)
            && self.host(tenant, &copy.host).is_some_and(|host| !*host.draining)
            && belongs(self, key, &copy.host).is_ok()
    }

    /// The busy copy that an update moves away. If the update is withdrawn, it stays, and the second copy of a `replace` job
    /// ends. One with volumes may have data of its own by then, so its move goes on.
    pub(crate) fn deferred_move<'a>(&self, key: &JobKey, job: &'a Job) -> Option<&'a Placement> {
        if self.is_before(18) {
            return None;
        }
        let has_data = |copy: &Placement| {
            let mut all = self.volumes_of_job(key, &job.workload).into_iter();
            all.any(|id| self.volumes.contains(&VolumeKey::of(key, id, &copy.host)))
        };
        let copy = match job.placements.as_slice() {
            [copy] => copy,
            [copy, second]
                if second.scheduled.active
                    && job.workload.on_disconnect == OnDisconnect::Replace
                    && !has_data(second) =>
            {
                copy
            }
            _ => return None,
        };
        (job.may_defer_move(copy) && copy.deferral().is_some()).then_some(copy)
    }

    /// Whether a job without a host may need the ports or resources of a busy application that leaves.
    pub(crate) fn may_succeed_busy_job(&self, key: &JobKey, workload: &Workload) -> bool {
        let suits = |host: &Name| {
            let has_room = |capacity| fits(self, workload.reserved(), Default::default(), capacity);
            able(self, key, workload, host).is_ok()
                && self.host(&key.tenant, host).is_some_and(|row| has_room(row.capacity).is_ok())
        };
        let jobs = self.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
        let mut copies = jobs.flat_map(|(_, job)| &job.placements);
        copies.any(|copy| copy.is_leaving() && copy.has_idle_probe() && suits(&copy.host))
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
