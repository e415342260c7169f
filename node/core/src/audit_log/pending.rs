//! Records that wait in memory for the keeper.
//!
//! The first denial of its kind in a minute is a record at once. Its repetitions become one more when the minute ends.

use super::{
    AuditLog,
    entry::{Entry, Verdict},
};
use std::{collections::BTreeMap, mem::take};

/// Records of one stream that wait for the disk. Further ones become a gap.
const QUEUE_MAX: usize = 4_096;

/// Callers whose denials are told apart in one minute.
const CALLERS_MAX: usize = 64;

/// Kinds of denials of one caller that are told apart in one minute.
const KINDS_MAX: usize = 16;

/// The action of the denials beyond these bounds, and the caller of those beyond [`CALLERS_MAX`].
const OTHER: &str = "other";

/// The records of one stream that are not written yet.
#[derive(Default)]
pub(crate) struct Queue {
    entries: Vec<Entry>,
    dropped: u32,
}

impl Queue {
    pub(crate) fn push(&mut self, entry: Entry) {
        if self.entries.len() < QUEUE_MAX {
            self.entries.push(entry);
        } else {
            self.dropped = self.dropped.saturating_add(entry.count.max(1));
        }
    }

    pub(crate) fn take(&mut self, now_ms: u64) -> Vec<Entry> {
        let Self { mut entries, dropped } = take(self);
        if dropped > 0 {
            entries.push(Entry { count: dropped, ..Entry::gap("NOT_WRITTEN", now_ms) });
        }
        entries
    }
}

/// All records that are not written yet.
#[derive(Default)]
pub(crate) struct Pending {
    pub calls: Queue,
    pub(crate) denials: Queue,
    /// The denials of this minute by caller. Their `count` is that of their repetitions.
    counted: BTreeMap<String, Vec<Entry>>,
}

impl Pending {
    fn deny(&mut self, mut entry: Entry) {
        let other = |entry: Entry| Entry {
            time_ms: entry.time_ms,
            caller: entry.caller,
            outcome: entry.outcome,
            ..Entry::new(OTHER, "")
        };
        if self.counted.len() >= CALLERS_MAX && !self.counted.contains_key(&entry.caller) {
            entry = other(entry).by(OTHER);
        }
        let kinds = self.counted.entry(entry.caller.clone()).or_default();
        // A caller who tries many names leaves room for its other actions.
        if kinds.len() >= KINDS_MAX / 2
            && entry.outcome == Verdict::Denied
            && !entry.tenant.is_empty()
            && !kinds.iter().any(|known| is_alike(known, &entry))
        {
            entry.resource = format!("tenants/{}", entry.tenant);
        }
        if kinds.len() >= KINDS_MAX && !kinds.iter().any(|known| is_alike(known, &entry)) {
            entry = other(entry);
        }
        match kinds.iter().position(|known| is_alike(known, &entry)) {
            Some(at) => kinds[at].count = kinds[at].count.saturating_add(1),
            None => {
                kinds.push(Entry { revision: 0, ..entry.clone() });
                self.denials.push(entry);
            }
        }
    }

    /// Ends the minute.
    pub(crate) fn close_counts(&mut self, now_ms: u64) {
        for entry in take(&mut self.counted).into_values().flatten() {
            if entry.count > 0 {
                self.denials.push(Entry { time_ms: now_ms, ..entry });
            }
        }
    }
}

fn is_alike(one: &Entry, other: &Entry) -> bool {
    (&one.action, &one.resource, &one.tenant_uid, &one.reason, one.outcome)
        == (&other.action, &other.resource, &other.tenant_uid, &other.reason, other.outcome)
}

pub(crate) fn deny(log: &AuditLog, entry: Entry) {
    log.shared().pending.deny(entry);
    log.0.queued.notify_one();
}
