//! The present failure of a job, and when it began.

use super::ProblemCause;
use crate::FleetView;
use api::job_reason::without_retry_note;
use model::{HeldUpdate, Job, JobKey, Phase, Timestamp};

/// A program may take this long to become ready before that is a problem, in ms.
const UNREADY_MS: u64 = 60_000;

impl<'a> FleetView<'a> {
    /// The failure of a job on a host in contact. Waiting for another application is none.
    pub(crate) fn cause(self, key: &JobKey, job: &'a Job) -> Option<ProblemCause<'a>> {
        let copy = job.placements.last();
        if copy.is_some_and(|copy| self.is_lost(&copy.host)) {
            return None;
        }
        self.last_cause(key, job, self.now)
    }

    /// The failure of a job by its last report, even if its host is lost. It was last known to be quiet at `seen_at`.
    pub(crate) fn last_cause(
        self,
        key: &JobKey,
        job: &'a Job,
        seen_at: Timestamp,
    ) -> Option<ProblemCause<'a>> {
        let copy = job.placements.last();
        let recurs = copy.is_some() && job.recurs_until().is_some_and(|until| seen_at <= until);
        let recurring = job.failures.as_deref().filter(|_| recurs);
        let began_at = job.progress_since.max(job.ran_until.0.unwrap_or_default());
        let cause = |reason: &'a str, text: &'a str| {
            let streak = recurring.filter(|own| own.reason == reason).map(|own| own.streak());
            let since = streak.map_or(began_at, |streak| streak.first_at);
            ProblemCause { reason, text, since, streak }
        };
        if let Some(held) = job.held.as_deref() {
            // The job runs on, so its own times say nothing about the update.
            let row = self.state.deployment(self.tenant, &key.deployment);
            let since = row.map_or(began_at, |row| row.note.at.max(job.progress_since));
            return Some(ProblemCause { since, ..cause(HeldUpdate::REASON, &held.text) });
        }
        let error = copy.and_then(|copy| copy.current.as_ref()).and_then(|current| {
            current.error.as_deref().filter(|error| match error.reason.as_str() {
                "STOPPED" | model::DEFERRED | model::DEFER_EXPIRED => false,
                reason if model::CHART_FLAWS.contains(&reason) => true,
                model::LOOPBACK | model::ADDRESS => true,
                "UNREADY" | "WAITING" => {
                    self.now.since_ms(job.progress_since) > UNREADY_MS
                        && !self.state.waits_for_download(key, job, self.now)
                }
                // Between two crashes a job runs for a moment.
                _ => !(current.phase == Phase::Running && current.stable),
            })
        });
        if let Some(error) = error {
            return Some(cause(&error.reason, without_retry_note(&error.text)));
        }
        if let Some(last) = recurring {
            return Some(cause(&last.reason, without_retry_note(&last.text)));
        }
        let trouble = job.trouble.as_deref()?;
        let waits = self.state.dependency_hold(key, &job.workload).is_some()
            || self.state.waits_for_download(key, job, self.now);
        (!waits || trouble.reason != "UNSCHEDULABLE").then(|| cause(&trouble.reason, &trouble.text))
    }
}
