//! The usage of one host, deployment or job over time.

use super::{
    HistoryArguments, UNKNOWN, millicores,
    sparkline::{mean, sparkline},
};
use crate::{
    command::Session,
    failure::Failure,
    global::Output,
    render::{self, bytes, duration},
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{
    convert::usage::unix_ms,
    rpc,
    v1::{self, UsageMarkKind, UsageMetric},
};

/// The API allows no more.
const STEPS_MAX: u64 = 500;

pub(super) async fn run(
    session: &Session,
    kind: ResourceKind,
    arguments: &HistoryArguments,
) -> Result<(), Failure> {
    let Session { client, printer, .. } = session;
    if arguments.since.elapsed().is_zero() {
        return Err(Failure::usage("--since is 0".into(), "write it like 30m or 3d").at("since"));
    }
    let resource = kind.resource(&client.tenant().await?, &arguments.name)?;
    let request = v1::UsageHistoryRequest {
        resource: resource.clone(),
        since_ms: u64::try_from(arguments.since.elapsed().as_millis()).unwrap_or(u64::MAX),
        points: arguments.points,
        with_jobs: kind == ResourceKind::Host,
    };
    // A host on a slow link needs longer than one ordinary try.
    let history = match client.call_as(CallKind::Read, rpc::usage::GetHistory, request).await {
        Ok(history) => history,
        Err(failure) => return Err(kind.with_suggestion(client, &arguments.name, failure).await),
    };
    match printer.output {
        Output::Json | Output::Yaml => return printer.document(&client.json(&history)?),
        Output::Name => return printer.text(&format!("{resource}\n")),
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => {}
    }
    printer.text(&report(&render::short(&resource), &history, printer.headers))?;
    history.notes.iter().for_each(|note| printer.say(note));
    if history.marks.iter().any(|mark| mark.kind() == UsageMarkKind::OomKill) {
        printer.say("PEAK is the highest sample, so it may miss the rise before an OOM kill.");
    }
    Ok(())
}

/// The steps of a history.
#[derive(Clone, Copy)]
struct TimeAxis {
    start: u64,
    end: u64,
    step: u64,
}

impl TimeAxis {
    fn of(history: &v1::UsageHistory) -> Self {
        let start = unix_ms(history.start).unwrap_or(0);
        let end = unix_ms(history.end).unwrap_or(0).max(start + 1);
        Self { start, end, step: history.step_ms.max((end - start).div_ceil(STEPS_MAX)) }
    }

    /// The step of a time; the first or last one for a time outside.
    fn index(self, time: u64) -> usize {
        let index = (time.clamp(self.start, self.end - 1) - self.start) / self.step;
        usize::try_from(index).unwrap_or(0)
    }

    fn steps(self) -> usize {
        self.index(self.end) + 1
    }
}

fn report(name: &str, history: &v1::UsageHistory, headers: bool) -> String {
    let axis = TimeAxis::of(history);
    let mut text = String::new();
    if headers {
        let (from, to, step) = (date(axis.start), date(axis.end), span(axis.step));
        text += &format!("{name} from {from} to {to} UTC, in steps of {step}\n");
        text += &replicas_line(history.copies, history.copies_total);
        text.push('\n');
    }
    let mut rows: Vec<_> = history.series.iter().map(|series| series_row(axis, series)).collect();
    if rows.is_empty() && history.notes.is_empty() {
        text += "There are no measurements in this time.\n";
    } else if rows.is_empty() {
        // The notes give the reason.
        text += "No measurements could be read.\n";
    } else {
        if !history.marks.is_empty() {
            // The marks belong below the series of the resource itself, which come before those of its jobs.
            let own = history.series.iter().take_while(|series| series.job.is_empty()).count();
            let mut row = vec![String::new(); 5];
            (row[0], row[1]) = ("events".to_owned(), marks_line(axis, &history.marks));
            rows.insert(if own == 0 { rows.len() } else { own }, row);
        }
        let headings = vec!["SERIES", "HISTORY", "MEAN", "PEAK", "CAPACITY"];
        text += &render::cells(headers.then_some(headings), rows.into_iter());
    }
    if !history.marks.is_empty() {
        let headings = headers.then(|| vec!["TIME (UTC)", "MARK", "EVENT"]);
        text.push('\n');
        text += &render::cells(headings, history.marks.iter().map(mark_row));
    }
    text
}

/// Says how many replicas of a deployment are in its figures, if it has several.
fn replicas_line(read: u32, all: u32) -> String {
    match (read, all) {
        (0, _) | (_, 0 | 1) => String::new(),
        (1, _) => format!("The figures of 1 of its {all} replicas\n"),
        _ if read >= all => format!("The mean of its {all} replicas, and their highest peak\n"),
        _ => format!("The mean of {read} of its {all} replicas, and their highest peak\n"),
    }
}

fn series_row(axis: TimeAxis, series: &v1::UsageSeries) -> Vec<String> {
    let metric = match series.metric() {
        UsageMetric::Cpu => "cpu",
        UsageMetric::Memory => "memory",
        UsageMetric::Disk => "disk",
        UsageMetric::RootDisk => "root disk",
        UsageMetric::Unspecified => "other",
    };
    let unit: fn(u64) -> String =
        if series.metric() == UsageMetric::Cpu { millicores } else { bytes };
    let mut values = vec![None; axis.steps()];
    for point in &series.points {
        if let Some(time) = unix_ms(point.time) {
            values[axis.index(time)] = Some(point.mean);
        }
    }
    let shown = |value: Option<u64>| value.map_or_else(|| UNKNOWN.to_owned(), unit);
    vec![
        format!("{} {metric}", series.job).trim_start().to_owned(),
        sparkline(&values, 0),
        shown(mean(series.points.iter().map(|point| point.mean))),
        shown(series.points.iter().map(|point| point.peak).max()),
        shown(series.capacity),
    ]
}

/// The character and the words of a kind of mark. Of several marks in one step, the one with the highest rank shows.
fn symbol(kind: UsageMarkKind) -> (u8, char, &'static str) {
    match kind {
        UsageMarkKind::Unspecified => (0, '?', "event"),
        UsageMarkKind::Outage => (1, 'x', "out of contact"),
        UsageMarkKind::Restart => (2, 'R', "restart"),
        UsageMarkKind::Update => (3, 'U', "update"),
        UsageMarkKind::Boot => (4, 'B', "boot"),
        UsageMarkKind::OomKill => (5, 'K', "OOM kill"),
    }
}

fn marks_line(axis: TimeAxis, marks: &[v1::UsageMark]) -> String {
    let mut line = vec![(0_u8, '-'); axis.steps()];
    for mark in marks {
        let Some(time) = unix_ms(mark.time) else { continue };
        let is_outage = mark.kind() == UsageMarkKind::Outage;
        let end = if is_outage { unix_ms(mark.end).unwrap_or(axis.end).max(time) } else { time };
        let (rank, letter, _) = symbol(mark.kind());
        for step in &mut line[axis.index(time)..=axis.index(end)] {
            *step = (rank, letter).max(*step);
        }
    }
    line.into_iter().map(|(_, letter)| letter).collect()
}

fn mark_row(mark: &v1::UsageMark) -> Vec<String> {
    let (_, letter, words) = symbol(mark.kind());
    let (time, mut text) = (unix_ms(mark.time).unwrap_or(0), words.to_owned());
    if mark.kind() == UsageMarkKind::Outage {
        text += &match unix_ms(mark.end) {
            Some(end) => format!(" for {}", duration(end.saturating_sub(time))),
            None => " until now".to_owned(),
        };
    }
    if !mark.job.is_empty() {
        text += &format!(" of {}", mark.job);
    }
    if !mark.host.is_empty() {
        text += &format!(" on {}", mark.host);
    }
    if mark.count > 1 {
        text += &format!(", {} times", mark.count);
    }
    vec![date(time), letter.to_string(), text]
}

fn span(ms: u64) -> String {
    if ms < 1_000 { format!("{ms}ms") } else { duration(ms) }
}

fn date(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| UNKNOWN.to_owned(), |time| time.strftime("%Y-%m-%d %H:%M").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn history_that_is_out_of_reach_is_not_called_empty() {
        let notes = vec!["h2: The host is out of contact.".to_owned()];
        let history = v1::UsageHistory { notes, copies_total: 2, ..Default::default() };
        let text = report("deployment/shop", &history, true);
        assert!(text.ends_with("No measurements could be read.\n"), "{text}");
        assert!(!text.contains("replica"), "{text}");
        assert_eq!(replicas_line(1, 1), "");
        assert!(replicas_line(2, 2).starts_with("The mean of its 2 replicas"));
    }

    #[test]
    fn history_shows_gaps_and_marks_on_one_axis() {
        let at = |minute: u32| format!("2026-01-05T10:{minute:02}:00Z");
        let history = json!({
            "start": at(0), "end": at(5), "step_ms": 60_000,
            "series": [{ "metric": "cpu", "points": [
                { "time": at(0), "mean": 0, "peak": 0 },
                { "time": at(2), "mean": 400, "peak": 900 },
            ] }],
            "marks": [{ "kind": "boot", "time": at(2) }, { "kind": "outage", "time": at(3) }],
        });
        let history = crate::client::load_schema().unwrap().read(&history).unwrap();
        let text = report("host/till", &history, true);
        for expected in [
            "host/till from 2026-01-05 10:00 to 2026-01-05 10:05 UTC, in steps of 60s\n",
            "\ncpu      ▁·█··     200m   900m   -\n",
            "\nevents   --Bxx\n",
            "\n2026-01-05 10:03   x      out of contact until now\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
