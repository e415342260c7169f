//! Histories of usage as pure functions: the check of an agent's answer, the mean of several, and a host's last hour.

mod check;
#[cfg(test)]
mod tests;

pub use check::checked;

use super::record::{MINUTE_MS, MINUTES};
use api::{
    convert::{time_to_proto, usage::unix_ms},
    reason::bad_field,
    v1::{self, UsageMetric},
};
use model::{Rejection, Timestamp};
use std::collections::BTreeMap;

/// Most jobs in a request, and most copies in the history of a deployment.
pub const JOBS_MAX: usize = 20;
const POINTS_MAX: u32 = 500;
const POINTS_DEFAULT: u32 = 200;
const MARKS_MAX: usize = 200;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const SINCE_DAYS_MAX: u64 = 366;

/// The time of a history, in ms since 1970, and the length of its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub start: u64,
    pub end: u64,
    /// At least 1.
    pub step: u64,
}

impl Window {
    /// The window of a request.
    pub fn of(asked: &v1::UsageHistoryRequest, now: Timestamp) -> Result<Self, Rejection> {
        if asked.points > POINTS_MAX {
            let message = format!("points is {}, which is above {POINTS_MAX}", asked.points);
            let remedy = format!("ask for 1 to {POINTS_MAX} points, or 0 for {POINTS_DEFAULT}");
            return Err(bad_field("points", message, remedy));
        }
        if asked.since_ms > SINCE_DAYS_MAX * 24 * HOUR_MS {
            let message = format!("the time is longer than {SINCE_DAYS_MAX} days");
            let remedy = "ask for a shorter time; a host keeps about a month";
            return Err(bad_field("since_ms", message, remedy));
        }
        let since = if asked.since_ms == 0 { HOUR_MS } else { asked.since_ms };
        let points = if asked.points == 0 { POINTS_DEFAULT } else { asked.points };
        let step = since.div_ceil(u64::from(points));
        Ok(Self { start: now.0.saturating_sub(since), end: now.0, step })
    }

    /// A history without data.
    pub fn history(self) -> v1::UsageHistory {
        v1::UsageHistory {
            start: time_to_proto(Timestamp(self.start)),
            end: time_to_proto(Timestamp(self.end)),
            step_ms: self.step,
            ..Default::default()
        }
    }

    /// One point for each step that has any: the mean of their means, and their highest peak.
    fn resample<'a>(self, points: impl Iterator<Item = &'a v1::UsagePoint>) -> Vec<v1::UsagePoint> {
        let mut steps = BTreeMap::<u64, (u128, u128, u64)>::new();
        for point in points {
            let time = unix_ms(point.time).filter(|time| (self.start..self.end).contains(time));
            let Some(time) = time else { continue };
            let (sum, count, peak) = steps.entry((time - self.start) / self.step).or_default();
            *sum += u128::from(point.mean);
            *count += 1;
            *peak = point.peak.max(point.mean).max(*peak);
        }
        let point = |(index, (sum, count, peak)): (u64, (u128, u128, u64))| v1::UsagePoint {
            time: time_to_proto(Timestamp(self.start + index * self.step)),
            mean: u64::try_from(sum / count).unwrap_or(u64::MAX),
            peak,
        };
        steps.into_iter().map(point).collect()
    }
}

/// Drops the data from before `begin`, which belongs to an earlier resource of the same name.
pub fn drop_before(history: &mut v1::UsageHistory, begin: Timestamp) {
    let step = history.step_ms;
    for series in &mut history.series {
        let ends_later = |time: u64| time.saturating_add(step) > begin.0;
        series.points.retain(|point| unix_ms(point.time).is_some_and(ends_later));
    }
    history.marks.retain(|mark| {
        let is_open = mark.kind() == v1::UsageMarkKind::Outage && mark.end.is_none();
        is_open || unix_ms(mark.end.or(mark.time)).is_some_and(|time| time >= begin.0)
    });
}

/// The mean of the copies in several histories, as series named `job`, with all marks.
pub fn mean(window: Window, job: &str, parts: &[v1::UsageHistory]) -> v1::UsageHistory {
    // Hosts may record at different rates.
    let step = parts.iter().map(|part| part.step_ms).fold(window.step, u64::max);
    let window = Window { step, ..window };
    let mut history = window.history();
    for metric in [UsageMetric::Cpu, UsageMetric::Memory] {
        let mut copies: Vec<&v1::UsageSeries> =
            parts.iter().flat_map(|part| &part.series).collect();
        copies.retain(|series| series.metric() == metric && !series.points.is_empty());
        let Some(first) = copies.first() else { continue };
        // Each copy counts once in a step, however many points it has there.
        let points: Vec<_> =
            copies.iter().flat_map(|series| window.resample(series.points.iter())).collect();
        let is_common = copies.iter().all(|series| series.capacity == first.capacity);
        history.series.push(v1::UsageSeries {
            job: job.to_owned(),
            metric: metric.into(),
            points: window.resample(points.iter()),
            capacity: first.capacity.filter(|_| is_common),
        });
    }
    history.marks = newest_marks(parts.iter().flat_map(|part| part.marks.clone()).collect());
    history
}

/// Sorts marks, and drops the oldest of too many. An outage that lasts stays.
fn newest_marks(mut marks: Vec<v1::UsageMark>) -> Vec<v1::UsageMark> {
    let is_open =
        |mark: &v1::UsageMark| mark.kind() == v1::UsageMarkKind::Outage && mark.end.is_none();
    marks.sort_by_key(|mark| (is_open(mark), unix_ms(mark.time)));
    let mut marks = marks.split_off(marks.len().saturating_sub(MARKS_MAX));
    marks.sort_by_key(|mark| unix_ms(mark.time));
    marks
}

/// The mark of an outage that lasts.
pub fn open_outage(since: Timestamp) -> v1::UsageMark {
    let kind = v1::UsageMarkKind::Outage.into();
    v1::UsageMark { kind, time: time_to_proto(since), count: 1, ..Default::default() }
}

/// The last hour of a host whose agent cannot be asked. If all of it is before the window, the window moves there.
pub fn last_hour(
    asked: Window,
    record: &v1::HostUsage,
    figures: &v1::UsageFigures,
) -> v1::UsageHistory {
    let first = (record.time_ms / MINUTE_MS).saturating_sub(MINUTES as u64 - 1) * MINUTE_MS;
    let window = if record.time_ms < asked.start.saturating_add(MINUTE_MS) {
        // The last quarter shows the begin of the outage.
        let end = first.saturating_add(HOUR_MS + HOUR_MS / 4).min(asked.end);
        let points = asked.end.saturating_sub(asked.start).div_ceil(asked.step).max(1);
        Window { start: first, end, step: end.saturating_sub(first).div_ceil(points) }
    } else {
        asked
    };
    let window = Window { step: window.step.max(1).next_multiple_of(MINUTE_MS), ..window };
    let disk_kib = figures.disk.map(|disk| disk.used_kib.saturating_add(disk.available_kib));
    let disk_bytes = disk_kib.map(|kib| kib.saturating_mul(1024));
    let mut history = window.history();
    for (metric, values, unit, capacity) in [
        (UsageMetric::Cpu, &record.recent_cpu_millicores, 1_u64, figures.cpu_capacity_millicores),
        (UsageMetric::Memory, &record.recent_memory_mib, 1 << 20, figures.memory_capacity_bytes),
        (UsageMetric::Disk, &record.recent_disk_mib, 1 << 20, disk_bytes),
    ] {
        let point = |(minute, value): (u64, &i32)| {
            let mean = u64::try_from(*value).ok()? * unit;
            let time = time_to_proto(Timestamp(first.saturating_add(minute * MINUTE_MS)));
            Some(v1::UsagePoint { time, mean, peak: mean })
        };
        let minutes: Vec<v1::UsagePoint> = (0_u64..).zip(values).filter_map(point).collect();
        let points = window.resample(minutes.iter());
        if !points.is_empty() {
            let (job, metric) = (String::new(), metric.into());
            history.series.push(v1::UsageSeries { job, metric, points, capacity });
        }
    }
    history
}
