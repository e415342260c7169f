//! The effect of a change on jobs, as a message.

use api::v1;
use model::{Key, Name};
use planner::{Forecast, JobChange};

/// Clusters that are named.
const CLUSTERS_NAMED: usize = 100;

pub(crate) fn to_proto(forecast: Forecast) -> v1::Forecast {
    let count = |change| forecast.counts.get(&change).copied().unwrap_or_default() as u64;
    let job = |job: &planner::JobForecast| v1::JobForecast {
        resource: api::resource::format(&Key::Job(job.key.clone())).unwrap_or_default(),
        change: match job.change {
            JobChange::Start => v1::JobChange::Start,
            JobChange::Stop => v1::JobChange::Stop,
            JobChange::Restart => v1::JobChange::Restart,
            JobChange::Move => v1::JobChange::Move,
            JobChange::Stay => v1::JobChange::Stay,
        }
        .into(),
        host: job.host.as_ref().map(Name::to_string),
        trouble: job.trouble.clone().unwrap_or_default(),
    };
    v1::Forecast {
        clusters: forecast.clusters.iter().take(CLUSTERS_NAMED).map(Name::to_string).collect(),
        clusters_total: forecast.clusters.len() as u64,
        starts: count(JobChange::Start),
        stops: count(JobChange::Stop),
        restarts: count(JobChange::Restart),
        moves: count(JobChange::Move),
        stays: count(JobChange::Stay),
        jobs: forecast.jobs.iter().map(job).collect(),
    }
}
