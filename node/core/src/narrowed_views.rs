//! The narrowed states from which limited callers read. A node keeps those in use, because following the whole state is
//! much cheaper than narrowing it.

use crate::health::KeptHealth;
use model::{Name, NarrowedState, RoleLimits, State, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use storage::lock;

/// A kept state holds on to old rows, so the next limited read drops one that was idle for this long, in ms.
const IDLE_MS: u64 = 5 * 60_000;
const VIEWS_MAX: usize = 256;
/// All kept states together have at most this many rows, and twice those of the whole state.
const SPARE_ROWS: usize = 100_000;

type ViewKey = (Name, RoleLimits);

#[derive(Default)]
struct KeptView {
    /// Locked while it is brought up to date, so that callers with equal limits share the work.
    state: Arc<Mutex<Option<NarrowedState>>>,
    health: KeptHealth,
    rows: usize,
    used_at: Timestamp,
}

/// The narrowed states of a node, by tenant and limits. Clones share them.
#[derive(Clone, Default)]
pub struct NarrowedViews(Arc<Mutex<BTreeMap<ViewKey, KeptView>>>);

impl NarrowedViews {
    /// Narrows the result of `fork`, which is called once it is this caller's turn.
    pub(crate) fn narrow(
        &self,
        (tenant, limits): (&Name, &RoleLimits),
        time: Timestamp,
        fork: impl FnOnce() -> (State, Timestamp),
    ) -> (State, Timestamp) {
        let key = (tenant.clone(), limits.clone());
        let new = || KeptView { used_at: time, ..KeptView::default() };
        let slot = lock(&self.0).entry(key.clone()).or_insert_with(new).state.clone();
        let mut slot = lock(&slot);
        let (whole, now) = fork();
        // It is taken out, so that a panic leaves no half-written state behind.
        let kept = match slot.take() {
            Some(mut kept) => {
                kept.follow(&whole);
                kept
            }
            None => NarrowedState::new(&whole, tenant, limits),
        };
        let state = slot.insert(kept).state().clone();
        let rows = (state.rows_count(), SPARE_ROWS + 2 * whole.rows_count());
        self.note_use(&key, rows, time);
        (state, now)
    }

    pub(crate) fn health(&self, tenant: &Name, limits: &RoleLimits) -> KeptHealth {
        let all = lock(&self.0);
        all.get(&(tenant.clone(), limits.clone())).map(|own| own.health.clone()).unwrap_or_default()
    }

    /// Notes the use of a state, and drops those that were used least recently until the rest fits.
    fn note_use(&self, key: &ViewKey, (rows, rows_max): (usize, usize), now: Timestamp) {
        let mut all = lock(&self.0);
        if let Some(own) = all.get_mut(key) {
            (own.rows, own.used_at) = (rows, now);
        }
        all.retain(|_, own| now.since_ms(own.used_at) < IDLE_MS);
        while all.len() > VIEWS_MAX || all.values().map(|own| own.rows).sum::<usize>() > rows_max {
            let others = all.iter().filter(|(other, _)| *other != key);
            let oldest = others.min_by_key(|(_, own)| own.used_at).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { break };
            all.remove(&oldest);
        }
    }
}
