//! Decides when a job may start after those in its `dependsOn`, and when it has completed.
//!
//! Both follow from the orders and from the drivers' view of the jobs, so they need no link and no record of their own.

use guard::state::{ExitReason, GuardPhase};
use model::{DriverKind, JobKey, Name, RestartPolicy, StartCondition, Workload};

use super::job::JobReconciler;
use super::update::Role;
use super::{ObservedJob, ReconcileInput};
use crate::agent_state::{AcceptedOrder, SavedJob, Stage};

/// The longest wait for other jobs after a reboot or a fallback, in ms. A site has to come up without an operator.
const REBOOT_WAIT_MS: u64 = 60_000;
/// The age up to which a job that others wait for is probed more often, in ms.
const YOUNG_MS: u64 = 60_000;

/// The dependency that keeps a job from starting.
pub(super) struct Wait {
    /// One line for people.
    pub(super) text: String,
    /// When the job starts anyway, in ms of `CLOCK_BOOTTIME`.
    pub(super) until_boot_ms: Option<u64>,
    /// Whether the dependency has just started, so that it may be ready at any moment.
    pub(super) is_short: bool,
}

/// Whether the job's last launch has exited with code 0 in this boot, and is not to be started again. The launch ends
/// only with an order to stop, so that the next start runs it again. A program whose probes never succeeded is a server
/// that gave up, as after printing its usage.
pub(super) fn has_completed(job: &SavedJob, found: &ObservedJob) -> bool {
    found.exit.as_ref().is_some_and(|exit| exit.reason == ExitReason::Completed)
        && found.unready.is_none()
        && found.rebooted_at_boot_ms.is_none()
        && job.launch_of(found).is_some_and(|launch| {
            !launch.ended && *launch.workload.process.restart != RestartPolicy::Always
        })
}

/// Whether the completion of a job counts after a reboot, as that of a container does under Docker. Other programs may
/// prepare the host at each boot. A shutdown can end a server with code 0 too, so the agent must have seen the completion.
pub(crate) fn stays_completed(job: &SavedJob, found: &ObservedJob) -> bool {
    let Some(launch) = job.launch_of(found) else { return false };
    // Reports are about the ordered version, which may be a later one.
    let was_seen = job.reported.as_ref().is_some_and(|report| *report.completed)
        || *launch.workload.process.restart == RestartPolicy::Never
            && job.last_good.as_ref() == Some(&launch.workload);
    was_seen && launch.workload.driver == DriverKind::Container && has_completed(job, found)
}

/// Whether a job has reached a condition with this workload.
fn has_reached(
    input: &ReconcileInput<'_>,
    (key, job): (&JobKey, &SavedJob),
    order: &AcceptedOrder,
    workload: &Workload,
    condition: StartCondition,
) -> bool {
    let found = input.found.get(key).filter(|found| {
        !input.is_moving(key)
            && found.rebooted_at_boot_ms.is_none()
            && job.runs(found, order, workload)
    });
    let Some(found) = found else { return false };
    let has_failed = found.exit.as_ref().is_some_and(|exit| {
        matches!(exit.reason, ExitReason::Crashed | ExitReason::Oom | ExitReason::Unhealthy)
            || exit.reason == ExitReason::Completed && found.unready.is_some()
    });
    // A server that exits has not passed its probes.
    let needs_probes =
        condition == StartCondition::Healthy && workload.serving.probes.named().next().is_some();
    has_completed(job, found) && !needs_probes
        || match condition {
            StartCondition::Started => found.phase == GuardPhase::Running || has_failed,
            StartCondition::Healthy => found.is_ready(None),
            StartCondition::Completed => false,
        }
}

impl JobReconciler<'_> {
    /// Whether a crash or a reboot has ended the last launch. An orderly shutdown stops jobs without a failure.
    fn was_interrupted(&self) -> bool {
        let has_rebooted = self.found.is_some_and(|found| found.rebooted_at_boot_ms.is_some());
        self.job.update.earlier.attempt > 0
            || self.job.retry.as_ref().map_or(has_rebooted, |retry| !retry.permanent)
    }

    /// The wait of a workload that does not run yet.
    pub(super) fn wait_of(&self, order: &AcceptedOrder, workload: &Workload) -> Option<Wait> {
        let launch = self.job.launch.as_ref().filter(|last| last.assignment == order.assignment);
        let before = launch.map(|last| &*last.workload);
        let is_again = before.is_some_and(|last| last.runs_like(workload));
        let is_restart = is_again && self.was_interrupted();
        if let Some(other) = self.endings.predecessor(self.key, workload, before, is_restart) {
            let text = format!("waits until job {other} has ended");
            return Some(Wait { text, until_boot_ms: None, is_short: false });
        }
        let restored_at = match self.job.stage() {
            Some(Stage::Restored { since }) if since <= self.input.now_boot_ms => Some(since),
            // The fallback began before this boot, and goes on.
            Some(Stage::Restored { .. }) => Some(0),
            _ => None,
        };
        let is_new = !is_restart && restored_at.is_none() && order.asks_for(workload);
        let until_boot_ms = if !is_new {
            let rebooted_at = self.found.and_then(|found| found.rebooted_at_boot_ms);
            let until = rebooted_at.or(restored_at)?.saturating_add(REBOOT_WAIT_MS);
            // A start before its time would be its only one.
            if *workload.process.restart == RestartPolicy::Never {
                None
            } else {
                Some(Some(until).filter(|until| *until > self.input.now_boot_ms)?)
            }
        } else {
            None
        };
        workload.process.depends_on.iter().find_map(|(application, condition)| {
            let is_short = self.unmet(application, *condition, workload, is_new)?;
            let state = match condition {
                StartCondition::Started => "has started",
                StartCondition::Healthy => "is healthy",
                StartCondition::Completed => "has completed",
            };
            let text = format!("waits until application {application} {state}");
            Some(Wait { text, until_boot_ms, is_short })
        })
    }

    /// [`Wait::is_short`], if an application's jobs have yet to reach a condition. Its orders may arrive later than the
    /// one of `own`: control names only applications that come to this host. A new version needs the ordered version of
    /// those jobs, and any other the version that they are to run.
    fn unmet(
        &self,
        application: &Name,
        condition: StartCondition,
        own: &Workload,
        is_new: bool,
    ) -> Option<bool> {
        let (input, key) = (self.input, self.key);
        let jobs = input.agent_state.jobs().filter(|(other, _)| {
            (&other.deployment, &other.cluster, &other.application)
                == (&key.deployment, &key.cluster, application)
        });
        let mut jobs = jobs
            .filter_map(|job| Some((job, job.1.running_order()?)))
            .filter(|(_, order)| order.scheduled.active || !is_new)
            // An application and its sidecars wait for each other partition by partition.
            .filter(|((other, _), order)| {
                own.process.sidecar_of.is_none()
                    || own.process.sidecar_of != order.scheduled.workload.process.sidecar_of
                    || other.slot == key.slot
            })
            .peekable();
        if jobs.peek().is_none() {
            return Some(false);
        }
        // The good version has had its one-shots, and they may fail on the data of the newer one.
        let returns = self.job.last_good.as_ref().is_some_and(|good| good.runs_like(own))
            && self.job.launch.as_ref().is_some_and(|last| !last.workload.runs_like(own));
        let ((late, _), _) = jobs.find(|(job, order)| {
            if returns && *order.scheduled.workload.process.restart == RestartPolicy::Never {
                return false;
            }
            let reached =
                |workload: &Workload| has_reached(input, *job, order, workload, condition);
            match self.parts.get(job.0).filter(|part| !is_new && part.role != Role::Ordered) {
                Some(part) => part.goal.as_deref().is_some_and(|goal| !reached(goal)),
                None => {
                    let ordered = &order.scheduled.workload;
                    is_new && ordered.spec_revision < own.spec_revision || !reached(ordered)
                }
            }
        })?;
        Some(input.found.get(late).is_some_and(|found| {
            found.is_up() && input.now_boot_ms.saturating_sub(found.started_at_boot_ms) < YOUNG_MS
        }))
    }

    /// Whether `goal` has completed under the order's assignment.
    pub(super) fn has_completed(&self, order: &AcceptedOrder, goal: &Workload) -> bool {
        !self.is_starting_or_stopping()
            && self.found.is_some_and(|found| has_completed(&self.job, found))
            && self.runs(order, goal)
    }
}
