//! Histories from answers that the tests make up.

use super::*;

const WINDOW: Window = Window { start: 1_000, end: 2_000, step: 100 };

fn series(job: &str, points: &[(u64, u64)]) -> v1::UsageSeries {
    let point = |(time, mean): &(u64, u64)| v1::UsagePoint {
        time: time_to_proto(Timestamp(*time)),
        mean: *mean,
        peak: 0,
    };
    let points = points.iter().map(point).collect();
    v1::UsageSeries { job: job.to_owned(), metric: UsageMetric::Cpu.into(), points, capacity: None }
}

fn values(series: &v1::UsageSeries) -> Vec<(u64, u64, u64)> {
    series
        .points
        .iter()
        .map(|point| (unix_ms(point.time).unwrap(), point.mean, point.peak))
        .collect()
}

#[test]
fn window_has_defaults_and_limits() {
    let of = |since_ms, points| {
        let asked = v1::UsageHistoryRequest { since_ms, points, ..Default::default() };
        Window::of(&asked, Timestamp(2 * HOUR_MS)).map_err(|bad| bad.field)
    };
    assert_eq!(of(0, 0), Ok(Window { start: HOUR_MS, end: 2 * HOUR_MS, step: 18_000 }));
    assert_eq!(of(1, 500).unwrap().step, 1);
    assert_eq!(of(0, 501).unwrap_err(), "points");
    assert_eq!(of(u64::MAX, 0).unwrap_err(), "since_ms");
}

#[test]
fn answer_is_reduced_to_the_request() {
    let request = v1::UsageRequest {
        start_ms: WINDOW.start,
        now_ms: WINDOW.end,
        step_ms: WINDOW.step,
        host: true,
        largest_jobs: true,
        ..Default::default()
    };
    let own = series("", &[(1_950, 7), (5, 1), (1_000, 2), (1_010, 4), (9_999, 1)]);
    let mut all = vec![own.clone(), own, series("\u{1b}[2J", &[(1_000, 1)])];
    all.extend((0..100).map(|slot| series(&format!("shop/north/web/{slot}"), &[(1_000, 1)])));
    let unknown = v1::UsageMark { kind: 99, ..open_outage(Timestamp(1_500)) };
    let foreign = v1::UsageMark { host: "other".into(), ..open_outage(Timestamp(1_500)) };
    let mut marks = vec![foreign; 1_000];
    marks.extend([unknown, open_outage(Timestamp(5_000))]);
    let notes = vec!["a\n".repeat(10_000); 50];
    let answer = v1::UsageHistory { series: all, marks, notes, ..Default::default() };
    let history = checked(&request, answer);
    assert_eq!((history.step_ms, history.series.len()), (100, 1 + JOBS_MAX));
    assert_eq!(values(&history.series[0]), [(1_000, 3, 4), (1_900, 7, 7)]);
    assert_eq!(history.marks, vec![open_outage(Timestamp(1_500)); MARKS_MAX]);
    assert_eq!(history.notes, vec!["a".repeat(150); 4]);
}

#[test]
fn mean_counts_each_copy_once_and_keeps_gaps() {
    let part = |step_ms, points: &[(u64, u64)]| v1::UsageHistory {
        step_ms,
        series: vec![series("shop/north/web/0", points)],
        ..Default::default()
    };
    let mut parts = [part(100, &[(1_000, 10), (1_100, 30)]), part(200, &[(1_000, 80), (1_600, 0)])];
    let both = mean(WINDOW, "", &parts);
    assert_eq!(
        (both.step_ms, values(&both.series[0])),
        (200, vec![(1_000, 50, 80), (1_600, 0, 0)])
    );
    drop_before(&mut parts[1], Timestamp(1_200));
    assert_eq!(values(&parts[1].series[0]), [(1_600, 0, 0)]);
}

#[test]
fn last_hour_is_shown_although_it_is_before_the_window() {
    let mut recent_cpu_millicores = vec![-1; MINUTES];
    recent_cpu_millicores[MINUTES - 1] = 250;
    let record =
        v1::HostUsage { time_ms: 10 * HOUR_MS, recent_cpu_millicores, ..Default::default() };
    let asked = Window { start: 80 * HOUR_MS, end: 81 * HOUR_MS, step: 18_000 };
    let history = last_hour(asked, &record, &v1::UsageFigures::default());
    assert_eq!((history.step_ms, history.series.len()), (MINUTE_MS, 1));
    assert_eq!(values(&history.series[0]), [(10 * HOUR_MS, 250, 250)]);
}
