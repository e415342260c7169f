//! Planners: pure functions that read a state and propose commands.
//!
//! They are synchronous and deterministic. They take a state and a time, and return commands and a
//! report. Planners do not decide: `model::decide` rejects a command that was planned on a stale
//! state, and the actor plans again. Planning is *stable*: once a step's commands are applied, the
//! same step proposes nothing more. A loop of planning and proposing therefore ends within a few
//! rounds.
//!
//! A plan contains only commands that can be decided on the state it was made from. If a plan
//! evicts a job's lost copy, the next plan assigns the new host.
//!
//! Reading order: [`plan_tenant`] and [`plan_cluster`], the two entry points for actors. Then their
//! steps: `sync_jobs` (deployments to jobs), `rollout` (which running jobs may be updated now),
//! `advance_rollouts` (updates from cluster to cluster), `drain` and `evict` (hosts that are emptied or
//! lost), `place` (a host for each job), `advance_time` (passed deadlines). The
//! agents also use `model::retry`, the backoff. `forecast` tells users the effect of a change beforehand.

mod advance_rollouts;
mod advance_time;
mod chunk;
mod drain;
mod evict;
mod forecast;
mod place;
mod report;
mod rollout;
mod sync_jobs;

use std::collections::BTreeSet;

use model::{Command, Group, Host, JobKey, Name, Placement, State, Timestamp};

pub use advance_rollouts::advance_rollouts;
pub use advance_time::{advance_time, next_wake};
pub use evict::evict;
pub use forecast::{
    DataFate, DataLoss, Forecast, JobChange, JobForecast, LostData, VersionChange, context_of,
    forecast, forecast_of,
};
pub use model::retry;
pub use place::place;
pub use report::{PlanReport, UnplacedJob};
pub use sync_jobs::{JobsToSync, sync_jobs};

/// The commands to propose, and a report of the work that has to wait.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The commands, in the order to propose them. Each is well below the size of a log entry.
    pub commands: Vec<Command>,
    /// Counts of planned and postponed work.
    pub report: PlanReport,
}

impl Plan {
    /// Returns whether there is nothing to propose.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    fn join(&mut self, other: Self) {
        self.commands.extend(other.commands);
        self.report.join(other.report);
    }
}

/// Plans for a whole tenant at `now`: syncs the jobs with the deployments and handles passed
/// deadlines. The actor calls it at [`next_wake`] and when a deployment changes. When a cluster
/// changes, [`JobsToSync`] finds the same jobs by looking at that cluster only.
pub fn plan_tenant(state: &State, tenant: &Name, now: Timestamp) -> Plan {
    let mut plan = sync_jobs(state, tenant);
    plan.commands.extend(advance_rollouts(state, tenant, now));
    if let Some(command) = advance_time(state, tenant, now) {
        plan.commands.push(command);
        plan.report.time_due = true;
    }
    plan
}

/// Plans for the jobs on one cluster: ends copies, evicts lost copies and assigns hosts. Updates of
/// running jobs belong to [`plan_tenant`], so that a single planner spends a rollout's budget.
/// Passed deadlines arrive through `AdvanceTime`.
pub fn plan_cluster(state: &State, tenant: &Name, cluster: &Name) -> Plan {
    let mut plan = sync_jobs::end_jobs_on(state, tenant, cluster);
    plan.join(evict(state, tenant, cluster));
    plan.join(drain::drain(state, tenant, cluster, &changed(&plan.commands)));
    let mut changed = changed(&plan.commands);
    // The place of a group follows from all its members, so a change of one outdates the plan for the others.
    let groups =
        changed.iter().filter_map(|key| Group::of(state, key, &state.jobs.get(key)?.workload));
    let others: BTreeSet<JobKey> =
        groups.flat_map(|group| group.others().to_vec()).map(|(key, _)| key).collect();
    changed.extend(&others);
    let placed = place::place_unchanged(state, tenant, cluster, &changed);
    plan.join(placed);
    plan
}

/// Whether all jobs of a cluster have hosts, and keep them. [`plan_cluster`] could then only end copies, which
/// [`JobsToSync`] finds too.
pub fn is_placed(state: &State, tenant: &Name, cluster: &Name) -> bool {
    let stays = |copy: &Placement| {
        copy.scheduled.active && state.host(tenant, &copy.host).is_some_and(Host::is_connected)
    };
    let mut jobs = state.jobs_in(tenant, cluster);
    jobs.all(|(_, job)| !job.placements.is_empty() && job.placements.iter().all(stays))
        && drain::drain(state, tenant, cluster, &BTreeSet::new()).is_empty()
}

/// The jobs that the `SyncJobs` and `EvictJobs` among `commands` change.
fn changed(commands: &[Command]) -> BTreeSet<&JobKey> {
    let mut changed = BTreeSet::new();
    for command in commands {
        match command {
            Command::SyncJobs { keys } => changed.extend(keys),
            Command::EvictJobs { items } | Command::MoveJobs { items } => {
                changed.extend(items.iter().map(|(key, _)| key));
            }
            _ => {}
        }
    }
    changed
}
