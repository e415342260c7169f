//! Reads the last lines of attempts that have failed, before the next attempt appends to their logs.

use std::time::Duration;

use api::v1;
use futures::future::join_all;
use model::{JobKey, Slot};
use storage::Disk;
use tokio::time::timeout;

use super::AgentLoop;
use crate::host::naming;
use crate::logs::Masks;
use crate::logs::last_lines::attempt::{JobLog, Placed};
use crate::logs::last_lines::{JobVersion, Moment};
use crate::reconcile::{ActiveStep, ObservedJob, Step, failure_of_program};

/// Time to read the logs. The main loop waits for them, and also has to pass leases on.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// An attempt whose lines are not read yet.
struct FailedAttempt {
    key: JobKey,
    placed: Placed,
    /// Its start, if that was in this boot.
    started_at_boot_ms: Option<u64>,
    report: v1::LastLinesReport,
}

impl<D: Disk> AgentLoop<D> {
    /// Saves the lines of programs whose failure is not counted yet, and of those that `steps` end because they never
    /// became ready. It comes before the count is saved, so that a restarted agent reads them again.
    pub(super) async fn keep_last_lines(&mut self, steps: &[Step]) {
        let mut failed: Vec<_> = self
            .found
            .iter()
            .filter_map(|(key, found)| self.failure_of(key, found, steps))
            .collect();
        if failed.is_empty() {
            return;
        }
        let now = Moment::now(&*self.deps.driver, &*self.deps.clock);
        failed.retain(|own| {
            !self.last_lines.has(&(own.key.clone(), own.placed.1), own.started_at_boot_ms, &now)
        });
        let mut reads = Vec::new();
        for attempt in failed {
            reads.push(with_lines(&self.deps, &self.config.data, self.masks(), attempt, &now));
        }
        let read: Vec<_> = join_all(reads).await.into_iter().flatten().collect();
        Box::pin(self.last_lines.add(read, &now)).await;
    }

    /// Saves the lines of a start that failed. If it has `placed` nothing, the known exit is that of an earlier attempt.
    pub(super) async fn keep_last_lines_of_start(&mut self, placed: Option<Placed>) {
        if placed.is_some() {
            self.keep_last_lines(&[]).await;
        }
    }

    fn failure_of(
        &self,
        key: &JobKey,
        found: &ObservedJob,
        steps: &[Step],
    ) -> Option<FailedAttempt> {
        let launch = self.log.state().job(key)?.launch.as_ref()?;
        let placed = (launch.assignment, launch.workload.spec_revision);
        let is_moving =
            matches!(self.busy.get(key), Some(ActiveStep::Starting | ActiveStep::Stopping));
        // The output of a task takes another way.
        let is_task = matches!(key.slot, Slot::Run(_));
        if launch.ended || is_moving || is_task || placed != (found.assignment, found.spec_revision)
        {
            return None;
        }
        let (reason, text) = if found.is_up() {
            ("UNREADY".to_owned(), self.unready_at_its_end(key, found, steps)?)
        } else {
            let failure = failure_of_program(found, *launch.workload.process.restart)?;
            (failure.reason, failure.text)
        };
        let report = v1::LastLinesReport {
            key: Some(api::convert::job::key_to_proto(key)),
            spec_revision: placed.1.0,
            version: launch.workload.version.clone(),
            reason,
            text,
            ..Default::default()
        };
        let started_at_boot_ms =
            found.rebooted_at_boot_ms.is_none().then_some(found.started_at_boot_ms);
        Some(FailedAttempt { key: key.clone(), placed, started_at_boot_ms, report })
    }

    /// The complaint of a job's probes, if `steps` end the job and it has had time to become ready.
    fn unready_at_its_end(
        &self,
        key: &JobKey,
        found: &ObservedJob,
        steps: &[Step],
    ) -> Option<String> {
        let unready = found.unready.as_ref()?;
        let ends = |step: &Step| {
            step.key() == key && matches!(step, Step::Replace { .. } | Step::Stop { .. })
        };
        let settled_at = found.started_at_boot_ms.saturating_add(self.config.tuning.settle_ms);
        (steps.iter().any(ends)
            && (found.is_unhealthy() || settled_at <= self.deps.driver.boottime_ms()))
        .then(|| unready.clone())
    }
}

/// The report on an attempt with its lines; `None` if its log cannot be masked, or read in time.
async fn with_lines<D: Disk>(
    deps: &super::AgentDependencies<D>,
    data: &std::path::Path,
    masks: Masks,
    attempt: FailedAttempt,
    now: &Moment,
) -> Option<(JobVersion, v1::LastLinesReport)> {
    let FailedAttempt { key, placed, started_at_boot_ms, report } = attempt;
    let job = naming::job_id(&key)?;
    let mask = masks(&job)?;
    let log = JobLog { driver: &*deps.driver, disk: &deps.disk, data, job: &job };
    let started_at_ms = started_at_boot_ms.map(|boot_ms| now.wall_ms_at(boot_ms));
    let read = timeout(READ_TIMEOUT, Box::pin(log.last_lines(placed, started_at_ms, &mask))).await;
    let Ok(Ok(lines)) = read else {
        tracing::warn!(job = %key, "could not read the last lines of a failed job");
        return None;
    };
    Some(((key, placed.1), v1::LastLinesReport { lines, masked: true, ..report }))
}
