//! Brings packages up to date in the background. A request for a copy waits a moment for that, and then gets the stored
//! metadata, so a registry that hangs delays an install once and not for each package.

use super::{NpmAccess, NpmStore, tarballs::Uninspected};
use model::Name;
use node_core::limits::FairPool;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Time for which copied metadata counts as current.
const FRESH: Duration = Duration::from_secs(300);
/// Time after a failed refresh until the next.
const RETRY: Duration = Duration::from_secs(5);
/// Time from the start of a refresh for which requests wait.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// After a wait in vain, a tenant's requests do not wait for this time, or until a refresh is quick.
const SLOW: Duration = Duration::from_secs(30);
/// Longest refresh. A registry that sends a byte now and then runs into no other timeout.
const LONGEST: Duration = Duration::from_secs(300);
/// Most refreshes at a time. A further package is served as it is.
const RUNNING_MAX: usize = 256;
/// Most packages whose last refresh a node remembers.
const KNOWN_MAX: usize = 100_000;

/// A refresh that has begun.
#[derive(Clone)]
pub(super) struct Refresh {
    began: Instant,
    pub(super) ended: CancellationToken,
}

enum Freshness {
    Running(Refresh),
    /// The last refresh has succeeded, and the next is due at this time.
    Fresh(Instant),
    /// The last refresh has failed, and the next is due at this time.
    Failed(Instant),
}

/// The refreshes of one node.
pub(super) struct Refreshes {
    known: Mutex<BTreeMap<(Name, String), Freshness>>,
    /// The tenants whose registries are slow, and until when.
    slow: Mutex<BTreeMap<Name, Instant>>,
    places: Arc<FairPool>,
}

fn key(at: &NpmAccess) -> (Name, String) {
    (at.tenant.clone(), at.name.clone())
}

impl Refreshes {
    pub(super) fn new() -> Self {
        Self { known: Mutex::default(), slow: Mutex::default(), places: FairPool::new(RUNNING_MAX) }
    }

    pub(super) fn is_fresh(&self, at: &NpmAccess) -> bool {
        matches!(lock(&self.known).get(&key(at)), Some(Freshness::Fresh(due)) if Instant::now() < *due)
    }

    pub(super) fn note_fresh(&self, at: &NpmAccess) {
        self.note(at, Freshness::Fresh(Instant::now() + FRESH));
    }

    fn note(&self, at: &NpmAccess, freshness: Freshness) {
        let mut known = lock(&self.known);
        if known.len() >= KNOWN_MAX {
            known.retain(|_, freshness| matches!(freshness, Freshness::Running(_)));
        }
        known.insert(key(at), freshness);
    }

    /// Waits briefly for the refresh of a copy.
    pub(super) async fn wait_for_copy(&self, tenant: &Name, refresh: &Refresh) {
        let until = refresh.began + PATIENCE;
        if Instant::now() < until
            && !self.is_slow(tenant)
            && timeout_at(until, refresh.ended.cancelled()).await.is_err()
        {
            self.note_slow(tenant);
        }
    }

    pub(super) fn is_slow(&self, tenant: &Name) -> bool {
        lock(&self.slow).get(tenant).is_some_and(|until| Instant::now() < *until)
    }

    pub(super) fn note_slow(&self, tenant: &Name) {
        let (mut slow, now) = (lock(&self.slow), Instant::now());
        slow.retain(|_, until| now < *until);
        slow.insert(tenant.clone(), now + SLOW);
    }
}

impl NpmStore {
    /// The running refresh of a package. It begins one if that is due, or if `is_forced`.
    pub(super) fn refresh(self: &Arc<Self>, at: &NpmAccess, is_forced: bool) -> Option<Refresh> {
        let (mut known, began) = (lock(&self.refreshes.known), Instant::now());
        match known.get(&key(at)) {
            Some(Freshness::Running(running)) if !running.ended.is_cancelled() => {
                return Some(running.clone());
            }
            Some(Freshness::Fresh(due) | Freshness::Failed(due)) if began < *due && !is_forced => {
                return None;
            }
            _ => {}
        }
        let place = self.refreshes.places.one_for(&at.tenant).ok()?;
        let refresh = Refresh { began, ended: CancellationToken::new() };
        known.insert(key(at), Freshness::Running(refresh.clone()));
        drop(known);
        let held = (place, refresh.ended.clone().drop_guard());
        let (store, at) = (self.clone(), self.own_access(&at.tenant, &at.name));
        drop(self.artifacts.spawn(async move {
            let _held = held;
            let result = timeout(LONGEST, Box::pin(store.update(&at))).await;
            let late = |_| Err(Status::deadline_exceeded("its registry is too slow"));
            store.note_end(&at, began, result.unwrap_or_else(late));
        }));
        Some(refresh)
    }

    /// Copies a package again, and looks for shrinkwrap files. Returns whether it is a copy.
    async fn update(&self, at: &NpmAccess) -> Result<bool, Status> {
        let mut state = self.state().await?;
        let is_foreign = at.is_foreign(&state)?;
        if is_foreign && self.copy(&state, at).await? {
            state = self.state().await?;
        }
        let found = self.load(&state, at).await?;
        let uninspected = found.map(|found| Uninspected::of(&found.0, &state, at));
        if let Some(uninspected) = uninspected {
            self.inspect((&state, at), uninspected).await;
        }
        Ok(is_foreign)
    }

    fn note_end(&self, at: &NpmAccess, began: Instant, result: Result<bool, Status>) {
        match result {
            Ok(is_copy) => {
                if is_copy && began.elapsed() < PATIENCE {
                    lock(&self.refreshes.slow).remove(&at.tenant);
                }
                self.refreshes.note_fresh(at);
            }
            Err(error) => {
                tracing::warn!(package = at.name, error = error.message(), "serving an older copy");
                self.refreshes.note(at, Freshness::Failed(Instant::now() + RETRY));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_package_of_a_tenant_waits_for_a_slow_registry() {
        let refreshes = Refreshes::new();
        for (tenant, waits) in [("acme", true), ("acme", false), ("other", true)] {
            let refresh = Refresh { began: Instant::now(), ended: CancellationToken::new() };
            refreshes.wait_for_copy(&name(tenant), &refresh).await;
            assert_eq!(refresh.began.elapsed().as_secs(), if waits { 2 } else { 0 }, "{tenant}");
        }
    }
}
