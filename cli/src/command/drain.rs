//! `muster drain`: moves the jobs of a host to others, and waits until it is empty.

use crate::{
    command::{Session, host, wait::Poll},
    failure::{Failure, exit},
    parse,
    render::{bytes, count, detail, job_name, say, visible, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Jobs that are listed.
const SHOWN: usize = 20;

/// Flags of `muster drain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster drain till-17\n  \
    muster drain till-17 --yes --wait=1h\n  \
    muster uncordon till-17\n\
    \n\
    Jobs move with their volumes when other hosts have room, within the limits\n\
    of their deployments. Jobs that run on every host stay.\n\
    `muster uncordon` ends the drain.")]
pub struct Arguments {
    /// Name of the host
    name: String,
    /// Time to wait until the host is empty; 0s does not wait
    #[arg(long, value_name = "DURATION", value_parser = parse::span, default_value = "10m", num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Duration,
    /// Leave the volumes behind, so that the jobs start without their data
    #[arg(long)]
    without_data: bool,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let name = &arguments.name;
    let cordon = if arguments.without_data {
        host::Cordon::DrainedWithoutData
    } else {
        host::Cordon::Drained
    };
    host::cordon(session, name, cordon).await?;
    if session.dry_run || arguments.wait.is_zero() {
        return Ok(());
    }
    wait(session, name, arguments.wait).await
}

/// Waits until no job is left, and those that have moved with their data run again. Prints the steps of their moves.
async fn wait(session: &Session, name: &str, span: Duration) -> Result<(), Failure> {
    let resource = ResourceKind::Host.resource(&session.client.tenant().await?, name)?;
    let (mut poll, mut said, mut moved) = (Poll::new(session, span), Vec::new(), BTreeMap::new());
    loop {
        let asked = v1::GetRequest { resource: resource.clone(), ..Default::default() };
        let host = match session.client.call(rpc::hosts::Get, asked).await {
            // Its deletion has waited for this drain.
            Err(missing) if missing.code == "NOT_FOUND" => {
                session.printer.say(&format!("host {name} is deleted"));
                return Ok(());
            }
            found => found?,
        };
        let lines: Vec<String> = host.moves.iter().map(progress).collect();
        lines
            .iter()
            .filter(|line| !said.contains(*line))
            .for_each(|line| session.printer.say(line));
        said = lines;
        if let Some(first) = said.first().filter(|_| host.moves.iter().all(|own| own.failed)) {
            let remedy = format!(
                "correct that, and run `muster drain {name}` again; `muster uncordon {name}` ends the drain"
            );
            return Err(Failure::of(exit::FAILED, "MOVE_FAILED", first.clone(), &remedy));
        }
        let mut jobs = left(session, name).await?;
        if host.drains_with_data {
            let is_broken =
                |job: &Value| matches!(job["phase"].as_str(), Some("FAILING" | "FAILED"));
            let running = jobs.iter().filter(|job| !is_broken(job));
            moved.extend(running.map(|job| {
                (job_name(job), ["deployment", "cluster"].map(|part| word(&job["key"][part])))
            }));
        }
        let is_empty = jobs.is_empty() && host.moves.is_empty();
        if is_empty {
            jobs = starting(session, name, &moved).await?;
        }
        if is_empty && jobs.is_empty() {
            session.printer.say(&format!("no job is left on {name}"));
            return Ok(());
        }
        if !poll.again().await {
            list(session, &jobs);
            let (jobs, seconds) = (count(jobs.len() as u64, "job"), span.as_secs());
            let (message, remedy) = match said.first() {
                Some(line) => (
                    format!("after {seconds} s, {line}"),
                    "the drain continues; `muster uncordon` ends it",
                ),
                None if is_empty => (
                    format!("{jobs} left {name}, and did not run again within {seconds} s"),
                    "`muster status` says why",
                ),
                None => (
                    format!("{jobs} left on {name} after {seconds} s"),
                    "they move once other hosts of their clusters have room, unless `muster status` shows a problem with this host; `muster uncordon` ends the drain",
                ),
            };
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
    }
}

fn progress(own: &v1::HostMove) -> String {
    let text = visible(&own.text);
    if own.total_bytes == 0 || own.stuck {
        return text;
    }
    format!("{text}: {} of {}", bytes(own.copied_bytes), bytes(own.total_bytes))
}

/// Those of these jobs that should run, and do not. Each has its deployment and its cluster. It fails if one has
/// left its data on the host `from`, as after a failover.
async fn starting(
    session: &Session,
    from: &str,
    names: &BTreeMap<String, [String; 2]>,
) -> Result<Vec<Value>, Failure> {
    let mut all = Vec::new();
    for [deployment, cluster] in names.values().cloned().collect::<BTreeSet<_>>() {
        let (tenant, deployment, cluster) =
            (session.client.tenant().await?, Some(deployment), Some(cluster));
        let filter = ListFilter { tenant, deployment, cluster, ..ListFilter::default() };
        all.extend(ResourceKind::Job.list(&session.client, &filter).await?);
    }
    all.retain(|job| names.contains_key(&job_name(job)));
    if let Some(job) = all.iter().find(|job| {
        job["volumes_left_on"].as_array().is_some_and(|hosts| hosts.contains(&from.into()))
    }) {
        let message = format!("job {} has moved without its data", job_name(job));
        return Err(Failure::of(
            exit::FAILED,
            "DATA_LEFT_BEHIND",
            message,
            "`muster status` shows the way back",
        ));
    }
    all.retain(|job| {
        job["active"] == true && !matches!(job["phase"].as_str(), Some("RUNNING" | "COMPLETED"))
    });
    Ok(all)
}

/// The jobs that a drain moves.
async fn left(session: &Session, host: &str) -> Result<Vec<Value>, Failure> {
    let tenant = session.client.tenant().await?;
    let filter = ListFilter { tenant, host: Some(host.to_owned()), ..ListFilter::default() };
    let mut jobs = ResourceKind::Job.list(&session.client, &filter).await?;
    jobs.retain(|job| !job["key"]["host"].is_string());
    Ok(jobs)
}

fn list(session: &Session, jobs: &[Value]) {
    if session.printer.is_structured() {
        return;
    }
    for job in jobs.iter().take(SHOWN) {
        say(format!("  {} {}", job_name(job), detail(job)).trim_end());
    }
    if jobs.len() > SHOWN {
        say(&format!("  and {} more", jobs.len() - SHOWN));
    }
}
