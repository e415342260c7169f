//! The report of a what-if run. `docs/what-if.md` defines its figures.

use super::{
    action::{Action, PlannedAction},
    change_report::ChangeReport,
    engine::Engine,
    measure::{ApplicationSums, DeploymentStatus, Measurements, Span, StatusSince, Totals},
    time_bucket::TimeBucket,
};
use model::{Deployment, DeploymentState, Name};
use serde::Serialize;
use std::collections::BTreeSet;

/// At most this many unmet jobs and deployments are listed. All are counted.
pub(super) const UNMET_MAX: usize = 20;

/// The report of a what-if run. It depends only on the seed, the state and the plan.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WhatIfReport {
    /// Seed of the run.
    pub seed: u64,
    /// Revision of the initial state.
    pub revision: u64,
    /// The wall clock at the beginning, in Unix ms.
    pub begins_at_ms: u64,
    /// Duration of the run, in ms.
    pub until_ms: u64,
    /// Control nodes that took part.
    pub nodes: usize,
    /// Control nodes that were marked as dead in the initial state. They stay down, and count for
    /// the majority.
    pub nodes_away: usize,
    /// Hosts that took part.
    pub hosts: usize,
    /// Hosts that were out of contact in the initial state. They do not take part.
    pub hosts_away: usize,
    /// Faults affected only hosts of this tenant; those of all tenants if `None`.
    pub tenant: Option<Name>,
    /// The objective from which error budgets are counted, in percent.
    pub slo_percent: f64,
    /// The applications of all deployments, sorted by name.
    pub applications: Vec<ApplicationReport>,
    /// The faults, in the order of their times.
    pub faults: Vec<FaultReport>,
    /// The changes, in the order of their times.
    pub changes: Vec<ChangeReport>,
    /// Time without a leader, in ms.
    pub headless_ms: u64,
    /// Number of elections.
    pub elections: u64,
    /// Totals of all hosts.
    pub totals: Totals,
    /// Jobs and deployments that do not run at the end: the first 20.
    pub unmet: Vec<MissingPartition>,
    /// Number of all such jobs and deployments.
    pub unmet_count: usize,
    /// Number of simulated events.
    pub events: u64,
}

/// One application of a deployment, in all its clusters.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ApplicationReport {
    /// Tenant.
    pub tenant: Name,
    /// Deployment.
    pub deployment: Name,
    /// Application.
    pub application: Name,
    /// State of the deployment at the end.
    pub state: &'static str,
    /// Partitions requested at the end.
    pub wanted: u64,
    /// Partitions running at the end.
    pub running: u64,
    /// Time from the last change until the deployment had the requested state. If that change did
    /// not affect the deployment, or there was none: time from the end of the last fault until all
    /// partitions ran for good. A change that stopped running partitions counts as a fault. `None`
    /// without faults and changes, or if it did not converge.
    pub converged_ms: Option<u64>,
    /// Time in which at least one partition did not run after its first start, in ms.
    pub below_ms: u64,
    /// The longest such period.
    pub longest_below_ms: u64,
    /// Time in which no partition ran.
    pub none_ms: u64,
    /// Time in which partitions did not run after their first start, summed over partitions, in ms.
    pub unavailable_ms: u64,
    /// Time before the first start, summed over partitions, in ms.
    pub waiting_ms: u64,
    /// Time in which partitions had two copies, summed over partitions, in ms.
    pub duplicate_ms: u64,
    /// Time in which partitions ran, as a share of their time after the first start, in percent.
    pub availability_percent: f64,
    /// Used share of the error budget, in percent. Above 100 the budget is overspent.
    pub budget_used_percent: f64,
    /// Starts on another host than before.
    pub moves: u64,
    /// Starts on the same host as before.
    pub restarts: u64,
    /// The run in buckets of equal length, with the worst moment of each.
    pub timeline: Vec<TimeBucket>,
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FaultReport {
    /// The fault, as the script writes it.
    pub what: String,
    /// Whether it happened. It did not if its time is after the end, or if it waited for a leader
    /// until the end.
    pub happened: bool,
    /// Its period. A fault of the leader begins when there is a leader.
    pub span: Span,
    /// Names of the affected hosts; `tenant/host` if several tenants have a host with that name.
    pub hosts: Vec<String>,
    /// Ids of the affected control nodes.
    pub nodes: Vec<u64>,
}

/// A requested partition that does not run, or a deployment without any partition.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MissingPartition {
    /// `deployment/cluster/application/slot`, or `deployment`; begins with the tenant if there are
    /// several.
    pub job: String,
    /// The reason, from the state.
    pub reason: String,
}

impl WhatIfReport {
    /// Whether everything runs at the end, and all changes were accepted.
    pub fn is_met(&self) -> bool {
        let taken = self.changes.iter().all(|change| change.taken == Some(true));
        self.unmet_count == 0 && taken && self.unsettled().next().is_none()
    }

    /// Returns applications that run completely, but whose deployments have not converged since the
    /// last change.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = &ApplicationReport> {
        let changed = self.changes.iter().any(|change| change.taken == Some(true));
        let runs = |application: &ApplicationReport| {
            application.wanted > 0 && application.running == application.wanted
        };
        let applications = self.applications.iter();
        applications.filter(move |application| {
            changed && runs(application) && application.converged_ms.is_none()
        })
    }

    /// Returns the first rejected change.
    pub fn rejected(&self) -> Option<&ChangeReport> {
        self.changes.iter().find(|change| change.taken == Some(false))
    }
}

/// Creates the report.
pub(super) fn of(
    engine: &mut Engine,
    (seed, until_ms): (u64, u64),
    slo_percent: f64,
) -> WhatIfReport {
    engine.measure.end(until_ms, &engine.state);
    let engine = &*engine;
    let measure = &engine.measure;
    let calm = calm_from(&engine.planned, until_ms);
    let applications: Vec<_> = measure
        .names()
        .map(|(key, sums)| application(measure, key, sums, (slo_percent, calm)))
        .collect();
    let shared = shared_names(engine);
    let mut faults = Vec::new();
    let mut changes = Vec::new();
    for planned in &engine.planned {
        match &planned.action {
            Action::Fault(fault) => {
                faults.push(fault_report(engine, planned, fault.to_string(), &shared));
            }
            Action::Change(command, answer) => {
                changes.push(ChangeReport::of(planned.span.from_ms, command, answer.as_ref()));
            }
        }
    }
    let tenants = applications.windows(2).any(|two| two[0].tenant != two[1].tenant);
    let (unmet, unmet_count) = unmet(engine, tenants);
    WhatIfReport {
        seed,
        revision: engine.revision,
        begins_at_ms: engine.base.0,
        until_ms,
        nodes: engine.control.nodes.iter().filter(|node| !node.absent).count(),
        nodes_away: engine.control.nodes.iter().filter(|node| node.absent).count(),
        hosts: engine.hosts.iter().filter(|host| !host.absent).count(),
        hosts_away: engine.hosts.iter().filter(|host| host.absent).count(),
        tenant: engine.tenant.clone(),
        slo_percent,
        applications,
        faults,
        changes,
        headless_ms: engine.control.leaderless_ms(until_ms),
        elections: engine.control.elections,
        totals: measure.totals,
        unmet,
        unmet_count,
        events: engine.events,
    }
}

fn application(
    measure: &Measurements,
    (tenant, deployment, name): &(Name, Name, Name),
    sums: &ApplicationSums,
    (slo_percent, calm): (f64, Option<u64>),
) -> ApplicationReport {
    let past = measure.deployments.get(&(tenant.clone(), deployment.clone()));
    let past = past.map_or(&[][..], |past| past);
    let share = sums.missing_ms as f64 / (sums.wanted_ms.max(1)) as f64;
    let budget = (1.0 - slo_percent / 100.0) * sums.wanted_ms as f64;
    ApplicationReport {
        tenant: tenant.clone(),
        deployment: deployment.clone(),
        application: name.clone(),
        state: past.last().and_then(|(_, last)| *last).map_or("GONE", |last| last.state.as_str()),
        wanted: sums.now.wanted + sums.now.waiting,
        running: sums.now.serving,
        converged_ms: match measure.changed_at {
            Some(at) if has_to_follow(past, at) => converged(past, at),
            changed => whole_again(sums, calm, changed),
        },
        below_ms: sums.below_ms,
        longest_below_ms: sums.longest_below_ms,
        none_ms: sums.none_ms,
        unavailable_ms: sums.missing_ms,
        waiting_ms: sums.waiting_ms,
        duplicate_ms: sums.double_ms,
        availability_percent: rounded(100.0 * (1.0 - share)),
        budget_used_percent: if budget > 0.0 {
            rounded(100.0 * sums.missing_ms as f64 / budget)
        } else if sums.missing_ms == 0 {
            0.0
        } else {
            1_000_000.0
        },
        moves: sums.moves,
        restarts: sums.restarts,
        timeline: sums.buckets.clone(),
    }
}

/// Rounds to five decimals: enough for a month at any objective, and equal on every machine.
fn rounded(percent: f64) -> f64 {
    (percent * 100_000.0).round() / 100_000.0
}

/// Returns the end of the last fault, or its start if it lasts until the end; `None` without
/// faults.
fn calm_from(planned: &[PlannedAction], until_ms: u64) -> Option<u64> {
    let faults = planned.iter().filter(|action| action.begun);
    let begun = faults.map(|action| action.span).filter(|span| span.from_ms < until_ms);
    begun.map(|span| span.until_ms.filter(|end| *end <= until_ms).unwrap_or(span.from_ms)).max()
}

/// Whether a change affected a deployment. A deployment that is merely down is affected by faults.
fn has_to_follow(past: &[StatusSince], at: u64) -> bool {
    let stood = past.iter().rev().find(|(from, _)| *from <= at).and_then(|(_, status)| *status);
    stood.is_none_or(|status| status.in_progress || status.state == DeploymentState::Terminating)
}

/// Returns the time from the last disturbance until all partitions ran for good. A change counts as
/// a disturbance if all partitions ran before it and some stopped after it, for example because it
/// removed a host. Without a disturbance the result is 0 after a change.
fn whole_again(sums: &ApplicationSums, calm: Option<u64>, changed: Option<u64>) -> Option<u64> {
    let whole_since = sums.whole_since?;
    let broke = sums.changed_at.filter(|at| whole_since > *at);
    broke.max(calm).or(changed).map(|at| whole_since.saturating_sub(at))
}

/// Returns the time from a change until the deployment had the requested state, or was gone.
fn converged(past: &[StatusSince], at: u64) -> Option<u64> {
    let runs =
        |status: DeploymentStatus| status.state == DeploymentState::Running && !status.in_progress;
    let before = past.iter().rev().find(|(from, _)| *from <= at);
    let after = past.iter().filter(|(from, _)| *from > at);
    let mut first = before.into_iter().chain(after).filter(|(_, status)| status.is_none_or(runs));
    first.next().map(|(from, _)| from.saturating_sub(at))
}

/// Returns the host names that several tenants use.
fn shared_names(engine: &Engine) -> BTreeSet<&Name> {
    let mut seen = BTreeSet::new();
    engine.hosts.iter().map(|host| &host.at.1).filter(|name| !seen.insert(*name)).collect()
}

fn fault_report(
    engine: &Engine,
    planned: &PlannedAction,
    what: String,
    shared: &BTreeSet<&Name>,
) -> FaultReport {
    let named = |host: &usize| {
        let (tenant, name) = &engine.hosts[*host].at;
        if shared.contains(name) { format!("{tenant}/{name}") } else { name.to_string() }
    };
    FaultReport {
        what,
        happened: planned.begun,
        span: planned.span,
        hosts: planned.hosts.iter().map(named).collect(),
        nodes: planned.nodes.iter().map(|node| engine.control.nodes[*node].id.0).collect(),
    }
}

/// Lists what does not run at the end, deployments before jobs, and returns the total number.
fn unmet(engine: &Engine, tenants: bool) -> (Vec<MissingPartition>, usize) {
    let whose = |tenant: &Name| if tenants { format!("{tenant}/") } else { String::new() };
    let (idle, missing) = (idle(engine), engine.measure.missing().collect::<Vec<_>>());
    let deployments = idle.iter().map(|((tenant, name), row)| MissingPartition {
        job: format!("{}{name}", whose(tenant)),
        reason: format!("{}: {}", row.state.as_str(), row.status.text),
    });
    let jobs = missing.iter().map(|key| MissingPartition {
        job: format!("{}{key}", whose(&key.tenant)),
        reason: reason(engine, key),
    });
    (deployments.chain(jobs).take(UNMET_MAX).collect(), idle.len() + missing.len())
}

/// Returns deployments without any partition, for example because no cluster matches. Leaves out
/// those being deleted.
fn idle(engine: &Engine) -> Vec<(&(Name, Name), &Deployment)> {
    let asked = engine.measure.names().filter(|(_, sums)| sums.now.wanted + sums.now.waiting > 0);
    let asked: BTreeSet<_> = asked.map(|((tenant, name, _), _)| (tenant, name)).collect();
    let rows = engine.state.deployments.iter();
    rows.filter(|((tenant, name), row)| {
        row.meta.deletion.is_none() && !asked.contains(&(tenant, name))
    })
    .collect()
}

/// Returns the reason for which a job does not run, from the state.
fn reason(engine: &Engine, key: &model::JobKey) -> String {
    let Some(job) = engine.state.jobs.get(key) else { return "the job is gone".to_owned() };
    if let Some(trouble) = &job.trouble {
        return format!("{}: {}", trouble.reason, trouble.text);
    }
    let Some(copy) = job.placements.last() else { return "no host yet".to_owned() };
    let host = &copy.host;
    let row = engine.state.host(&key.tenant, host);
    if !row.is_some_and(model::in_contact) {
        return format!("host {host} is {}", row.map_or("out of contact", model::Host::absence));
    }
    match &copy.current {
        Some(current) => match &current.error {
            Some(error) => format!("{} on {host}: {}", error.reason, error.text),
            None => format!("{} on {host}", current.phase.as_str()),
        },
        None => format!("{host} has not reported the job yet"),
    }
}
