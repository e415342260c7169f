//! The maps and sets of indexes: those of `imbl`, with each access counted by `row_count`.
//!
//! A call through `Deref` counts as one read, and one through `DerefMut` as one write. So only the iterators are
//! defined here, which count each entry.

use super::row_count;
use imbl::{ordmap, ordset, shared_ptr::DefaultSharedPtr};
use std::ops::{Deref, DerefMut, RangeBounds};

/// A persistent ordered map.
pub(crate) type OrdMap<K, V> = Counted<imbl::OrdMap<K, V>>;
/// A persistent ordered set.
pub(crate) type OrdSet<T> = Counted<imbl::OrdSet<T>>;

/// A collection whose accesses are counted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Counted<C>(C);

impl<C> Deref for Counted<C> {
    type Target = C;

    fn deref(&self) -> &C {
        row_count::read();
        &self.0
    }
}

impl<C> DerefMut for Counted<C> {
    fn deref_mut(&mut self) -> &mut C {
        row_count::written();
        &mut self.0
    }
}

impl<K: Ord, V> OrdMap<K, V> {
    pub(crate) fn iter(&self) -> Entries<ordmap::Iter<'_, K, V, DefaultSharedPtr>> {
        Entries(self.0.iter())
    }

    pub(crate) fn values(&self) -> Entries<ordmap::Values<'_, K, V, DefaultSharedPtr>> {
        Entries(self.0.values())
    }

    pub(crate) fn range<R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> Entries<ordmap::RangedIter<'_, K, V, DefaultSharedPtr>> {
        Entries(self.0.range::<R, K>(range))
    }
}

impl<T: Ord> OrdSet<T> {
    pub(crate) fn iter(&self) -> Entries<ordset::Iter<'_, T, DefaultSharedPtr>> {
        Entries(self.0.iter())
    }

    pub(crate) fn range<R: RangeBounds<T>>(
        &self,
        range: R,
    ) -> Entries<ordset::RangedIter<'_, T, DefaultSharedPtr>> {
        Entries(self.0.range::<R, T>(range))
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a OrdMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Entries<ordmap::Iter<'a, K, V, DefaultSharedPtr>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T: Ord> IntoIterator for &'a OrdSet<T> {
    type Item = &'a T;
    type IntoIter = Entries<ordset::Iter<'a, T, DefaultSharedPtr>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// An iterator whose steps are counted.
#[derive(Clone)]
pub(crate) struct Entries<I>(I);

impl<I: Iterator> Iterator for Entries<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        row_count::read();
        self.0.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<I: DoubleEndedIterator> DoubleEndedIterator for Entries<I> {
    fn next_back(&mut self) -> Option<I::Item> {
        row_count::read();
        self.0.next_back()
    }
}
