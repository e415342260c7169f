//! The answer to an update that has proved healthy on a site, and then keeps crashing there.
//!
//! Hosts judge the probation and fall back by themselves. The first such failure halts the rollout. The other sites return
//! only if the earlier version has done better on a tenth of the updated ones, also soon after the rollout has finished.

use super::{Rollout, RolloutPhase, RolloutStep, evidence::has_update};
use crate::{
    Deployment, DeploymentSpec, HaltCause, JobError, Name, OnFailure, Revision, State, Timestamp,
    limits::PROBATION_MS, without_retry_note,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reason of a job that has failed its probation, perhaps not because of the update.
pub const UNSTABLE: &str = "UNSTABLE";
/// The reason of a job that has failed its probation, and should return to the earlier version.
pub const REGRESSION: &str = "REGRESSION";

/// The last update whose rollout has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FinishedUpdate {
    /// Its workload revision.
    pub revision: Revision,
    /// The generation that it has replaced.
    pub replaced: u64,
    /// The end of its rollout.
    pub at: Timestamp,
}

impl Rollout {
    /// Pauses it for a failure on this cluster.
    pub(crate) fn halt_for(&mut self, cluster: &Name, reason: &str) {
        (self.phase, self.reason) = (RolloutPhase::Paused, reason.to_owned());
        self.halt.0 = Some(HaltCause::Failure(Some(cluster.clone())));
    }
}

impl Deployment {
    /// The record of its rollout, if that finishes now and brings another version or other settings.
    pub(crate) fn finishing_update(&self, at: Timestamp) -> Option<FinishedUpdate> {
        // The failures that an operator has seen must not take the update back afterwards.
        let rollout = self.rollout.as_ref().filter(|rollout| rollout.excused.is_empty())?;
        let (replaced, _) = self.spec_at(rollout.overtaken.unwrap_or(rollout.stable));
        let revision = self.workload_revision;
        self.rolls_forward().then_some(FinishedUpdate { revision, replaced, at })
    }

    /// Its newest update, if that has finished less than `span_ms` ago.
    fn finished_within(&self, span_ms: u64, now: Timestamp) -> Option<FinishedUpdate> {
        self.finished_update.0.filter(|update| {
            update.revision == self.workload_revision && now < update.at.plus_ms(span_ms)
        })
    }

    /// The spec before its newest update.
    pub(crate) fn replaced_spec(&self) -> Option<&DeploymentSpec> {
        if self.rollout.is_some() {
            return Some(self.stable_spec());
        }
        let replaced = self.finished_update.0?.replaced;
        let earlier = self.revisions.iter().find(|earlier| earlier.generation >= replaced)?;
        Some(&earlier.spec).filter(|spec| !spec.runs_like(&self.spec))
    }
}

impl State {
    /// The trouble of a cluster on which the newest update has failed its probation. Its job may run between its crashes.
    pub fn probation_failure(&self, tenant: &Name, row: &Deployment) -> Option<String> {
        let (cluster, failure) = failed_probations(self, tenant, row).pop_first()?;
        Some(describe(cluster, failure.0, failure.1))
    }

    /// The time for which the last sites of a finished update are still on probation, in ms.
    pub fn probation_left_ms(
        &self,
        tenant: &Name,
        row: &Deployment,
        now: Timestamp,
    ) -> Option<u64> {
        let update = row.finished_within(PROBATION_MS, now)?;
        let mut workloads = self.workloads_of(tenant, &row.meta.name, update.revision);
        workloads
            .any(|(_, workload)| workload.driver != crate::DriverKind::Helm)
            .then(|| update.at.plus_ms(PROBATION_MS).since_ms(now))
    }
}

/// The clusters on which the newest update has failed its probation, each with an application and its error.
pub(crate) fn failed_probations<'a>(
    state: &'a State,
    tenant: &Name,
    row: &Deployment,
) -> BTreeMap<&'a Name, (&'a Name, &'a JobError)> {
    let mut failed = BTreeMap::new();
    if state.is_before(18) {
        return failed;
    }
    for (key, job) in state.jobs_with_errors(tenant, &row.meta.name, None) {
        let errors = job.placements.iter().filter_map(|copy| {
            let (order, current) = (&copy.scheduled, copy.current.as_ref()?);
            let is_of_update = order.active
                && order.workload.spec_revision == row.workload_revision
                && current.order == order.revision;
            current.error.as_deref().filter(|_| is_of_update)
        });
        for error in errors.filter(|error| [UNSTABLE, REGRESSION].contains(&error.reason.as_str()))
        {
            let at = (tenant.clone(), key.deployment.clone(), key.cluster.clone());
            let part = state.deployment_clusters.get(&at);
            if part.is_some_and(|part| has_update(row, part))
                && (error.reason == REGRESSION || !failed.contains_key(&key.cluster))
            {
                failed.insert(&key.cluster, (&key.application, error));
            }
        }
    }
    failed
}

fn describe(cluster: &Name, application: &Name, error: &JobError) -> String {
    format!("cluster {cluster}: app {application}: {}", without_retry_note(&error.text))
}

/// The step that failed probations ask for.
pub(super) fn step(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    now: Timestamp,
) -> Option<RolloutStep> {
    let rollout = row.rollout.as_deref();
    let is_paused = rollout.is_some_and(|rollout| rollout.phase == RolloutPhase::Paused);
    let is_open = match rollout {
        Some(rollout) if is_paused => rollout.has_failed(),
        Some(rollout) => rollout.phase != RolloutPhase::Held,
        // After the last crash, the earlier version may need as long again to do better.
        None => row.finished_within(2 * PROBATION_MS, now).is_some(),
    };
    if !is_open || row.meta.deletion.is_some() || *row.spec.stopped {
        return None;
    }
    let mut failed = failed_probations(state, tenant, row);
    failed.retain(|cluster, _| rollout.is_none_or(|rollout| !rollout.excused.contains(*cluster)));
    if failed.is_empty() || state.is_in_steps(tenant, &row.meta.name) {
        return None;
    }
    let trouble = |cluster: &Name| {
        let (application, error) = failed.get(cluster)?;
        Some(describe(cluster, application, error))
    };
    let regressed = failed.iter().filter(|(_, (_, error))| error.reason == REGRESSION);
    let regressed = Vec::from_iter(regressed.map(|(cluster, _)| *cluster));
    let parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let mut updated = parts.filter(|(_, part)| has_update(row, part));
    let first = regressed
        .first()
        .copied()
        .filter(|_| updated.nth(10 * regressed.len()).is_none() && may_return(state, tenant, row));
    let Some(cluster) = first else {
        let cluster = *failed.keys().next()?;
        let halt = RolloutStep::Halt { cluster: cluster.clone(), reason: trouble(cluster)? };
        return (rollout.is_some() && !is_paused).then_some(halt);
    };
    let reason = format!("{} (failed probations: {})", trouble(cluster)?, regressed.len());
    let halt = Some(HaltCause::Failure(Some(cluster.clone()))).into();
    match rollout {
        None => Some(RolloutStep::TakeBack { reason }),
        // The failure may leave the rollout paused, as after a restore of the control plane.
        Some(rollout) => (rollout.reason != reason).then_some(RolloutStep::Fail { reason, halt }),
    }
}

/// Whether sites that run the update well may return.
fn may_return(state: &State, tenant: &Name, row: &Deployment) -> bool {
    let earlier = row.replaced_spec().and_then(|spec| state.package_of(tenant, spec));
    let Some((earlier, newer)) = earlier.zip(state.package_of(tenant, &row.spec)) else {
        return false;
    };
    let has_migrated = newer.applications.iter().any(|new| {
        !new.process.migrations.is_empty()
            && earlier
                .applications
                .iter()
                .all(|old| old.name != new.name || old.version != new.version)
    });
    *row.spec.strategy.on_failure == OnFailure::Rollback
        && !has_migrated
        && !state.has_newer_jobs(tenant, &row.meta.name, None)
}
