//! One evaluation of a tenant: from a fork of the state to the commands that record its alerts. Pure.

use super::{
    pace::{Moment, Sighting, Step, Watch},
    silences::{Silenced, Silences},
};
use api::{convert::alert::content_of, v1};
use model::{
    ALERT_CHANGES_MAX, ALERTS_MAX, Alert, AlertChange, AlertCommand, AlertHealth, Announcement,
    DeliveryStep, Name, Notifier, ObjectKind, ObjectSpec, Timestamp, Uid,
};
use node_core::config::AlertsConfig;
use node_fleet::{Case, Causes, FleetView, Place, notifier_key};
use std::collections::{BTreeMap, BTreeSet};

/// An evaluation stands for at most two intervals and this time, in ms. Nobody has watched a longer gap.
const SLACK_MS: u64 = 5_000;
const UNCOVERED: &str = "The problem goes on in cases that this notifier does not cover.";

/// The cases of a tenant with their silences, which are the same for all its notifiers.
pub(super) struct Survey<'a> {
    view: FleetView<'a>,
    causes: &'a Causes,
    silences: Silences<'a>,
    pub(super) cases: BTreeMap<&'a str, Vec<(&'a Case, Option<Silenced<'a>>)>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(view: FleetView<'a>, causes: &'a Causes) -> Self {
        let silences = Silences::new(view);
        let cases = causes.present.iter().map(|(key, cases)| {
            let judged = cases.iter().map(|case| (case, silences.of(key, &case.place)));
            (key.as_str(), judged.collect())
        });
        let cases = cases.collect();
        Self { view, causes, silences, cases }
    }

    /// The silence of a hidden case.
    pub(super) fn silence_of(&self, key: &str, place: &Place) -> Option<Silenced<'a>> {
        self.silences.of(key, place)
    }

    /// The cases of a cause that a notifier selects. Its own failure is for the other notifiers.
    pub(super) fn sighting(&self, key: &str, (name, notifier): (&Name, &Notifier)) -> Sighting<'a> {
        let mut seen = Sighting::default();
        if key == notifier_key(name) {
            return seen;
        }
        for &(case, silenced) in self.cases.get(key).into_iter().flatten() {
            let is_taken = notifier.health.contains(&case.health);
            if (is_taken || case.health == AlertHealth::Failing)
                && self.view.is_selected(&case.place, &notifier.selector)
            {
                match silenced {
                    _ if !is_taken => seen.worse.push(case),
                    Some(silenced) => seen.silenced.push((case, silenced.since)),
                    None => seen.visible.push(case),
                }
            } else {
                seen.uncovered.push(case.name.as_str());
            }
        }
        for case in self.causes.hidden(key) {
            if self.view.is_selected(&case.place, &notifier.selector) {
                seen.hidden.push(case);
            } else {
                seen.uncovered.push(case.name.as_str());
            }
        }
        seen
    }
}

/// The owner's memory of one tenant. Losing it delays announcements by `for`, and resolutions by the clear time.
#[derive(Debug, Default)]
pub(super) struct Evaluator {
    at: Option<Timestamp>,
    /// By the uids of notifiers, and by keys.
    watches: BTreeMap<Uid, BTreeMap<String, Watch>>,
}

impl Evaluator {
    /// Returns at most one command for each notifier, and none while nothing changes.
    pub(super) fn evaluate(
        &mut self,
        view: FleetView<'_>,
        config: &AlertsConfig,
    ) -> Vec<AlertCommand> {
        let FleetView { state, tenant, now, .. } = view;
        let longest_ms = config.evaluate_every_ms.saturating_mul(2).saturating_add(SLACK_MS);
        let elapsed_ms = self.at.replace(now).map_or(0, |at| now.since_ms(at).min(longest_ms));
        let (mut before, mut commands) = (std::mem::take(&mut self.watches), Vec::new());
        if state.old_silences(tenant, now).next().is_some() {
            commands.push(AlertCommand::RemoveSilences { tenant: tenant.clone() });
        }
        if state.notifiers(tenant).next().is_none() {
            return commands;
        }
        let causes = view.causes();
        let survey = Survey::new(view, &causes);
        for row in state.objects_of(tenant, ObjectKind::Notifier) {
            let ObjectSpec::Notifier(notifier) = &row.spec else { continue };
            let (name, uid) = (&row.meta.name, row.meta.uid);
            let mut watches = before.remove(&uid).unwrap_or_default();
            let moment = Moment { now, elapsed_ms, for_ms: notifier.for_ms, config };
            let changes = changes(&survey, (name, notifier), &mut watches, moment);
            self.watches.insert(uid, watches);
            if !changes.is_empty() {
                let seen = state.delivery(tenant, name).map(|row| row.recorded).unwrap_or_default();
                let step = DeliveryStep::Record { seen, at: now, changes };
                let (tenant, notifier) = (tenant.clone(), name.clone());
                commands.push(AlertCommand::Step { tenant, notifier, uid, step });
            }
        }
        commands
    }
}

/// The changes of one notifier's alerts. Those that do not fit into one command are found again next time.
fn changes(
    survey: &Survey<'_>,
    notifier: (&Name, &Notifier),
    watches: &mut BTreeMap<String, Watch>,
    moment: Moment<'_>,
) -> Vec<(String, AlertChange)> {
    let view = survey.view;
    let rows = view.state.alerts_of(view.tenant, notifier.0);
    let rows: BTreeMap<&str, &Alert> = rows.map(|row| (row.last.cause.as_str(), row)).collect();
    let keys = survey.cases.keys().chain(rows.keys()).map(|key| (*key).to_owned());
    let keys: BTreeSet<String> = keys.chain(watches.keys().cloned()).collect();
    let mut room = ALERTS_MAX.saturating_sub(rows.len());
    let (mut changes, mut news) = (Vec::new(), Vec::new());
    for key in keys {
        let (row, seen) = (rows.get(key.as_str()).copied(), survey.sighting(&key, notifier));
        let is_spare = rows.len() >= ALERTS_MAX
            && row.is_some_and(|row| !row.is_firing() && row.is_delivered());
        let watch = watches.entry(key.clone()).or_default();
        match watch.observe(row, &seen, moment) {
            Some(Step::Announce { .. }) if row.is_none() && room == 0 => {}
            Some(Step::Announce { pause_ms }) => {
                room -= usize::from(row.is_none());
                news.push((key, seen.visible, pause_ms));
            }
            Some(Step::Resolve) => {
                changes.push((key, resolution(row, &seen, watch)));
            }
            Some(Step::Forget) => changes.push((key, AlertChange::Forget)),
            None if is_spare => changes.push((key, AlertChange::Forget)),
            None => {}
        }
    }
    watches.retain(|_, watch| !watch.is_empty());
    changes.truncate(ALERT_CHANGES_MAX / 2);
    news.sort_by_cached_key(|(_, cases, _)| cases.iter().map(|case| case.health).min());
    news.truncate(ALERT_CHANGES_MAX - changes.len());
    let wanted: Vec<_> = news.iter().map(|(key, cases, _)| (key.as_str(), &cases[..])).collect();
    let mut problems = view.describe(&wanted);
    for (key, cases, pause_ms) in news {
        let Some(mut found) = problems.remove(&key) else { continue };
        // It comes first, because the formats cut off the end of a long text.
        if let Some(missed) = watches.get(&key).and_then(Watch::missed_text) {
            found.text = format!("{missed} {}", found.text);
        }
        changes.extend(announce(found, &cases, pause_ms).map(|change| (key, change)));
    }
    changes
}

fn resolution(row: Option<&Alert>, seen: &Sighting<'_>, watch: &Watch) -> AlertChange {
    // A new owner cannot tell whether the cases that the row does not name are among the uncovered ones.
    let has_unnamed = row.is_some_and(|row| row.count as usize > row.last.content.examples.len());
    let uncovered = (has_unnamed && !seen.uncovered.is_empty()).then(|| UNCOVERED.to_owned());
    let parts: Vec<String> = uncovered.into_iter().chain(watch.missed_text()).collect();
    if parts.is_empty() { AlertChange::Resolve } else { AlertChange::ResolveWith(parts.join(" ")) }
}

fn announce(problem: v1::Problem, cases: &[&Case], pause_ms: u64) -> Option<AlertChange> {
    Some(AlertChange::Announce(Box::new(Announcement {
        content: content_of(problem, cases.iter().map(|case| case.health).min()?),
        count: u32::try_from(cases.len()).unwrap_or(u32::MAX),
        newest: cases.iter().map(|case| case.since).max()?,
        pause_ms,
    })))
}
