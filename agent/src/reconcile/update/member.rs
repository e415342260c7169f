//! One job of an update: how its order, its last launch and its last good workload differ.

use std::sync::Arc;

use guard::state::{Checks, ExitReason};
use model::{JobKey, PlantedBug, RESTARTS_HERE, Value, Workload};

use super::Role;
use crate::agent_state::{AcceptedOrder, RetryState, SavedJob};
use crate::reconcile::start_order::has_completed;
use crate::reconcile::stop_order::conflict;
use crate::reconcile::{ObservedJob, ReconcileInput};

/// A job that may run: its order is active, or it is on standby.
pub(super) struct Member<'a> {
    pub(super) input: &'a ReconcileInput<'a>,
    pub(super) key: &'a JobKey,
    pub(super) job: &'a SavedJob,
    pub(super) order: &'a AcceptedOrder,
}

/// Whether two workloads differ by more than a restart or a new password of a database. Neither can be taken back.
pub(in crate::reconcile) fn differ(one: &Workload, other: &Workload) -> bool {
    let plain = |workload: &Workload| {
        let mut plain = workload.clone();
        // The number before the dot belongs to the spec, and rises with a changed secret.
        if let Some(Value::Literal(mark)) = plain.env.remove(RESTARTS_HERE)
            && let Some(count) = mark.split('.').next().filter(|count| *count != "0")
        {
            plain.env.insert(RESTARTS_HERE.to_owned(), Value::Literal(count.to_owned()));
        }
        for value in plain.env.values_mut() {
            if let Some(login) = value.database_login() {
                *value = Value::Literal(login.to_owned());
            }
        }
        plain
    };
    !std::ptr::eq(one, other) && !one.runs_like(other) && !plain(one).runs_like(&plain(other))
}

impl<'a> Member<'a> {
    pub(super) fn ordered(&self) -> &'a Arc<Workload> {
        &self.order.scheduled.workload
    }

    pub(super) fn fallback(&self) -> Option<&'a Arc<Workload>> {
        self.job.fallback(self.ordered())
    }

    pub(super) fn retry(&self) -> Option<&'a RetryState> {
        self.job.retry_of(self.order)
    }

    pub(super) fn has_fallen_back(&self) -> bool {
        self.retry().is_some_and(|retry| retry.fell_back)
    }

    /// The driver's view of it, unless a start or stop is about to change that.
    pub(super) fn found(&self) -> Option<&'a ObservedJob> {
        self.input.found.get(self.key).filter(|_| !self.input.is_moving(self.key))
    }

    pub(super) fn is_standby(&self) -> bool {
        !self.order.scheduled.active
    }

    /// Whether its order is of the version that its group should run.
    pub(super) fn is_current(&self) -> bool {
        let version = self.job.update.rules.group.as_ref();
        !self.is_standby()
            && version.is_none_or(|version| version.spec_revision == self.ordered().spec_revision)
    }

    pub(super) fn is_up(&self) -> bool {
        self.input.may_be_up(self.key)
    }

    /// Whether it [displaces](Self::displaces) another job in the version that its group should run, or has done so.
    pub(super) fn takes_over(&self, other: &Member<'_>) -> bool {
        (self.is_current() || self.is_up()) && self.displaces(other)
    }

    /// Whether it gets the data or a port of a job on standby, which the two did not share in the good version.
    pub(super) fn displaces(&self, other: &Member<'_>) -> bool {
        let good = self.job.last_good.as_ref().zip(other.job.last_good.as_ref());
        other.is_standby()
            && !self.is_standby()
            && conflict(self.ordered(), other.ordered(), true)
            && !good.is_some_and(|(own, theirs)| conflict(own, theirs, true))
    }

    /// Whether another application has got data or a port of this job's good version from an update.
    pub(super) fn was_replaced_by(&self, other: &Member<'_>) -> bool {
        let theirs = other.ordered();
        self.key.application != other.key.application
            && self.job.last_good.as_ref().is_some_and(|good| {
                good.spec_revision != theirs.spec_revision && conflict(good, theirs, true)
            })
    }

    /// See [`Trial::is_removed`](crate::agent_state::Trial::is_removed).
    pub(super) fn is_removed(&self) -> bool {
        self.job.update.trial.is_some_and(|trial| *trial.is_removed)
    }

    /// Whether its good version was stopped, as by an abandoned switch, and is ordered again with a further dependency.
    pub(super) fn is_stranded(&self) -> bool {
        let exit = self.found().and_then(|found| found.exit.as_ref());
        let mut needed = self.ordered().process.depends_on.keys();
        exit.is_some_and(|exit| exit.reason == ExitReason::Stopped)
            && !self.is_pending()
            && self.fallback().is_some_and(|good| {
                self.order.asks_for(good)
                    && needed.any(|name| !good.process.depends_on.contains_key(name))
            })
    }

    /// Whether an update has reached it.
    pub(super) fn takes_part(&self) -> bool {
        self.is_current()
            || self.is_standby()
            || self.job.update.trial.is_some()
            || self.is_changed() && self.is_pending() && self.is_up()
    }

    /// Whether its order changes or removes a good version.
    pub(super) fn is_changed(&self) -> bool {
        let good = self.job.last_good.as_ref();
        good.is_some_and(|good| self.is_standby() || differ(good, self.ordered()))
    }

    /// Whether the version of its order has yet to prove healthy on this host.
    pub(super) fn is_new(&self) -> bool {
        self.is_changed() || self.job.last_good.is_none()
    }

    /// Whether the version of its order is yet to be launched.
    pub(super) fn is_pending(&self) -> bool {
        self.job.launch.as_ref().is_none_or(|last| differ(&last.workload, self.ordered()))
    }

    /// Whether it is ready or has completed, in whichever version.
    pub(super) fn is_well(&self) -> bool {
        self.found().is_some_and(|found| found.is_ready(None) || has_completed(self.job, found))
    }

    /// Whether it is a chart whose cluster did not answer the last look or start in time.
    pub(super) fn is_unanswered(&self) -> bool {
        match self.found().filter(|found| found.is_up()) {
            Some(found) => found.checks == Checks::Unanswered,
            None => self.retry().is_some_and(|retry| retry.error.reason == model::NO_ANSWER),
        }
    }

    /// The driver's view of it, if that is about its order.
    pub(super) fn found_as_ordered(&self) -> Option<&'a ObservedJob> {
        let found = self.found().filter(|_| !self.is_standby());
        found.filter(|found| self.job.runs(found, self.order, self.ordered()))
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.is_well() && self.found_as_ordered().is_some()
    }

    /// See [`Trial::was_unwell`](crate::agent_state::Trial::was_unwell).
    pub(super) fn was_unwell(&self) -> bool {
        if let Some(trial) = self.job.update.trial {
            return trial.was_unwell;
        }
        let keeps_failing = |retry: &RetryState| retry.failed_runs > 1 && !retry.fell_back;
        self.job.launch.is_some()
            && (self.job.last_good.is_none()
                || !self.is_well()
                || self.job.retry.as_ref().is_some_and(keeps_failing))
    }

    /// Whether its health decides on the update. Otherwise one broken service would block all updates of its site.
    pub(super) fn counts(&self) -> bool {
        self.is_changed() || !self.was_unwell()
    }

    pub(super) fn role_after_failure(&self) -> Role {
        let Some(good) = &self.job.last_good else {
            return match (self.was_unwell(), self.is_standby() || self.is_pending()) {
                (false, _) => Role::Leaving,
                (true, true) => Role::Held,
                (true, false) => Role::Ordered,
            };
        };
        match () {
            () if self.is_standby() && PlantedBug::ForgetRemovedMember.is_planted() => {
                Role::Leaving
            }
            () if !self.is_changed() && !self.is_pending() => Role::Ordered,
            () if self.fallback().is_some() => Role::Restored,
            () if self.job.launch.as_ref().is_some_and(|last| !differ(&last.workload, good)) => {
                Role::Held
            }
            () => Role::Untouched,
        }
    }

    /// The workload for a role.
    pub(super) fn goal(&self, role: Role) -> Option<Arc<Workload>> {
        let earlier = match role {
            Role::Ordered => match self.fallback().filter(|_| self.has_fallen_back()) {
                Some(good) => good,
                None => return Some(self.ordered().clone()),
            },
            Role::Held => self.job.launched_under(self.order)?,
            Role::Restored => self.fallback()?,
            Role::Untouched | Role::Leaving => return None,
        };
        Some(self.with_present_databases(earlier))
    }

    /// An earlier workload with the addresses and logins that its databases have now, as the newest orders name them.
    fn with_present_databases(&self, earlier: &Arc<Workload>) -> Arc<Workload> {
        let mut workload = earlier.clone();
        for (variable, value) in &earlier.env {
            let Some(field) = self.job.update.database_field(variable, value) else { continue };
            let group = &self.ordered().process.group;
            let named = self.input.agent_state.jobs().filter_map(|(key, job)| {
                let order = &job.order.as_ref()?.scheduled;
                // Outside the group's network the server can have another address.
                let is_near = order.active
                    && (&key.deployment, &key.cluster) == (&self.key.deployment, &self.key.cluster)
                    && order.workload.process.group == *group
                    && order.workload.process.network.is_some()
                        == earlier.process.network.is_some();
                let mut env = order.workload.env.iter().filter(|_| is_near);
                let (_, present) =
                    env.find(|(name, own)| job.update.database_field(name, own) == Some(field))?;
                Some((order.revision, present))
            });
            let newest = named.max_by_key(|(revision, _)| *revision);
            if let Some((_, present)) = newest.filter(|(_, own)| *own != value) {
                Arc::make_mut(&mut workload).env.insert(variable.clone(), present.clone());
            }
        }
        workload
    }
}
