//! The usage of the jobs for which the summary of their host has no room. It is the last minute of their history.

use super::Fleet;
use api::{
    convert::{job::key_to_proto, time_to_proto},
    v1::{self, UsageMetric},
};
use model::{JobKey, State};
use node_core::{
    rows::HostKey,
    usage::{history::JOBS_MAX, running_copies},
};
use tokio::time::{Instant, timeout_at};

const FURTHER_JOBS_MAX: usize = 100;
const SPAN_MS: u64 = 60_000;

impl Fleet {
    /// Gives figures to the rows of running jobs that have none. If the agent does not answer, they stay unknown.
    pub(super) async fn add_further_jobs(
        &self,
        state: &State,
        host: &HostKey,
        rows: &mut [v1::FleetRow],
        deadline: Instant,
    ) {
        let Ok(node) = node_core::rows::node_of_agent(state, &host.0, &host.1) else { return };
        let missing = unmeasured(state, host, rows);
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        for some in missing.chunks(JOBS_MAX) {
            let now = self.context.clock.now();
            let request = v1::UsageRequest {
                now_ms: now.0,
                start_ms: now.0.saturating_sub(SPAN_MS),
                step_ms: SPAN_MS,
                jobs: some.iter().map(|(_, key)| key_to_proto(key)).collect(),
                ..Default::default()
            };
            let asking = Box::pin(self.sessions.read_usage_at(node, host, request));
            let Ok(Ok(history)) = timeout_at(until, asking).await else { return };
            for (index, _) in some {
                let row = &mut rows[*index];
                row.usage = figures(&history, &row.name)
                    .map(|figures| v1::UsageFigures { time: time_to_proto(now), ..figures });
            }
        }
    }
}

/// The jobs that run on `host` and whose rows have no figures, with the indexes of those rows.
fn unmeasured(state: &State, host: &HostKey, rows: &[v1::FleetRow]) -> Vec<(usize, JobKey)> {
    let (tenant, host) = host;
    let running = state
        .jobs_on(tenant, host)
        .filter(|(_, job)| running_copies(job).any(|copy| copy.host == *host));
    let without_figures = running.filter_map(|(key, _)| {
        let name = key.to_string();
        let index = rows.iter().position(|row| {
            row.usage.is_none() && row.name == name && row.host.as_deref() == Some(host.as_str())
        })?;
        Some((index, key.clone()))
    });
    without_figures.take(FURTHER_JOBS_MAX).collect()
}

/// The newest values of a job in a history; `None` if it has none.
fn figures(history: &v1::UsageHistory, job: &str) -> Option<v1::UsageFigures> {
    let newest = |metric: UsageMetric| {
        let series = history.series.iter().find(|own| own.job == job && own.metric() == metric);
        let value = series.and_then(|series| series.points.last()).map(|point| point.mean);
        (value, series.and_then(|series| series.capacity))
    };
    let (cpu_millicores, cpu_capacity_millicores) = newest(UsageMetric::Cpu);
    let (memory_bytes, memory_capacity_bytes) = newest(UsageMetric::Memory);
    cpu_millicores.or(memory_bytes).map(|_| v1::UsageFigures {
        cpu_millicores,
        cpu_capacity_millicores,
        memory_bytes,
        memory_capacity_bytes,
        ..Default::default()
    })
}
