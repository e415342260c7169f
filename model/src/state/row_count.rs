//! Counts the rows and index entries that a thread reads and writes, so that tests find work that grows with the fleet.
//!
//! Only builds with the cargo feature `planted-bugs` count. No decision reads the counts.

#[cfg(feature = "planted-bugs")]
pub use counters::RowCount;

/// Counts one lookup, or one step of an iterator.
#[inline(always)]
pub(crate) fn read() {
    #[cfg(feature = "planted-bugs")]
    counters::READ.set(counters::READ.get().wrapping_add(1));
}

/// Counts one insertion, change or removal.
#[inline(always)]
pub(crate) fn written() {
    #[cfg(feature = "planted-bugs")]
    counters::WRITTEN.set(counters::WRITTEN.get().wrapping_add(1));
}

#[cfg(feature = "planted-bugs")]
mod counters {
    use std::cell::Cell;

    thread_local! {
        pub(super) static READ: Cell<u64> = const { Cell::new(0) };
        pub(super) static WRITTEN: Cell<u64> = const { Cell::new(0) };
    }

    /// Accesses to the tables and indexes of states. A row counts each time.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct RowCount {
        /// Lookups, and steps of iterators.
        pub read: u64,
        /// Insertions, changes and removals.
        pub written: u64,
    }

    impl RowCount {
        /// The accesses of this thread so far.
        pub fn so_far() -> Self {
            Self { read: READ.get(), written: WRITTEN.get() }
        }

        /// The accesses of this thread after `earlier`.
        pub fn since(earlier: Self) -> Self {
            Self {
                read: READ.get().wrapping_sub(earlier.read),
                written: WRITTEN.get().wrapping_sub(earlier.written),
            }
        }
    }
}
