//! The answer to an update that has proved healthy on a site, and then keeps crashing there.
//!
//! Hosts judge the probation and fall back by themselves. The first such failure halts the rollout. The other sites return
//! only if the earlier version has done better on a tenth of the updated ones, also soon after the rollout has finished.

use super::{Rollout, RolloutPhase, RolloutStep};
use crate::{
    Deployment, DeploymentCluster, DeploymentSpec, DriverKind, HaltCause, JobError, Name,
    OnFailure, RestartPolicy, Revision, State, Timestamp, Workload,
    deployment::workload::applications, limits::PROBATION_MS, without_retry_note,
};
use serde::{Deserialize, Serialize};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

/// The reason of a job that has failed its probation, perhaps not because of the update.
pub const UNSTABLE: &str = "UNSTABLE";
/// The reason of a job that has failed its probation, and should return to the earlier version.
pub const REGRESSION: &str = "REGRESSION";

/// The last update whose rollout has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FinishedUpdate {
    /// The generation that it has replaced.
    pub replaced: u64,
    /// The end of its rollout.
    pub at: Timestamp,
    /// Whether a password has changed since, which that generation lacks.
    pub has_later_password: bool,
}

/// The rest of an update's probation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenProbation {
    /// Its time on the last sites, in ms.
    pub left_ms: u64,
    /// Whether hosts return by themselves. They do not for a chart, or after a migration or a one-shot program.
    pub falls_back: bool,
}

impl Rollout {
    /// Pauses it for a failure on this cluster.
    pub(crate) fn halt_for(&mut self, cluster: &Name, reason: &str) {
        (self.phase, self.reason) = (RolloutPhase::Paused, reason.to_owned());
        self.halt.0 = Some(HaltCause::Failure(Some(cluster.clone())));
    }
}

impl Deployment {
    /// Whether its newest update has finished less than `span_ms` ago.
    fn has_finished_within(&self, span_ms: u64, now: Timestamp) -> bool {
        self.finished_update.is_some_and(|update| now < update.at.plus_ms(span_ms))
    }

    /// The spec before its newest update.
    pub(crate) fn replaced_spec(&self) -> Option<&DeploymentSpec> {
        let Some(update) = self.finished_update.0 else {
            return self.rollout.is_some().then(|| self.stable_spec());
        };
        let earlier = self.revisions.iter().find(|past| past.generation >= update.replaced)?;
        Some(&earlier.spec).filter(|spec| !spec.runs_like(&self.spec))
    }

    /// The workload revisions of its present version and settings. A restart or a secret adds one.
    fn revisions_of_version(&self) -> BTreeSet<Revision> {
        let alike = self.unpinned_specs().filter(|(.., spec)| spec.runs_like(&self.spec));
        alike.map(|(revision, ..)| revision).collect()
    }
}

impl State {
    /// The finished update of a deployment once it has the `next` spec.
    pub(crate) fn continued_update(
        &self,
        (tenant, row): (&Name, &Deployment),
        next: &DeploymentSpec,
    ) -> Option<FinishedUpdate> {
        let mut update = row.finished_update.0?;
        update.has_later_password |= !row.spec.runs_like(next);
        self.has_same_programs(tenant, [&row.spec, next], None).then_some(update)
    }

    /// The finished update of a deployment once its rollout ends `at` this time.
    pub(crate) fn finishing_update(
        &self,
        (tenant, row): (&Name, &Deployment),
        at: Timestamp,
    ) -> Option<FinishedUpdate> {
        // The failures that an operator has seen must not take the update back afterwards.
        let rollout = row.rollout.as_deref().filter(|rollout| rollout.excused.is_empty())?;
        let mut has_later_password = false;
        for revision in rollout.overtaken.0.into_iter().chain([rollout.stable]) {
            let (replaced, spec) = row.spec_at(revision);
            if !self.is_before(18) && !self.has_same_programs(tenant, [spec, &row.spec], None) {
                let update = FinishedUpdate { replaced, at, has_later_password };
                return row.rolls_forward().then_some(update);
            }
            has_later_password |= !spec.runs_like(&row.spec);
        }
        row.finished_update.0
    }

    /// The trouble of a cluster on which the newest update has failed its probation. Its job may run between its crashes.
    pub fn probation_failure(&self, tenant: &Name, row: &Deployment) -> Option<String> {
        let (cluster, failure) = failed_probations(self, tenant, row).pop_first()?;
        Some(describe(cluster, failure.0, failure.1))
    }

    /// The probation of a finished update, or that of a cluster which has just left its pin.
    pub fn open_probation(
        &self,
        (tenant, row): (&Name, &Deployment),
        unpinned: Option<&Name>,
        now: Timestamp,
    ) -> Option<OpenProbation> {
        let (since, earlier) = if let Some(cluster) = unpinned {
            let period = self.target(tenant, row, cluster)?.pinned_periods.last()?;
            let is_lifted = row.pins.sites.get(cluster).is_some_and(|pin| pin.is_lifted);
            (if is_lifted { now } else { period.ended.as_ref()?.at }, &period.spec)
        } else {
            (row.finished_update.0?.at, row.replaced_spec()?)
        };
        let ends_at = since.plus_ms(PROBATION_MS);
        if ends_at <= now
            || row.rolled_back_revisions().is_some()
            || self.has_same_programs(tenant, [earlier, &row.spec], None)
        {
            return None;
        }
        let before = applications(self, tenant, earlier);
        let keeps_update = |(name, new): &(Name, Workload)| {
            let old = before.iter().find(|own| own.0 == *name).map(|own| &own.1);
            let tasks = &new.process.after_tasks;
            new.driver == DriverKind::Helm
                || *new.process.restart == RestartPolicy::Never
                    && old.is_none_or(|old| old.program_mark() != new.program_mark())
                || !tasks.is_empty() && old.is_none_or(|old| old.process.after_tasks != *tasks)
        };
        let falls_back = !applications(self, tenant, &row.spec).iter().any(keeps_update)
            && !may_have_migrated(self, tenant, earlier, &row.spec);
        Some(OpenProbation { left_ms: ends_at.since_ms(now), falls_back })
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
    // A restart in the middle of an update must not hide its failures. After it, they must not hold up a changed secret.
    let revisions = LazyCell::new(|| {
        if row.rolls_forward() {
            row.revisions_of_version()
        } else {
            [row.workload_revision].into()
        }
    });
    for (key, job) in state.jobs_with_errors(tenant, &row.meta.name, None) {
        let Some(part) = state.target(tenant, row, &key.cluster) else { continue };
        let runs = row.revision_on(part);
        let errors = job.placements.iter().filter_map(|copy| copy.failed_probation(runs));
        for error in errors.filter(|_| revisions.contains(&runs)) {
            if error.reason == REGRESSION || !failed.contains_key(&key.cluster) {
                failed.insert(&key.cluster, (&key.application, error));
            }
        }
    }
    failed
}

impl crate::Placement {
    /// Its error, if it has failed its probation under the order of this spec revision.
    pub(crate) fn failed_probation(&self, revision: Revision) -> Option<&JobError> {
        let (order, current) = (&self.scheduled, self.current.as_ref()?);
        current.error.as_deref().filter(|error| {
            order.active
                && order.workload.spec_revision == revision
                && current.order == order.revision
                && [UNSTABLE, REGRESSION].contains(&error.reason.as_str())
        })
    }
}

pub(crate) fn describe(cluster: &Name, application: &Name, error: &JobError) -> String {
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
    // After the last crash, the earlier version may need as long again to do better.
    let is_recent = row.has_finished_within(2 * PROBATION_MS, now);
    let is_open = match rollout {
        Some(rollout) if is_paused => rollout.has_failed(),
        Some(rollout) => rollout.phase != RolloutPhase::Held,
        None => is_recent,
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
    // The job may be on probation for an earlier update than the one that would be taken back.
    let is_changed = |application: &Name| {
        row.replaced_spec().is_some_and(|earlier| {
            !state.has_same_programs(tenant, [earlier, &row.spec], Some(application))
        })
    };
    let blamed = BTreeSet::from_iter(failed.values().map(|(application, _)| *application));
    let blamed = BTreeSet::from_iter(blamed.into_iter().filter(|name| is_changed(name)));
    let regressed = failed.iter().filter(|(_, (application, error))| {
        error.reason == REGRESSION && blamed.contains(application)
    });
    let regressed = Vec::from_iter(regressed.map(|(cluster, _)| *cluster));
    let revisions = row.revisions_of_version();
    let has_version =
        |part: &DeploymentCluster| part.targeted && revisions.contains(&row.revision_on(part));
    let parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let mut updated = parts.filter(|(_, part)| has_version(part));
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
        // The rollout brings only a restart or a secret. It is halted if the update cannot be taken back.
        Some(_) if is_recent && !row.pins.sites.contains_key(cluster) => {
            Some(RolloutStep::TakeBack { reason })
        }
        // The failure may leave the rollout paused, as after a restore of the control plane.
        Some(rollout) => (rollout.reason != reason).then_some(RolloutStep::Fail { reason, halt }),
    }
}

/// Whether sites that run the update well may return.
fn may_return(state: &State, tenant: &Name, row: &Deployment) -> bool {
    *row.spec.strategy.on_failure == OnFailure::Rollback
        && row.replaced_spec().is_some_and(|old| !may_have_migrated(state, tenant, old, &row.spec))
        && row.finished_update.is_none_or(|update| !update.has_later_password)
        && !state.has_newer_jobs(tenant, &row.meta.name, None)
}

fn may_have_migrated(
    state: &State,
    tenant: &Name,
    earlier: &DeploymentSpec,
    newer: &DeploymentSpec,
) -> bool {
    let packages = state.package_of(tenant, earlier).zip(state.package_of(tenant, newer));
    packages.is_none_or(|(earlier, newer)| {
        newer.applications.iter().any(|new| {
            let mut before = earlier.applications.iter();
            !new.process.migrations.is_empty()
                && before.all(|old| old.name != new.name || old.version != new.version)
        })
    })
}
