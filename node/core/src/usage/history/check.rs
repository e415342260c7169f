//! Reduces the answer of an agent to what was asked for, within the limits of the API.

use super::{JOBS_MAX, MARKS_MAX, POINTS_MAX, Window, newest_marks};
use api::{
    convert::{job::key_from_proto, time_to_proto, usage::unix_ms},
    v1::{self, UsageMarkKind, UsageMetric},
};
use model::{Name, Timestamp};
use std::collections::BTreeSet;

const NOTES_MAX: usize = 4;
const NOTE_CHARS_MAX: usize = 300;
/// An agent's records cover at most a day.
const RECORD_MS_MAX: u64 = 24 * 60 * 60_000;

/// The parts of an answer that fit the request, in order of time.
pub fn checked(request: &v1::UsageRequest, answer: v1::UsageHistory) -> v1::UsageHistory {
    let asked_step = request.step_ms.max(1);
    let step = answer.step_ms.clamp(asked_step, asked_step.saturating_add(RECORD_MS_MAX));
    let window = Window { start: request.start_ms, end: request.now_ms, step };
    let keys = request.jobs.iter().filter_map(|key| key_from_proto("jobs", Some(key.clone())).ok());
    let named: BTreeSet<String> = keys.map(|key| key.to_string()).collect();
    let mut history = window.history();
    let (mut jobs, mut seen) = (BTreeSet::<String>::new(), BTreeSet::new());
    for series in answer.series {
        let is_wanted = match series.metric() {
            UsageMetric::Unspecified => false,
            _ if series.job.is_empty() => request.host,
            UsageMetric::Disk | UsageMetric::RootDisk => false,
            UsageMetric::Cpu | UsageMetric::Memory => {
                (named.contains(&series.job) || request.largest_jobs && is_job(&series.job))
                    && (jobs.len() < JOBS_MAX || jobs.contains(&series.job))
            }
        };
        if is_wanted && seen.insert((series.job.clone(), series.metric)) {
            if !series.job.is_empty() {
                jobs.insert(series.job.clone());
            }
            let points = window.resample(series.points.iter().rev().take(2 * POINTS_MAX as usize));
            history.series.push(v1::UsageSeries { points, ..series });
        }
    }
    let is_wanted = |mark: &v1::UsageMark| {
        mark.job.is_empty() || named.contains(&mark.job) || request.host && is_job(&mark.job)
    };
    let marks = answer.marks.into_iter().rev().take(2 * MARKS_MAX).rev().filter(is_wanted);
    history.marks = newest_marks(marks.filter_map(|mark| within(window, mark)).collect());
    let printable = |note: &String| -> String {
        note.chars().take(NOTE_CHARS_MAX).filter(|letter| !letter.is_control()).collect()
    };
    history.notes = answer.notes.iter().take(NOTES_MAX).map(printable).collect();
    history
}

/// Whether a text has the form `DEPLOYMENT/CLUSTER/APPLICATION/SLOT`.
fn is_job(text: &str) -> bool {
    let is_slot = |slot: &str| slot.len() <= 80 && slot.bytes().all(|byte| byte.is_ascii_graphic());
    let parts: Vec<&str> = text.splitn(4, '/').collect();
    parts.len() == 4 && parts[..3].iter().all(|name| Name::new(name).is_ok()) && is_slot(parts[3])
}

/// A mark of a known kind that touches the window.
fn within(window: Window, mark: v1::UsageMark) -> Option<v1::UsageMark> {
    let time = unix_ms(mark.time).filter(|time| *time <= window.end)?;
    let is_outage = mark.kind() == UsageMarkKind::Outage;
    let end = unix_ms(mark.end).filter(|_| is_outage).map(|end| end.clamp(time, window.end));
    let last = if is_outage { end.unwrap_or(window.end) } else { time };
    if last < window.start || mark.kind() == UsageMarkKind::Unspecified {
        return None;
    }
    Some(v1::UsageMark {
        time: time_to_proto(Timestamp(time)),
        end: end.and_then(|end| time_to_proto(Timestamp(end))),
        host: String::new(),
        count: mark.count.max(1),
        ..mark
    })
}
