//! The history of a host for a caller whose role is limited.

use api::{convert::usage::unix_ms, v1};
use model::{Name, State, Timestamp};
use node_core::usage::history::drop_before;
use std::collections::BTreeSet;

/// Removes the jobs that `visible` lacks, and the time in which the host may have been in another cluster.
pub(super) fn narrow(history: &mut v1::UsageHistory, visible: &State, tenant: &Name, host: &Name) {
    let jobs: BTreeSet<String> =
        visible.jobs_on(tenant, host).map(|(key, _)| key.to_string()).collect();
    let is_shown = |job: &String| job.is_empty() || jobs.contains(job);
    history.series.retain(|series| is_shown(&series.job));
    history.marks.retain(|mark| is_shown(&mark.job));
    let begin = member_since(visible, tenant, host).unwrap_or(Timestamp(u64::MAX));
    drop_before(history, begin);
    // A step that began earlier has figures of that time.
    for series in &mut history.series {
        series.points.retain(|point| unix_ms(point.time).is_some_and(|time| time >= begin.0));
    }
}

/// The earliest time since which a host is known to be in its cluster. The state does not record when it joined.
fn member_since(state: &State, tenant: &Name, host: &Name) -> Option<Timestamp> {
    let meta = &state.cluster(tenant, state.cluster_of(tenant, host)?)?.meta;
    let listed = if meta.generation == 1 { meta.created_at } else { meta.updated_at };
    // Each assignment sets `progress_since`.
    let jobs =
        state.jobs_on(tenant, host).filter(|(key, job)| job.active && key.cluster == meta.name);
    jobs.map(|(_, job)| job.progress_since).chain([listed]).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    #[test]
    fn history_has_neither_hidden_jobs_nor_the_time_before_the_cluster() {
        let (state, acme, host) =
            (node_fleet::testing::Fleet::running().state, name("acme"), name("h01"));
        let own = state.jobs_on(&acme, &host).next().unwrap().0.to_string();
        let begin = member_since(&state, &acme, &host).unwrap();
        let point =
            |time| v1::UsagePoint { time: api::convert::time_to_proto(time), mean: 1, peak: 1 };
        let points = vec![point(Timestamp(begin.0 - 1)), point(begin)];
        let series = ["", own.as_str(), "other/south/web/0"].map(|job| v1::UsageSeries {
            job: job.to_owned(),
            points: points.clone(),
            ..Default::default()
        });
        let mut history =
            v1::UsageHistory { series: series.into(), step_ms: 1_000, ..Default::default() };
        narrow(&mut history, &state, &acme, &host);
        let left: Vec<_> =
            history.series.iter().map(|left| (left.job.as_str(), left.points.len())).collect();
        assert_eq!(left, [("", 1), (own.as_str(), 1)]);
    }
}
