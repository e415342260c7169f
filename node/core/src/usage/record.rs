//! Checks the summary of an agent, and keeps the last hour of its host.

use api::{usage::SUMMARY_JOBS_MAX, v1};

/// Points of the last hour.
pub const MINUTES: usize = 60;
pub(super) const MINUTE_MS: u64 = 60_000;
/// A minute without a figure.
const UNKNOWN: i32 = -1;

/// 100,000 cores. Higher values are errors, and so are sizes above an exbibyte.
const MILLICORES_MAX: u32 = 100_000_000;
const KIB_MAX: u64 = 1 << 50;

/// A summary of bounded size, in which impossible values are unknown.
pub(super) fn checked(summary: &v1::UsageSummary) -> v1::UsageSummary {
    let jobs: Vec<u32> = summary.jobs.iter().copied().take(SUMMARY_JOBS_MAX).collect();
    let for_jobs = |values: &[u32], most: u32| -> Vec<u32> {
        let value = |index: usize| values.get(index).copied().filter(|value: &u32| *value <= most);
        (0..jobs.len()).map(|index| value(index).unwrap_or(0)).collect()
    };
    let (job_cpu, job_memory) =
        (for_jobs(&summary.job_cpu, MILLICORES_MAX), for_jobs(&summary.job_memory, u32::MAX));
    let is_possible = |disk: &v1::DiskUsage| {
        disk.used_kib.max(disk.available_kib) <= KIB_MAX
            && disk.percent.max(disk.inodes_percent.unwrap_or(0)) <= 100
    };
    v1::UsageSummary {
        cpu_millicores: summary.cpu_millicores.filter(|cpu| *cpu <= MILLICORES_MAX),
        memory_kib: summary.memory_kib.filter(|kib| *kib <= KIB_MAX),
        disk: summary.disk.filter(is_possible),
        jobs,
        job_cpu,
        job_memory,
    }
}

/// Gives the newest summary its last hour.
pub(super) fn following(
    before: Option<&v1::HostUsage>,
    mut newest: v1::HostUsage,
) -> v1::HostUsage {
    // A summary has the means since the one before it, which for a metered host is ten minutes old.
    let same_session = before.filter(|before| before.session == newest.session);
    let covered = same_session.map_or(1, |before| minutes_between(before, &newest).max(1));
    newest.interval_ms =
        same_session.map_or(0, |before| newest.time_ms.saturating_sub(before.time_ms));
    let summary = newest.summary.as_ref();
    let values = [
        summary.and_then(|summary| summary.cpu_millicores).map(u64::from),
        summary.and_then(|summary| summary.memory_kib).map(|kib| kib / 1024),
        summary.and_then(|summary| summary.disk).map(|disk| disk.used_kib / 1024),
    ];
    for (points, value) in recent_mut(&mut newest).into_iter().zip(values) {
        let value = value.and_then(|value| i32::try_from(value).ok()).unwrap_or(UNKNOWN);
        *points = vec![UNKNOWN; MINUTES];
        points[MINUTES - covered..].fill(value);
    }
    if let Some(before) = before {
        fill_gaps(&mut newest, before);
    }
    newest
}

/// Takes the minutes that a record lacks from an older one.
pub(super) fn fill_gaps(newer: &mut v1::HostUsage, older: &v1::HostUsage) {
    let shift = minutes_between(older, newer);
    let earlier = [&older.recent_cpu_millicores, &older.recent_memory_mib, &older.recent_disk_mib];
    for (points, earlier) in recent_mut(newer).into_iter().zip(earlier) {
        for (point, earlier) in points.iter_mut().zip(earlier.iter().skip(shift)) {
            if *point == UNKNOWN {
                *point = *earlier;
            }
        }
    }
}

fn recent_mut(record: &mut v1::HostUsage) -> [&mut Vec<i32>; 3] {
    [&mut record.recent_cpu_millicores, &mut record.recent_memory_mib, &mut record.recent_disk_mib]
}

/// At most an hour, and 0 if the clock was set back.
fn minutes_between(older: &v1::HostUsage, newer: &v1::HostUsage) -> usize {
    let minutes = (newer.time_ms / MINUTE_MS).saturating_sub(older.time_ms / MINUTE_MS);
    usize::try_from(minutes).unwrap_or(MINUTES).min(MINUTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minute: u64, session: u64, cpu: u32) -> v1::HostUsage {
        let summary = v1::UsageSummary { cpu_millicores: Some(cpu), ..Default::default() };
        let time_ms = minute * MINUTE_MS;
        v1::HostUsage { session, time_ms, summary: Some(summary), ..Default::default() }
    }

    #[test]
    fn summary_covers_the_minutes_of_its_session_but_not_an_outage() {
        let first = following(None, at(100, 1, 5));
        let second = following(Some(&first), at(103, 1, 0));
        let third = following(Some(&second), at(106, 2, 9));
        assert_eq!(third.recent_cpu_millicores[52..], [-1, 5, 0, 0, 0, -1, -1, 9]);
        assert_eq!(third.recent_memory_mib, [UNKNOWN; MINUTES]);
        assert_eq!((second.interval_ms, third.interval_ms), (3 * MINUTE_MS, 0));
        for minute in [0, 106, 1_000_000] {
            let points = following(Some(&third), at(minute, 2, 7)).recent_cpu_millicores;
            assert_eq!((points.len(), points[59]), (MINUTES, 7));
        }
    }

    #[test]
    fn oversized_summary_is_cut_and_impossible_values_are_unknown() {
        let summary = checked(&v1::UsageSummary {
            cpu_millicores: Some(u32::MAX),
            memory_kib: Some(u64::MAX),
            disk: Some(v1::DiskUsage { percent: 101, ..Default::default() }),
            jobs: (0..10_000).collect(),
            job_cpu: vec![3, u32::MAX],
            job_memory: vec![1; 10_000],
        });
        assert_eq!((summary.cpu_millicores, summary.memory_kib, summary.disk), (None, None, None));
        assert_eq!(summary.job_cpu[..3], [3, 0, 0]);
        let lengths = [&summary.jobs, &summary.job_cpu, &summary.job_memory].map(Vec::len);
        assert_eq!(lengths, [SUMMARY_JOBS_MAX; 3]);
    }
}
