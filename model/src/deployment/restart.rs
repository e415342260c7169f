//! Restarts jobs in the versions that they run, while an update waits or is held.
//!
//! Any other restart is an update that changes a counter of the spec. This one leaves the specs alone, and has the same
//! waves, soak times and windows.
//!
//! A renewal is such a restart for changed secrets, while the update waits. It takes the clusters of one spec to a copy of it.
//! The copy of the stable spec becomes the stable one at its end if it has run.

use super::{
    queue::WindowQueue,
    rollout::{PendingClusters, is_reachable, wave_size},
    workload::RESTARTS_HERE,
};
use crate::{
    Deployment, DeploymentCluster, Job, JobKey, Name, Placement, Revision, ScheduledState, State,
    Timestamp, Value,
    job::counts::{JobHealth, breakage, job_health},
    state::index::DeploymentClusterKey,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// The jobs of a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestartScope {
    /// Their cluster; `None`: any.
    pub cluster: Option<Name>,
    /// Their application; `None`: any.
    pub application: Option<Name>,
    /// The clusters that it is limited to; empty: any.
    pub among: crate::Added<1851, BTreeSet<Name>>,
}

/// A restart that has not reached all its clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Restart {
    /// The revision of its request.
    pub id: Revision,
    /// Its jobs.
    pub scope: RestartScope,
    /// Whether it ignores windows and freezes.
    pub now: bool,
    /// Number of the wave, from 1; 0 before the first.
    pub wave: u32,
    /// The end of the time for which the clusters of the wave are watched.
    pub soaks_until: Option<Timestamp>,
    /// The failure that has halted it; may be empty.
    pub failure: String,
    /// The begin of its wave, or its last failure: earlier flapping does not count. It is 0 below feature level 17.
    pub watched_since: crate::Added<1711, Timestamp>,
    /// For a renewal: the workload revision of the spec with the present secrets.
    pub renews: crate::Added<1769, Option<Revision>>,
}

/// The place of a cluster in a restart.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum RestartPhase {
    /// Its wave has begun, but it waits for a window.
    #[default]
    Queued,
    /// It restarts, but its jobs did not run before, so it proves nothing.
    Begun,
    /// It restarts, and the next wave waits for it.
    Awaited,
}

/// The part of a cluster in restarts. It outlasts them, for hosts that were away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterRestart {
    /// The last restart whose wave included it.
    pub id: Revision,
    /// Its place in that restart.
    pub turn: RestartPhase,
    /// The last restart that has begun here, by application.
    pub begun: BTreeMap<Name, Revision>,
}

/// A step of a restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestartStep {
    /// The restart after it; `None` if it has ended.
    pub restart: Option<Restart>,
    /// The clusters that get a turn.
    pub clusters: Vec<(Name, RestartPhase)>,
}

impl fmt::Display for RestartStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.restart {
            None => f.write_str("has ended"),
            Some(restart) if !restart.failure.is_empty() => {
                write!(f, "failed: {}", restart.failure)
            }
            Some(restart) if restart.wave == 0 => f.write_str("is requested"),
            Some(restart) if restart.soaks_until.is_some() => {
                write!(f, "watches wave {}", restart.wave)
            }
            Some(restart) => {
                write!(f, "is in wave {}", restart.wave)?;
                self.clusters.iter().take(5).try_for_each(|(name, turn)| match turn {
                    RestartPhase::Queued => write!(f, ", {name} waits"),
                    RestartPhase::Begun => write!(f, ", {name} restarts unwatched"),
                    RestartPhase::Awaited => write!(f, ", {name} restarts"),
                })
            }
        }
    }
}

impl Restart {
    /// The place of a cluster in it; `None` before its wave.
    fn turn_of(&self, part: &DeploymentCluster) -> Option<RestartPhase> {
        part.restart.as_ref().filter(|own| own.id == self.id).map(|own| own.turn)
    }

    /// Its jobs on one cluster.
    pub(crate) fn jobs<'a>(
        &'a self,
        state: &'a State,
        (tenant, deployment, cluster): &DeploymentClusterKey,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Job)> + use<'a> {
        let RestartScope { cluster: only, application, among } = &self.scope;
        state.jobs_of_deployment_cluster(tenant, deployment, cluster).filter(move |(key, job)| {
            only.as_ref().is_none_or(|cluster| *cluster == key.cluster)
                && (among.is_empty() || among.contains(&key.cluster))
                && application.as_ref().is_none_or(|application| *application == key.application)
                && job.placements.iter().any(|copy| copy.scheduled.active)
        })
    }

    /// Whether it has anything to do on a cluster.
    fn concerns(&self, state: &State, at: &DeploymentClusterKey, part: &DeploymentCluster) -> bool {
        let Some(renewed) = *self.renews else { return self.jobs(state, at).next().is_some() };
        state.deployment(&at.0, &at.1).is_some_and(|row| {
            let runs = row.revision_on(part);
            part.targeted
                && runs != row.workload_revision
                && row.pins.at(runs).is_none()
                && (runs == renewed || row.spec_at(runs).1.runs_like(row.spec_at(renewed).1))
        })
    }

    /// Whether one of its jobs runs on a cluster; `None` while one on a host in contact does not, or has yet to restart.
    fn proof(&self, state: &State, at: &DeploymentClusterKey) -> Option<bool> {
        let renewed = self.renews.filter(|renewed| {
            state.deployment_clusters.get(at).is_some_and(|part| *part.runs == *renewed)
        });
        self.jobs(state, at).try_fold(false, |runs, (key, job)| {
            let has_answered = |copy: &Placement| {
                copy.current
                    .as_ref()
                    .is_some_and(|current| current.order == copy.scheduled.revision)
            };
            match job_health(state, &key.tenant, job) {
                JobHealth::Unknown { seen: false } => Some(runs),
                JobHealth::Running(revision) if renewed.is_none_or(|due| due == revision) => {
                    let is_done =
                        !is_due(state, key, job) && job.placements.iter().any(has_answered);
                    is_done.then_some(true)
                }
                _ => None,
            }
        })
    }

    /// The revision of a renewal, if a cluster runs it. A return to the stable spec goes to all clusters without a trial.
    pub(crate) fn proven_renewal(
        &self,
        state: &State,
        tenant: &Name,
        deployment: &Name,
    ) -> Option<Revision> {
        self.renews.filter(|renewed| {
            let mut parts = state.deployment_clusters_of(tenant, deployment);
            parts.any(|(at, part)| *part.runs == *renewed && self.proof(state, at) == Some(true))
        })
    }

    /// The trouble of the first restarted job that fails, or that keeps flapping and would hold up its wave forever.
    fn new_failure(&self, state: &State, awaited: &[&DeploymentClusterKey]) -> Option<String> {
        let jobs = awaited.iter().flat_map(|at| self.jobs(state, at));
        jobs.filter(|(key, job)| !is_due(state, key, job)).find_map(|(key, job)| {
            let text = breakage(job).or_else(|| job.flapping(*self.watched_since))?;
            Some(format!("cluster {}: app {}: {text}", key.cluster, key.application))
        })
    }

    /// The number and the clusters of its next wave. Those whose window is open come first.
    fn next_wave(
        &self,
        state: &State,
        row: &Deployment,
        queue: &WindowQueue<'_>,
        mut pending: PendingClusters<'_>,
    ) -> Option<(u32, Vec<Name>)> {
        let grows = pending.proven && self.wave > 0 && state.has_growing_waves(row);
        let runs = |at: &DeploymentClusterKey| self.proof(state, at) == Some(true);
        let rest = pending.rest.iter().copied();
        pending.proving = rest.clone().filter(|at| runs(at)).collect();
        if grows || pending.proving.is_empty() && !pending.proven {
            pending.proving = rest.filter(|at| is_reachable(state, at)).collect();
        }
        pending.proving.sort_by_cached_key(|at| {
            (queue.closed(&at.2).map(|wait| wait.until), grows && !runs(at), &at.2)
        });
        if !grows {
            return pending.next_wave(state, row.waves(), self.wave);
        }
        let size = wave_size(pending.done);
        let chosen = pending.proving.get(..size).filter(|_| pending.proving.len() > size);
        let clusters = chosen.unwrap_or(&pending.rest).iter().map(|at| at.2.clone());
        Some((self.wave + 1, clusters.collect()))
    }

    /// The wait of the first cluster that is queued for a window.
    pub(super) fn waiting(
        &self,
        state: &State,
        of: (&Name, &Deployment),
        now: Timestamp,
    ) -> Option<String> {
        let queue = WindowQueue::new(state, of, self.now, now).for_restart(self, now);
        let mut parts = state.deployment_clusters_of(of.0, &of.1.meta.name);
        let (at, _) = parts.find(|(_, part)| self.turn_of(part) == Some(RestartPhase::Queued))?;
        Some(format!("{} is {}", at.2, queue.closed(&at.2)?.text))
    }

    /// Whether nothing is left to do for it on a cluster, apart from the jobs of absent hosts.
    pub(super) fn is_done_on(
        &self,
        state: &State,
        at: &DeploymentClusterKey,
        part: &DeploymentCluster,
    ) -> bool {
        !self.concerns(state, at, part)
            || self.turn_of(part).is_some_and(|turn| turn != RestartPhase::Queued)
                && self.proof(state, at).is_some()
    }
}

impl Deployment {
    /// Whether a changed secret has failed in a version that clusters run.
    pub(crate) fn has_failed_renewal(&self) -> bool {
        let restart = self.restart.as_deref();
        restart.is_some_and(|restart| restart.renews.is_some() && !restart.failure.is_empty())
    }
}

/// The last restart that has begun for a job.
pub(crate) fn asked(state: &State, key: &JobKey) -> Option<Revision> {
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    state.deployment_clusters.get(&at)?.restart.as_ref()?.begun.get(&key.application).copied()
}

/// Whether a copy has been on its host since before a restart, which has not reached it.
pub(crate) fn is_older(copy: &Placement, id: Revision) -> bool {
    copy.scheduled.active && copy.assignment.0 < id.0 && *copy.restarted < id
}

/// Whether a job has yet to restart.
pub(crate) fn is_due(state: &State, key: &JobKey, job: &Job) -> bool {
    asked(state, key).is_some_and(|id| job.placements.iter().any(|copy| is_older(copy, id)))
}

/// The order of a copy with its last restart in the environment, whose change restarts it on agents of all releases.
pub(crate) fn with_restart(mut order: ScheduledState, copy: &Placement) -> ScheduledState {
    if copy.restarted.0.0 > 0 {
        let env = &mut Arc::make_mut(&mut order.workload).env;
        let counted = match env.get(RESTARTS_HERE) {
            Some(Value::Literal(count)) => count.as_str(),
            _ => "0",
        };
        let mark = format!("{counted}.{}", *copy.restarted);
        env.insert(RESTARTS_HERE.to_owned(), Value::Literal(mark));
    }
    order
}

/// The next step of a deployment's restart at `now`, if there is one.
pub fn restart_step(
    state: &State,
    tenant: &Name,
    name: &Name,
    now: Timestamp,
) -> Option<RestartStep> {
    let row = state.deployment(tenant, name)?;
    let restart = row.restart.as_deref().filter(|restart| restart.failure.is_empty())?;
    if state.is_in_steps(tenant, name) {
        return None;
    }
    let step = |restart, clusters| Some(RestartStep { restart, clusters });
    let changed = |restart| step(Some(restart), Vec::new());
    let parts = state.deployment_clusters_of(tenant, name);
    let parts: Vec<_> = parts.filter(|(at, part)| restart.concerns(state, at, part)).collect();
    let with = |turn| -> Vec<&DeploymentClusterKey> {
        parts.iter().filter(|(_, part)| restart.turn_of(part) == turn).map(|(at, _)| *at).collect()
    };
    let (awaited, queued, rest) =
        (with(Some(RestartPhase::Awaited)), with(Some(RestartPhase::Queued)), with(None));
    let is_timed = !state.is_before(17);
    let watched_since = crate::Added(if is_timed { now } else { Timestamp::default() });
    if let Some(failure) = restart.new_failure(state, &awaited) {
        return changed(Restart { failure, soaks_until: None, watched_since, ..restart.clone() });
    }
    let interrupted = || {
        restart.soaks_until.and_then(|_| changed(Restart { soaks_until: None, ..restart.clone() }))
    };
    let Some(proofs) =
        awaited.iter().map(|at| restart.proof(state, at)).collect::<Option<Vec<_>>>()
    else {
        return interrupted();
    };
    let queue = WindowQueue::new(state, (tenant, row), restart.now, now).for_restart(restart, now);
    let proven = proofs.contains(&true);
    let runs = |at: &DeploymentClusterKey| restart.proof(state, at) == Some(true);
    // If the jobs run nowhere, the restart is meant to repair them, and has to show that it does.
    let is_repair = !proven && !parts.iter().any(|(at, _)| runs(at));
    let turn = |cluster: Name| {
        let at = (tenant.clone(), name.clone(), cluster.clone());
        let turn = match queue.closed(&cluster) {
            Some(_) => RestartPhase::Queued,
            None if runs(&at) || is_repair && is_reachable(state, &at) => RestartPhase::Awaited,
            None => RestartPhase::Begun,
        };
        (cluster, turn)
    };
    let mut open: Vec<_> = queued.iter().map(|at| turn(at.2.clone())).collect();
    open.retain(|(_, turn)| *turn != RestartPhase::Queued);
    if !open.is_empty() {
        return step(Some(Restart { soaks_until: None, ..restart.clone() }), open);
    }
    if queued.iter().any(|at| rest.is_empty() || is_reachable(state, at)) {
        return interrupted();
    }
    let wave = (restart.wave as usize).checked_sub(1).and_then(|wave| row.waves().get(wave));
    let default = state.default_soak_ms(row, restart.wave, parts.len());
    match (restart.soaks_until, wave.map_or(0, |wave| wave.soak_ms).max(default)) {
        _ if rest.is_empty() => return step(None, Vec::new()),
        (Some(until), _) if now < until => return None,
        (None, soak_ms @ 1..) if proven => {
            return changed(Restart { soaks_until: Some(now.plus_ms(soak_ms)), ..restart.clone() });
        }
        _ => {}
    }
    let done = parts.len() - rest.len();
    let candidates =
        PendingClusters { done, rest, proving: vec![], touched: 0, proven, has_approvals: false };
    let Some((wave, clusters)) = restart.next_wave(state, row, &queue, candidates) else {
        return interrupted();
    };
    let next = Restart { wave, soaks_until: None, watched_since, ..restart.clone() };
    step(Some(next), clusters.into_iter().map(turn).collect())
}
