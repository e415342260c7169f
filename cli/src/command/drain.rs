//! `muster drain`: moves the jobs of a host to others, and waits until it is empty.

use crate::{
    command::{Session, host, wait::Poll},
    failure::{Failure, exit},
    parse,
    render::{count, detail, job_name, say},
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::Value;
use std::time::Duration;

/// Jobs that are listed.
const SHOWN: usize = 20;

/// Flags of `muster drain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster drain till-17\n  \
    muster drain till-17 --yes --wait=1h\n  \
    muster uncordon till-17\n\
    \n\
    Jobs move when other hosts have room, within the limits of their\n\
    deployments. Jobs that run on every host stay. `muster uncordon` ends the drain.")]
pub struct Arguments {
    /// Name of the host
    name: String,
    /// Time to wait until the host is empty; 0s does not wait
    #[arg(long, value_name = "DURATION", value_parser = parse::span, default_value = "10m", num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Duration,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let name = &arguments.name;
    host::cordon(session, name, host::Cordon::Drained).await?;
    if session.dry_run || arguments.wait.is_zero() {
        return Ok(());
    }
    wait(session, name, arguments.wait).await
}

/// Waits until no job is left.
async fn wait(session: &Session, name: &str, span: Duration) -> Result<(), Failure> {
    let mut poll = Poll::new(session, span);
    loop {
        let jobs = left(session, name).await?;
        if jobs.is_empty() {
            session.printer.say(&format!("no job is left on {name}"));
            return Ok(());
        }
        if !poll.again().await {
            list(session, &jobs);
            let left = count(jobs.len() as u64, "job");
            let message = format!("{left} left on {name} after {} s", span.as_secs());
            let remedy = "they move once other hosts of their clusters have room; `muster uncordon` ends the drain";
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
    }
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
