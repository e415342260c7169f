//! One evaluation of a tenant: from a fork of the state to the commands that record its alerts. Pure.

use super::{
    incidents::{Moment, News, Sighting, Watch},
    message::Message,
    silences::{Silenced, Silences},
};
use api::{convert::alert::content_of, v1};
use model::{
    ALERT_CHANGES_MAX, ALERTS_MAX, Alert, AlertChange, AlertCommand, AlertIncident, Announcement,
    DeliveryStep, INCIDENT_CASES_MAX, Name, Notifier, ObjectKind, ObjectSpec, Timestamp, Uid,
};
use node_core::config::AlertsConfig;
use node_fleet::{Case, Causes, FleetView, HiddenCase, notifier_key};
use std::collections::{BTreeMap, BTreeSet};

/// An evaluation stands for at most two intervals and this time, in ms. Nobody has watched a longer gap.
const SLACK_MS: u64 = 5_000;
/// A resolved incident is listed for this time, in ms.
const RESOLVED_KEPT_MS: u64 = 24 * 3_600_000;
/// Most text of the names of cases in an announcement.
const NAMES_BYTES_MAX: usize = 1_000;
const ID_DIGITS: usize = 10;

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
            let judged = cases.iter().map(|case| (case, silences.of(key, &case.name, &case.place)));
            (key.as_str(), judged.collect())
        });
        let cases = cases.collect();
        Self { view, causes, silences, cases }
    }

    /// The silence of a hidden case.
    pub(super) fn silence_of(&self, key: &str, case: &HiddenCase) -> Option<Silenced<'a>> {
        self.silences.of(key, &case.name, &case.place)
    }

    /// The cases of a cause that a notifier selects. Its own failure is for the other notifiers.
    pub(super) fn sighting(&self, key: &str, (name, notifier): (&Name, &Notifier)) -> Sighting<'a> {
        let mut seen = Sighting::default();
        if key == notifier_key(name) || (model::is_control_key(key) && !*notifier.control_plane) {
            return seen;
        }
        for &(case, silenced) in self.cases.get(key).into_iter().flatten() {
            if notifier.health.contains(&case.health)
                && self.view.is_selected(&case.place, &notifier.selector)
            {
                match silenced {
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

/// The owner's memory of one tenant. Losing it delays announcements by up to `for`, and resolutions by the clear time.
#[derive(Debug, Default)]
pub(crate) struct Evaluator {
    at: Option<Timestamp>,
    /// By the uids of notifiers, and by keys.
    watches: BTreeMap<Uid, BTreeMap<String, Watch>>,
}

impl Evaluator {
    /// Returns at most one command for each notifier, and none while nothing changes.
    pub(crate) fn evaluate(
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
            let firing = state.alerts_of(tenant, name).filter(|row| row.is_firing()).count();
            let (for_ms, is_crowded) = (notifier.for_ms, firing > ALERTS_MAX / 2);
            let moment = Moment { now, elapsed_ms, for_ms, is_crowded, config };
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

/// The rows of a notifier that the view shows, by their causes and the oldest first.
pub(super) fn rows_by_cause<'a>(
    view: FleetView<'a>,
    notifier: &'a Name,
) -> BTreeMap<&'a str, Vec<&'a Alert>> {
    let mut all = BTreeMap::<&str, Vec<&Alert>>::new();
    for row in view.state.alerts_of(view.tenant, notifier).filter(|row| view.shows(&row.last.cause))
    {
        all.entry(row.last.cause.as_str()).or_default().push(row);
    }
    all.values_mut().for_each(|rows| rows.sort_by_key(|row| row.last.fired_at));
    all
}

/// The changes of one notifier's alerts. Those that do not fit into one command are found again next time.
fn changes<'a>(
    survey: &Survey<'a>,
    notifier: (&'a Name, &Notifier),
    watches: &mut BTreeMap<String, Watch>,
    moment: Moment<'_>,
) -> Vec<(String, AlertChange)> {
    let rows = rows_by_cause(survey.view, notifier.0);
    let keys = survey.cases.keys().chain(rows.keys()).map(|key| (*key).to_owned());
    let keys: BTreeSet<String> = keys.chain(watches.keys().cloned()).collect();
    let mut room = ALERTS_MAX.saturating_sub(rows.values().map(Vec::len).sum());
    let (mut changes, mut due) = (Vec::new(), Vec::new());
    for key in keys {
        let own = rows.get(key.as_str()).map(Vec::as_slice).unwrap_or_default();
        let seen = survey.sighting(&key, notifier);
        let (changed, news) = watches.entry(key.clone()).or_default().observe(own, &seen, moment);
        changes.extend(changed);
        due.extend(news.map(|news| (key, news)));
    }
    watches.retain(|_, watch| !watch.is_empty());
    let kept_ms = if room < ALERT_CHANGES_MAX { 0 } else { RESOLVED_KEPT_MS };
    let old = rows.values().flatten().filter(|row| {
        row.is_delivered()
            && row.last.resolved_at.is_some_and(|at| moment.now.since_ms(at) >= kept_ms)
    });
    changes.extend(old.map(|row| (row.last.row_name(), AlertChange::Forget)));
    changes.truncate(ALERT_CHANGES_MAX / 2);
    due.sort_by_cached_key(|(_, news)| news.fresh.iter().map(|case| case.severity).min());
    due.retain(|(_, news)| {
        let fits = news.joins.is_some() || room > 0;
        room = room.saturating_sub(usize::from(news.joins.is_none()));
        fits
    });
    due.truncate(ALERT_CHANGES_MAX - changes.len());
    let cases: Vec<Vec<&Case>> =
        due.iter().map(|(_, news)| [&news.fresh[..], &news.known[..]].concat()).collect();
    let wanted: Vec<_> =
        due.iter().zip(&cases).map(|((key, _), cases)| (key.as_str(), &cases[..])).collect();
    let mut problems = survey.view.describe(&wanted);
    for ((key, news), cases) in due.iter().zip(&cases) {
        let found =
            problems.remove(key).and_then(|found| announcement(key, (found, &cases[..]), news));
        changes.extend(found.map(|found| (key.clone(), AlertChange::Announce(Box::new(found)))));
    }
    changes
}

pub(super) fn announcement(
    key: &str,
    (problem, cases): (v1::Problem, &[&Case]),
    news: &News<'_>,
) -> Option<Announcement> {
    let mut content = content_of(problem, cases.iter().map(|case| case.health).min()?);
    let mut bytes = 0;
    let named = news.fresh.iter().filter(|case| !case.is_whole()).take_while(|case| {
        bytes += case.name.len() + ", ".len();
        bytes <= NAMES_BYTES_MAX
    });
    let names: Vec<String> = named.map(|case| case.name.clone()).collect();
    content.since = news.began_at;
    if let Some(row) = news.joins {
        (content.since, content.incident) = (began_at(row), row.last.content.incident.clone());
        if !names.is_empty() {
            // The examples are the first of all cases, and the formats cut off the end of a long text.
            content.text = format!("New: {}. {}", names.join(", "), content.text);
        }
    } else {
        let severity = cases.iter().map(|case| case.severity).min()?;
        // Equal cases give an equal id, also at another notifier.
        let facts = format!("{key} {} {} {:?}", news.began_at.0, severity.as_str(), news.members);
        let id = Message::id_of([facts])[..ID_DIGITS].to_owned();
        content.incident = Some(AlertIncident { id, severity, names }).into();
    }
    let is_listed = news.members.len() <= INCIDENT_CASES_MAX;
    let members: Vec<u64> = news.members.iter().copied().filter(|_| is_listed).collect();
    Some(Announcement {
        content,
        count: u32::try_from(cases.len()).unwrap_or(u32::MAX),
        newest: cases.iter().map(|case| case.since).max()?,
        pause_ms: 0,
        members: members.into(),
    })
}

/// When an incident began. Earlier releases stored no time for the problems that agents report.
pub(super) fn began_at(row: &Alert) -> Timestamp {
    match row.last.content.since {
        Timestamp(0) => row.last.fired_at,
        since => since.min(row.last.fired_at),
    }
}
