//! The incidents of an alert, and the cases that a silence of one has to name.

use super::small;
use crate::alerts::{
    evaluate::{Survey, began_at, rows_by_cause},
    incidents::{Open, Sighting, case_id, open_incidents},
    message,
    silences::Silenced,
};
use api::{
    convert::time_to_proto,
    reason::bad_field,
    v1::{self, AlertState},
};
use model::{Alert, INCIDENT_CASES_MAX, Name, Rejection, is_below_key};
use node_fleet::FleetView;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The incidents of one cause at one notifier. `hidden` are their hidden cases.
pub(super) fn of_notifier(
    notifier: &Name,
    (rows, firing): (&[&Alert], &[Open<'_>]),
    seen: &Sighting<'_>,
    hidden: &[(String, Option<Silenced<'_>>)],
) -> Vec<v1::AlertIncident> {
    let visible = seen.visible.iter().map(|case| (&case.name, false));
    let silenced = seen.silenced.iter().map(|(case, _)| (&case.name, true));
    let hidden = hidden.iter().map(|(name, by)| (name, by.is_some()));
    let is_silenced: BTreeMap<u64, bool> =
        visible.chain(silenced).chain(hidden).map(|(name, is)| (case_id(name), is)).collect();
    let resolved = rows.iter().filter(|row| !row.is_firing()).map(|row| incident(notifier, row));
    let open = firing.iter().map(|open| {
        let mut own = incident(notifier, open.row);
        let mut present = open.members.iter().filter_map(|id| is_silenced.get(id)).peekable();
        let is_silent = present.peek().is_some() && present.all(|is| *is);
        own.set_state(if is_silent { AlertState::Silenced } else { AlertState::Firing });
        own.names.retain(|name| open.members.contains(&case_id(name)));
        if !open.row.members.is_empty() {
            own.cases = small(open.members.len());
        }
        own
    });
    open.chain(resolved).collect()
}

/// An incident as it was announced, and as resolved.
fn incident(notifier: &Name, row: &Alert) -> v1::AlertIncident {
    v1::AlertIncident {
        id: row.last.content.incident_id().to_owned(),
        state: AlertState::Resolved.into(),
        severity: message::severity_of(&row.last).as_str().to_owned(),
        title: row.last.content.title.clone(),
        since: time_to_proto(began_at(row)),
        resolved_at: row.last.resolved_at.and_then(time_to_proto),
        cases: row.count,
        names: message::names_of(&row.last),
        notifiers: vec![notifier.to_string()],
    }
}

/// Lists an incident once, even if several notifiers have announced it.
pub(super) fn merged(mut all: Vec<v1::AlertIncident>) -> Vec<v1::AlertIncident> {
    all.sort_by_cached_key(|own| {
        (own.state, Reverse(own.since.map(|time| time.seconds)), own.id.clone())
    });
    all.dedup_by(|next, kept| {
        let is_same = (&next.id, next.state, &next.title) == (&kept.id, kept.state, &kept.title);
        if is_same {
            kept.notifiers.append(&mut next.notifiers);
        }
        is_same
    });
    all
}

/// The key and the cases of the open incident with an id, or with an empty id the cases of the alerts below `key`.
pub(crate) fn present_cases(
    view: FleetView<'_>,
    (key, id): (&str, &str),
) -> Result<(String, BTreeSet<String>), Rejection> {
    let causes = view.causes();
    let survey = Survey::new(view, &causes);
    let is_meant = |cause: &str| key.is_empty() || is_below_key(cause, key);
    let (mut found, mut names) = (key.to_owned(), BTreeSet::new());
    if id.is_empty() {
        let cases = causes.present.iter().filter(|(cause, _)| is_meant(cause));
        names.extend(cases.flat_map(|(_, cases)| cases).map(|case| case.name.clone()));
    }
    for notifier in view.state.notifiers(view.tenant) {
        for (cause, rows) in
            rows_by_cause(view, notifier.0).into_iter().filter(|(cause, _)| is_meant(cause))
        {
            let firing = open_incidents(&rows, &survey.sighting(cause, notifier));
            let firing = firing
                .iter()
                .filter(|open| id.is_empty() || open.row.last.content.incident_id() == id);
            let (mut members, mut known) = (BTreeSet::<u64>::new(), Vec::new());
            for open in firing {
                members.extend(&open.members);
                // A case that comes and goes may be absent just now.
                known.extend(message::names_of(&open.row.last));
            }
            if !id.is_empty() && !members.is_empty() {
                cause.clone_into(&mut found);
            }
            let present = causes.present.get(cause).into_iter().flatten();
            known.extend(present.map(|case| case.name.clone()));
            known.extend(causes.hidden(cause).map(|case| case.name.clone()));
            names.extend(known.into_iter().filter(|name| members.contains(&case_id(name))));
        }
    }
    let field = if id.is_empty() { "present" } else { "incident" };
    match names.len() {
        0 => Err(bad_field(
            field,
            "no such alert or incident has a case now",
            "take the key or id from `muster get alerts`",
        )),
        number if number > INCIDENT_CASES_MAX => Err(bad_field(
            field,
            format!("there are {number} cases, and a silence names at most {INCIDENT_CASES_MAX}"),
            "silence the whole alert, a region or a label",
        )),
        _ => Ok((found, names)),
    }
}
