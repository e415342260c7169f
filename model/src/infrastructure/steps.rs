//! The next steps of an operation: a function of the state, like those of a rollout.
//!
//! One host goes first. Once a host has succeeded, `parallel` hosts work at a time, but never two of one cluster. After a
//! failure no further host begins.

use super::{
    HostAction, HostRun, HostRunState, Maintenance, Operation,
    obstacle::{disturbs_cluster, reaches},
};
use crate::{
    Component, Host, HostState, Name, Object, ObjectSpec, State, Timestamp, Uid, Work,
    host_config::ConfigView, limits::HOST_RUNS_MAX,
};
use std::collections::{BTreeMap, BTreeSet};

/// A policy updates a host at most this often, so that packages that are held back cause no loop. Less than a day, so
/// that it meets a nightly window each night.
const POLICY_PAUSE_MS: u64 = 20 * 3_600_000;

/// The hosts of an operation, by the state of their newest run.
pub type OperationCounts = BTreeMap<HostRunState, u32>;

/// A change of a host's run: host, new state and text. `Waiting` adds a run.
pub(crate) type HostRunStep = (Name, HostRunState, String);

pub(crate) fn run_step(host: &Host, state: HostRunState, text: &str) -> HostRunStep {
    (host.meta.name.clone(), state, text.to_owned())
}

/// Whether a run of a standing operation still says something about the present.
pub(crate) fn is_recent(run: &HostRun, now: Timestamp) -> bool {
    now < run.since.plus_ms(POLICY_PAUSE_MS)
}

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

    /// Whether a new operation has yet to reach some of its hosts. None begins until then.
    pub fn is_operation_in_steps(&self, tenant: &Name, name: &Name) -> bool {
        self.has_work(tenant, &Work::Operation(name.clone()))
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

    pub(crate) fn has_room_for_run(&self, tenant: &Name, host: &Host) -> bool {
        host.runs.len() < HOST_RUNS_MAX || self.oldest_spare_run(tenant, host).is_some()
    }

    /// The hosts that an operation is meant for.
    pub(crate) fn hosts_for<'a>(
        &'a self,
        tenant: &'a Name,
        operation: &'a Operation,
    ) -> impl Iterator<Item = &'a Host> {
        let named = operation.hosts.iter().filter_map(move |name| self.host(tenant, name));
        let all = operation.hosts.is_empty().then(|| self.hosts_of_tenant(tenant));
        named.chain(all.into_iter().flatten()).filter(move |row| operation.includes(row))
    }

    /// The hosts that wait, in their order, and whether a success that `counts` lets them go together.
    pub(crate) fn waiting_hosts<'a>(
        &'a self,
        tenant: &'a Name,
        uid: Uid,
        action: HostAction,
        counts: impl Fn(&Host, &HostRun) -> bool,
    ) -> (Vec<&'a Host>, bool) {
        let runs = |state| self.runs_in(tenant, uid, state);
        let mut waiting: Vec<&Host> = runs(HostRunState::Waiting).map(|(host, _)| host).collect();
        if waiting.is_empty() {
            return (waiting, false);
        }
        // The hosts that have failed go first and alone, so that a retry without a repair breaks no further one.
        let is_retried = |host: &Host| !self.is_before(15) && host.failed_try(uid).is_some();
        let is_first = |host: &&Host| reaches(action, host) && is_retried(host);
        if waiting.iter().any(is_first) || runs(HostRunState::Running).any(|run| is_retried(run.0))
        {
            waiting.retain(is_first);
            return (waiting, false);
        }
        let successes = || runs(HostRunState::Succeeded).filter(|(host, run)| counts(host, run));
        let mut is_proven =
            successes().any(|(_, run)| run.check.as_ref().is_none_or(|check| check.had_jobs));
        if !is_proven && !self.is_before(15) {
            // A host without jobs proves little, so it neither goes first nor lets those with jobs go together.
            let is_idle = |host: &Host| !self.run_check(tenant, &host.meta.name).had_jobs;
            waiting.sort_by_cached_key(|host| is_idle(host));
            is_proven = successes().next().is_some() && is_idle(waiting[0]);
        }
        (waiting, is_proven)
    }

    /// The reason why a waiting host will not carry out an operation.
    fn reason_to_skip(&self, tenant: &Name, operation: &Operation, host: &Host) -> Option<String> {
        let reason = if host.state == HostState::Untrusted
            || host.meta.deletion.is_some()
            || operation.repeat && !operation.includes(host)
        {
            "the operation is no longer meant for this host"
        } else if host.is_connected() && host.agent.feature_level < 13 {
            "its agent is too old for operations"
        } else if operation.action.is_of_kubernetes()
            && host.is_connected()
            && self.serves_agent_before(host, 15)
        {
            "its agent is too old to manage Kubernetes"
        } else if self.lacks_admins_choice(tenant, operation) {
            "no admin has chosen its programs: start another operation"
        } else if operation.action == HostAction::InstallKubernetes {
            return self.import_obstacle(tenant, host);
        } else {
            return None;
        };
        Some(reason.to_owned())
    }

    /// The runs of an operation that change now: host, new state and text. `Waiting` adds a run.
    pub fn operation_steps(
        &self,
        tenant: &Name,
        row: &Object,
        maintenance: &Maintenance<'_>,
        now: Timestamp,
    ) -> Vec<(Name, HostRunState, String)> {
        self.operation_steps_among(tenant, row, None, maintenance, now)
    }

    /// The same for a caller that may know the hosts which lack the operation's configuration.
    pub(crate) fn operation_steps_among(
        &self,
        tenant: &Name,
        row: &Object,
        due: Option<&BTreeSet<Name>>,
        maintenance: &Maintenance<'_>,
        now: Timestamp,
    ) -> Vec<HostRunStep> {
        let ObjectSpec::Operation(operation) = &row.spec else { return Vec::new() };
        if self.is_operation_in_steps(tenant, &row.meta.name) {
            return Vec::new();
        }
        let runs = |state| self.runs_in(tenant, row.meta.uid, state);
        let failure = |(host, run): (&Host, &HostRun)| {
            let text = match run.watched() {
                Some(_) => self.watch_failure((tenant, host), (operation, run), now),
                None => (run.advanced_at.unwrap_or(run.since).plus_ms(run.action.deadline_ms())
                    <= now)
                    .then(|| "the host did not report its result in time".to_owned()),
            };
            Some(run_step(host, HostRunState::Failed, &text?))
        };
        let mut steps: Vec<_> = runs(HostRunState::Running).filter_map(failure).collect();
        if steps.is_empty()
            && let Some(view) = ConfigView::new(self, tenant, row)
        {
            return view.steps(due, maintenance, now);
        }
        if !steps.is_empty() || runs(HostRunState::Failed).next().is_some() {
            return steps;
        }
        if operation.repeat {
            let is_due = |host: &&Host| {
                let last = host.runs.iter().rfind(|run| run.uid == row.meta.uid);
                last.is_none_or(|run| run.state.has_ended() && !is_recent(run, now))
                    && self.has_room_for_run(tenant, host)
                    && host.facts.components.iter().any(|part| part.kind == Component::UPDATES)
            };
            steps.extend(
                self.hosts_for(tenant, operation)
                    .filter(is_due)
                    .map(|host| run_step(host, HostRunState::Waiting, "")),
            );
        }
        let (waiting, is_proven) =
            self.waiting_hosts(tenant, row.meta.uid, operation.action, |_, run| {
                !operation.repeat || is_recent(run, now)
            });
        let limit = if is_proven { operation.parallel as usize } else { 1 };
        let room = limit.saturating_sub(runs(HostRunState::Running).count());
        steps.extend(self.give_turns(tenant, operation, None, &waiting, room, maintenance));
        steps
    }

    /// Begins the runs of up to `room` waiting hosts, and skips those that will never begin.
    pub(crate) fn give_turns(
        &self,
        tenant: &Name,
        operation: &Operation,
        view: Option<&ConfigView<'_>>,
        waiting: &[&Host],
        mut room: usize,
        maintenance: &Maintenance<'_>,
    ) -> Vec<HostRunStep> {
        let (mut steps, mut busy) = (Vec::new(), BTreeSet::new());
        for &host in waiting {
            if let Some(reason) = self.reason_to_skip(tenant, operation, host) {
                steps.push(run_step(host, HostRunState::Skipped, &reason));
            } else if room > 0
                && self.obstacle_with(tenant, operation, view, host, maintenance).is_none()
            {
                let cluster = self
                    .cluster_of(tenant, &host.meta.name)
                    .filter(|_| disturbs_cluster(operation, host));
                if cluster.is_none_or(|cluster| busy.insert(cluster)) {
                    room -= 1;
                    steps.push(run_step(host, HostRunState::Running, ""));
                }
            }
        }
        steps
    }
}
