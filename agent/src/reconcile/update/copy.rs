//! Holds an update until the data that it may convert has been copied, and describes the users of that data.
//!
//! The backup runner makes the copy. It gives each deployment a [`CopyRule`], and follows the [`DataUsers`] of each plan.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use model::{DriverKind, JobKey, Name, Revision, VolumeId, Workload};

use super::{ChartUsers, Member, Parts, Unit};
use crate::agent_state::{AcceptedOrder, Launch, SavedJob, Stage};
use crate::reconcile::start_order::has_completed;
use crate::reconcile::{ObservedJob, ReconcileInput, ReconcilePlan};

/// The crashes in a row after which a version counts as failing.
const CRASHES: u32 = 2;
/// The time that an unhealthy job gets to recover beside jobs that have just started, in ms.
const RECOVERY_MS: u64 = 30_000;

/// Applications, each with a [`Workload::program_mark`].
pub type Programs = BTreeSet<(Name, u64)>;

/// For each application the [`Workload::program_mark`] and the spec revision of its last good version.
pub type GoodVersions = BTreeMap<Name, (u64, Revision)>;

/// The rules by deployment and cluster. A deployment without volumes on this host has none.
pub type CopyRules = BTreeMap<(Name, Name), CopyRule>;

/// The state of the copy that the updates of one deployment wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyRule {
    /// Whether the strategy or the policy wants no copies.
    pub is_off: bool,
    /// The spec revision whose update no longer waits.
    pub cleared: Revision,
    /// The volumes on this host.
    pub volumes: Vec<VolumeId>,
    /// The versions that have written the data. Their jobs may be gone, as after `muster stop`.
    pub good: GoodVersions,
    /// The reason why a required copy has failed.
    pub failure: Option<String>,
    /// Whether the first pass of a copy, which stops no job, is done.
    pub is_drafted: bool,
    /// The spec revisions that a rollback with data has left. A chart of these would ruin the restored data again.
    pub left: Option<Range<Revision>>,
}

/// An update that waits only for its copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueCopy {
    /// Its spec revision.
    pub revision: Revision,
    /// The jobs that have to stop before the last changes are copied.
    pub writers: Vec<JobKey>,
    /// The programs that it starts.
    pub programs: Programs,
    /// Its progress deadline in ms.
    pub deadline_ms: u64,
    /// Whether the writers must not stop yet, because an idle probe has to allow that.
    pub awaits_idle: bool,
}

/// The jobs of one deployment on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataUsers {
    /// The copy that they wait for.
    pub due: Option<DueCopy>,
    /// All of them.
    pub jobs: Vec<JobKey>,
    /// Those that may have processes.
    pub up: BTreeSet<JobKey>,
    /// Their last good versions.
    pub good: GoodVersions,
    /// The programs that run, or are being restarted.
    pub programs: Programs,
    /// The time for which all those have been well, in ms.
    pub well_ms: Option<u64>,
    /// The oldest spec revision among them, if all have settled and none is on trial.
    pub settled_at: Option<Revision>,
    /// Whether one is unwell, or has just crashed.
    pub is_shaky: bool,
    /// Whether one keeps failing, although the others have had time to start.
    pub is_failing: bool,
    /// Whether the host has taken an update back.
    pub has_fallen_back: bool,
    /// The spec revision of an update that has failed its probation.
    pub failed_probation: Option<Revision>,
    /// The revision of the host's orders.
    pub orders_revision: Revision,
    /// The charts among them.
    pub charts: Option<ChartUsers>,
}

pub(super) fn place_of(key: &JobKey) -> (Name, Name) {
    (key.deployment.clone(), key.cluster.clone())
}

impl CopyRule {
    fn awaits(&self, revision: Revision) -> bool {
        !self.is_off && self.cleared != revision
    }

    /// Whether a migration of this spec revision has to wait. One of the first version finds no earlier data.
    pub fn holds_migration(&self, revision: Revision) -> bool {
        self.awaits(revision) && self.good.values().any(|(_, good)| *good < revision)
    }

    fn is_written_by(&self, key: &JobKey, workload: &Workload) -> bool {
        let mut mounts = workload.process.volumes.iter();
        // Only control knows the volumes of an image, and the data folders that have files.
        let is_own = |id: &VolumeId| matches!(id, VolumeId::OfJob { path, .. } if *id == VolumeId::of_job(key, path));
        mounts.any(|volume| {
            volume.host_path.is_empty()
                && !volume.read_only
                && (volume.name.is_some() || volume.content.is_none())
        }) || self.volumes.iter().any(is_own)
    }
}

impl<'a> Unit<'a> {
    pub(super) fn copy_rule(&self) -> Option<&'a CopyRule> {
        self.input.copy_rules.get(&place_of(self.members.first()?.key))
    }

    /// The copy that this update waits for. It is added to the plan.
    pub(super) fn due_copy(&self, plan: &mut ReconcilePlan) -> Option<DueCopy> {
        let rule = self.copy_rule()?;
        let revision = self.current().map(|member| member.ordered().spec_revision).max()?;
        // Such a version has had its copy, and may have ruined the data since.
        let is_unproved = |member: &Member<'_>| {
            let Some(Launch { workload, .. }) = &member.job.launch else { return false };
            let is_added = member.job.update.trial.is_some() && !member.was_unwell();
            let good = member.job.last_good.as_ref();
            workload.spec_revision != revision
                && good.map_or(is_added, |good| good.program_mark() != workload.program_mark())
        };
        let has_failed = self.culprit().is_some() || self.current().any(Member::has_fallen_back);
        if !rule.awaits(revision) || has_failed || self.members.iter().any(is_unproved) {
            return None;
        }
        let mut replaced = Vec::from_iter(&self.members);
        replaced.retain(|member| self.changes_program(member, rule));
        let place = place_of(replaced.first()?.key);
        // The others reach the data only through a job that writes it, so they run on until the switch.
        replaced.retain(|member| {
            let present = member.job.launched_under(member.order).unwrap_or(member.ordered());
            // The hooks of a chart's upgrade need its pods, so the last pass only pauses them.
            present.driver != DriverKind::Helm && rule.is_written_by(member.key, present)
        });
        // A job on standby that the host could not fall back to would end for good.
        replaced.retain(|member| {
            let may_return = member.job.update.trial.is_some() && member.job.last_good.is_some();
            !member.is_standby() || may_return
        });
        let program =
            |member: &Member<'_>| (member.key.application.clone(), member.ordered().program_mark());
        let due = DueCopy {
            revision,
            writers: replaced.iter().map(|member| member.key.clone()).collect(),
            programs: self.current().map(program).collect(),
            deadline_ms: self.rules.deadline(),
            awaits_idle: false,
        };
        match &mut plan.data_users.entry(place).or_default().due {
            Some(other) if other.revision == revision => {
                other.writers.extend(due.writers.iter().cloned());
                other.programs.extend(due.programs.iter().cloned());
            }
            other => *other = other.take().or_else(|| Some(due.clone())),
        }
        Some(due)
    }

    /// Keeps the copy of the plan from stopping its writers.
    pub(super) fn hold_last_pass(&self, plan: &mut ReconcilePlan) {
        let users =
            self.members.first().and_then(|first| plan.data_users.get_mut(&place_of(first.key)));
        users
            .and_then(|users| users.due.as_mut())
            .into_iter()
            .for_each(|due| due.awaits_idle = true);
    }

    /// Whether the update starts another program in this job or on its volumes. One without volumes may change the
    /// data through the network, as a one-shot migration does.
    fn changes_program(&self, member: &Member<'_>, rule: &CopyRule) -> bool {
        let (launched, ordered) = (member.job.launched_under(member.order), member.ordered());
        if member.is_standby() {
            return launched.is_some_and(|last| rule.is_written_by(member.key, last))
                && self.current().any(|new| new.job.launch.is_none() && new.displaces(member));
        }
        let remembered = || Some(rule.good.get(&member.key.application)?.0);
        let before = launched.map(|last| last.program_mark()).or_else(remembered);
        member.is_current()
            && member.is_pending()
            && before.map_or_else(|| self.is_addition(member), |own| own != ordered.program_mark())
    }
}

/// A job that is meant to run, with its last launch.
struct Launched<'a> {
    job: &'a SavedJob,
    order: &'a AcceptedOrder,
    workload: &'a Workload,
    found: Option<&'a ObservedJob>,
}

impl Launched<'_> {
    /// Its start, if it is ready or has completed.
    fn well_since(&self) -> Option<u64> {
        let is_well = |found: &&ObservedJob| found.is_ready(None) || has_completed(self.job, found);
        Some(self.found.filter(is_well)?.started_at_boot_ms)
    }

    /// Its crashes in a row, and whether it is not started again.
    fn crashes(&self) -> (u32, bool) {
        if !self.order.asks_for(self.workload) {
            return (self.job.update.earlier.attempt, false);
        }
        let retry = self.job.retry_of(self.order).filter(|retry| !retry.fell_back);
        retry.map_or((0, false), |retry| (retry.failed_runs, retry.permanent))
    }

    /// A job may fail only because one that it needs has just returned, so the others get some time first.
    fn is_failing(&self, input: &ReconcileInput<'_>, all: &[Self]) -> bool {
        let Some(found) = self.found.filter(|_| self.well_since().is_none()) else { return false };
        let up = || all.iter().filter_map(|other| other.found).filter(|other| other.is_up());
        let last_start = up().map(|other| other.started_at_boot_ms).max();
        let has_passed = |ms: u64, at: u64| last_start.is_none_or(|start| start + ms <= at);
        if found.is_up() {
            let patience_ms =
                if found.is_unhealthy() { RECOVERY_MS } else { self.job.update.rules.deadline() };
            return has_passed(patience_ms, input.now_boot_ms);
        }
        let (crashes, is_final) = self.crashes();
        is_final
            || crashes >= CRASHES
                && has_passed(input.tuning.settle_ms, found.started_at_boot_ms)
                && up().all(|other| other.is_ready(None) || other.is_unhealthy())
    }

    fn settled_at(&self) -> Option<Revision> {
        let is_ordered = self.order.asks_for(self.workload);
        let workload = if is_ordered { &*self.order.scheduled.workload } else { self.workload };
        matches!(self.job.stage(), None | Some(Stage::Preparing)).then_some(workload.spec_revision)
    }
}

/// Describes the jobs of each deployment that has a rule.
pub(super) fn describe_users(
    input: &ReconcileInput<'_>,
    parts: &Parts<'_>,
    plan: &mut ReconcilePlan,
) {
    for place in input.copy_rules.keys() {
        let (users, mut all) = (plan.data_users.entry(place.clone()).or_default(), Vec::new());
        for (key, job) in input.agent_state.jobs().filter(|(key, _)| place_of(key) == *place) {
            users.jobs.push(key.clone());
            users.up.extend(input.may_be_up(key).then(|| key.clone()));
            users.has_fallen_back |= matches!(job.stage(), Some(Stage::Restored { .. }));
            let failed = job.update.probation.as_deref().filter(|late| late.failed_order.is_some());
            users.failed_probation = users.failed_probation.max(failed.map(|late| late.revision));
            let Some(order) = job.running_order() else { continue };
            let Some(workload) = job.launched_under(order) else { continue };
            let (good, name) = (job.last_good.as_ref().unwrap_or(workload), &key.application);
            // An application that an update has added does not belong to the good version yet.
            if job.last_good.is_some() || job.update.trial.is_none_or(|trial| trial.was_unwell) {
                users.good.insert(name.clone(), (good.program_mark(), good.spec_revision));
            }
            if parts.get(key).is_some_and(|part| part.goal.is_some()) {
                users.programs.insert((name.clone(), workload.program_mark()));
                let found = input.found.get(key).filter(|_| !input.is_moving(key));
                all.push(Launched { job, order, workload, found });
            }
        }
        let starts: Option<Vec<u64>> = all.iter().map(Launched::well_since).collect();
        let last_start = starts.and_then(|starts| starts.into_iter().max());
        users.well_ms = last_start.map(|start| input.now_boot_ms.saturating_sub(start));
        let has_settled = users.well_ms.is_some_and(|ms| ms >= input.tuning.settle_ms);
        let oldest = all.iter().map(Launched::settled_at).min().flatten();
        // An update that only adds a service has reached all the others before it begins.
        let has_begun = |at: &Revision| users.due.as_ref().is_none_or(|due| *at < due.revision);
        users.settled_at = oldest.filter(|at| has_settled && has_begun(at));
        users.is_shaky = !has_settled
            && all.iter().any(|job| job.well_since().is_none() || job.crashes().0 >= CRASHES);
        users.is_failing = all.iter().any(|job| job.is_failing(input, &all));
        users.orders_revision = input.agent_state.orders_revision();
    }
}
