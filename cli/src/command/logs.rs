//! `muster logs`: prints the logs of jobs. Any control node can be asked.
//!
//! A deployment, cluster or application stands for all of its jobs, and a job for all of its
//! copies. `merge` reads the copies at once and orders their lines by time.

mod merge;
mod output;
mod selection;
mod source;

use crate::{command::Session, failure::Failure, parse};
use merge::Merge;
pub(super) use selection::Selection;
use std::time::Duration;

/// Flags of `muster logs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster logs deployment/shop              all jobs of the deployment, by time\n  \
    muster logs shop -f --tail 10            updates of the deployment included\n  \
    muster logs shop/north --since 10m       its jobs in one cluster\n  \
    muster logs shop/north/web/3 --stderr    one job")]
pub struct Arguments {
    /// Deployment, DEPLOYMENT/CLUSTER, or a job as `muster get jobs` names it
    #[arg(value_name = "NAME")]
    name: String,
    /// Keep printing new lines, including those of jobs that start later
    #[arg(short, long)]
    follow: bool,
    /// Show only this many of the newest lines
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Show only lines newer than this duration, such as 90s, 10m or 2h
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    since: Option<Duration>,
    /// Show only standard error
    #[arg(long, conflicts_with = "stdout")]
    stderr: bool,
    /// Show only standard output
    #[arg(long)]
    stdout: bool,
    /// Start each line with the time it was written, or - if unknown
    #[arg(long)]
    timestamps: bool,
    /// Show only copies on this host
    #[arg(long)]
    host: Option<String>,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let selection = Selection::parse(tenant, &arguments.name, arguments.host.clone())?;
    Box::pin(Merge::new(session, arguments, selection).run()).await
}
