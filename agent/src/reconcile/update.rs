//! Decides which version each job runs. The jobs of a group switch together, and return together.
//!
//! An update is prepared while the earlier version runs, and then on trial until all its jobs are healthy. Only then does it
//! become the last good version, on probation at first. A failure is noted in the retry state of the job that caused it, so a new order for that
//! job begins another attempt.

mod charts;
mod copy;
mod defer;
mod member;
mod probation;
mod readiness;
mod slow_start;
mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Digest, GroupVersion, JobKey, Revision, UpdateRules, Workload};

pub use self::charts::ChartUsers;
pub use self::copy::{CopyRule, CopyRules, DataUsers, DueCopy, GoodVersions, Programs};
use self::member::Member;
pub(super) use self::member::differ;
use self::readiness::Readiness;
use self::verdict::Verdict;
use super::stop_order::conflict;
use super::{ReconcileInput, ReconcilePlan};
use crate::agent_state::{Deferral, JobUpdate, Stage, StateRecord, Trial};

/// The version that a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// That of its order, or its last good one if it has fallen back alone.
    Ordered,
    /// The one that it has. It is restarted after a crash or a reboot.
    Held,
    /// Its last good one.
    Restored,
    /// The one that it has, for as long as that runs.
    Untouched,
    /// None: it does not belong to the version that its group runs.
    Leaving,
}

/// The decision about one job.
pub(super) struct Part {
    pub(super) role: Role,
    /// The workload to run.
    pub(super) goal: Option<Arc<Workload>>,
    /// Why its group keeps it from following its order.
    pub(super) holdup: Option<String>,
    /// Whether that is a busy application.
    pub(super) is_busy: bool,
    /// The text about a `maxDefer` of this job that has just passed.
    pub(super) overdue: Option<String>,
    /// The application whose health check has to pass before the new version of this job counts as running.
    pub(super) awaits_check: Option<model::Name>,
    /// Images that it downloads for members without an order.
    pub(super) images: Vec<Digest>,
    /// Whether this plan changes the state of its update. Then the job waits for the next plan.
    pub(super) is_deferred: bool,
    /// Whether a copy of its data may have stopped it, so that it starts again while its update waits.
    pub(super) may_resume: bool,
}

/// The decisions about all jobs that may run.
pub(super) type Parts<'a> = BTreeMap<&'a JobKey, Part>;

/// Decides for all jobs, and adds the records of changed stages to `plan`.
pub(super) fn decide<'a>(input: &'a ReconcileInput<'a>, plan: &mut ReconcilePlan) -> Parts<'a> {
    let mut units = BTreeMap::<_, Vec<Member<'a>>>::new();
    for (key, job) in input.agent_state.jobs() {
        let Some(order) = job.running_order() else { continue };
        let version = job.update.rules.group.as_ref();
        let (group, application, slot) =
            match order.scheduled.workload.process.group.as_ref().zip(version) {
                Some((name, version)) => {
                    (Some(name), None, version.by_partition.then_some(&key.slot))
                }
                None => (None, Some(&key.application), Some(&key.slot)),
            };
        let unit = units.entry((&key.deployment, &key.cluster, group, application, slot));
        unit.or_default().push(Member { input, key, job, order });
    }
    let mut parts = Parts::new();
    for members in units.into_values() {
        let newest = members.iter().max_by_key(|member| member.order.scheduled.revision);
        let Some(rules) = newest.map(|member| &member.job.update.rules) else { continue };
        Unit { input, rules, members }.decide(plan, &mut parts);
    }
    copy::describe_users(input, &parts, plan);
    charts::describe_charts(input, plan);
    parts
}

/// The jobs of a group on this host, or one job outside groups.
struct Unit<'a> {
    input: &'a ReconcileInput<'a>,
    rules: &'a UpdateRules,
    members: Vec<Member<'a>>,
}

impl<'a> Unit<'a> {
    fn decide(&self, plan: &mut ReconcilePlan, parts: &mut Parts<'a>) {
        let (records, is_on_trial) = (plan.records.len(), self.is_on_trial());
        let replaces = |member: &Member<'_>| {
            member.is_standby() || member.job.launch.is_some() && member.is_pending()
        };
        let is_updating = is_on_trial || self.members.iter().any(replaces);
        let Readiness { obstacle, due, is_prepared, deferring } = self.readiness(is_updating, plan);
        let verdict = is_on_trial.then(|| self.judge(is_prepared, plan));
        let stage = match verdict {
            Some(Verdict::Open(stage)) => Some(stage),
            Some(Verdict::Proved) | None => None,
        };
        self.note((stage, deferring.record), verdict == Some(Verdict::Proved), plan);
        if plan.records.len() == records {
            self.review_probations(plan);
        }
        let is_held = match stage {
            Some(Stage::Switched { .. }) => {
                obstacle.is_some() || self.input.agent_state.is_disk_full()
            }
            Some(_) => true,
            None => obstacle.is_some() || is_updating && !self.can_start(),
        };
        let holdup = match self.culprit().filter(|_| is_on_trial) {
            Some(culprit) => {
                let name = &culprit.key.application;
                Some(format!("the update is taken back, because application {name} failed"))
            }
            None => obstacle,
        };
        let only_removes = self.is_complete() && !self.current().any(Member::is_new);
        let unconfirmed = self.awaited_check(stage, only_removes, plan);
        let may_be_stopped = is_held && self.copy_rule().is_some();
        let mut images = self.version().filter(|_| is_held).map(|own| own.late_images.clone());
        for member in &self.members {
            let suspension = self.input.suspended.get(member.key).cloned();
            let role = if suspension.is_some() {
                Role::Leaving
            } else if deferring.holdup.is_some() && member.only_restarts() && !member.is_urgent() {
                Role::Untouched
            } else {
                self.role(member, stage, is_held)
            };
            let part = Part {
                role,
                goal: member.goal(role),
                holdup: suspension.or_else(|| holdup.clone().filter(|_| role != Role::Ordered)),
                is_busy: deferring.is_busy,
                overdue: member.overdue_notice(),
                images: images
                    .take_if(|_| member.is_current() && member.is_pending())
                    .unwrap_or_default(),
                awaits_check: unconfirmed
                    .filter(|own| member.is_new() || only_removes && own.key == member.key)
                    .map(|own| own.key.application.clone()),
                is_deferred: plan.records.len() > records,
                may_resume: due.as_ref().is_some_and(|due| due.writers.contains(member.key))
                    || may_be_stopped
                        && stage.map_or(member.is_current(), |own| own == Stage::Preparing),
            };
            parts.insert(member.key, part);
        }
    }

    /// The member whose health check the new version waits for.
    fn awaited_check(
        &self,
        stage: Option<Stage>,
        only_removes: bool,
        plan: &mut ReconcilePlan,
    ) -> Option<&Member<'a>> {
        match stage {
            // Control waits for a stable run before it trusts a report.
            Some(Stage::Switched { healthy_since: Some(at), is_whole: true, .. }) => {
                self.unconfirmed(at, model::limits::ANTI_FLAP_MS / 2, plan)
            }
            Some(Stage::Switched { .. }) if only_removes => {
                self.unconfirmed(self.input.now_boot_ms, 0, plan)
            }
            _ => None,
        }
    }

    fn role(&self, member: &Member<'_>, stage: Option<Stage>, is_held: bool) -> Role {
        let is_unproved = member.job.last_good.is_none();
        match stage {
            // Its first order has come after the update was taken back.
            _ if !member.takes_part()
                && member.job.launch.is_none()
                && (self.members.iter().any(Member::is_standby)
                    || self
                        .is_good_without(member, |good| good < member.ordered().spec_revision)) =>
            {
                Role::Held
            }
            _ if !member.takes_part() => Role::Ordered,
            // The good version runs in these stages, and has its data and ports back.
            Some(Stage::Preparing | Stage::Restored { .. })
                if member.is_standby()
                    && is_unproved
                    && self.members.iter().any(|own| own.was_replaced_by(member)) =>
            {
                Role::Leaving
            }
            Some(Stage::Restored { .. }) => member.role_after_failure(),
            _ if member.is_standby() => {
                let mut successors = self.members.iter().filter(|own| own.takes_over(member));
                // Its successor may have been renamed again.
                let has_replaced = |own: &Member<'_>| {
                    own.is_standby()
                        && own.job.last_good.is_none()
                        && own.job.launch.is_some()
                        && !own.was_unwell()
                        && conflict(own.ordered(), member.ordered(), true)
                };
                let leaves = if is_held {
                    // A rollback has brought back the job that this one replaced. That job starts even if its order
                    // already names the next version of the group.
                    let has_returned =
                        |own: &Member<'_>| own.job.last_good.is_some() && own.displaces(member);
                    stage.is_none() && is_unproved && self.members.iter().any(has_returned)
                } else {
                    // It serves while its successor waits for a migration.
                    self.is_complete()
                        || successors.next().is_some()
                        || !is_unproved && self.members.iter().any(has_replaced)
                };
                if leaves { Role::Leaving } else { Role::Held }
            }
            // It was added by an update that another has superseded.
            _ if !member.is_current() && is_unproved && !member.was_unwell() && !member.is_up() => {
                Role::Leaving
            }
            Some(Stage::Overtaken { .. })
                if self
                    .members
                    .iter()
                    .any(|own| member.takes_over(own) || own.is_up() && member.displaces(own)) =>
            {
                Role::Held
            }
            // The next version brings it back.
            Some(Stage::Overtaken { is_whole: true, .. }) if member.is_removed() => Role::Untouched,
            None if member.has_fallen_back() => Role::Ordered,
            // The rest of its new version may not arrive for days.
            None if (is_held || !self.is_complete()) && member.is_stranded() => Role::Restored,
            _ if (is_held || !member.is_current()) && member.is_pending() => Role::Held,
            _ => Role::Ordered,
        }
    }

    /// Records a changed stage or deferral for all members.
    fn note(
        &self,
        (stage, deferral): (Option<Stage>, Option<Deferral>),
        is_proved: bool,
        plan: &mut ReconcilePlan,
    ) {
        for member in &self.members {
            let is_removed = match stage {
                Some(Stage::Switched { .. }) => member.is_standby(),
                Some(Stage::Overtaken { .. }) => member.is_removed(),
                _ => false,
            };
            let takes_part = member.takes_part();
            let trial = stage.filter(|_| takes_part).map(|stage| Trial {
                order: member.order.scheduled.revision,
                was_unwell: member.was_unwell(),
                stage,
                is_removed: is_removed.into(),
            });
            let mut after_proof = None;
            if is_proved && takes_part && member.is_healthy() {
                plan.records.push(StateRecord::BecameGood { key: member.key.clone() });
                let mut update =
                    member.job.update_after_proof(member.found(), self.input.now_boot_ms);
                if let Some(probation) = update.probation.as_deref_mut() {
                    let is_gone = |other: &Member<'_>| other.is_standby() && other.is_changed();
                    probation.has_removed |= self.members.iter().any(is_gone);
                }
                after_proof = Some(update).filter(|update| *update != member.job.update);
            }
            if is_proved && member.is_standby() {
                plan.records.extend(member.job.without_versions(member.key));
            }
            let stored = &member.job.update;
            if after_proof.is_some() || (&trial, &deferral) != (&stored.trial, &*stored.deferral) {
                let (deferral, rest) =
                    (deferral.clone().into(), after_proof.unwrap_or_else(|| stored.clone()));
                plan.records.push(JobUpdate { trial, deferral, ..rest }.record(member.key));
            }
        }
    }

    fn version(&self) -> Option<&'a GroupVersion> {
        self.rules.group.as_deref()
    }

    /// The members that have the order of the new version.
    fn current(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.is_current())
    }

    fn has_order_of(&self, application: &model::Name) -> bool {
        self.current().any(|member| member.key.application == *application)
    }

    /// Whether each application of the new version has an order.
    fn is_complete(&self) -> bool {
        self.version().is_none_or(|version| {
            version.members.iter().chain(&version.late_members).all(|name| self.has_order_of(name))
        })
    }

    /// Whether the orders differ from a good version to which this host can return.
    fn is_on_trial(&self) -> bool {
        !self.rules.pauses
            && self.members.iter().filter(|member| member.takes_part()).any(|member| {
                member.is_changed() && member.fallback().is_some() || self.is_addition(member)
            })
    }

    /// Whether an update has added this application to a good version.
    fn is_addition(&self, member: &Member<'_>) -> bool {
        let ordered = member.ordered().spec_revision;
        member.is_current()
            && !member.was_unwell()
            && self.is_good_without(member, |good| good != ordered)
    }

    /// Whether this host has a good version with such a revision that lacks this application.
    fn is_good_without(&self, member: &Member<'_>, fits: impl Fn(Revision) -> bool) -> bool {
        let good =
            || self.members.iter().filter_map(|own| Some((own, own.job.last_good.as_ref()?)));
        good().all(|(other, _)| other.key.application != member.key.application)
            && good().any(|(_, workload)| fits(workload.spec_revision))
    }

    /// Whether the disk and the lease allow starts.
    fn can_start(&self) -> bool {
        !self.input.agent_state.is_disk_full()
            && self.current().all(|member| self.input.may_start(member.ordered()))
    }
}
