//! Derives the state of a deployment, overall and per cluster, from the health of its jobs.
//!
//! The job counts are updated with each job, so a change costs only the rows that it touches. The
//! state is a function of the counts. Time has an effect only through rows that `AdvanceTime`
//! wrote.

mod steps;
mod summary;
mod sums;
mod text;

pub(crate) use sums::{CountsDelta, plus, within_total};

use crate::{
    Counts, Deployment, DeploymentState, Indicator, JobKey, Name, PlantedBug, Revision, Rollout,
    RolloutPhase, State, Summary, Timestamp,
    common::retry,
    deployment::workload,
    evolve,
    job::counts::{failed_for_good, worst_error},
    job::first_key,
    limits::RETRY_ATTEMPTS,
    state::index::{DeploymentClusterKey, ScopedName},
};

/// All inputs of a deployment's state, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Inputs {
    /// Deletion was requested, or the cluster is no longer a target.
    terminating: bool,
    /// An operator stopped it.
    stopped: bool,
    /// It has no target cluster.
    targetless: bool,
    /// A reconcile step of control failed.
    unreconciled: bool,
    /// A job failed or missed its progress deadline, or the rollout is held.
    troubled: bool,
    /// An update has not reached all clusters.
    rolling: bool,
    /// Partitions.
    counts: Counts,
    /// The current generation has not been RUNNING yet.
    in_progress: bool,
    /// Generation.
    generation: u64,
}

/// The state by the first matching rule.
fn state_of(inputs: Inputs) -> DeploymentState {
    let Inputs { terminating, stopped, unreconciled, troubled, rolling, .. } = inputs;
    let Inputs { targetless, counts, in_progress, generation, .. } = inputs;
    if terminating {
        DeploymentState::Terminating
    } else if stopped {
        DeploymentState::Stopped
    } else if unreconciled {
        DeploymentState::InternalError
    } else if troubled {
        DeploymentState::Error
    } else if counts.unknown > 0 {
        DeploymentState::Unknown
    } else if counts.total == 0 && targetless {
        if in_progress { DeploymentState::Deploying } else { DeploymentState::NoTargetClusters }
    } else if counts.running < counts.total {
        match (in_progress, generation) {
            (true, 0 | 1) => DeploymentState::Deploying,
            (true, _) => DeploymentState::Updating,
            (false, _) => DeploymentState::Down,
        }
    } else if rolling {
        DeploymentState::Updating
    } else {
        DeploymentState::Running
    }
}

/// The summary of a deployment on one cluster; `None` if the deployment does not exist.
pub(crate) fn deployment_cluster(state: &State, at: &DeploymentClusterKey) -> Option<Summary> {
    let (tenant, deployment, cluster) = at;
    let row = state.deployment(tenant, deployment)?;
    let part = state.deployment_clusters.get(at)?;
    let terminating = row.meta.deletion.is_some() || !part.targeted;
    let mut counts = Counts::default();
    let revision = row.revision_on(part);
    for ((.., application), workload) in state.workloads_of(tenant, deployment, revision) {
        if terminating || row.spec.is_stopped_on(cluster) {
            break;
        }
        let total = workload::copies(state, (tenant, row), (cluster, application), workload);
        let at = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
        let mut own = Counts { total, ..Counts::default() };
        if let Some(jobs) = state.index.job_counts.get(&at) {
            own.running = jobs.running.get(&revision).copied().unwrap_or(0);
            if PlantedBug::RollupCountsLost.is_planted() {
                own.running += jobs.unknown
            } else {
                own.unknown = jobs.unknown
            }
            own.failed = jobs.failed.get(&revision).copied().unwrap_or(0);
        }
        counts = plus(counts, within_total(own));
    }
    let going = terminating.then(|| "its jobs are going".to_owned());
    let mut worst = WorstJob::of(state, (tenant, row), Some(cluster));
    // No update explains the failures of a cluster that still waits for it.
    worst.is_outage = !state.is_before(18) && revision != row.workload_revision;
    let all = summary((row, None), (going, row.spec.is_stopped_on(cluster)), counts, worst);
    let all = all.with_note(part.label_note.as_deref()).followed_by(row.pin_text(part));
    Some(match part.queued.as_deref().filter(|_| all.state == DeploymentState::Running) {
        Some(wait) => Summary { text: format!("{}; {}", wait.text, all.text), ..all },
        None => all,
    })
}

/// The summary of a deployment with these counts.
pub(crate) fn deployment(
    state: &State,
    at: &ScopedName,
    row: &Deployment,
    counts: Counts,
) -> Summary {
    let going = evolve::deleting_text(&row.meta);
    let rollout = row.rollout.as_deref();
    let worst = WorstJob::of(state, (&at.0, row), None);
    let is_target = |cluster: &&Name| {
        state.deployment_clusters.contains(&(at.0.clone(), at.1.clone(), (*cluster).clone()))
    };
    let stopped: Vec<&str> =
        row.spec.stopped_on.iter().filter(is_target).take(4).map(Name::as_str).collect();
    let is_stopped = *row.spec.stopped || counts.total == 0 && !stopped.is_empty();
    let note = state.label_notes(&at.0, &at.1).next().map(|(_, note)| note);
    let mut all = summary((row, rollout), (going, is_stopped), counts, worst).with_note(note);
    if state.awaits_redeployment(&at.0, row) && row.meta.deletion.is_none() {
        all = all.with_newer_jobs();
    }
    if !is_stopped && !stopped.is_empty() {
        let more = if stopped.len() > 3 { ", .." } else { "" };
        all.text = format!(
            "{}; stopped on {}{more}",
            all.text,
            stopped[..stopped.len().min(3)].join(", ")
        );
    }
    all = all.followed_by(row.pins_text());
    if row.meta.deletion.is_none() && state.is_in_steps(&at.0, &at.1) {
        all = all.in_steps(row);
    }
    match row.flag().filter(|_| row.meta.deletion.is_none()) {
        Some(flag) if row.targetless_since.is_some() => Summary { text: flag.to_owned(), ..all },
        Some(flag) => Summary { text: format!("{flag}; {}", all.text), ..all },
        None => all,
    }
}

fn summary(
    (row, rollout): (&Deployment, Option<&Rollout>),
    (going, stopped): (Option<String>, bool),
    counts: Counts,
    worst: WorstJob,
) -> Summary {
    let is_held = rollout.is_some_and(|rollout| rollout.phase == RolloutPhase::Held);
    let is_halted = is_held || rollout.is_some_and(|rollout| rollout.phase == RolloutPhase::Paused);
    let unreconciled =
        row.conditions.iter().find(|condition| condition.kind == "Reconciled" && !condition.holds);
    let state = state_of(Inputs {
        terminating: going.is_some(),
        stopped,
        targetless: counts.total == 0 && row.targetless_since.is_some(),
        unreconciled: unreconciled.is_some(),
        troubled: worst.ends || is_held,
        rolling: rollout.is_some(),
        counts,
        in_progress: row.in_progress && !(worst.is_outage && worst.attempt > 0),
        generation: row.meta.generation,
    });
    let running = || {
        let running = format!("{} of {} partitions running", counts.running, counts.total);
        match rollout.map(|rollout| text::rollout_text(row, rollout)) {
            Some(text) => format!("{text}; {running}"),
            None => running,
        }
    };
    let degraded = worst.attempt > RETRY_ATTEMPTS;
    let (indicator, text) = match state {
        DeploymentState::Running => (Indicator::Idle, running()),
        DeploymentState::Terminating => (Indicator::InProgress, going.unwrap_or_default()),
        DeploymentState::InternalError => {
            let text = unreconciled.map(|condition| condition.message.clone());
            (Indicator::Error, text.unwrap_or_default())
        }
        DeploymentState::Stopped => (Indicator::Idle, "stopped by an operator".into()),
        DeploymentState::Error if is_halted => (Indicator::Error, running()),
        DeploymentState::Error => (Indicator::Error, worst.text),
        DeploymentState::Unknown => {
            let text = format!("{}, {} on hosts out of contact", running(), counts.unknown);
            (Indicator::Error, text)
        }
        DeploymentState::Deploying | DeploymentState::Updating if counts.total == 0 => {
            (Indicator::InProgress, "waits for a cluster that matches".into())
        }
        DeploymentState::Deploying | DeploymentState::Updating | DeploymentState::Down
            if degraded =>
        {
            (Indicator::Error, format!("DEGRADED, {}; {}", running(), worst.text))
        }
        DeploymentState::Deploying | DeploymentState::Updating => {
            (Indicator::InProgress, running())
        }
        DeploymentState::Down => (Indicator::Error, running()),
        DeploymentState::NoTargetClusters => (Indicator::Error, "no cluster matches".into()),
    };
    let tried = !matches!(state, DeploymentState::Running | DeploymentState::Terminating);
    let attempt = if tried { worst.attempt } else { 0 };
    Summary { state, counts, indicator, text, retryable: attempt > 0 && worst.retryable, attempt }
}

/// The worst job of a deployment, overall or on one cluster. Only jobs that failed under the
/// current spec count: the spec may have been changed to correct earlier failures.
#[derive(Debug, Default)]
struct WorstJob {
    /// Whether a job failed for good or missed its progress deadline; if not, it is retried.
    ends: bool,
    /// The job and its error.
    text: String,
    /// Whether it is retried automatically.
    retryable: bool,
    /// Failed attempts; 0 if none failed.
    attempt: u32,
    /// Whether its failures concern the spec before the present update.
    is_outage: bool,
}

impl WorstJob {
    fn of(state: &State, (tenant, row): (&Name, &Deployment), cluster: Option<&Name>) -> Self {
        if let Some(text) = state.blocking_migration(tenant, &row.meta.name, cluster) {
            return Self { ends: true, text, ..Self::default() };
        }
        let troubled = troubled(state, (tenant, row), cluster);
        let key = troubled.or_else(|| retried(state, (tenant, row), cluster));
        let Some((key, job)) = key.and_then(|key| Some((key, state.jobs.get(key)?))) else {
            return Self::default();
        };
        let named = |what| format!("app {} partition {}: {what}", key.application, key.slot);
        if let Some(held) = job.held.as_deref().filter(|_| troubled.is_some()) {
            return Self { ends: true, text: named(held.text.clone()), ..Self::default() };
        }
        let failed = job.placements.iter().find(|placement| failed_for_good(placement));
        let failed = failed.and_then(|placement| placement.current.as_ref()?.error.as_deref());
        let error = worst_error(job);
        let what = match (failed, &job.trouble, error) {
            (Some(error), _, _) | (None, None, Some(error)) => {
                format!("{}: {}", error.reason, error.text)
            }
            (None, Some(trouble), _) => format!("{}: {}", trouble.reason, trouble.text),
            (None, None, None) => "failed".into(),
        };
        let (retryable, attempt) = match (failed.or(error), &job.trouble) {
            (Some(error), _) => (error.retryable, error.attempt),
            // It fits on no host; planners keep looking for one.
            (None, Some(trouble)) => (true, trouble.attempt),
            (None, None) => (false, 0),
        };
        Self { ends: troubled.is_some(), text: named(what), retryable, attempt, is_outage: false }
    }
}

/// Workload revisions of the specs that clusters run: that of one cluster, or all, the current one first.
fn revisions(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    cluster: Option<&Name>,
) -> Vec<Revision> {
    let Some(cluster) = cluster else { return row.specs().map(|(at, ..)| at).collect() };
    let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
    let part = state.deployment_clusters.get(&at);
    vec![part.map_or(row.workload_revision, |part| row.revision_on(part))]
}

/// Whether a job's cluster is to run the spec of this revision now. If not, the job's trouble is past.
fn is_current(state: &State, (row, key): (&Deployment, &JobKey), revision: Revision) -> bool {
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    row.rollout.is_none() && row.pins.is_empty()
        || state.deployment_clusters.get(&at).is_some_and(|part| row.revision_on(part) == revision)
}

/// The first job that is held, failed or missed its progress deadline under the spec that its cluster runs.
fn troubled<'a>(
    state: &'a State,
    (tenant, row): (&Name, &Deployment),
    cluster: Option<&Name>,
) -> Option<&'a JobKey> {
    let deployment = &row.meta.name;
    let cluster_from = cluster.cloned().unwrap_or_else(Name::first);
    let first = JobKey { cluster: cluster_from, ..first_of(tenant, deployment) };
    revisions(state, (tenant, row), cluster).into_iter().find_map(|revision| {
        let start = (tenant.clone(), deployment.clone(), revision, first.clone());
        let mut own = [&state.index.held, &state.index.troubled].into_iter().flat_map(|marks| {
            marks.range(start.clone()..).take_while(|(of, named, at, key)| {
                of == tenant
                    && named == deployment
                    && *at == revision
                    && cluster.is_none_or(|cluster| key.cluster == *cluster)
            })
        });
        own.find(|(.., key)| is_current(state, (row, key), revision)).map(|(.., key)| key)
    })
}

/// The retried job with the most attempts under the spec that its cluster runs.
fn retried<'a>(
    state: &'a State,
    (tenant, row): (&Name, &Deployment),
    cluster: Option<&Name>,
) -> Option<&'a JobKey> {
    let deployment = &row.meta.name;
    let key = first_of(tenant, deployment);
    revisions(state, (tenant, row), cluster).into_iter().find_map(|at| {
        let from = |at| (tenant.clone(), deployment.clone(), cluster.cloned(), at, 0, key.clone());
        let marks = state.index.retrying.range(from(at)..from(Revision(at.0 + 1)));
        marks.rev().map(|(.., key)| key).find(|key| is_current(state, (row, key), at))
    })
}

/// Jobs of a deployment that failed, missed their progress deadline or are retried, under any spec.
pub(crate) fn troubled_or_retrying<'a>(
    state: &'a State,
    tenant: &Name,
    deployment: &Name,
) -> impl Iterator<Item = &'a JobKey> {
    let (first, of) = (first_of(tenant, deployment), (tenant.clone(), deployment.clone()));
    let start = (of.0.clone(), of.1.clone(), Revision(0), first.clone());
    let troubled = state.index.troubled.range(start..);
    let its_own = of.clone();
    let troubled = troubled.take_while(move |entry| entry.0 == its_own.0 && entry.1 == its_own.1);
    // The entries for all clusters come first and contain every job once.
    let start = (of.0.clone(), of.1.clone(), None, Revision(0), 0, first);
    let retrying = state.index.retrying.range(start..);
    let retrying =
        retrying.take_while(move |entry| entry.0 == of.0 && entry.1 == of.1 && entry.2.is_none());
    troubled.map(|(.., key)| key).chain(retrying.map(|(.., key)| key))
}

/// The next retry of the job whose attempts are in the status of a deployment, overall or on one
/// cluster.
pub(crate) fn next_retry_at(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    cluster: Option<&Name>,
) -> Option<Timestamp> {
    let row = state.deployment(tenant, deployment)?;
    if row.meta.deletion.is_some() || troubled(state, (tenant, row), cluster).is_some() {
        return None;
    }
    let key = retried(state, (tenant, row), cluster)?;
    let placements = state.jobs.get(key)?.placements.iter();
    let active = placements
        .filter(|placement| placement.scheduled.active)
        .filter_map(|placement| placement.current.as_ref());
    active.filter_map(|current| retry::next_retry_at(key, current)).min()
}

/// The error of the worst job of a deployment, overall or on one cluster.
pub(crate) fn worst_error_text(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    cluster: Option<&Name>,
) -> Option<String> {
    Some(WorstJob::of(state, (tenant, row), cluster).text).filter(|text| !text.is_empty())
}

/// The lowest possible job key of a deployment.
fn first_of(tenant: &Name, deployment: &Name) -> JobKey {
    JobKey { tenant: tenant.clone(), deployment: deployment.clone(), ..first_key() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs() -> Inputs {
        Inputs {
            terminating: false,
            stopped: false,
            targetless: false,
            unreconciled: false,
            troubled: false,
            rolling: false,
            counts: Counts { total: 3, running: 3, pending: 0, unknown: 0, failed: 0 },
            in_progress: false,
            generation: 1,
        }
    }

    /// Each rule wins over all later ones.
    #[test]
    fn the_first_rule_that_holds_wins() {
        let mut inputs = Inputs {
            terminating: true,
            stopped: true,
            targetless: false,
            unreconciled: true,
            troubled: true,
            rolling: true,
            counts: Counts { total: 3, running: 1, pending: 0, unknown: 1, failed: 1 },
            in_progress: true,
            generation: 2,
        };
        assert_eq!(state_of(inputs), DeploymentState::Terminating);
        inputs.terminating = false;
        assert_eq!(state_of(inputs), DeploymentState::Stopped);
        inputs.stopped = false;
        assert_eq!(state_of(inputs), DeploymentState::InternalError);
        inputs.unreconciled = false;
        assert_eq!(state_of(inputs), DeploymentState::Error);
        inputs.troubled = false;
        assert_eq!(state_of(inputs), DeploymentState::Unknown);
        inputs.counts.unknown = 0;
        assert_eq!(state_of(inputs), DeploymentState::Updating);
        inputs.generation = 1;
        assert_eq!(state_of(inputs), DeploymentState::Deploying);
        inputs.in_progress = false;
        assert_eq!(state_of(inputs), DeploymentState::Down);
        inputs.counts.running = 3;
        assert_eq!(state_of(inputs), DeploymentState::Updating);
        inputs.rolling = false;
        assert_eq!(state_of(inputs), DeploymentState::Running);
    }

    #[test]
    fn without_partitions_it_waits_for_a_target_or_has_none() {
        let none = Inputs { counts: Counts::default(), targetless: true, ..inputs() };
        assert_eq!(state_of(none), DeploymentState::NoTargetClusters);
        let waits = Inputs { in_progress: true, ..none };
        assert_eq!(state_of(waits), DeploymentState::Deploying);
    }

    #[test]
    fn running_needs_no_progress_to_end() {
        assert_eq!(state_of(Inputs { in_progress: true, ..inputs() }), DeploymentState::Running);
    }
}
