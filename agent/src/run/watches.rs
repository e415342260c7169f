//! Decides which jobs need a probe, from the notices of their guards.
//!
//! A notice carries no state, and only makes its job due for a probe. A job is left alone once a probe that began after
//! its last notice has been answered. All other jobs are probed at each tick, so a lost answer costs time but no change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::JobKey;
use tokio::task::JoinSet;

use crate::driver::{GuardWatch, GuardWatcher};
use crate::host::naming::job_id;

/// The longest time between two probes of a quiet guard.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(30);

/// The state of the watch on one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Watch {
    /// The guard has not confirmed it yet.
    Opening,
    /// A notice has come since the last probe began.
    Changed,
    /// A probe has begun since the last notice.
    Asked,
    /// That probe was answered.
    Quiet,
    /// The connection has ended since the last probe began.
    Closed,
    /// There is no connection.
    Polled,
    /// The connection leads to an earlier guard, which outlives a job directory that was deleted.
    Outdated,
}

/// The watches on the running jobs. A job has at most one, which ends with its guard.
pub(super) struct JobWatches {
    /// `None` if the driver's jobs announce nothing.
    watcher: Option<GuardWatcher>,
    watches_max: usize,
    jobs: BTreeMap<JobKey, Watch>,
    /// Each task waits for one notice.
    notices: JoinSet<(JobKey, Option<GuardWatch>)>,
}

impl JobWatches {
    pub(super) fn new(watcher: Option<GuardWatcher>, watches_max: usize) -> Self {
        Self { watcher, watches_max, jobs: BTreeMap::new(), notices: JoinSet::new() }
    }

    /// Whether the driver has guards to watch.
    pub(super) fn is_enabled(&self) -> bool {
        self.watcher.is_some()
    }

    /// Opens watches for the `running` jobs that have none, as far as the limit allows.
    pub(super) fn follow(&mut self, running: &BTreeSet<JobKey>) {
        let Some(watcher) = &self.watcher else { return };
        self.jobs.retain(|key, watch| {
            !matches!(watch, Watch::Closed | Watch::Polled) || running.contains(key)
        });
        for key in running {
            if self.jobs.contains_key(key) || self.notices.len() >= self.watches_max {
                continue;
            }
            let Some(job) = job_id(key) else { continue };
            self.jobs.insert(key.clone(), Watch::Opening);
            let (watcher, key) = (watcher.clone(), key.clone());
            self.notices.spawn(async move { (key, watcher.open(&job).await) });
        }
    }

    /// Waits for a notice or the end of a watch, and takes all that have come. `None` if there is no watch.
    pub(super) async fn hear(&mut self) -> Option<()> {
        let mut heard = vec![self.notices.join_next().await?];
        heard.extend(std::iter::from_fn(|| self.notices.try_join_next()));
        for (key, watch) in heard.into_iter().flatten() {
            if self.jobs.get(&key) == Some(&Watch::Outdated) {
                self.jobs.remove(&key);
                continue;
            }
            let Some(watch) = watch else {
                self.jobs.insert(key, Watch::Closed);
                continue;
            };
            self.jobs.insert(key.clone(), Watch::Changed);
            self.notices.spawn(async move { (key, watch.changed().await) });
        }
        Some(())
    }

    /// Whether a job needs a probe at once.
    pub(super) fn has_changed(&self, key: &JobKey) -> bool {
        matches!(self.jobs.get(key), Some(Watch::Changed | Watch::Closed))
    }

    /// Whether the known state of a job holds until its next notice.
    pub(super) fn is_quiet(&self, key: &JobKey) -> bool {
        self.jobs.get(key) == Some(&Watch::Quiet)
    }

    /// Notes that a job may have a new guard. It is polled until its watch can be replaced.
    pub(super) fn note_started(&mut self, key: &JobKey) {
        for open in [Watch::Opening, Watch::Changed, Watch::Asked, Watch::Quiet] {
            self.advance(key, open, Watch::Outdated);
        }
    }

    /// Notes that a probe of a job begins.
    pub(super) fn note_asked(&mut self, key: &JobKey) {
        self.advance(key, Watch::Changed, Watch::Asked);
        self.advance(key, Watch::Closed, Watch::Polled);
    }

    /// Notes that the answer to that probe has become the known state.
    pub(super) fn note_answered(&mut self, key: &JobKey) {
        self.advance(key, Watch::Asked, Watch::Quiet);
    }

    /// Makes the quiet jobs due, because a guard that hangs is quiet too. The others get a new watch.
    pub(super) fn check_all(&mut self) {
        self.jobs.retain(|_, watch| *watch != Watch::Polled);
        for watch in self.jobs.values_mut().filter(|watch| **watch == Watch::Quiet) {
            *watch = Watch::Changed;
        }
    }

    fn advance(&mut self, key: &JobKey, from: Watch, to: Watch) {
        if let Some(watch) = self.jobs.get_mut(key).filter(|watch| **watch == from) {
            *watch = to;
        }
    }
}
