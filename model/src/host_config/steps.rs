//! The next steps of a configuration's operation: the hosts that need a run, and those that may begin out of turn.

use super::{
    ConfigRollout, ConfigStanding, ConfigVersion, HostConfig,
    fill::{Stamper, revision_of},
};
use crate::{
    Host, HostRun, HostRunState, Maintenance, Name, Object, ObjectKind, ObjectSpec, Operation,
    State, Timestamp, Uid,
    infrastructure::{HostRunStep, is_recent, run_step},
    limits::HOST_RUNS_MAX,
};
use std::{cell::OnceCell, collections::BTreeSet};

/// The least time between two runs on a host, so that a stamp which never arrives causes no tight loop.
const PAUSE_MS: u64 = 60_000;

impl Operation {
    /// Whether it brings a new host the configuration for which the host's first work waits.
    pub(crate) fn is_awaited_by(&self, host: &Host) -> bool {
        self.config.as_deref().is_some_and(|rollout| host.awaits(&rollout.name))
    }

    /// Whether a host may begin outside its windows, and in a freeze.
    pub fn ignores_windows(&self, host: &Host) -> bool {
        self.now || self.is_awaited_by(host)
    }

    /// Whether it is a configuration that cannot disturb a job of this host.
    pub(crate) fn spares_jobs(&self, host: &Host) -> bool {
        let Some(rollout) = self.config.as_deref() else { return false };
        let only_allows = |version: &ConfigVersion| {
            let content = &version.content;
            content.settings.is_empty() && content.reload.is_empty() && !content.reboot
        };
        host.is_unused()
            || rollout.paths.is_empty() && rollout.current.as_ref().is_some_and(only_allows)
    }
}

/// The operation of a configuration in one state.
pub(crate) struct ConfigView<'a> {
    pub(super) state: &'a State,
    pub(super) tenant: &'a Name,
    pub(crate) operation: &'a Operation,
    pub(crate) rollout: &'a ConfigRollout,
    uid: Uid,
    /// Whether it has not changed since the control plane was restored.
    is_of_backup: bool,
    /// Made at its first use, because that parses all texts.
    stamper: OnceCell<Stamper<'a>>,
}

impl<'a> ConfigView<'a> {
    /// `None` unless the row is the operation of a configuration.
    pub(crate) fn new(state: &'a State, tenant: &'a Name, row: &'a Object) -> Option<Self> {
        let ObjectSpec::Operation(operation) = &row.spec else { return None };
        let rollout = operation.config.as_deref()?;
        let stamper = OnceCell::new();
        let is_of_backup = row.meta.revision <= *state.globals.restored_at;
        Some(Self { state, tenant, operation, rollout, uid: row.meta.uid, is_of_backup, stamper })
    }

    pub(crate) fn of_config(state: &'a State, tenant: &'a Name, config: &Name) -> Option<Self> {
        let at = (tenant.clone(), ObjectKind::Operation, HostConfig::operation_name(config));
        Self::new(state, tenant, state.objects.get(&at)?)
            .filter(|view| view.rollout.name == *config)
    }

    /// The stamper of the current version.
    pub(super) fn stamper(&self) -> Option<&Stamper<'a>> {
        let rollout: &'a ConfigRollout = self.rollout;
        let version = rollout.current.as_ref()?;
        Some(self.stamper.get_or_init(|| Stamper::new(version)))
    }

    fn hosts_in(&self, state: HostRunState) -> impl Iterator<Item = &'a Host> + use<'a> {
        self.state.runs_in(self.tenant, self.uid, state).map(|(host, _)| host)
    }

    /// The current version, if it selects the host.
    pub(super) fn current_for(&self, host: &Host) -> Option<&'a ConfigVersion> {
        let Operation { hosts, selector, .. } = self.operation;
        self.rollout.current.as_ref().filter(|_| host.is_selected(hosts, selector))
    }

    /// Whether the configuration selects the host, or is on it.
    pub(super) fn concerns(&self, host: &Host) -> bool {
        self.current_for(host).is_some() || host.config_stamp(&self.rollout.name).is_some()
    }

    /// Whether the host has committed the current version, with whatever values.
    pub(super) fn has_arrived(&self, host: &Host) -> bool {
        let both = self.rollout.current.as_ref().zip(host.config_stamp(&self.rollout.name));
        both.is_some_and(|(version, stamp)| version.has_stamp(stamp))
    }

    /// Whether the stamp of the host is not the one that it should have in the end.
    pub(super) fn is_due(&self, host: &Host) -> bool {
        let stamper = self.current_for(host).and_then(|_| self.stamper());
        let wanted =
            stamper.map(|stamper| stamper.stamp(self.state.label_sources(self.tenant, host), host));
        wanted.as_deref() != host.config_stamp(&self.rollout.name)
    }

    /// Whether a run would undo a change that a restore has lost: a later version, or the selection of this host.
    pub(super) fn is_ahead_of_backup(&self, host: &Host) -> bool {
        let stamp = host.config_stamp(&self.rollout.name).filter(|_| self.is_of_backup);
        let Some(stamp) = stamp else { return false };
        let operation = HostConfig::operation_name(&self.rollout.name);
        // A full list may have dropped the run.
        let may_have_run = host.runs.len() >= HOST_RUNS_MAX
            || host.runs.iter().any(|run| run.operation == operation && run.id.0 > 0);
        !may_have_run || revision_of(stamp).is_some_and(|revision| revision > self.uid.revision.0)
    }

    pub(super) fn standing(&self, host: &Host) -> Option<ConfigStanding> {
        if !host.is_in_service() || !self.concerns(host) {
            return None;
        }
        Some(if host.is_locked() {
            ConfigStanding::Locked
        } else if self.is_due(host) {
            self.obstacle(host).map_or(ConfigStanding::Due, ConfigStanding::Blocked)
        } else {
            ConfigStanding::Configured
        })
    }

    fn is_halted(&self) -> bool {
        self.hosts_in(HostRunState::Failed).next().is_some()
    }

    /// The newest version that has worked on a host and failed on none.
    pub(crate) fn proven(&self) -> Option<&'a ConfigVersion> {
        let has_worked = !self.is_halted()
            && self.hosts_in(HostRunState::Succeeded).any(|host| self.has_arrived(host));
        if has_worked { self.rollout.current.as_ref() } else { self.rollout.proven.as_ref() }
    }

    /// Whether a new machine has taken over the failure of an earlier one, and can get the version before it.
    /// Only an earlier machine can have had jobs.
    fn has_inherited_failure(&self, host: &Host) -> bool {
        host.failed_try(self.uid).is_some_and(HostRun::had_jobs)
            && host.awaits(&self.rollout.name)
            && self.rollout.proven.is_some()
            && self.current_for(host).is_some()
    }

    /// The version that a new host gets out of turn, so that a slow or halted wave does not keep it from its jobs.
    fn proven_for(&self, host: &Host) -> Option<&'a ConfigVersion> {
        if self.has_inherited_failure(host) {
            return self.rollout.proven.as_ref();
        }
        let is_new = host.awaits(&self.rollout.name) && host.failed_try(self.uid).is_none();
        let current = self.current_for(host).filter(|_| is_new)?;
        // Its earlier machine may have been the only proof, and has taken the stamp with it.
        let is_proof = |run: &HostRun| {
            (run.uid, run.state) == (self.uid, HostRunState::Succeeded) && run.had_jobs()
        };
        if host.runs.iter().any(is_proof) && !self.is_halted() {
            return Some(current);
        }
        self.proven()
    }

    /// The version that the next run gives a host; `None` for a removal.
    pub(super) fn version_for(&self, host: &Host) -> Option<&'a ConfigVersion> {
        self.proven_for(host).or_else(|| self.current_for(host))
    }

    /// Whether a host is due, and takes configurations.
    pub(super) fn is_missing_on(&self, host: &Host) -> bool {
        host.is_in_service() && host.is_managed() && self.is_due(host)
    }

    fn needs_run(&self, host: &Host, now: Timestamp) -> bool {
        let is_over = |run: &HostRun| match run.state {
            HostRunState::Succeeded | HostRunState::Skipped => run.since.plus_ms(PAUSE_MS) <= now,
            HostRunState::Failed => self.has_inherited_failure(host),
            HostRunState::Waiting | HostRunState::Running => false,
        };
        host.runs.iter().rfind(|run| run.uid == self.uid).is_none_or(is_over)
            && self.is_missing_on(host)
            && self.state.has_room_for_run(self.tenant, host)
    }

    fn reason_to_skip(&self, host: &Host) -> Option<&'static str> {
        if !host.is_in_service() || !self.concerns(host) {
            Some("the configuration is no longer meant for this host")
        } else if !host.is_managed() {
            Some("the host is locked")
        } else {
            // After a failure during the watch, a host has the stamp, but still has to show that its jobs run.
            let is_done = !self.is_due(host) && host.failed_try(self.uid).is_none();
            is_done.then_some("already configured")
        }
    }

    /// The runs that change now. Turns are given once nothing else is left. `due` spares the search for hosts that lack it.
    pub(crate) fn steps(
        &self,
        due: Option<&BTreeSet<Name>>,
        maintenance: &Maintenance<'_>,
        now: Timestamp,
    ) -> Vec<HostRunStep> {
        let Self { state, tenant, operation, uid, .. } = *self;
        let mut steps = Vec::new();
        let may_begin = |host: &Host| {
            state.obstacle_with(tenant, operation, Some(self), host, maintenance).is_none()
        };
        for host in self.hosts_in(HostRunState::Waiting) {
            if let Some(reason) = self.reason_to_skip(host) {
                steps.push(run_step(host, HostRunState::Skipped, reason));
            } else if self.proven_for(host).is_some() && may_begin(host) {
                steps.push(run_step(host, HostRunState::Running, ""));
            }
        }
        let hosts: Vec<&Host> = match due {
            Some(names) => names.iter().filter_map(|name| state.host(tenant, name)).collect(),
            None => state.hosts_of_tenant(tenant).collect(),
        };
        let due = hosts.into_iter().filter(|host| self.needs_run(host, now));
        steps.extend(due.map(|host| run_step(host, HostRunState::Waiting, "")));
        // A host that is away for days must not cause a search for a proof at each look.
        if !steps.is_empty()
            || self.is_halted()
            || !self.hosts_in(HostRunState::Waiting).any(may_begin)
            || self.hosts_in(HostRunState::Waiting).any(|host| self.has_inherited_failure(host))
        {
            return steps;
        }
        // A removal proves nothing about the content, and the content nothing about a removal.
        let only_removes =
            self.hosts_in(HostRunState::Waiting).all(|host| self.current_for(host).is_none());
        let (waiting, is_proven) =
            state.waiting_hosts(tenant, uid, operation.action, |host, run| {
                is_recent(run, now)
                    && if only_removes { !self.concerns(host) } else { self.has_arrived(host) }
            });
        let limit = if is_proven { operation.parallel as usize } else { 1 };
        let running = self.hosts_in(HostRunState::Running);
        let in_turn = running.filter(|host| self.proven_for(host).is_none()).count();
        let room = limit.saturating_sub(in_turn);
        state.give_turns(tenant, operation, Some(self), &waiting, room, maintenance)
    }
}

impl State {
    /// Whether a run that begins now gives a new machine the version before the one that failed on its host.
    pub(crate) fn runs_after_inherited_failure(
        &self,
        tenant: &Name,
        host: &Name,
        run: &HostRun,
    ) -> bool {
        let at = (tenant.clone(), ObjectKind::Operation, run.operation.clone());
        let view = self.objects.get(&at).and_then(|row| ConfigView::new(self, tenant, row));
        let (Some(view), Some(host)) = (view, self.host(tenant, host)) else { return false };
        view.has_inherited_failure(host)
    }

    /// Whether a row is the operation of a deleted configuration that has left all hosts.
    pub fn is_config_removed(&self, tenant: &Name, row: &Object, now: Timestamp) -> bool {
        let ObjectSpec::Operation(operation) = &row.spec else { return false };
        let deleted = operation.config.as_deref().filter(|rollout| rollout.current.is_none());
        let Some(rollout) = deleted else { return false };
        // The trial of a version that was superseded may still commit.
        let may_commit = |run: &HostRun| {
            run.operation == row.meta.name
                && (run.state == HostRunState::Running
                    || *run.is_orphaned == Some(true)
                        && now < run.since.plus_ms(run.action.deadline_ms()))
        };
        // A host that delays the removal is usually in the queue, which spares the scan.
        let queued =
            self.runs_in(tenant, row.meta.uid, HostRunState::Waiting).map(|(host, _)| host);
        let mut hosts =
            queued.chain(self.hosts_of_tenant(tenant)).filter(|host| host.is_in_service());
        !hosts.any(|host| {
            host.config_stamp(&rollout.name).is_some() || host.runs.iter().any(may_commit)
        })
    }
}
