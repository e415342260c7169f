//! Keeps a few earlier states, within a limit of rows.

use model::{Name, Revision, State};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};
use storage::lock;

/// Most states that a node keeps.
const STATES_MAX: usize = 4;

/// Most rows in them together. The newest state is kept in any case.
const ROWS_MAX: usize = 500_000;

/// A revision, and the tenant whose jobs its state has. Jobs are most of a state, and no call reads those of others.
pub(crate) type StateKey = (Revision, Option<Name>);

struct Kept {
    key: StateKey,
    state: Arc<State>,
    was_used: bool,
}

/// The results of the last rewinds, the most recently used one first.
#[derive(Default)]
pub(crate) struct PastStates(Mutex<VecDeque<Kept>>);

impl PastStates {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Kept>> {
        lock(&self.0)
    }

    pub(crate) fn get(&self, key: &StateKey) -> Option<Arc<State>> {
        let mut all = self.lock();
        let position = all.iter().position(|kept| kept.key == *key)?;
        let kept = all.remove(position)?;
        let state = kept.state.clone();
        all.push_front(Kept { was_used: true, ..kept });
        Some(state)
    }

    /// Returns whether it is the first one.
    pub(crate) fn insert(&self, key: StateKey, state: Arc<State>) -> bool {
        let mut all = self.lock();
        let is_first = all.is_empty();
        all.push_front(Kept { key, state, was_used: true });
        let mut rows = 0;
        let fitting = all.iter().take(STATES_MAX).take_while(|kept| {
            rows += kept.state.rows_count();
            rows <= ROWS_MAX
        });
        let count = fitting.count().max(1);
        let surplus = all.split_off(count);
        // Freeing a state takes time, so the lock goes first.
        drop((all, surplus));
        is_first
    }

    /// Drops the states that were not used since the last call. Returns whether any is left.
    pub(crate) fn sweep(&self) -> bool {
        let mut all = self.lock();
        let used = all.iter().take_while(|kept| kept.was_used).count();
        let unused = all.split_off(used);
        all.iter_mut().for_each(|kept| kept.was_used = false);
        drop((all, unused));
        used > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_few_recently_used_states_are_kept() {
        let (states, key) = (PastStates::default(), |revision| (Revision(revision), None));
        let firsts = [1, 2, 3, 4].map(|revision| states.insert(key(revision), Arc::default()));
        assert_eq!(firsts, [true, false, false, false]);
        assert!(states.get(&key(1)).is_some());
        states.insert(key(5), Arc::default());
        assert!(states.get(&key(2)).is_none());
        assert!(states.sweep() && states.get(&key(3)).is_some() && states.sweep());
        assert!(states.get(&key(5)).is_none());
        assert!(!states.sweep());
    }
}
