//! Decides when one alert of one notifier is announced, updated and resolved. Pure.
//!
//! The log has no list of an alert's cases. The owner remembers them, and a new owner infers them from the alert's row.
//! In doubt it repeats an announcement or delays a resolution, because both are better than the opposite.

use model::{Alert, Timestamp, retry::Backoff};
use node_core::config::AlertsConfig;
use node_fleet::{Case, HiddenCase};
use std::collections::{BTreeMap, BTreeSet};

/// A resolved alert is listed for this time, in ms.
const RESOLVED_KEPT_MS: u64 = 24 * 3_600_000;
/// Most names in the sentence about missed cases.
const MISSED_NAMES_MAX: usize = 3;

/// One evaluation of one notifier.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    pub(super) now: Timestamp,
    /// The time that this evaluation stands for, in ms.
    pub(super) elapsed_ms: u64,
    /// The notifier's `for`.
    pub(super) for_ms: u64,
    pub(super) config: &'a AlertsConfig,
}

/// The cases of one cause that a notifier selects.
#[derive(Default)]
pub(super) struct Sighting<'a> {
    /// Those that a message would name.
    pub(super) visible: Vec<&'a Case>,
    /// Each with the begin of its silence.
    pub(super) silenced: Vec<(&'a Case, Timestamp)>,
    pub(super) hidden: Vec<&'a HiddenCase>,
    /// Those that are failing, if the notifier does not take that health. They have got worse instead of ending.
    pub(super) worse: Vec<&'a Case>,
    /// The names of the other cases, hidden ones included. A change of labels, health or notifier does not end a case.
    pub(super) uncovered: Vec<&'a str>,
}

/// The change to record about an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Announce all visible cases, and then pause for this time.
    Announce {
        pause_ms: u64,
    },
    Resolve,
    Forget,
}

/// The meaning of a case for its alert.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// It has not lasted long enough to matter.
    #[default]
    New,
    /// It keeps the alert firing, and may be news.
    Holding,
    /// It keeps the alert firing, and has been announced.
    Told,
}

#[derive(Debug, Default)]
struct Track {
    standing: Standing,
    /// Time for which it has been visible in total.
    present_ms: u64,
    /// Time since it was last seen.
    clear_ms: u64,
    /// How often it has ended since it was last quiet for long.
    endings: u32,
    /// Whether it was silenced or not covered when it was last seen.
    is_silenced: bool,
}

impl Track {
    /// The clear time after which it ends. That doubles for a case that keeps returning.
    fn end_ms(&self, config: &AlertsConfig) -> u64 {
        let longest = config.update_every_max_ms.max(config.resolve_after_ms);
        Backoff::from_millis(config.resolve_after_ms, longest).pause_ms(self.endings.min(16))
    }
}

/// The owner's memory of one cause at one notifier.
#[derive(Debug, Default)]
pub(super) struct Watch {
    tracks: BTreeMap<String, Track>,
    /// The announcement that the tracks follow; `None` if the alert does not fire.
    announced_at: Option<Timestamp>,
    /// The announcement that was proposed last, with its cases. Only the row tells whether the log took it.
    proposed: Option<(Timestamp, Vec<String>)>,
    /// For this time the alert may have cases that are not in the tracks, in ms.
    doubt_ms: u64,
    /// The cases that lasted for `for`, and ended while their update had to wait. The next message names them.
    missed: BTreeSet<String>,
}

impl Watch {
    /// Whether it remembers nothing that matters.
    pub(super) fn is_empty(&self) -> bool {
        self.tracks.is_empty() && self.announced_at.is_none()
    }

    /// A sentence about the cases that no message has counted; `None` if there are none.
    pub(super) fn missed_text(&self) -> Option<String> {
        let names: Vec<_> = self.missed.iter().take(MISSED_NAMES_MAX).map(String::as_str).collect();
        let more = match self.missed.len() - names.len() {
            0 => String::new(),
            number => format!(" and {number} more"),
        };
        (!names.is_empty())
            .then(|| format!("Also affected between two messages: {}{more}.", names.join(", ")))
    }

    /// Takes in one evaluation. `row` is the alert in the log.
    pub(super) fn observe(
        &mut self,
        row: Option<&Alert>,
        seen: &Sighting<'_>,
        moment: Moment<'_>,
    ) -> Option<Step> {
        let firing = row.filter(|row| row.is_firing());
        self.doubt_ms = self.doubt_ms.saturating_sub(moment.elapsed_ms);
        self.follow(firing, seen, moment.config);
        let hidden: BTreeSet<&str> = seen
            .hidden
            .iter()
            .filter(|case| firing.is_some_and(|row| may_be_hidden_in(row, case)))
            .map(|case| case.name.as_str())
            .chain(seen.worse.iter().filter(|_| firing.is_some()).map(|case| case.name.as_str()))
            .collect();
        if !hidden.is_empty() {
            self.doubt_ms = moment.config.resolve_after_ms;
        }
        self.advance(firing, (seen, &hidden), moment);
        if let Some(pause_ms) = self.announcement(firing, &seen.visible, moment) {
            let names = seen.visible.iter().map(|case| case.name.clone()).collect();
            self.proposed = Some((moment.now, names));
            return Some(Step::Announce { pause_ms });
        }
        match row?.last.resolved_at {
            None => {
                let is_held = self.tracks.values().any(|track| track.standing > Standing::New);
                (!is_held && self.doubt_ms == 0 && hidden.is_empty()).then_some(Step::Resolve)
            }
            Some(at) => (row?.is_delivered() && moment.now.since_ms(at) >= RESOLVED_KEPT_MS)
                .then_some(Step::Forget),
        }
    }

    /// Brings the tracks in line with the row.
    fn follow(&mut self, firing: Option<&Alert>, seen: &Sighting<'_>, config: &AlertsConfig) {
        let (announced_at, proposed) = (firing.map(|row| row.announced_at), self.proposed.take());
        if std::mem::replace(&mut self.announced_at, announced_at) == announced_at {
            return;
        }
        self.missed.clear();
        let told = match (firing, proposed) {
            (None, _) => {
                self.doubt_ms = 0;
                self.tracks.values_mut().for_each(|track| track.standing = Standing::New);
                Vec::new()
            }
            (Some(row), Some((at, names))) if at == row.announced_at => names,
            // Another owner's announcement. More cases than it had mean that some are new.
            (Some(row), _) => {
                self.doubt_ms = config.resolve_after_ms;
                let old = seen.visible.iter().filter(|case| case.since <= row.newest);
                let old: Vec<_> = old.map(|case| case.name.clone()).collect();
                if old.len() <= row.count as usize { old } else { Vec::new() }
            }
        };
        for name in told {
            self.tracks.entry(name).or_default().standing = Standing::Told;
        }
    }

    /// Counts the time for each case. It stands still for hidden ones, and silenced ones get no closer to `for`.
    fn advance(
        &mut self,
        firing: Option<&Alert>,
        (seen, hidden): (&Sighting<'_>, &BTreeSet<&str>),
        moment: Moment<'_>,
    ) {
        let is_in_doubt = self.doubt_ms > 0;
        for (name, track) in &mut self.tracks {
            if !hidden.contains(name.as_str()) {
                track.clear_ms = track.clear_ms.saturating_add(moment.elapsed_ms);
            }
        }
        for case in &seen.visible {
            let is_known = self.tracks.contains_key(&case.name);
            let track = self.tracks.entry(case.name.clone()).or_default();
            (track.clear_ms, track.is_silenced) = (0, false);
            track.present_ms += if is_known { moment.elapsed_ms } else { 0 };
            if is_in_doubt || track.present_ms >= moment.for_ms {
                track.standing = track.standing.max(Standing::Holding);
            }
        }
        for (case, silent_since) in &seen.silenced {
            // A case that was silent from before the first announcement has never been part of the alert.
            if is_in_doubt && firing.is_some_and(|row| *silent_since >= row.last.fired_at) {
                let track = self.tracks.entry(case.name.clone()).or_default();
                track.standing = track.standing.max(Standing::Holding);
            }
            if let Some(track) = self.tracks.get_mut(&case.name) {
                (track.clear_ms, track.is_silenced) = (0, true);
            }
        }
        if let Some(row) = firing {
            self.hold_uncovered(row, &seen.uncovered);
        }
        self.tracks.retain(|name, track| {
            if track.clear_ms >= track.end_ms(moment.config) {
                let was_news =
                    track.standing == Standing::Holding && track.present_ms >= moment.for_ms;
                if was_news && !track.is_silenced && firing.is_some() {
                    self.missed.insert(name.clone());
                }
                track.endings += u32::from(track.standing > Standing::New);
                (track.standing, track.present_ms) = (Standing::New, 0);
            }
            let kept_ms =
                track.end_ms(moment.config).saturating_mul(1 + u64::from(track.endings > 0));
            track.clear_ms < kept_ms
        });
    }

    /// Keeps the cases of an alert from ending when its notifier no longer covers them. A new owner knows only those
    /// that the row names.
    fn hold_uncovered(&mut self, row: &Alert, uncovered: &[&str]) {
        let examples = &row.last.content.examples;
        for &name in uncovered {
            // The problem of a whole deployment has no examples.
            let is_held = examples.is_empty()
                || examples.iter().any(|example| example.name == name)
                || self.tracks.get(name).is_some_and(|track| track.standing > Standing::New);
            if is_held {
                let track = self.tracks.entry(name.to_owned()).or_default();
                track.standing = track.standing.max(Standing::Holding);
                (track.clear_ms, track.is_silenced) = (0, true);
            }
        }
    }

    /// The pause after an announcement, if one is due.
    fn announcement(
        &self,
        firing: Option<&Alert>,
        visible: &[&Case],
        moment: Moment<'_>,
    ) -> Option<u64> {
        let has_news = visible.iter().any(|case| {
            self.tracks.get(&case.name).is_some_and(|track| match track.standing {
                Standing::Told => firing.is_some_and(|row| case.health < row.last.content.health),
                Standing::New | Standing::Holding => track.present_ms >= moment.for_ms,
            })
        });
        let has_news = has_news || !(self.missed.is_empty() || visible.is_empty());
        let longest = moment.config.update_every_max_ms;
        let first = moment.config.update_every_ms.min(longest);
        let Some(row) = firing else { return has_news.then_some(first) };
        let waited_ms = moment.now.since_ms(row.announced_at);
        let is_due = waited_ms >= row.pause_ms || visible.len() >= 2 * row.count as usize;
        let was_quiet = waited_ms >= row.pause_ms.saturating_add(longest);
        let doubled = Backoff::from_millis(row.pause_ms, longest).pause_ms(1);
        (has_news && is_due).then_some(if was_quiet { first } else { doubled })
    }
}

/// Whether a hidden case may have been announced. One that was hidden before the alert fired was not.
pub(super) fn may_be_hidden_in(row: &Alert, case: &HiddenCase) -> bool {
    case.hidden_at >= row.last.fired_at && case.since <= row.announced_at
}
