//! Chooses the sets that a host removes from a repository.
//!
//! A host judges only its own copy and those whose place that has taken, so hosts that share a repository leave each
//! other's backups alone. The order comes from numbers, and times only group backups into periods. The present time
//! plays no part, so neither a wrong clock nor a long outage lets all backups expire.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::{Name, Retention, Timestamp};

use super::{ClosingRecord, StoredSet};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The backups that a host is responsible for.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    pub(super) deployment: Name,
    pub(super) host: Name,
    /// The present copy, and then the earlier ones.
    pub(super) copies: Vec<String>,
    /// The id of the backup that the host reports as its newest.
    pub(super) reported: String,
}

/// The ids of the sets to remove. The host must have no upload in progress.
pub(super) fn expired(sets: &[StoredSet], scope: &Scope, retention: Retention) -> Vec<String> {
    let own = sets.iter().filter_map(|set| {
        let record = ClosingRecord::of(set, &scope.deployment)?;
        Some((scope.copies.iter().position(|copy| *copy == record.copy)?, record, &set.id))
    });
    let mut own: Vec<_> = own.collect();
    own.sort_by_key(|(age, record, _)| (*age, Reverse(record.number)));
    let mut newest_first: Vec<&ClosingRecord> = own.iter().map(|(_, record, _)| record).collect();
    // An upload whose answer was lost is repeated. Both sets count as one backup, and control may name either.
    newest_first.dedup();
    let kept = kept(&newest_first, retention);
    let old = own.iter().filter(|(_, record, _)| !kept.contains(&record));
    let tag = ClosingRecord::tag(&scope.deployment);
    let remains = sets.iter().filter(|set| {
        set.record.is_none() && set.host == scope.host.as_str() && set.tags.contains(&tag)
    });
    let all = old.map(|(.., id)| *id).chain(remains.map(|set| &set.id));
    all.filter(|id| **id != scope.reported).cloned().collect()
}

fn kept<'a>(newest_first: &[&'a ClosingRecord], retention: Retention) -> Vec<&'a ClosingRecord> {
    let Retention { last, hourly, daily, weekly, monthly } = retention;
    let mut rules = [last, hourly, daily, weekly, monthly].map(|count| (count, BTreeSet::new()));
    let mut kept: Vec<&ClosingRecord> = Vec::new();
    for (position, record) in (0..).zip(newest_first) {
        let day = record.time.0 / DAY_MS;
        // Day 0 was a Thursday, and weeks begin on Monday.
        let periods = [position, record.time.0 / HOUR_MS, day, (day + 3) / 7, month(record.time)];
        let mut is_counted = false;
        for ((count, seen), period) in rules.iter_mut().zip(periods) {
            is_counted |= seen.len() < *count as usize && seen.insert(period);
        }
        // A volume that was emptied in place is still the same copy, so sizes have to show that.
        let later: Vec<_> = kept.iter().copied().filter(|own| own.copy == record.copy).collect();
        if is_counted || later.is_empty() || record.outweighs(&later) {
            kept.push(record);
        }
    }
    kept
}

/// A number for the month of a time, in UTC.
fn month(time: Timestamp) -> u64 {
    let time = i64::try_from(time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or(0, |time| {
        let date = jiff::tz::TimeZone::UTC.to_datetime(time);
        u64::from(date.year().unsigned_abs()) * 12 + u64::from(date.month().unsigned_abs())
    })
}
