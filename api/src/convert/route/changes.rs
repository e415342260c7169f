//! The difference between two routing tables: a control node finds it, and an agent applies it.

use crate::v1;
use std::collections::{BTreeMap, BTreeSet};

/// The changes that turn one table into another; `None` if they are equal. The caller sets the revisions.
pub fn between(before: &v1::RoutingTable, after: &v1::RoutingTable) -> Option<v1::RoutingChanges> {
    let mut changes = v1::RoutingChanges::default();
    for (name, route) in &after.routes {
        if before.routes.get(name) != Some(route) {
            changes.routes.insert(name.clone(), route.clone());
        }
    }
    let removed = before.routes.keys().filter(|name| !after.routes.contains_key(*name));
    changes.removed_routes = removed.cloned().collect();
    let absent = v1::RoutedApplication::default();
    let keys: BTreeSet<&String> =
        before.applications.keys().chain(after.applications.keys()).collect();
    for key in keys {
        let was = before.applications.get(key).unwrap_or(&absent);
        let is = after.applications.get(key).unwrap_or(&absent);
        if was != is {
            changes.applications.insert(key.clone(), of_application(was, is));
        }
    }
    (changes != v1::RoutingChanges::default()).then_some(changes)
}

fn place_of(copy: &v1::RoutedCopy) -> [&str; 3] {
    [copy.slot.as_str(), copy.host.as_str(), copy.address.as_str()]
}

/// A copy is kept only if it is the next one in both lists, so the result is right for any order.
fn of_application(
    before: &v1::RoutedApplication,
    after: &v1::RoutedApplication,
) -> v1::RoutedApplicationChanges {
    let wanted: BTreeMap<[&str; 3], &v1::RoutedCopy> =
        after.copies.iter().map(|copy| (place_of(copy), copy)).collect();
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    let mut rest = (0_u32..).zip(&before.copies).peekable();
    for (position, copy) in (0_u32..).zip(&after.copies) {
        while let Some((gone, _)) =
            rest.next_if(|&(_, old)| wanted.get(&place_of(old)) != Some(&old))
        {
            removed.push(gone);
        }
        if rest.next_if(|&(_, old)| old == copy).is_none() {
            added.push(v1::AddedCopy { position, copy: Some(copy.clone()) });
        }
    }
    removed.extend(rest.map(|(gone, _)| gone));
    v1::RoutedApplicationChanges { partitions: after.partitions, removed, added }
}

/// The table after the changes; `None` if they were made for another table.
pub fn apply(mut table: v1::RoutingTable, changes: v1::RoutingChanges) -> Option<v1::RoutingTable> {
    if table.revision != changes.base_revision {
        return None;
    }
    table.revision = changes.revision;
    for name in &changes.removed_routes {
        table.routes.remove(name)?;
    }
    table.routes.extend(changes.routes);
    for (key, change) in changes.applications {
        let before = table.applications.remove(&key).unwrap_or_default();
        let partitions = change.partitions;
        let copies = copies_after(before.copies, change)?;
        if !copies.is_empty() {
            table.applications.insert(key, v1::RoutedApplication { partitions, copies });
        }
    }
    Some(table)
}

fn copies_after(
    before: Vec<v1::RoutedCopy>,
    change: v1::RoutedApplicationChanges,
) -> Option<Vec<v1::RoutedCopy>> {
    let removed: BTreeSet<usize> =
        change.removed.iter().map(|position| *position as usize).collect();
    if removed.last().is_some_and(|last| *last >= before.len()) {
        return None;
    }
    let all = before.into_iter().enumerate();
    let mut kept = all.filter(|(position, _)| !removed.contains(position)).map(|(_, copy)| copy);
    let mut copies = Vec::new();
    for v1::AddedCopy { position, copy } in change.added {
        for _ in 0..(position as usize).checked_sub(copies.len())? {
            copies.push(kept.next()?);
        }
        copies.push(copy?);
    }
    copies.extend(kept);
    Some(copies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    /// Each copy is a slot and whether it is ready. Even slots belong to one application, odd ones to another.
    fn table(routes: &[(u8, bool)], copies: &[(u16, bool)]) -> v1::RoutingTable {
        let mut table = v1::RoutingTable::default();
        for &(name, strip_prefix) in routes {
            let route = v1::RouteSpec { strip_prefix, ..Default::default() };
            table.routes.insert(name.to_string(), route);
        }
        for &(slot, ready) in copies {
            let application = table.applications.entry(format!("shop/{}", slot % 2)).or_default();
            application.partitions = u32::from(ready);
            let copy = v1::RoutedCopy { slot: slot.to_string(), ready, ..Default::default() };
            application.copies.push(copy);
        }
        table
    }

    #[test]
    fn changes_turn_any_table_into_any_other() {
        let parts = || (vec((0_u8..3, any::<bool>()), 0..3), vec((0_u16..6, any::<bool>()), 0..8));
        let mut runner = proptest::test_runner::TestRunner::deterministic();
        let outcome = runner.run(&(parts(), parts()), |(was, is)| {
            let (before, after) = (table(&was.0, &was.1), table(&is.0, &is.1));
            let result = match between(&before, &after) {
                Some(changes) => apply(before, changes),
                None => Some(before),
            };
            prop_assert_eq!(result, Some(after));
            Ok(())
        });
        outcome.unwrap();
    }

    #[test]
    fn one_copy_of_a_thousand_is_one_change() {
        let mut copies: Vec<(u16, bool)> = (0..1_000).map(|slot| (slot, true)).collect();
        let before = table(&[], &copies);
        assert_eq!(between(&before, &before), None);
        copies[500].1 = false;
        let changes = between(&before, &table(&[], &copies)).unwrap();
        let counts = changes.applications.values().map(|own| (own.removed.len(), own.added.len()));
        assert_eq!(counts.collect::<Vec<_>>(), [(1, 1)]);
    }

    #[test]
    fn changes_of_another_table_are_rejected() {
        let before = table(&[(1, true)], &[(0, true), (2, true)]);
        let changes = between(&before, &table(&[], &[(0, true), (4, true)])).unwrap();
        let others = [
            v1::RoutingTable { revision: 7, ..before.clone() },
            table(&[], &[(0, true), (2, true)]),
            table(&[(1, true)], &[(0, true)]),
        ];
        for other in others {
            assert_eq!(apply(other, changes.clone()), None);
        }
        assert!(apply(before, changes).is_some());
    }
}
