//! The next steps of an operation: a function of the state, like those of a rollout.
//!
//! One host goes first. Once a host has succeeded, `parallel` hosts work at a time, but never two of one cluster. After a
//! failure no further host begins.

use super::{HostAction, HostRun, HostRunState, Maintenance, Operation};
use crate::{
    Component, Host, HostState, LEVEL_INFRASTRUCTURE, Name, Object, ObjectSpec, State, Timestamp,
    Uid, limits::HOST_RUNS_MAX, state::index::in_contact,
};
use std::collections::{BTreeMap, BTreeSet};

/// A policy updates a host at most this often, so that packages that are held back cause no loop. Less than a day, so
/// that it meets a nightly window each night.
const POLICY_PAUSE_MS: u64 = 20 * 3_600_000;

/// The text of a run whose command may still go on.
pub(crate) const DELETED_WHILE_RUNNING: &str = "the operation was deleted while it ran here";
/// The other hosts of its cluster wait this long.
const DELETED_PAUSE_MS: u64 = 15 * 60_000;

/// The hosts of an operation, by the state of their newest run.
pub type OperationCounts = BTreeMap<HostRunState, u32>;

impl State {
    /// The hosts on which the newest run of an operation is in a state, each with that run.
    pub fn runs_in<'a>(
        &'a self,
        tenant: &'a Name,
        uid: Uid,
        state: HostRunState,
    ) -> impl Iterator<Item = (&'a Host, &'a HostRun)> {
        let all = self.index.hosts.runs.range((tenant.clone(), uid, state, Name::first())..);
        let own =
            all.take_while(move |(of, own, is, _)| of == tenant && *own == uid && *is == state);
        own.filter_map(move |(.., host)| {
            let row = self.host(tenant, host)?;
            Some((row, row.runs.iter().rfind(|run| run.uid == uid)?))
        })
    }

    /// The hosts of an operation by state.
    pub fn operation_counts(&self, tenant: &Name, uid: Uid) -> OperationCounts {
        let all = self
            .index
            .hosts
            .runs
            .range((tenant.clone(), uid, HostRunState::Waiting, Name::first())..);
        let mut counts = OperationCounts::new();
        for (_, _, state, _) in all.take_while(|(of, own, ..)| of == tenant && *own == uid) {
            *counts.entry(*state).or_default() += 1;
        }
        counts
    }

    /// The position of the run that a host forgets first. A failure stays, because it holds its operation.
    pub(crate) fn oldest_spare_run(&self, tenant: &Name, host: &Host) -> Option<usize> {
        let holds = |run: &HostRun| {
            let operation = self.objects.get(&(
                tenant.clone(),
                crate::ObjectKind::Operation,
                run.operation.clone(),
            ));
            run.state == HostRunState::Failed
                && operation.is_some_and(|row| row.meta.uid == run.uid)
                && host.newest_runs().any(|newest| newest == run)
        };
        host.runs.iter().position(|run| run.state.has_ended() && !holds(run))
    }

    /// The hosts that an operation is meant for.
    pub(crate) fn hosts_for<'a>(
        &'a self,
        tenant: &'a Name,
        operation: &'a Operation,
    ) -> impl Iterator<Item = &'a Host> {
        let all = self
            .hosts
            .range((tenant.clone(), Name::first())..)
            .take_while(move |((of, _), _)| of == tenant);
        all.map(|(_, row)| row).filter(|row| operation.includes(row))
    }

    /// The runs of an operation that change now: host, new state and text. `Waiting` adds a run.
    pub fn operation_steps(
        &self,
        tenant: &Name,
        row: &Object,
        maintenance: &Maintenance<'_>,
        now: Timestamp,
    ) -> Vec<(Name, HostRunState, &'static str)> {
        let ObjectSpec::Operation(operation) = &row.spec else { return Vec::new() };
        let runs = |state| self.runs_in(tenant, row.meta.uid, state);
        let step = |host: &Host, state, text| (host.meta.name.clone(), state, text);
        let overdue = runs(HostRunState::Running)
            .filter(|(_, run)| run.since.plus_ms(run.action.deadline_ms()) <= now);
        let mut steps: Vec<_> = overdue
            .map(|(host, _)| {
                step(host, HostRunState::Failed, "the host did not report its result in time")
            })
            .collect();
        if !steps.is_empty() || runs(HostRunState::Failed).next().is_some() {
            return steps;
        }
        let is_recent = |run: &HostRun| now < run.since.plus_ms(POLICY_PAUSE_MS);
        if operation.repeat {
            let is_due = |host: &&Host| {
                let last = host.runs.iter().rfind(|run| run.uid == row.meta.uid);
                last.is_none_or(|run| run.state.has_ended() && !is_recent(run))
                    && (host.runs.len() < HOST_RUNS_MAX
                        || self.oldest_spare_run(tenant, host).is_some())
                    && host.facts.components.iter().any(|part| part.kind == Component::UPDATES)
            };
            steps.extend(
                self.hosts_for(tenant, operation)
                    .filter(is_due)
                    .map(|host| step(host, HostRunState::Waiting, "")),
            );
        }
        let mut waiting = runs(HostRunState::Waiting).peekable();
        let is_proven = waiting.peek().is_some()
            && runs(HostRunState::Succeeded).any(|(_, run)| !operation.repeat || is_recent(run));
        let limit = if is_proven { operation.parallel as usize } else { 1 };
        let (mut room, mut busy) =
            (limit.saturating_sub(runs(HostRunState::Running).count()), BTreeSet::new());
        for (host, _) in waiting {
            if host.state == HostState::Untrusted
                || host.meta.deletion.is_some()
                || operation.repeat && !operation.includes(host)
            {
                steps.push(step(
                    host,
                    HostRunState::Skipped,
                    "the operation is no longer meant for this host",
                ));
            } else if in_contact(host) && host.agent.feature_level < LEVEL_INFRASTRUCTURE {
                steps.push(step(
                    host,
                    HostRunState::Skipped,
                    "its agent is too old for operations",
                ));
            } else if room > 0
                && self.obstacle_of_run(tenant, operation, host, maintenance).is_none()
            {
                let cluster = self
                    .cluster_of(tenant, &host.meta.name)
                    .filter(|_| takes_jobs_down(operation.action));
                if cluster.is_none_or(|cluster| busy.insert(cluster)) {
                    room -= 1;
                    steps.push(step(host, HostRunState::Running, ""));
                }
            }
        }
        steps
    }

    /// Why a host cannot begin, apart from its turn.
    pub fn obstacle_of_run(
        &self,
        tenant: &Name,
        operation: &Operation,
        host: &Host,
        maintenance: &Maintenance<'_>,
    ) -> Option<String> {
        if !in_contact(host) {
            return Some("waiting for the host, which is out of contact".to_owned());
        }
        if let Some(wait) = (!operation.now)
            .then(|| maintenance.of_host(&host.meta.name, operation.repeat))
            .flatten()
        {
            return Some(wait.text);
        }
        if let Some(other) = host.present_run() {
            return Some(format!("waiting for operation {}", other.operation));
        }
        let cluster = self
            .cluster(tenant, self.cluster_of(tenant, &host.meta.name)?)
            .filter(|_| takes_jobs_down(operation.action))?;
        let is_down = |other: &&Name| {
            self.host(tenant, other).is_some_and(|other| {
                other.meta.name != host.meta.name && may_be_down(other, maintenance.now)
            })
        };
        cluster
            .spec
            .members
            .iter()
            .find(is_down)
            .map(|other| format!("waiting for host {other} of the same cluster"))
    }
}

/// Whether a run has taken a host down: it goes on, it has lost its host, or its operation was deleted a moment ago.
fn may_be_down(host: &Host, now: Timestamp) -> bool {
    let begun = host.runs.iter().filter(|run| run.id.0 > 0).max_by_key(|run| run.id);
    begun.filter(|run| takes_jobs_down(run.action)).is_some_and(|run| match run.state {
        HostRunState::Running => true,
        HostRunState::Failed => !in_contact(host) && !host.declared_lost,
        HostRunState::Skipped => {
            run.text == DELETED_WHILE_RUNNING && now < run.since.plus_ms(DELETED_PAUSE_MS)
        }
        HostRunState::Waiting | HostRunState::Succeeded => false,
    })
}

fn takes_jobs_down(action: HostAction) -> bool {
    !matches!(action, HostAction::Upgrade(_))
}
