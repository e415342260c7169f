//! `muster logs`: prints the logs of jobs. Any control node can be asked.
//!
//! A deployment, cluster or application stands for all of its jobs, and a job for all of its
//! copies. `merge` reads the copies at once and orders their lines by time. `previous` shows the
//! last lines of failures, which control nodes keep.

mod merge;
mod output;
mod previous;
mod search;
mod selection;
mod source;

use crate::{
    command::{Session, pods::PodFlags, rehearsal, task},
    failure::Failure,
    moment::Past,
    resource_kind::ResourceKind,
};
use merge::LogMerger;
use search::Search;
pub(super) use selection::{JobCopy, JobSelection};

/// Flags of `muster logs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster logs deployment/shop              all jobs of the deployment, by time\n  \
    muster logs shop -f --tail 10            updates of the deployment included\n  \
    muster logs shop/north --since 10m       its jobs in one cluster\n  \
    muster logs shop --grep 'order 4711'     the hosts search their stored logs\n  \
    muster logs shop --since 2h --until 1h   a time range\n  \
    muster logs shop/north/web/3 --stderr    one job\n  \
    muster logs shop --previous              why its jobs failed, also after a rollback\n  \
    muster logs shop --rehearsal             why a rehearsal failed\n  \
    muster logs store/north --pod db-0       a pod of a chart; -p for its run before a crash\n  \
    muster logs task/nightly-dump            the last result of each target\n  \
    muster logs shop --migrations")]
pub struct Arguments {
    /// Deployment, DEPLOYMENT/CLUSTER, a job as `muster get jobs` names it, task/NAME or database/NAME
    #[arg(value_name = "NAME")]
    name: String,
    /// Keep printing new lines, including those of jobs that start later
    #[arg(short, long)]
    follow: bool,
    /// Show the last lines of each replica's last failure, also after a rollback or while its host is away;
    /// with --pod, the container's output before its last restart
    #[arg(short, long, conflicts_with_all = ["follow", "migrations"])]
    previous: bool,
    /// Show the output of the rehearsals that have failed
    #[arg(long, conflicts_with_all = ["follow", "previous", "migrations", "pod", "target", "run", "tail",
        "since", "until", "grep", "stderr", "stdout", "timestamps"])]
    rehearsal: bool,
    /// Show only this many of the newest lines
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Show only lines after this time, such as 10m, 03:12 or 2026-12-27T03:12
    #[arg(long, value_name = "TIME", value_parser = crate::moment::past)]
    since: Option<Past>,
    /// Show only lines before this time
    #[arg(long, value_name = "TIME", value_parser = crate::moment::past, conflicts_with = "follow")]
    until: Option<Past>,
    /// Show only lines that contain this text, in any case; it is not a regular expression
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Show only standard error
    #[arg(long, conflicts_with_all = ["stdout", "pod"])]
    stderr: bool,
    /// Show only standard output
    #[arg(long, conflicts_with = "pod")]
    stdout: bool,
    /// Start each line with the time it was written, or - if unknown
    #[arg(long)]
    timestamps: bool,
    /// Show only the deployment's jobs in this cluster, like DEPLOYMENT/CLUSTER
    #[arg(long, conflicts_with_all = ["migrations", "target", "run"])]
    cluster: Option<String>,
    /// Show only replicas on this host
    #[arg(long)]
    host: Option<String>,
    #[command(flatten)]
    pod: PodFlags,
    /// Show the output of the deployment's migrations
    #[arg(long, conflicts_with = "pod")]
    migrations: bool,
    /// Target of a task or migration, as `muster describe` and `muster get migrations` show it
    #[arg(long)]
    target: Option<String>,
    /// Number of a task's run [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    run: Option<u64>,
}

/// Parses the value of `--since` or `--until` into ms since 1970.
///
/// # Errors
/// If it is neither a duration nor a time.
pub fn log_time_ms(text: &str) -> Result<u64, String> {
    crate::moment::past(text).map(|moment| moment.ms(crate::client::now_ms()))
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let name = arguments.name.strip_prefix("deployment/").unwrap_or(&arguments.name);
    let name = match &arguments.cluster {
        Some(_) if name.contains('/') => {
            let message = "--cluster applies to the name of a deployment".into();
            return Err(Failure::usage(message, "omit it; for a task, use --target").at("cluster"));
        }
        Some(cluster) => format!("deployment/{name}/{cluster}"),
        None => arguments.name.clone(),
    };
    let tenant = session.client.tenant().await?;
    if let Some(resource) = task_owner(session, arguments, &tenant).await? {
        if arguments.previous {
            let message = "--previous applies to the jobs of deployments".into();
            return Err(Failure::usage(message, "choose an earlier run of a task with --run"));
        }
        let Arguments {
            tail, since, stderr, stdout, timestamps, host, follow, run, target, ..
        } = arguments;
        let is_search = since.is_some() || arguments.until.is_some() || arguments.grep.is_some();
        if tail.is_some() || is_search || host.is_some() || *stderr || *stdout || *timestamps {
            return Err(Failure::usage(
                "the output of a task cannot be filtered".into(),
                "use only --follow, --target and --run",
            ));
        }
        let (target, run) = (target.clone().unwrap_or_default(), run.unwrap_or_default());
        return task::logs(
            session,
            api::v1::ReadTaskOutputRequest { resource, target, run, follow: *follow },
        )
        .await;
    }
    if arguments.target.is_some() || arguments.run.is_some() {
        return Err(Failure::usage(
            "--target and --run apply to tasks".into(),
            "write task/NAME, or add --migrations",
        )
        .at("target"));
    }
    let selection = JobSelection::parse(tenant.clone(), &name, arguments.host.clone())?;
    if arguments.rehearsal {
        return Box::pin(rehearsal::logs(session, &selection.name(), arguments.host.clone())).await;
    }
    Box::pin(rehearsal::point_to_logs(session, &tenant, &selection.name())).await;
    let search = Search::of(arguments, crate::client::now_ms())?;
    if arguments.pod.pod.is_some() {
        let jobs = selection.jobs(session).await?;
        let (copy, pod) = arguments.pod.find(session, (&selection, &jobs), false).await?;
        let selection = JobSelection::parse(selection.key(&copy).tenant, &copy.job, None)?;
        let mut merger = LogMerger::new(session, arguments, selection, search);
        merger.pod = Some(api::v1::PodContainer { previous: arguments.previous, ..pod });
        return Box::pin(merger.run()).await;
    }
    if arguments.previous {
        return Box::pin(previous::run(session, arguments, &selection)).await;
    }
    Box::pin(LogMerger::new(session, arguments, selection, search).run()).await
}

/// The resource whose tasks are meant, if any.
async fn task_owner(
    session: &Session,
    arguments: &Arguments,
    tenant: &str,
) -> Result<Option<String>, Failure> {
    let (first, kind) = match arguments.name.split_once('/') {
        _ if arguments.pod.pod.is_some() || arguments.rehearsal => return Ok(None),
        _ if arguments.migrations => {
            return ResourceKind::Deployment.resource(tenant, &arguments.name).map(Some);
        }
        Some((first @ "task", _)) => (first, task::TASK),
        Some((first @ "database", _)) => (first, task::DATABASE),
        _ => return Ok(None),
    };
    // A deployment with that name keeps the meaning DEPLOYMENT/CLUSTER, unless there is such a task.
    let (own, deployment) = (
        kind.resource(tenant, &arguments.name)?,
        ResourceKind::Deployment.resource(tenant, first)?,
    );
    let is_deployment = kind.get(&session.client, &own).await.is_err()
        && ResourceKind::Deployment.get(&session.client, &deployment).await.is_ok();
    Ok((!is_deployment).then_some(own))
}
