//! Coalesced wakeups. ractor's mailboxes are unbounded, so an actor gets a wake message only when
//! none is pending. Changes since then gather here, bounded by the number of names.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

/// The part of an actor's scope that changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangedScope<T: Ord> {
    /// The actor's own resource.
    pub(crate) own: bool,
    /// All children.
    pub(crate) all: bool,
    /// These children.
    pub(crate) children: BTreeSet<T>,
}

impl<T: Ord> ChangedScope<T> {
    /// The whole scope: after a start, a broken watch or a sweep.
    pub(crate) fn everything() -> Self {
        Self { own: true, all: true, children: BTreeSet::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.own && !self.all && self.children.is_empty()
    }
}

/// The pending changes of one actor. Sender and actor share them.
#[derive(Debug)]
pub(crate) struct Wakeups<T: Ord>(Arc<Mutex<ChangedScope<T>>>);

impl<T: Ord> Clone for Wakeups<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Ord> Wakeups<T> {
    pub(crate) fn new() -> Self {
        let empty = ChangedScope { own: false, all: false, children: BTreeSet::new() };
        Self(Arc::new(Mutex::new(empty)))
    }

    /// Adds changes. True if none were pending, so that a wake message must be sent.
    pub(crate) fn add(&self, more: ChangedScope<T>) -> bool {
        if more.is_empty() {
            return false;
        }
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = held.is_empty();
        held.own |= more.own;
        held.all |= more.all;
        held.children.extend(more.children);
        first
    }

    /// Takes all pending changes.
    pub(crate) fn take(&self) -> ChangedScope<T> {
        let empty = ChangedScope { own: false, all: false, children: BTreeSet::new() };
        std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_first_of_several_wakeups_is_sent() {
        let wakeups = Wakeups::new();
        let one = |n| ChangedScope { own: false, all: false, children: BTreeSet::from([n]) };
        assert!(wakeups.add(one(1)));
        assert!(!wakeups.add(one(2)));
        assert_eq!(wakeups.take().children, BTreeSet::from([1, 2]));
        assert!(wakeups.add(one(3)), "after `take` the next change needs a wake message");
    }

    #[test]
    fn empty_change_sends_no_wakeup() {
        let wakeups = Wakeups::<u8>::new();
        assert!(!wakeups.add(ChangedScope { own: false, all: false, children: BTreeSet::new() }));
    }
}
