//! The summaries that the viewers of a tenant share if their limits are equal. They hold nothing else that depends on
//! a caller, and no state.
//!
//! A viewer takes the lock of its tenant, and computes a summary only if none there is fresh enough. The computation
//! holds that lock, so all who arrive meanwhile need one more between them.

use api::v1;
use model::{Name, RoleLimits, Timestamp};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};
use storage::lock;

/// Problems also depend on the time, so a summary serves only callers that come this soon after its fork, in ms.
const FRESH_MS: u64 = 1_000;
/// Most groupings of one tenant that are kept.
const GROUPINGS_MAX: usize = 8;

/// The summary that a caller needs.
pub(super) struct SummaryNeed {
    pub(super) group_by: Option<String>,
    /// The earliest revision that will do.
    pub(super) revision: u64,
    /// The time of the call.
    pub(super) now: Timestamp,
}

struct Computed {
    group_by: Option<String>,
    forked_at: Timestamp,
    summary: v1::FleetSummary,
}

impl Computed {
    fn is_fresh(&self, now: Timestamp) -> bool {
        now.since_ms(self.forked_at) < FRESH_MS
    }
}

/// The last summaries of one tenant, the newest first.
#[derive(Default)]
pub(super) struct TenantSummaries(VecDeque<Computed>);

impl TenantSummaries {
    pub(super) fn find(&self, need: &SummaryNeed) -> Option<v1::FleetSummary> {
        let own = self.0.iter().find(|own| own.group_by == need.group_by)?;
        (own.summary.revision >= need.revision && own.is_fresh(need.now))
            .then(|| own.summary.clone())
    }

    pub(super) fn keep(
        &mut self,
        group_by: Option<String>,
        forked_at: Timestamp,
        summary: v1::FleetSummary,
    ) {
        self.0.retain(|own| own.group_by != group_by);
        self.0.truncate(GROUPINGS_MAX - 1);
        self.0.push_front(Computed { group_by, forked_at, summary });
    }
}

type TenantLock = Arc<tokio::sync::Mutex<TenantSummaries>>;

/// The summaries of all tenants that have viewers.
#[derive(Default)]
pub(super) struct Summaries(Mutex<BTreeMap<(Name, Option<RoleLimits>), TenantLock>>);

impl Summaries {
    /// Those of one tenant within some limits. Others without a caller and without a fresh summary are dropped.
    pub(super) fn of(
        &self,
        tenant: &Name,
        limits: Option<RoleLimits>,
        now: Timestamp,
    ) -> TenantLock {
        let mut all = lock(&self.0);
        all.retain(|_, own| {
            Arc::strong_count(own) > 1
                || own.try_lock().is_ok_and(|own| own.0.iter().any(|last| last.is_fresh(now)))
        });
        all.entry((tenant.clone(), limits)).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    #[test]
    fn summary_serves_only_its_grouping_up_to_its_revision_and_not_for_long() {
        let (all, forked_at) = (Summaries::default(), Timestamp(5_000));
        let keep = |key: &str| {
            let summary = v1::FleetSummary { revision: 7, ..Default::default() };
            let own = all.of(&name("acme"), None, forked_at);
            own.try_lock().unwrap().keep(Some(key.to_owned()), forked_at, summary);
        };
        let serves = |key: &str, revision: u64, after_ms: u64| {
            let (group_by, now) = (Some(key.to_owned()), forked_at.plus_ms(after_ms));
            let own = all.of(&name("acme"), None, forked_at);
            own.try_lock().unwrap().find(&SummaryNeed { group_by, revision, now }).is_some()
        };
        keep("region");
        assert!(serves("region", 7, 0) && serves("region", 6, FRESH_MS - 1));
        assert!(!serves("region", 8, 0) && !serves("region", 7, FRESH_MS) && !serves("size", 7, 0));
        (0..GROUPINGS_MAX).for_each(|number| keep(&format!("key{number}")));
        assert!(serves("key0", 7, 0) && !serves("region", 7, 0));
        drop(all.of(&name("other"), None, forked_at.plus_ms(FRESH_MS)));
        assert!(!all.0.lock().unwrap().contains_key(&(name("acme"), None)));
    }
}
