//! The memory of a job's failures, which outlasts the error in its reports.
//!
//! It follows from the sequence of reports alone. So it works with agents of any release, and with the reports that a host
//! has kept while it was out of contact. Failed starts in a row count once: the job's error shows them.

use crate::{
    Added, Context, CurrentState, Job, JobError, Phase, REGRESSION, Revision, Streak, Timestamp,
    UNSTABLE,
};
use serde::{Deserialize, Serialize};

/// The reasons for which a program ends by its own fault.
const CRASHES: [&str; 6] = ["CRASHED", "OOM", "UNHEALTHY", "COMPLETED", UNSTABLE, REGRESSION];
const UNREADY: &str = "UNREADY";
/// A job that loses its readiness this often in one wave is not waited for any longer.
const FLAPS_MAX: usize = 3;

/// Removes the agent's note about the next attempt, which was true when the agent wrote it. Deployed agents send these
/// phrases, so they cannot change.
pub fn without_retry_note(text: &str) -> &str {
    let next =
        ["; next attempt in ", "; tried again at once", "; the previous workload starts again"];
    next.into_iter().fold(text, |text, next| text.rsplit_once(next).map_or(text, |(what, _)| what))
}

/// The last failure of a job, and how often it has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobFailures {
    /// The reason of the last one; empty if an update has replaced the program since.
    pub reason: String,
    /// Its message.
    pub text: String,
    /// The time of its report.
    pub at: Timestamp,
    /// Whether the job has yet to run well again.
    is_down: bool,
    /// The failures since the job's last update.
    since_update: Streak,
    /// The crashes under the job's present spec. Other failures more often come from outside, and halt no rollout.
    crashes: Streak,
    /// The failures under the last spec that had reached all clusters.
    before_update: Streak,
    /// When the job left that spec.
    updated_at: Timestamp,
    /// Whether it was down then.
    was_down: bool,
    /// Whether the job runs the program of that spec, because the update left it alone or was taken back.
    is_unchanged: bool,
    /// The last times at which a stable run of the job's present spec lost its readiness, the oldest first.
    flaps: Added<1710, Vec<Timestamp>>,
}

impl JobFailures {
    /// The present series. An update ends it, unless the new program fails too.
    pub fn streak(&self) -> Streak {
        let is_relapse = self.since_update.count > 0 && self.before_update.until().is_some();
        if self.is_unchanged || is_relapse {
            self.before_update.followed_by(self.since_update)
        } else {
            self.since_update
        }
    }

    fn is_regression(&self, streak: Streak) -> bool {
        !self.was_down && streak.is_worse_than(self.before_update, self.updated_at)
    }

    /// The number of crashes under the job's present spec, if they repeat and the program did clearly better before.
    pub fn new_crashes(&self) -> Option<u32> {
        self.is_regression(self.crashes).then_some(self.crashes.count)
    }

    /// The begin of the trouble: after the job's last update if it got clearly worse then, and otherwise as far back as it goes.
    pub fn began_at(&self) -> Timestamp {
        if self.is_regression(self.since_update) {
            self.since_update.first_at
        } else {
            self.before_update.followed_by(self.since_update).first_at
        }
    }

    /// Follows the job to another spec. Only a `stable` one, which all clusters had, is a measure for its successors.
    pub(crate) fn note_update(
        &mut self,
        [from, to, stable]: [Revision; 3],
        goes_on: bool,
        now: Timestamp,
    ) {
        if from == to {
            return;
        }
        if to < from {
            (self.is_down, self.is_unchanged) = (self.was_down, true);
            self.since_update = Streak::default();
        } else if from <= stable {
            let streak = self.streak();
            self.before_update = if streak.is_open(now) { streak } else { Streak::default() };
            (self.updated_at, self.was_down, self.is_unchanged) = (now, self.is_down, goes_on);
            self.since_update = Streak::default();
        } else if !goes_on {
            (self.since_update, self.is_unchanged) = (Streak::default(), false);
        }
        (self.crashes, self.flaps) = Default::default();
        if !goes_on {
            (self.reason, self.text) = Default::default();
        }
    }
}

/// Whether a copy runs, and its host has cleared any earlier failure.
fn is_well(current: &CurrentState) -> bool {
    current.phase == Phase::Running && current.error.as_ref().is_none_or(|error| error.attempt == 0)
}

/// The failure of the program that a report is the first to tell.
fn new_failure<'a>(before: &CurrentState, after: &'a CurrentState) -> Option<&'a JobError> {
    // A copy that is being stopped repeats its last error.
    let is_new = after.error != before.error && after.phase != Phase::Stopping;
    let run = |own: &CurrentState| (own.order, own.spec_revision, own.restarts);
    after.error.as_deref().filter(|_| is_new).filter(|error| match error.reason.as_str() {
        UNREADY => before.phase == Phase::Running && run(before) == run(after),
        // A reboot would have ended the session too.
        "GUARD_LOST" => before.stable && before.number.session == after.number.session,
        // These stay while the program runs again.
        UNSTABLE | REGRESSION => error.attempt > 0 && after.phase != Phase::Running,
        other => CRASHES.contains(&other),
    })
}

impl Job {
    /// Takes in a report of an active copy.
    pub(crate) fn note_report(
        &mut self,
        before: &CurrentState,
        after: &CurrentState,
        context: &Context,
    ) {
        let now = context.time;
        // Some errors, such as a lost address, leave the program running.
        let is_new_error = before.error.is_none() && after.error.is_some();
        let ends_run = before.stable && is_well(before) && (!is_well(after) || is_new_error);
        if ends_run && !context.is_before(18) {
            self.ran_until.0 = Some(now);
        }
        // The version that a rollback replaces says nothing about the one before.
        if after.spec_revision > self.workload.spec_revision {
            return;
        }
        let Some(error) = new_failure(before, after) else {
            if let Some(failures) = self.failures.as_deref_mut().filter(|_| is_well(after)) {
                failures.is_down = false;
            }
            return;
        };
        let failures = self.failures.0.get_or_insert_default();
        // A failed liveness probe stops the program first.
        let counts = !failures.is_down && (is_well(before) || before.phase == Phase::Stopping);
        // If the last outage ended in a crash, this one may too, and must not become a second problem meanwhile.
        let streak = failures.streak();
        let is_symptom = error.reason == UNREADY
            && CRASHES.contains(&failures.reason.as_str())
            && streak.is_open(now)
            && failures.at >= streak.last_at;
        let is_ordered = after.spec_revision == self.workload.spec_revision;
        // A program often stops answering before it crashes.
        let was_unready =
            failures.is_down && failures.crashes.last_at < failures.since_update.last_at;
        // Some programs end by design, and rely on their restart.
        let is_clean_exit = !context.is_before(18) && error.reason == "COMPLETED" && before.stable;
        let is_crash = CRASHES.contains(&error.reason.as_str()) && !is_clean_exit;
        if (counts || was_unready) && is_ordered && is_crash {
            failures.crashes.add(now);
        }
        // The reports that a host has kept while it was away may be days apart, and its link may have been the cause.
        let is_flap = error.reason == UNREADY
            && before.stable
            && before.number.session == after.number.session;
        if is_flap && is_ordered && !context.is_before(17) {
            failures.flaps.0.push(now);
            if failures.flaps.len() > FLAPS_MAX {
                failures.flaps.0.remove(0);
            }
        }
        if counts && is_ordered {
            failures.since_update.add(now);
        } else if counts {
            failures.before_update.add(now);
        }
        failures.is_down = true;
        if (is_ordered || failures.is_unchanged) && !is_symptom {
            failures.at = now;
            failures.reason.clone_from(&error.reason);
            failures.text.clone_from(&error.text);
        }
    }

    /// Whether it has lost its readiness repeatedly since a time.
    pub(crate) fn has_flapped(&self, since: Timestamp) -> bool {
        let flaps = self.failures.iter().flat_map(|failures| failures.flaps.iter());
        self.active && flaps.filter(|at| **at >= since).count() >= FLAPS_MAX
    }

    /// Its trouble in that case.
    pub(crate) fn flapping(&self, since: Timestamp) -> Option<String> {
        let JobFailures { reason, text, .. } = self.failures.as_deref()?;
        self.has_flapped(since)
            .then(|| format!("keeps losing its readiness: {reason}: {}", without_retry_note(text)))
    }

    /// The time until which its failures are a problem, even while it runs.
    pub fn recurs_until(&self) -> Option<Timestamp> {
        self.failures
            .as_deref()
            .filter(|own| self.active && !own.reason.is_empty())?
            .streak()
            .until()
    }
}
