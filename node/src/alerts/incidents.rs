//! Divides the cases of one cause into the incidents of one notifier, and decides when each fires and ends. Pure.
//!
//! The row of an incident lists its cases, so a new owner knows which have been announced. A row without that list is of
//! an earlier release or a very large incident: its owner remembers the cases, and a new one infers them.

use model::{
    Alert, AlertChange, AlertSeverity, INCIDENT_CASES_MAX, PlantedBug, Timestamp,
    retry::{Backoff, stable_hash},
};
use node_core::config::AlertsConfig;
use node_fleet::{Case, HiddenCase};
use std::collections::{BTreeMap, BTreeSet};

/// An announcement waits at most this long for cases that keep arriving, in ms.
const GATHER_MS: u64 = 60_000;
/// The firing incidents that each cause keeps in a crowded notifier.
pub(super) const FIRING_KEPT: usize = 5;
/// The clear time of a case that keeps returning grows up to this multiple.
const CLEAR_FACTOR_MAX: u64 = 4;

/// One evaluation of one notifier.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    pub(super) now: Timestamp,
    /// The time that this evaluation stands for, in ms; 0 in the first one of an owner.
    pub(super) elapsed_ms: u64,
    /// The notifier's `for`.
    pub(super) for_ms: u64,
    /// Whether so many incidents fire that old ones have to make room, as for sites that stay away for weeks.
    pub(super) is_crowded: bool,
    pub(super) config: &'a AlertsConfig,
}

/// The cases of one cause, as a notifier sees them.
#[derive(Default)]
pub(super) struct Sighting<'a> {
    /// Those that a message would name.
    pub(super) visible: Vec<&'a Case>,
    /// Each with the begin of its silence.
    pub(super) silenced: Vec<(&'a Case, Timestamp)>,
    pub(super) hidden: Vec<&'a HiddenCase>,
    /// The names of those that it does not select. A change of labels, health or notifier does not end a case.
    pub(super) uncovered: Vec<&'a str>,
}

/// Cases that are due for an announcement.
pub(super) struct News<'a> {
    /// The incident that they join; `None` for a new one.
    pub(super) joins: Option<&'a Alert>,
    /// The new cases, the oldest first.
    pub(super) fresh: Vec<&'a Case>,
    /// The present cases of the incident that they join.
    pub(super) known: Vec<&'a Case>,
    /// The ids of all cases of the incident.
    pub(super) members: BTreeSet<u64>,
    pub(super) began_at: Timestamp,
}

/// A firing incident, with the ids of its cases.
pub(super) struct Open<'a> {
    pub(super) row: &'a Alert,
    pub(super) members: BTreeSet<u64>,
}

/// The id of a case in the rows of the log. It must never change.
pub(super) fn case_id(name: &str) -> u64 {
    stable_hash([name])
}

/// The firing incidents among the rows of a cause, as far as the state alone tells their cases.
pub(super) fn open_incidents<'a>(rows: &[&'a Alert], seen: &Sighting<'_>) -> Vec<Open<'a>> {
    let firing = || rows.iter().copied().filter(|row| row.is_firing());
    let mut taken: BTreeSet<u64> = firing().flat_map(|row| row.members.iter().copied()).collect();
    let open = |row: &'a Alert| {
        let mut members: BTreeSet<u64> = row.members.iter().copied().collect();
        if members.is_empty() {
            members = inferred(row, seen, &taken);
            taken.extend(&members);
        }
        Open { row, members }
    };
    firing().map(open).collect()
}

/// The cases of a row that has no list. One that is left out in doubt is announced again.
fn inferred(row: &Alert, seen: &Sighting<'_>, taken: &BTreeSet<u64>) -> BTreeSet<u64> {
    let examples = &row.last.content.examples;
    let is_old = |case: &&Case| {
        (!case.is_dated || case.since <= row.newest || (examples.is_empty() && case.is_whole()))
            && !taken.contains(&case_id(&case.name))
    };
    let mut old: Vec<&Case> = seen.visible.iter().copied().filter(is_old).collect();
    if old.len() > row.count as usize {
        old.clear();
    }
    // A case that was silent or hidden before the first announcement has never been part of the incident.
    let silenced = seen.silenced.iter().filter(|(_, since)| *since >= row.last.fired_at);
    old.extend(silenced.map(|(case, _)| *case).filter(is_old));
    let hidden = seen
        .hidden
        .iter()
        .filter(|case| case.hidden_at >= row.last.fired_at && case.since <= row.announced_at);
    let mut names: Vec<&str> = old.iter().map(|case| case.name.as_str()).collect();
    names.extend(hidden.map(|case| case.name.as_str()));
    // The names in the row count also if they are absent, so that it is not resolved before the clear time.
    names.extend(examples.iter().map(|example| example.name.as_str()));
    if examples.is_empty() {
        names.push(&row.last.cause);
        names.extend(&seen.uncovered);
    }
    names.into_iter().map(case_id).collect()
}

/// Whether an incident was announced as at least as bad as one of its cases is now.
fn covers(row: &Alert, case: &Case) -> bool {
    match &*row.last.content.incident {
        Some(incident) => incident.severity <= case.severity,
        None => row.last.content.health <= case.health,
    }
}

#[derive(Debug, Default)]
struct Track {
    /// When it was first seen, while it is not announced.
    seen_at: Option<Timestamp>,
    /// Time for which it has been visible since then, in total.
    present_ms: u64,
    /// Time since it was last seen.
    clear_ms: u64,
    /// Time for which it has been less severe than its incident, without a break.
    milder_ms: u64,
    /// How often it has left an incident since it was last quiet for long.
    endings: u32,
    is_member: bool,
}

impl Track {
    /// The clear time after which it ends. That doubles for a case that keeps returning.
    fn end_ms(&self, config: &AlertsConfig) -> u64 {
        let first = config.resolve_after_ms;
        let longest = first.saturating_mul(CLEAR_FACTOR_MAX).min(config.update_every_max_ms);
        Backoff::from_millis(first, longest.max(first)).pause_ms(self.endings.min(16))
    }

    fn begin_again(&mut self) {
        (self.seen_at, self.present_ms) = (None, 0);
    }
}

/// The owner's memory of one cause at one notifier.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// By the ids of cases.
    tracks: BTreeMap<u64, Track>,
    /// The cases of rows without a list, by the times of their announcements. The last proposal is here too, because
    /// only its row tells whether the log took it.
    unlisted: BTreeMap<Timestamp, BTreeSet<u64>>,
    /// Time for which a due announcement has waited for further cases.
    gathered_ms: u64,
}

impl Watch {
    /// Whether it remembers nothing that matters.
    pub(super) fn is_empty(&self) -> bool {
        self.tracks.is_empty() && self.unlisted.is_empty()
    }

    /// Takes in one evaluation. `rows` are those of the cause, the oldest first. Returns their changes by their names.
    pub(super) fn observe<'a>(
        &mut self,
        rows: &[&'a Alert],
        seen: &Sighting<'a>,
        moment: Moment<'_>,
    ) -> (Vec<(String, AlertChange)>, Option<News<'a>>) {
        let mut firing = open_incidents(rows, seen);
        let mut remembered = std::mem::take(&mut self.unlisted);
        for open in firing.iter_mut().filter(|open| open.row.members.is_empty()) {
            if let Some(members) = remembered.remove(&open.row.announced_at) {
                open.members = members;
            }
        }
        let due = self.advance(&firing, seen, moment);
        for open in &mut firing {
            // A case that has improved leaves too. Otherwise its incident would hide the next outage.
            let incident = open.row.last.content.incident.0.as_ref();
            let is_critical = incident.is_some_and(|own| own.severity == AlertSeverity::Critical);
            let has_left = |track: &Track| {
                let milder_ms = if is_critical { track.milder_ms } else { 0 };
                track.clear_ms.max(milder_ms) >= track.end_ms(moment.config)
            };
            open.members.retain(|id| !self.tracks.get(id).is_some_and(has_left));
        }
        let news = self.news(due, &firing, seen, moment);
        let joined = news.as_ref().and_then(|news| news.joins);
        let folded = if moment.is_crowded { fold_oldest(&mut firing) } else { None };
        let mut changes = Vec::new();
        for (at, Open { row, members }) in firing.into_iter().enumerate() {
            let can_list = members.len() <= INCIDENT_CASES_MAX;
            let change = match &folded {
                _ if joined.is_some_and(|joined| std::ptr::eq(joined, row)) => None,
                Some((moved, text)) if *moved == at => Some(AlertChange::ResolveWith(text.clone())),
                _ if members.is_empty() => Some(self.resolution(row)),
                _ if can_list && !members.iter().eq(row.members.iter()) => {
                    Some(AlertChange::SetMembers(members.iter().copied().collect()))
                }
                _ => None,
            };
            changes.extend(change.map(|change| (row.last.row_name(), change)));
            if row.members.is_empty() {
                self.unlisted.insert(row.announced_at, members);
            }
        }
        if let Some(news) = &news {
            self.unlisted.insert(moment.now, news.members.clone());
        }
        (changes, news)
    }

    fn resolution(&self, row: &Alert) -> AlertChange {
        let mut tracks = row.members.iter().filter_map(|id| self.tracks.get(id));
        if tracks.any(|track| track.clear_ms == 0) {
            AlertChange::ResolveWith(
                "It is no longer critical, but continues as a warning.".to_owned(),
            )
        } else {
            AlertChange::Resolve
        }
    }

    /// Counts the time for each case, and returns the unannounced ones if they are due.
    fn advance<'a>(
        &mut self,
        firing: &[Open<'_>],
        seen: &Sighting<'a>,
        moment: Moment<'_>,
    ) -> Vec<&'a Case> {
        // A case that has got worse is in two incidents. The later one counts.
        let mut incidents = BTreeMap::<u64, &Alert>::new();
        for open in firing {
            incidents.extend(open.members.iter().map(|id| (*id, open.row)));
        }
        self.age(&incidents, seen, moment);
        let hides_all = PlantedBug::HideLaterCase.is_planted() && !firing.is_empty();
        let (mut waiting, mut due, mut is_growing) = (Vec::new(), BTreeSet::new(), false);
        // A new owner counts the time that a case has lasted, but leaves its agent two evaluations to return.
        let credit_ms =
            moment.for_ms.saturating_sub(moment.config.evaluate_every_ms.saturating_mul(2));
        for &case in &seen.visible {
            let id = case_id(&case.name);
            let track = self.tracks.entry(id).or_default();
            track.clear_ms = 0;
            let row = incidents.get(&id).copied();
            let incident = row.and_then(|row| row.last.content.incident.0.as_ref());
            let is_milder = incident.is_some_and(|incident| incident.severity < case.severity);
            track.milder_ms = if is_milder { track.milder_ms + moment.elapsed_ms } else { 0 };
            if hides_all || row.is_some_and(|row| covers(row, case)) {
                track.begin_again();
                continue;
            }
            if track.seen_at.is_some() {
                track.present_ms += moment.elapsed_ms;
            } else {
                (track.seen_at, is_growing) = (Some(moment.now), true);
                if moment.elapsed_ms == 0 && case.is_dated && row.is_none() {
                    track.present_ms = moment.now.since_ms(case.since).min(credit_ms);
                }
            }
            due.extend((track.present_ms >= moment.for_ms).then_some(case.severity));
            waiting.push(case);
        }
        self.tracks.retain(|_, track| {
            let end_ms = track.end_ms(moment.config);
            if track.clear_ms >= end_ms {
                track.begin_again();
            }
            track.is_member
                || track.clear_ms < end_ms.saturating_mul(1 + u64::from(track.endings > 0))
        });
        // A case that is not due goes along with others, but must not raise their severity.
        waiting.retain(|case| due.first().is_some_and(|worst| *worst <= case.severity));
        let gathers = is_growing && waiting.len() > 1 && self.gathered_ms < GATHER_MS;
        self.gathered_ms = if gathers { self.gathered_ms + moment.elapsed_ms } else { 0 };
        if gathers { Vec::new() } else { waiting }
    }

    /// Counts the clear time. Cases that a message would not name have none, but get no closer to `for`.
    fn age(&mut self, incidents: &BTreeMap<u64, &Alert>, seen: &Sighting<'_>, moment: Moment<'_>) {
        for track in self.tracks.values_mut() {
            track.clear_ms = track.clear_ms.saturating_add(moment.elapsed_ms);
        }
        if !PlantedBug::ForgetFiringAlert.is_planted() {
            for id in incidents.keys() {
                self.tracks.entry(*id).or_default();
            }
        }
        for (id, track) in &mut self.tracks {
            let was_member = std::mem::replace(&mut track.is_member, incidents.contains_key(id));
            track.endings += u32::from(was_member && !track.is_member);
        }
        let hidden = seen.hidden.iter().map(|case| case.name.as_str());
        for name in hidden.chain(seen.uncovered.iter().copied()) {
            if let Some(track) = self.tracks.get_mut(&case_id(name)).filter(|track| track.is_member)
            {
                track.clear_ms = 0;
            }
        }
        for (case, _) in &seen.silenced {
            let track = self.tracks.entry(case_id(&case.name)).or_default();
            track.clear_ms = 0;
            track.seen_at.get_or_insert(moment.now);
        }
    }

    fn news<'a>(
        &self,
        mut fresh: Vec<&'a Case>,
        firing: &[Open<'a>],
        seen: &Sighting<'a>,
        moment: Moment<'_>,
    ) -> Option<News<'a>> {
        let began = |case: &Case| {
            let track = self.tracks.get(&case_id(&case.name));
            let seen_at = track.and_then(|track| track.seen_at).unwrap_or(moment.now);
            if case.is_dated { case.since.min(seen_at) } else { seen_at }
        };
        fresh.sort_by_cached_key(|case| began(case));
        let began_at = began(fresh.first()?);
        // The halt of an update is no second incident beside the first failing jobs, which brought it about.
        let is_sequel = |open: &&Open<'a>| {
            // Unlike `cases`, `count` includes a halt that has joined already.
            open.row.count <= open.row.last.content.cases
                && !open.members.is_empty()
                && open.row.last.cause.starts_with("update/")
                && fresh.iter().all(|case| case.is_whole() && covers(open.row, case))
        };
        let joins = firing.iter().find(is_sequel);
        let mut members: BTreeSet<u64> = fresh.iter().map(|case| case_id(&case.name)).collect();
        let is_known = |case: &&Case| {
            let id = case_id(&case.name);
            !members.contains(&id) && joins.is_some_and(|open| open.members.contains(&id))
        };
        let known = seen.visible.iter().copied().filter(is_known).collect();
        members.extend(joins.iter().flat_map(|open| &open.members));
        Some(News { joins: joins.map(|open| open.row), fresh, known, members, began_at })
    }
}

/// Moves the cases of an old incident into the one before it. Returns its place, and its last text.
fn fold_oldest(firing: &mut [Open<'_>]) -> Option<(usize, String)> {
    if firing.len() <= FIRING_KEPT {
        return None;
    }
    let (at, id) = firing.windows(2).enumerate().find_map(|(at, pair)| {
        let [kept, moved] = [&pair[0], &pair[1]].map(|open| {
            let is_small = (1..=INCIDENT_CASES_MAX / 2).contains(&open.members.len());
            open.row.last.content.incident.0.as_ref().filter(|_| is_small)
        });
        let (kept, moved) = kept.zip(moved)?;
        (kept.severity == moved.severity).then(|| (at, kept.id.clone()))
    })?;
    let moved = std::mem::take(&mut firing[at + 1].members);
    firing[at].members.extend(moved);
    let text = format!(
        "The problem has not ended. It continues in incident {id}, because too many incidents are open."
    );
    Some((at + 1, text))
}
