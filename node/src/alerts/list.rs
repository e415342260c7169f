//! The alerts of a tenant for people. They follow from the state alone, so every node gives the same answer.

mod incidents;

pub(crate) use incidents::present_cases;

use super::{
    evaluate::{Survey, began_at, rows_by_cause},
    incidents::{Sighting, case_id, open_incidents},
};
use api::{
    convert::{alert::problem_of, time_to_proto},
    reason::bad_field,
    v1::{self, AlertState},
};
use model::{Alert, AlertHealth, Key, Name, Notifier, ObjectKind, Rejection, is_below_key};
use node_core::rows::unknown;
use node_fleet::FleetView;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

const LISTED_MAX: usize = 500;
const SILENCERS_MAX: usize = 10;
/// Most incidents of each alert, unless the request has a key.
const INCIDENTS_MAX: usize = 10;
const HIDDEN: &str = "its cases are out of contact, or part of another alert";
const CLEARING: &str = "it is resolved when it has stayed clear";

/// A notifier with its rows by their causes.
type Rows<'a> = ((&'a Name, &'a Notifier), BTreeMap<&'a str, Vec<&'a Alert>>);

fn small(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

pub(crate) fn list(
    view: FleetView<'_>,
    asked: &v1::ListAlertsRequest,
) -> Result<v1::ListAlertsResponse, Rejection> {
    let FleetView { state, tenant, .. } = view;
    let is_asked = |name: &Name| asked.notifier.is_empty() || name.as_str() == asked.notifier;
    let notifiers: Vec<_> = state.notifiers(tenant).filter(|(name, _)| is_asked(name)).collect();
    if notifiers.is_empty() && !asked.notifier.is_empty() {
        let name = Name::new(&asked.notifier)
            .map_err(|bad| bad_field("notifier", bad, "give the name of a notifier"))?;
        return Err(unknown(&Key::Object(tenant.clone(), ObjectKind::Notifier, name)));
    }
    let causes = view.causes();
    let survey = Survey::new(view, &causes);
    let rows: Vec<Rows<'_>> =
        notifiers.iter().map(|&own| (own, rows_by_cause(view, own.0))).collect();
    let keys = rows.iter().flat_map(|(_, rows)| rows.keys()).chain(survey.cases.keys());
    let keys: BTreeSet<&str> = keys.copied().collect();
    let mut all: Vec<_> = keys
        .into_iter()
        .filter(|key| asked.key.is_empty() || is_below_key(key, &asked.key))
        .filter_map(|key| alert(&survey, key, &rows))
        .filter(|(_, alert)| asked.notifier.is_empty() || !alert.deliveries.is_empty())
        .filter(|(_, alert)| asked.states.is_empty() || asked.states.contains(&alert.state))
        .collect();
    let total = small(all.len());
    all.sort_by_key(|(health, alert)| {
        (alert.state, Reverse(alert.resolved_at.as_ref().map(|time| time.seconds)), *health)
    });
    let mut alerts: Vec<_> = all.into_iter().take(LISTED_MAX).map(|(_, alert)| alert).collect();
    let present: Vec<(&str, Vec<_>)> = alerts
        .iter()
        .filter_map(|alert| causes.present.get_key_value(&alert.key))
        .map(|(key, cases)| (key.as_str(), cases.iter().collect()))
        .collect();
    let wanted: Vec<_> = present.iter().map(|(key, cases)| (*key, &cases[..])).collect();
    let mut problems = view.describe(&wanted);
    for alert in &mut alerts {
        let present = problems.remove(&alert.key);
        set_problem(alert, present);
        if alert.key == asked.key
            && let Ok((_, names)) = present_cases(view, (&asked.key, ""))
        {
            alert.case_names = names.into_iter().collect();
        }
        alert.incidents.truncate(if asked.key.is_empty() { INCIDENTS_MAX } else { LISTED_MAX });
    }
    Ok(v1::ListAlertsResponse {
        alerts,
        total,
        notifiers: notifiers.iter().map(|(name, _)| health_of(view, name)).collect(),
        revision: state.globals.revision.0,
        limited: false,
    })
}

/// Prefers the present problem to the announced one. Its begin moves when a site returns, but that of the alert stays.
fn set_problem(alert: &mut v1::Alert, present: Option<v1::Problem>) {
    let is_announced = alert
        .deliveries
        .iter()
        .any(|own| own.announced_at.is_some() && own.state() != AlertState::Resolved);
    let announced = alert.problem.take();
    let began = announced.as_ref().filter(|_| is_announced).and_then(|problem| problem.since);
    alert.problem = present.or(announced).map(|problem| v1::Problem {
        since: problem.since.into_iter().chain(began).min_by_key(|time| time.seconds),
        // The problem of a whole deployment is one case.
        cases: problem.cases.max(problem.clusters).max(1),
        ..problem
    });
}

/// An alert with its health. Its problem is the one that was announced last.
fn alert<'a>(
    survey: &Survey<'a>,
    key: &str,
    notifiers: &[Rows<'a>],
) -> Option<(AlertHealth, v1::Alert)> {
    let cases = survey.cases.get(key).map(Vec::as_slice).unwrap_or_default();
    let (mut deliveries, mut rows) = (Vec::<v1::AlertDelivery>::new(), Vec::<&Alert>::new());
    let (mut is_hidden, mut silenced_hidden, mut incidents) = (false, BTreeMap::new(), Vec::new());
    for (notifier, all) in notifiers {
        let own = all.get(key).map(Vec::as_slice).unwrap_or_default();
        let seen = survey.sighting(key, *notifier);
        let firing = open_incidents(own, &seen);
        let members: BTreeSet<u64> =
            firing.iter().flat_map(|open| &open.members).copied().collect();
        let hidden = seen.hidden.iter().filter(|case| members.contains(&case_id(&case.name)));
        let hidden: Vec<_> =
            hidden.map(|case| (case.name.clone(), survey.silence_of(key, case))).collect();
        is_hidden |= !hidden.is_empty();
        let is_silent = !seen.silenced.is_empty()
            || (!hidden.is_empty() && hidden.iter().all(|(_, silenced)| silenced.is_some()));
        incidents.extend(incidents::of_notifier(notifier.0, (own, &firing[..]), &seen, &hidden));
        silenced_hidden.extend(hidden.into_iter().filter_map(|(case, by)| Some((case, by?))));
        deliveries.extend(delivery(notifier.0, own, &seen, is_silent));
        rows.extend(own);
    }
    let first = rows.iter().filter(|row| row.is_firing()).map(|row| began_at(row)).min();
    let newest = rows.into_iter().max_by_key(|row| (row.is_firing(), row.last.sequence));
    let mut silenced: Vec<_> = cases.iter().filter_map(|(_, silenced)| *silenced).collect();
    let state = match deliveries.iter().map(v1::AlertDelivery::state).min() {
        Some(AlertState::Resolved) | None if cases.is_empty() => AlertState::Resolved,
        Some(AlertState::Resolved) | None if silenced.len() == cases.len() => AlertState::Silenced,
        Some(AlertState::Resolved) | None => AlertState::Firing,
        Some(state) => state,
    };
    silenced.extend(silenced_hidden.into_values());
    let note = match state {
        AlertState::Firing | AlertState::Silenced if cases.is_empty() && is_hidden => HIDDEN,
        AlertState::Firing if cases.is_empty() => CLEARING,
        _ => "",
    };
    let silencers: BTreeSet<_> = silenced.iter().map(|silenced| silenced.by).collect();
    let silencers = silencers.into_iter().take(SILENCERS_MAX);
    let resolved_at = newest.filter(|_| cases.is_empty()).and_then(|row| row.last.resolved_at);
    let incidents = incidents::merged(incidents);
    let alert = v1::Alert {
        key: key.to_owned(),
        state: state.into(),
        problem: newest.map(|row| v1::Problem {
            since: time_to_proto(first.unwrap_or_else(|| began_at(row))),
            ..problem_of(&row.last.content)
        }),
        resolved_at: resolved_at.and_then(time_to_proto),
        silenced_cases: small(silenced.len()),
        silenced_by: silencers.map(|(kind, name)| format!("{}/{name}", kind.plural())).collect(),
        deliveries,
        note: note.to_owned(),
        open_incidents: small(incidents.iter().filter(|own| own.resolved_at.is_none()).count()),
        incidents,
        case_names: Vec::new(),
    };
    let worst = cases.iter().map(|(case, _)| case.health).min();
    Some((worst.or(newest.map(|row| row.last.content.health))?, alert))
}

fn delivery(
    notifier: &Name,
    rows: &[&Alert],
    seen: &Sighting<'_>,
    is_silent: bool,
) -> Option<v1::AlertDelivery> {
    let row = rows.iter().copied().max_by_key(|row| (row.is_firing(), row.last.sequence));
    let state = match row {
        _ if seen.visible.is_empty() && is_silent => AlertState::Silenced,
        Some(row) if row.is_firing() => AlertState::Firing,
        _ if !seen.visible.is_empty() => AlertState::Pending,
        Some(_) => AlertState::Resolved,
        None => return None,
    };
    // A case that has returned does not show the delivery of its earlier alert.
    let row = row.filter(|row| row.is_firing() || state == AlertState::Resolved);
    let firing = rows.iter().filter(|row| row.is_firing());
    Some(v1::AlertDelivery {
        notifier: notifier.to_string(),
        state: state.into(),
        delivered: row.is_some() && rows.iter().all(|row| row.is_delivered()),
        announced_at: row
            .and_then(|row| time_to_proto(row.last.resolved_at.unwrap_or(row.announced_at))),
        cases: row.map_or(0, |row| row.count).max(firing.map(|row| row.count).sum()),
    })
}

fn health_of(view: FleetView<'_>, name: &Name) -> v1::NotifierHealth {
    let alerts =
        || view.state.alerts_of(view.tenant, name).filter(|row| view.shows(&row.last.cause));
    let (error, since) = view.failure_of_notifier(name).unzip();
    // The repair of a setup counts as a success in the log, also before the first alert.
    let delivery = view.state.delivery(view.tenant, name).filter(|row| row.recorded.0 > 0);
    // The time of a message would tell a tenant when the control plane had a problem.
    let is_shown = view.control.is_some()
        || view.state.notifier(view.tenant, name).is_some_and(|own| !*own.control_plane);
    let succeeded_at = delivery.filter(|_| is_shown).and_then(|row| row.succeeded_at);
    v1::NotifierHealth {
        name: name.to_string(),
        last_success_at: succeeded_at.and_then(time_to_proto),
        error: error.unwrap_or_default(),
        failing_since: since.and_then(time_to_proto),
        undelivered: small(alerts().filter(|row| !row.is_delivered()).count()),
        firing: small(alerts().filter(|row| row.is_firing()).count()),
    }
}
