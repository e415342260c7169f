//! `muster top`: the usage of hosts and jobs, now (`list`) and over time (`history`).

mod history;
mod list;
mod sparkline;

use crate::{command::Session, failure::Failure, moment, resource_kind::ResourceKind};
use clap::builder::PossibleValuesParser;

/// Verbs of `muster top`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List hosts with their CPU, memory and disk
    #[command(after_help = "Examples:\n  \
        muster top hosts\n  \
        muster top hosts -l muster/region=north --sort disk")]
    Hosts(ListArguments),
    /// List clusters with the sums of their hosts
    #[command(after_help = "Examples:\n  \
        muster top clusters --sort memory")]
    Clusters(ListArguments),
    /// List deployments with the sums of their jobs
    #[command(after_help = "Examples:\n  \
        muster top deployments --sort memory")]
    Deployments(ListArguments),
    /// List jobs with their CPU and memory
    #[command(after_help = "Examples:\n  \
        muster top jobs --deployment shop\n  \
        muster top jobs --host till-7 -o json")]
    Jobs(ListArguments),
    /// Show the history of a host and its largest jobs, with outages, boots and OOM kills
    #[command(after_help = "Examples:\n  \
        muster top host till-7 --since 3d")]
    Host(HistoryArguments),
    /// Show the history of a deployment, as the mean of up to 20 replicas
    #[command(after_help = "Examples:\n  \
        muster top deployment shop --since 24h")]
    Deployment(HistoryArguments),
    /// Show the history of a job
    #[command(after_help = "Examples:\n  \
        muster top job shop/north/web/0 --since 6h")]
    Job(HistoryArguments),
}

/// Flags of the lists.
#[derive(Debug, clap::Args)]
pub struct ListArguments {
    /// Order of the rows, the highest value first; a leading - reverses it
    #[arg(long, value_name = "ORDER", default_value = "cpu", allow_hyphen_values = true,
        value_parser = PossibleValuesParser::new(["cpu", "memory", "disk", "name", "-cpu", "-memory", "-disk", "-name"]))]
    sort: String,
    /// Only these labels: K=V, K!=V, K in (V,..), K notin (V,..), K or !K
    #[arg(short = 'l', long, default_value = "", hide_default_value = true)]
    selector: String,
    /// Only this deployment, or resources with its jobs
    #[arg(long, value_name = "NAME")]
    deployment: Option<String>,
    /// Only this cluster, or resources in it
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only this host, or resources with it
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
}

/// Flags of the histories.
#[derive(Debug, clap::Args)]
pub struct HistoryArguments {
    /// Its name, as `muster get` shows it
    name: String,
    /// Start of the history, such as 3d, 03:12 or 2026-12-27
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = moment::past)]
    since: moment::Past,
    /// Most points of a series, up to 500
    #[arg(long, value_name = "NUMBER", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=500))]
    points: u32,
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let (kind, arguments) = match verb {
        Verb::Hosts(arguments) => return list::run(session, "hosts", arguments).await,
        Verb::Clusters(arguments) => return list::run(session, "clusters", arguments).await,
        Verb::Deployments(arguments) => return list::run(session, "deployments", arguments).await,
        Verb::Jobs(arguments) => return list::run(session, "jobs", arguments).await,
        Verb::Host(arguments) => (ResourceKind::Host, arguments),
        Verb::Deployment(arguments) => (ResourceKind::Deployment, arguments),
        Verb::Job(arguments) => (ResourceKind::Job, arguments),
    };
    history::run(session, kind, &arguments).await
}

/// The text of an unknown value.
const UNKNOWN: &str = "-";

fn millicores(value: u64) -> String {
    format!("{value}m")
}
