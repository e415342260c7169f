//! The effect of a change on jobs, as a message.

mod data;

use api::v1;
use model::{Key, Name};
use planner::{Forecast, JobChange};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Clusters that are named.
const CLUSTERS_NAMED: usize = 100;
const JOBS_NAMED: usize = 100;
const VERSIONS_NAMED: usize = 100;
const TROUBLES_MAX: usize = 20;

pub fn to_proto(forecast: Forecast) -> v1::Forecast {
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
        jobs: forecast.jobs.iter().take(JOBS_NAMED).map(job).collect(),
        troubles: troubles(&forecast),
        checked: forecast.jobs.len() as u64,
        unreachable: forecast.unreachable.len() as u64,
        production: forecast.production.len() as u64,
        waves: forecast.waves.iter().map(|size| *size as u64).collect(),
        versions: forecast.versions.iter().take(VERSIONS_NAMED).map(version).collect(),
        versions_total: forecast.versions.len() as u64,
        losses: forecast.losses.iter().map(|(kind, loss)| data::to_proto(*kind, loss)).collect(),
        names_losses: true,
    }
}

fn version(change: &planner::VersionChange) -> v1::VersionChange {
    let (tenant, name) = &change.deployment;
    let text = match (&change.from, &change.to) {
        (Some(from), Some(to)) if from == to => format!("keeps {to}"),
        (Some(from), Some(to)) => format!("changes from {from} to {to}"),
        (None, Some(to)) => format!("begins with {to}"),
        (Some(from), None) => format!("ends with {from}"),
        (None, None) => "ends".to_owned(),
    };
    v1::VersionChange {
        resource: format!("tenants/{tenant}/deployments/{name}"),
        before: change.from.clone(),
        after: change.to.clone(),
        text: format!("deployment {name} {text}"),
    }
}

fn troubles(forecast: &Forecast) -> Vec<v1::ForecastTrouble> {
    let mut groups = BTreeMap::<String, (u64, BTreeSet<&Name>)>::new();
    for job in &forecast.jobs {
        let Some(text) = &job.trouble else { continue };
        let (jobs, clusters) =
            groups.entry(format!("{}: {}", job.key.application, without_hosts(text))).or_default();
        *jobs += 1;
        clusters.insert(&job.key.cluster);
    }
    let mut all: Vec<_> = groups.into_iter().collect();
    all.sort_by_key(|(_, (jobs, _))| Reverse(*jobs));
    let trouble =
        |(text, (jobs, clusters)): (String, (u64, BTreeSet<&Name>))| v1::ForecastTrouble {
            text,
            jobs,
            clusters: clusters.iter().take(5).map(ToString::to_string).collect(),
            clusters_total: clusters.len() as u64,
        };
    all.into_iter().take(TROUBLES_MAX).map(trouble).collect()
}

/// `2 cordoned (a, b); 1 not enough memory (c)` without the parts that differ between clusters.
fn without_hosts(text: &str) -> String {
    let reason = |part: &str| {
        part.split(" (")
            .next()
            .unwrap_or_default()
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == ' ')
            .to_owned()
    };
    text.split("; ").map(reason).collect::<Vec<_>>().join("; ")
}
