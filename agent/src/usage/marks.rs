//! Collects the marks of a history. Times are in ms since 1970.

use std::collections::BTreeMap;

use api::convert::time_to_proto;
use api::v1::{self, UsageMarkKind};
use model::Timestamp;

use super::history::Steps;
use super::record::MarkKind;

/// Marks in one history.
const MARKS_MAX: usize = 200;

/// The marks of one kind, by step and job: the time of the first event, and the number of events.
type Events = BTreeMap<(u64, String), (u64, u32)>;

/// The marks so far. The newest come first.
pub(super) struct Marks {
    steps: Steps,
    /// Outages and times of contact that are shorter than this are left out, in ms.
    shortest_ms: u64,
    outages: Vec<(u64, u64)>,
    events: BTreeMap<MarkKind, Events>,
}

impl Marks {
    pub(super) fn new(steps: Steps, shortest_ms: u64) -> Self {
        Self { steps, shortest_ms, outages: Vec::new(), events: BTreeMap::new() }
    }

    pub(super) fn add_outage(&mut self, from_ms: u64, to_ms: u64) {
        if from_ms < to_ms && to_ms > self.steps.start_ms && from_ms < self.steps.end_ms {
            self.outages.push((from_ms, to_ms));
        }
    }

    pub(super) fn add(&mut self, kind: MarkKind, job: String, at_ms: u64) {
        if !(self.steps.start_ms..=self.steps.end_ms).contains(&at_ms) {
            return;
        }
        let (events, key) = (self.events.entry(kind).or_default(), (self.steps.index(at_ms), job));
        if events.len() < MARKS_MAX || events.contains_key(&key) {
            let (first_ms, count) = events.entry(key).or_insert((at_ms, 0));
            (*first_ms, *count) = (at_ms.min(*first_ms), count.saturating_add(1));
        }
    }

    /// Joins the parts of each outage: every record in it has one.
    fn joined_outages(&mut self) -> Vec<(u64, u64)> {
        self.outages.sort_unstable();
        let mut joined: Vec<(u64, u64)> = Vec::new();
        for (from_ms, to_ms) in self.outages.drain(..) {
            match joined.last_mut() {
                Some((_, end_ms)) if from_ms.saturating_sub(*end_ms) < self.shortest_ms => {
                    *end_ms = to_ms.max(*end_ms);
                }
                _ => joined.push((from_ms, to_ms)),
            }
        }
        joined.retain(|(from_ms, to_ms)| to_ms - from_ms >= self.shortest_ms);
        joined
    }

    /// The oldest first. If there are too many, each kind keeps its newest, so that restarts hide no update.
    pub(super) fn into_proto(mut self) -> Vec<v1::UsageMark> {
        let mut ranked = Vec::new();
        let outages = self.joined_outages();
        for (rank, (from_ms, to_ms)) in outages.into_iter().rev().take(MARKS_MAX).enumerate() {
            let at_ms = from_ms.max(self.steps.start_ms);
            let end = time_to_proto(Timestamp(to_ms.min(self.steps.end_ms)));
            ranked.push((rank, at_ms, v1::UsageMark { end, ..mark(MarkKind::Outage, at_ms, 1) }));
        }
        for (kind, events) in self.events {
            for (rank, ((_, job), (at_ms, count))) in events.into_iter().rev().enumerate() {
                ranked.push((rank, at_ms, v1::UsageMark { job, ..mark(kind, at_ms, count) }));
            }
        }
        ranked.sort_by_key(|(rank, _, _)| *rank);
        ranked.truncate(MARKS_MAX);
        ranked.sort_by_key(|(_, at_ms, _)| *at_ms);
        ranked.into_iter().map(|(_, _, mark)| mark).collect()
    }
}

fn mark(kind: MarkKind, at_ms: u64, count: u32) -> v1::UsageMark {
    let kind = match kind {
        MarkKind::Outage => UsageMarkKind::Outage,
        MarkKind::Boot => UsageMarkKind::Boot,
        MarkKind::Restart => UsageMarkKind::Restart,
        MarkKind::OomKill => UsageMarkKind::OomKill,
        MarkKind::Update => UsageMarkKind::Update,
    };
    let time = time_to_proto(Timestamp(at_ms));
    v1::UsageMark { kind: kind.into(), time, count, ..Default::default() }
}
