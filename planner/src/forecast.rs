//! The effect of a change on jobs, before it is made.

mod data;
mod hosts;
mod newer;

pub use data::{DataFate, DataLoss, LostData};

use crate::drain::Moves;
use model::{
    Caller, Command, Context, Deployment, DeploymentSpec, Event, Job, JobKey, Key, Name, Obstacle,
    RolloutPhase, RolloutStep, Row, RowChange, Slot, State, evolve, expected_jobs_on,
    expected_workload, feasible, update_obstacle,
};
use std::collections::{BTreeMap, BTreeSet};

/// The first jobs of a forecast that are named, and get a host: as many as one command creates.
const JOBS_NAMED: usize = model::limits::ITEMS_MAX;

/// The change of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobChange {
    /// Starts.
    Start,
    /// Stops: permanently, or until its cluster has a host again.
    Stop,
    /// Restarts with other settings, or another version.
    Restart,
    /// Stops on its host, which leaves the cluster or is drained, and starts on another one.
    Move,
    /// Stays on its drained host, because no other host can take it.
    Stay,
}

/// One job of a [`Forecast`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobForecast {
    /// The job.
    pub key: JobKey,
    /// Its change.
    pub change: JobChange,
    /// The host that it runs on, or that it would get now.
    pub host: Option<Name>,
    /// Why no host can take it now; for a restart, why its own host cannot.
    pub trouble: Option<String>,
}

/// The versions of a deployment whose spec changes, or whose halted update continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionChange {
    /// Tenant and name of the deployment.
    pub deployment: (Name, Name),
    /// `PACKAGE@VERSION` before the change; `None` if the deployment is new.
    pub from: Option<String>,
    /// `PACKAGE@VERSION` after it; `None` if the deployment is deleted.
    pub to: Option<String>,
}

/// The effect of a change on jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// Clusters on which jobs change.
    pub clusters: BTreeSet<Name>,
    /// Number of jobs by change.
    pub counts: BTreeMap<JobChange, usize>,
    /// The first of these jobs.
    pub jobs: Vec<JobForecast>,
    /// Clusters among them that have no host in contact.
    pub unreachable: BTreeSet<Name>,
    /// Clusters among them that are production.
    pub production: BTreeSet<Name>,
    /// Number of clusters in each wave, if the change begins the update of one deployment.
    pub waves: Vec<usize>,
    /// The versions of the changed deployments.
    pub versions: Vec<VersionChange>,
    /// The data that is out of sight afterwards: by its fate, and by whether a job has it now.
    pub losses: BTreeMap<(DataFate, bool), DataLoss>,
}

/// Forecasts the effect of a change that turned `before` into `after` by `changes`. Changes that were
/// under way before do not count.
pub fn forecast(before: &State, after: &State, changes: &[RowChange]) -> Forecast {
    let versions = changes.iter().filter_map(version_change).collect();
    let mut forecast = Forecast { waves: waves(after, changes), versions, ..Forecast::default() };
    let (before, after) = (&updated(before, after, changes), &updated(after, after, changes));
    let (mut moves, mut losses) = (BTreeMap::new(), data::Losses::new(before, after));
    for (tenant, deployment, cluster) in affected(before, after, changes) {
        let of = |state| expected_jobs_on(state, &tenant, &deployment, &cluster);
        let keys: BTreeSet<JobKey> = of(before).into_iter().chain(of(after)).collect();
        losses.add_jobs(&keys);
        for key in keys {
            let drained = newly_drained(before, after, &key).map(|(job, host)| {
                let moves = moves.entry((tenant.clone(), cluster.clone()));
                let moves = moves.or_insert_with(|| Moves::new(after, &tenant, &cluster));
                if moves.reserve(&key, &job.workload, host) {
                    JobChange::Move
                } else if after.host(&tenant, host).is_some_and(|row| row.declared_lost) {
                    JobChange::Stop
                } else {
                    JobChange::Stay
                }
            });
            let Some(change) = drained.or_else(|| change_of(before, after, &key)) else { continue };
            forecast.add_cluster([after, before], &tenant, &cluster);
            *forecast.counts.entry(change).or_default() += 1;
            if forecast.jobs.len() < JOBS_NAMED {
                let copies = before.jobs.get(&key).map(|job| &job.placements[..]);
                let host = copies.and_then(|copies| Some(copies.last()?.host.clone()));
                let restarts_on = host.as_ref().filter(|_| change == JobChange::Restart);
                let trouble = restarts_on.and_then(|host| trouble_of_restart(after, &key, host));
                forecast.jobs.push(JobForecast { key, change, host, trouble });
            }
        }
    }
    hosts::choose_hosts(&mut forecast.jobs, after);
    forecast.losses = losses.finish(changes);
    forecast
}

/// The [`forecast`] of a command. A drain that is under way changes nothing, but its jobs still leave their data behind.
pub fn forecast_of(
    command: &Command,
    [before, after]: [&State; 2],
    changes: &[RowChange],
) -> Forecast {
    let mut found = forecast(before, after, changes);
    if let Command::CordonHost { tenant, host, drain, .. } = command
        && **drain
        && before.host(tenant, host).is_some_and(|row| *row.draining)
    {
        let (tenant, host) = (tenant.clone(), host.clone());
        let key = Key::Host(tenant.clone(), host.clone());
        let (drain, with_data) = Default::default();
        let undo = Event::HostCordoned { tenant, host, cordoned: true, drain, with_data };
        let mut undrained = before.clone();
        evolve(&mut undrained, &context_of(before), &undo);
        let change = RowChange { key, before: None, after: None };
        found.losses = forecast(&undrained, after, &[change]).losses;
    }
    found
}

/// The context for trying out an event on a copy of the state.
pub fn context_of(state: &State) -> Context {
    Context {
        revision: state.globals.revision,
        time: state.globals.time,
        feature_level: state.globals.feature_level,
        caller: Caller::System,
        request_id: None,
    }
}

fn version_change(change: &RowChange) -> Option<VersionChange> {
    let Key::Deployment(tenant, name) = &change.key else { return None };
    let [was, is] = [&change.before, &change.after].map(|row| match row {
        Some(Row::Deployment(row)) if row.meta.deletion.is_none() => Some(&**row),
        _ => None,
    });
    let is_halted = |row: &Deployment| {
        let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
        matches!(phase, Some(RolloutPhase::Held | RolloutPhase::Paused))
    };
    let from = match (was, is) {
        (None, None) => return None,
        (Some(was), Some(is)) if was.spec == is.spec => {
            let resumed = is.rollout.as_ref().filter(|_| is_halted(was) && !is_halted(is))?;
            Some(is.spec_at(resumed.stable).1)
        }
        (was, _) => was.map(|row| &row.spec),
    };
    let text = |spec: &DeploymentSpec| format!("{}@{}", spec.package, spec.version);
    Some(VersionChange {
        deployment: (tenant.clone(), name.clone()),
        from: from.map(text),
        to: is.map(|row| text(&row.spec)),
    })
}

impl Forecast {
    fn add_cluster(&mut self, states: [&State; 2], tenant: &Name, name: &Name) {
        let found =
            states.into_iter().find_map(|state| Some((state, state.cluster(tenant, name)?)));
        let Some((state, cluster)) = found.filter(|_| self.clusters.insert(name.clone())) else {
            return;
        };
        let mut hosts = cluster.spec.members.iter().filter_map(|host| state.host(tenant, host));
        if !hosts.any(model::in_contact) {
            self.unreachable.insert(name.clone());
        }
        if cluster.is_production() {
            self.production.insert(name.clone());
        }
    }
}

fn waves(after: &State, changes: &[RowChange]) -> Vec<usize> {
    let mut begun =
        changes.iter().filter_map(|change| match (&change.key, &change.before, &change.after) {
            (
                Key::Deployment(tenant, _),
                Some(Row::Deployment(was)),
                Some(Row::Deployment(row)),
            ) => (row.rollout.is_some() && was.workload_revision != row.workload_revision)
                .then_some((tenant, row)),
            _ => None,
        });
    let (Some((tenant, row)), None) = (begun.next(), begun.next()) else { return Vec::new() };
    let mut sizes = BTreeMap::new();
    after
        .waves_of(tenant, row)
        .iter()
        .filter(|member| !row.is_pinned(member.part))
        .for_each(|member| *sizes.entry(member.wave).or_default() += 1);
    sizes.into_values().collect()
}

/// The state once the updates of the changed deployments have reached all their clusters. An update that
/// `after` has replaced reaches no further cluster.
fn updated(state: &State, after: &State, changes: &[RowChange]) -> State {
    let mut state = state.clone();
    let context = context_of(&state);
    for change in changes {
        let Key::Deployment(tenant, deployment) = &change.key else { continue };
        let row = state.deployment(tenant, deployment);
        let next = after.deployment(tenant, deployment);
        let row = row
            .filter(|row| next.is_none_or(|next| next.workload_revision == row.workload_revision));
        let phase = row.and_then(|row| Some(row.rollout.as_ref()?.phase));
        if phase.is_none_or(|phase| phase == RolloutPhase::Held) {
            continue;
        }
        let parts = state.deployment_clusters_of(tenant, deployment);
        let clusters = parts.map(|((.., cluster), _)| cluster.clone()).collect();
        let step = Box::new(RolloutStep::Begin { wave: 1, clusters });
        let (tenant, deployment) = (tenant.clone(), deployment.clone());
        evolve(&mut state, &context, &Event::RolloutStepped { tenant, deployment, step });
    }
    state
}

/// The deployments and clusters whose jobs may change.
fn affected(before: &State, after: &State, changes: &[RowChange]) -> BTreeSet<(Name, Name, Name)> {
    let mut found = BTreeSet::new();
    for state in [before, after] {
        let mut on_cluster = |tenant: &Name, cluster: &Name| {
            let deployments = state.deployments_on(tenant, cluster).cloned();
            found.extend(
                deployments.map(|deployment| (tenant.clone(), deployment, cluster.clone())),
            );
        };
        for change in changes {
            match &change.key {
                Key::Cluster(tenant, cluster) => on_cluster(tenant, cluster),
                Key::Host(tenant, host) => {
                    if let Some(cluster) = state.cluster_of(tenant, host) {
                        on_cluster(tenant, cluster);
                    }
                }
                _ => {}
            }
        }
        for change in changes {
            match &change.key {
                Key::Deployment(tenant, deployment) => {
                    let parts = state.deployment_clusters_of(tenant, deployment);
                    found.extend(parts.map(|(at, _)| at.clone()));
                }
                Key::DeploymentCluster(tenant, deployment, cluster) => {
                    found.insert((tenant.clone(), deployment.clone(), cluster.clone()));
                }
                Key::Job(key) => {
                    found.insert((key.tenant.clone(), key.deployment.clone(), key.cluster.clone()));
                }
                _ => {}
            }
        }
    }
    found
}

/// Why a job's host cannot run its new workload. Obstacles that pass, or that the job itself is, do not count.
fn trouble_of_restart(after: &State, key: &JobKey, host: &Name) -> Option<String> {
    let (job, workload) = (after.jobs.get(key)?, expected_workload(after, key)?);
    if let Some(missing) = after.label_obstacle(key, &workload) {
        return Some(format!("waits: {}", missing.reason()));
    }
    let usage =
        after.usage(&key.tenant, host).minus(job.placements.last()?.scheduled.workload.reserved());
    let passing = [
        Obstacle::Waits,
        Obstacle::Cordoned,
        Obstacle::NotConnected,
        Obstacle::PortTaken,
        Obstacle::Restoring,
    ];
    let obstacle = feasible(after, key, &workload, host, usage).err();
    let obstacle = obstacle.filter(|found| !passing.contains(found))?;
    let held = update_obstacle(after, key, job, &workload).map(|text| format!("is held: {text}"));
    let obstacle = obstacle.describe(after, key, &workload, host);
    Some(held.unwrap_or_else(|| format!("does not fit its host: {obstacle}")))
}

/// The job and its host, if the change drains that host or declares it lost. Jobs that run on every host stay there.
fn newly_drained<'a>(
    before: &State,
    after: &'a State,
    key: &JobKey,
) -> Option<(&'a Job, &'a Name)> {
    let is_newly = |host: &Name, is: fn(&model::Host) -> bool| {
        after.host(&key.tenant, host).is_some_and(is)
            && !before.host(&key.tenant, host).is_some_and(is)
    };
    let job = after.jobs.get(key).filter(|_| !matches!(key.slot, Slot::Host(_)))?;
    let mut hosts =
        job.placements.iter().filter(|copy| copy.scheduled.active).map(|copy| &copy.host);
    let host = hosts.find(|host| {
        is_newly(host, |row| *row.draining) || is_newly(host, |row| row.declared_lost)
    })?;
    Some((job, host))
}

fn change_of(before: &State, after: &State, key: &JobKey) -> Option<JobChange> {
    let copies = before.jobs.get(key).map_or(&[][..], |job| &job.placements[..]);
    let active = || copies.iter().filter(|copy| copy.scheduled.active);
    if let Some((host, job)) = before.newer_copy(key) {
        return newer::change_of(after, host, job);
    }
    match (expected_workload(before, key), expected_workload(after, key)) {
        (None, None) => None,
        (None, Some(_)) => Some(JobChange::Start),
        (Some(_), None) => active().next().map(|_| JobChange::Stop),
        (Some(old), Some(new)) => {
            let leaves = |host| is_member(before, key, host) && !is_member(after, key, host);
            // Such a change restarts nothing unless a host cannot keep its job.
            let is_displaced = || {
                (&old.process.host_selector, &old.process.group)
                    != (&new.process.host_selector, &new.process.group)
                    && active().any(|copy| trouble_of_restart(after, key, &copy.host).is_some())
            };
            let last_restart = |state: &State| {
                state.jobs.get(key)?.placements.iter().map(|copy| *copy.restarted).max()
            };
            if active().any(|copy| leaves(&copy.host)) {
                let cluster = after.cluster(&key.tenant, &key.cluster);
                let mut members = cluster.into_iter().flat_map(|row| &row.spec.members);
                let has_others = members.any(|host| is_member(after, key, host));
                Some(if has_others { JobChange::Move } else { JobChange::Stop })
            } else if !after.runs_on_with(key, &old, &new) && active().next().is_some()
                || is_displaced()
                || last_restart(after) > last_restart(before)
            {
                Some(JobChange::Restart)
            } else {
                None
            }
        }
    }
}

/// Whether the host can have jobs of the job's cluster.
fn is_member(state: &State, key: &JobKey, host: &Name) -> bool {
    state.cluster_of(&key.tenant, host) == Some(&key.cluster)
        && state.host(&key.tenant, host).is_some_and(|row| row.meta.deletion.is_none())
}
