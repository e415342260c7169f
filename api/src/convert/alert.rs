//! Converts silences, and the problems that alerts keep.

use super::{
    field::{self, FieldContext, FieldResult},
    infrastructure,
    notifier::health_to_proto,
    time_to_proto,
};
use crate::{reason::bad_field, v1};
use model::{AlertContent, AlertExample, AlertHealth, Name, Silence, State, Timestamp};

/// Longest duration of a silence: ten years, in ms.
const DURATION_MAX_MS: u64 = 3_650 * 86_400_000;

pub(super) fn silence_to_proto(silence: &Silence) -> v1::SilenceSpec {
    let text = |name: &Option<Name>| name.as_ref().map(Name::to_string);
    v1::SilenceSpec {
        region: text(&silence.region),
        site: text(&silence.site),
        cluster: text(&silence.cluster),
        host: text(&silence.host),
        deployment: text(&silence.deployment),
        selector: silence.selector.clone(),
        alert: silence.alert.clone(),
        all: silence.all,
        until: silence.until.map(time_text).unwrap_or_default(),
        window: text(&silence.window),
        reason: silence.reason.clone(),
        cases: silence.cases.iter().cloned().collect(),
    }
}

pub(super) fn silence_from_proto(spec: v1::SilenceSpec) -> FieldResult<Silence> {
    Ok(Silence {
        region: field::optional_name("region", spec.region.as_deref())?,
        site: field::optional_name("site", spec.site.as_deref())?,
        cluster: field::optional_name("cluster", spec.cluster.as_deref())?,
        host: field::optional_name("host", spec.host.as_deref())?,
        deployment: field::optional_name("deployment", spec.deployment.as_deref())?,
        selector: spec.selector,
        alert: spec.alert,
        all: spec.all,
        until: (!spec.until.is_empty()).then(|| time_of(&spec.until)).transpose()?,
        window: field::optional_name("window", spec.window.as_deref())?,
        reason: spec.reason,
        cases: model::Added(spec.cases.into_iter().collect()),
    })
}

/// The silence that a request asks for at `now`.
///
/// # Errors
/// A malformed field, two ends, or an end that has passed.
pub fn requested_silence(
    request: &v1::SilenceRequest,
    now: Timestamp,
) -> Result<Silence, model::Rejection> {
    let spec = field::required("spec", request.spec.clone())?;
    let silence = silence_from_proto(spec).within("spec")?;
    match (request.duration.as_str(), silence.until) {
        ("", Some(until)) if until <= now => {
            Err(bad_field("spec.until", "the end has passed", "give a time in the future"))
        }
        ("", _) => Ok(silence),
        (_, Some(_)) => {
            Err(bad_field("duration", "a silence has one end", "leave out duration or until"))
        }
        (text, None) => match infrastructure::duration_ms("duration", text, 1)? {
            ms if ms > DURATION_MAX_MS => {
                Err(bad_field("duration", "it is longer than ten years", "give a shorter one"))
            }
            ms => {
                let until = Timestamp(now.plus_ms(ms).0.next_multiple_of(1_000));
                Ok(Silence { until: Some(until), ..silence })
            }
        },
    }
}

fn time_text(time: Timestamp) -> String {
    let time = i64::try_from(time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}

fn time_of(text: &str) -> FieldResult<Timestamp> {
    let time = text.parse::<jiff::Timestamp>().ok();
    time.and_then(|time| u64::try_from(time.as_millisecond()).ok()).map(Timestamp).ok_or_else(
        || {
            bad_field(
                "until",
                "until is not a time with an offset",
                "write it like 2027-01-15T18:00:00Z or 2027-01-15T19:00+01:00",
            )
        },
    )
}

/// Whether a silence is in force at `now`, in any time zone of its window.
pub(super) fn silence_state(
    state: &State,
    tenant: &Name,
    silence: &Silence,
    now: Timestamp,
) -> v1::SilenceState {
    let is_closed = state.window_of(tenant, silence).is_some_and(|window| {
        let mut times = window.calendars.values().flat_map(|calendar| &calendar.intervals);
        !times.any(|time| (time.start..time.end).contains(&now))
    });
    if state.silence_end(tenant, silence).is_some_and(|end| end <= now) {
        v1::SilenceState::Expired
    } else if is_closed {
        v1::SilenceState::Waiting
    } else {
        v1::SilenceState::Active
    }
}

/// The parts of a problem that an alert keeps.
pub fn content_of(problem: v1::Problem, health: AlertHealth) -> AlertContent {
    let since =
        problem.since.map_or(0, |time| time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000);
    let example = |row: v1::FleetRow| AlertExample {
        resource: row.resource,
        name: row.name,
        state: row.state,
        detail: row.detail,
        cluster: row.cluster,
        host: row.host,
    };
    AlertContent {
        health,
        title: problem.title,
        text: problem.text,
        reason: problem.reason,
        deployment: problem.deployment,
        since: Timestamp(u64::try_from(since).unwrap_or(0)),
        clusters: problem.clusters,
        cases: problem.cases,
        shared: problem.shared.into_iter().map(|shared| (shared.label, shared.healthy)).collect(),
        compared: problem.compared,
        examples: problem.examples.into_iter().map(example).collect(),
        incident: None.into(),
    }
}

/// A problem as it was announced. It has no id, because ids name present problems.
pub fn problem_of(content: &AlertContent) -> v1::Problem {
    let content = content.clone();
    let health = i32::from(health_to_proto(content.health));
    let example = |example: AlertExample| v1::FleetRow {
        resource: example.resource,
        name: example.name,
        health,
        state: example.state,
        shown_detail: crate::wording::shown(&example.detail),
        detail: example.detail,
        cluster: example.cluster,
        host: example.host,
        ..Default::default()
    };
    let shared = |(label, healthy)| v1::SharedLabel { label, healthy };
    v1::Problem {
        id: String::new(),
        rollback_to: None,
        missing: None,
        health,
        title: content.title,
        shown_text: crate::wording::shown(&content.text),
        text: content.text,
        reason: content.reason,
        deployment: content.deployment,
        since: time_to_proto(content.since).filter(|_| content.since != Timestamp(0)),
        clusters: content.clusters,
        cases: content.cases,
        shared: content.shared.into_iter().map(shared).collect(),
        compared: content.compared,
        examples: content.examples.into_iter().map(example).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-15T08:00:00.250Z.
    const NOW: Timestamp = Timestamp(1_800_000_000_250);

    /// The end of the silence, or the rejected field.
    fn end(duration: &str, until: &str) -> String {
        let spec = v1::SilenceSpec { until: until.to_owned(), ..Default::default() };
        let request = v1::SilenceRequest {
            spec: Some(spec),
            duration: duration.to_owned(),
            ..Default::default()
        };
        requested_silence(&request, NOW)
            .map_or_else(|rejection| rejection.field, |silence| silence_to_proto(&silence).until)
    }

    #[test]
    fn a_duration_becomes_an_end() {
        assert_eq!(end("3d", ""), "2027-01-18T08:00:01Z");
        assert_eq!(end("", "2027-01-15T19:00+01:00"), "2027-01-15T18:00:00Z");
        for until in ["2027-01-15T07:00:00Z", "2027-01-16T07:00", "tomorrow", "1960-01-01T00:00Z"] {
            assert_eq!(end("", until), "spec.until", "{until}");
        }
        for duration in ["0s", "1500ms", "3", "-1h", "4000d", "99999999999999999999d"] {
            assert_eq!(end(duration, ""), "duration", "{duration}");
        }
        assert_eq!(end("3d", "2027-02-01T00:00:00Z"), "duration");
    }
}
