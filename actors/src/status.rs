//! The last run, error and crash count of every actor, for `muster inspect`.

use model::{JobKey, Name};
use serde::Serialize;
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Crashes with less than this time between them are one series, which ends this long after its last.
const SERIES_GAP: Duration = Duration::from_secs(30 * 60);

/// The place of an actor in the tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ActorPath {
    Root,
    Tenant(Name),
    Cluster(Name, Name),
    Job(JobKey),
    /// Tenant, name and actor id. The id keeps a loop that is ending from removing the status of its successor.
    Loop(Option<Name>, String, u64),
}

impl ActorPath {
    /// The path of the supervising actor.
    fn above(&self) -> Option<Self> {
        match self {
            Self::Root | Self::Loop(..) => None,
            Self::Tenant(_) => Some(Self::Root),
            Self::Cluster(tenant, _) => Some(Self::Tenant(tenant.clone())),
            Self::Job(key) => Some(Self::Cluster(key.tenant.clone(), key.cluster.clone())),
        }
    }
}

impl fmt::Display for ActorPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => f.write_str("root"),
            Self::Loop(None, name, _) => write!(f, "loops/{name}"),
            Self::Loop(Some(tenant), name, _) => write!(f, "tenants/{tenant}/{name}"),
            Self::Tenant(tenant) => write!(f, "tenants/{tenant}"),
            Self::Cluster(tenant, cluster) => write!(f, "tenants/{tenant}/clusters/{cluster}"),
            Self::Job(key) => {
                write!(f, "tenants/{}/clusters/{}/jobs/{key}", key.tenant, key.cluster)
            }
        }
    }
}

/// Counters and the last result of one actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ActorStatus {
    /// Path in the tree, such as `tenants/acme/clusters/north`.
    pub path: String,
    /// Whether the actor runs now; false while it waits for a restart.
    pub up: bool,
    /// Number of runs since the process started.
    pub runs: u64,
    /// Number of proposed commands.
    pub proposed: u64,
    /// Number of crashes.
    pub crashes: u64,
    /// Crashes of direct children, removed ones included.
    pub crashes_below: u64,
    /// Revision of the state in the last run.
    pub revision: u64,
    /// Result of the last run, in one line.
    pub last_run: String,
    /// The last error or crash; it stays after recovery.
    pub last_error: Option<String>,
}

/// The status of all actors. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ActorStatuses(
    Arc<Mutex<BTreeMap<ActorPath, ActorStatus>>>,
    /// By path. Unlike a status, a series outlasts its actor, and finding it needs no walk over all actors.
    Arc<Mutex<BTreeMap<String, CrashSeries>>>,
);

/// The recent crashes of one actor.
#[derive(Clone, Debug)]
pub struct CrashSeries {
    /// Path of the actor.
    pub path: String,
    /// Number of crashes.
    pub crashes: u64,
    /// The last error.
    pub error: String,
    last_at: Instant,
}

impl ActorStatuses {
    /// Status of every actor, in tree order.
    pub fn all(&self) -> Vec<ActorStatus> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The longest series that has not ended, if it has more than one crash.
    pub fn crashing(&self) -> Option<CrashSeries> {
        self.series().values().filter(|own| own.crashes > 1).max_by_key(|own| own.crashes).cloned()
    }

    fn series(&self) -> MutexGuard<'_, BTreeMap<String, CrashSeries>> {
        let mut all = self.1.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, own| own.last_at.elapsed() < SERIES_GAP);
        all
    }

    /// Changes the status of one actor, and adds it if it is new.
    pub(crate) fn update(&self, path: &ActorPath, change: impl FnOnce(&mut ActorStatus)) {
        let mut statuses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let status = statuses
            .entry(path.clone())
            .or_insert_with(|| ActorStatus { path: path.to_string(), ..ActorStatus::default() });
        change(status);
    }

    /// Logs and records the crash of an actor that restarts after `delay`.
    pub(crate) fn restarting(&self, path: &ActorPath, delay: Duration, error: &str) {
        let delay_ms = delay.as_millis();
        tracing::error!(actor = %path, error, delay_ms, "actor crashed, restarting");
        self.crashed(path, error);
    }

    /// Records a crash for the actor and for its supervisor.
    pub(crate) fn crashed(&self, path: &ActorPath, error: &str) {
        self.update(path, |status| {
            status.up = false;
            status.crashes += 1;
            status.last_error = Some(error.to_owned());
        });
        if let Some(above) = path.above() {
            self.update(&above, |status| status.crashes_below += 1);
        }
        let (mut all, path, error) = (self.series(), path.to_string(), error.to_owned());
        let crashes = all.get(&path).map_or(1, |own| own.crashes + 1);
        all.insert(path.clone(), CrashSeries { path, crashes, error, last_at: Instant::now() });
    }

    /// Marks the tree as down and removes those that never crashed. The others keep their crash
    /// counts.
    pub(crate) fn all_down(&self) {
        let mut statuses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        statuses.retain(|path, status| {
            let is_loop = matches!(path, ActorPath::Loop(..));
            status.up &= is_loop;
            is_loop || status.crashes + status.crashes_below > 0
        });
    }

    /// Removes an actor that is no longer needed.
    pub(crate) fn remove(&self, path: &ActorPath) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn repeated_crashes_count_until_they_have_stayed_away() {
        let statuses = ActorStatuses::default();
        let crashes = || statuses.crashing().map(|series| series.crashes);
        for wanted in [None, Some(2), Some(3)] {
            statuses.crashed(&ActorPath::Root, "planted");
            advance(SERIES_GAP / 2).await;
            assert_eq!(crashes(), wanted);
        }
        advance(SERIES_GAP / 2).await;
        statuses.crashed(&ActorPath::Root, "planted");
        assert_eq!(crashes(), None);
    }
}
