//! `muster volume import-docker`: the data of a Docker Compose project, copied on its host.

use crate::{
    archive_file::progress,
    command::Session,
    failure::Failure,
    render::{bytes, count},
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{
    rpc,
    v1::{self, docker_mount::Fate},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The command keeps waiting after this, because the connection survives a stalled link.
const SILENCE: Duration = Duration::from_secs(30);
const SILENT: &str = "no news from the host for 30 s; Ctrl-C leaves its volumes as they are";
const SILENT_AT_END: &str =
    "no news from the host for 30 s; it may have replaced the volumes, or do so after Ctrl-C";

/// Flags of `muster volume import-docker`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume import-docker shop --cluster north --dry-run\n  \
    muster volume import-docker shop --cluster north --project my_shop\n\
    \n\
    The project and the deployment must both be stopped there. The agent copies the\n\
    data on the host, from the paths in its setting containers.docker_paths.\n\
    Docker's data is not changed. --dry-run also works while the project runs.")]
pub struct Arguments {
    /// Name of the deployment
    name: String,
    /// Cluster of the site
    #[arg(long)]
    cluster: String,
    /// Host with Docker's data [default: the only host of the cluster]
    #[arg(long)]
    host: Option<String>,
    /// Name of the project under Docker [default: that of the deployment]
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Fill volumes that have files, and keep those in `replaced-` volumes
    #[arg(long)]
    replace: bool,
}

pub(super) async fn import(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let client = &session.client;
    let request = v1::ImportDockerRequest {
        resource: ResourceKind::Deployment.resource(&client.tenant().await?, &arguments.name)?,
        cluster: arguments.cluster,
        host: arguments.host.unwrap_or_default(),
        project: arguments.project.unwrap_or_default(),
        replace: arguments.replace,
        validate_only: session.dry_run,
        confirms: true,
    };
    // Over a connection of its own, which survives a stall. A call that is given up changes nothing.
    let send = async |shared, limit| {
        let channel = client.own_channel().unwrap_or(shared);
        let (requests, to_send) = mpsc::channel(2);
        // Cannot fail: the queue is new.
        drop(requests.try_send(request.clone()));
        let to_send = Box::pin(ReceiverStream::new(to_send));
        Ok((requests, channel.send(rpc::volumes::ImportDocker, to_send, Some(limit)).await?))
    };
    let (requests, mut states) = client.retry(CallKind::Read, None, client.timeout, send).await?;
    let bar = progress("copying");
    let mut warning = Some(SILENT);
    let result = loop {
        let Ok(next) = tokio::time::timeout(SILENCE, states.message()).await else {
            if let Some(warning) = warning.take() {
                bar.suspend(|| session.printer.say(warning));
            }
            continue;
        };
        match next {
            Ok(Some(state)) if state.done => break Ok(state),
            Ok(Some(state)) if state.copied => {
                warning = Some(SILENT_AT_END);
                // If the call has ended, its next message says why.
                drop(requests.try_send(request.clone()));
            }
            Ok(Some(state)) => bar.set_position(state.copied_bytes),
            Ok(None) => break Err(tonic::Status::unavailable("the import ended without a result")),
            Err(status) => break Err(status),
        }
    };
    bar.finish_and_clear();
    print(session, &result.map_err(|status| Failure::from_stream(&status))?)
}

fn print(session: &Session, result: &v1::DockerImport) -> Result<(), Failure> {
    let printer = session.printer;
    if printer.is_structured() {
        return printer.document(&session.client.json(result)?);
    }
    let copied = if session.dry_run { "would be copied" } else { "copied" };
    let rows = result.mounts.iter().map(|mount| row(mount, copied));
    printer.cells(&["SERVICE", "PATH", "SOURCE", "SIZE", "RESULT"], rows.collect())?;
    let with = |fate| result.mounts.iter().filter(move |mount| mount.fate() == fate);
    for v1::DockerMount { service, path, note, .. } in with(Fate::LeftOut) {
        printer.say(&format!("warning: the data of {service} at {path} is not copied: {note}"));
    }
    result.warnings.iter().for_each(|text| printer.say(&format!("warning: {text}")));
    let volumes: BTreeSet<_> = with(Fate::Copied).map(|mount| &mount.volume).collect();
    printer.say(&format!(
        "{} {copied} on host {}",
        count(volumes.len() as u64, "volume"),
        result.host
    ));
    Ok(())
}

fn row(mount: &v1::DockerMount, copied: &str) -> Vec<String> {
    let (size, result) = match mount.fate() {
        Fate::Copied => (bytes(mount.size_bytes), format!("{copied} to {}", mount.volume)),
        Fate::InPlace => ("-".into(), "host path, used in place".into()),
        Fate::Shipped => ("-".into(), "shipped with the same files".into()),
        Fate::Missing => ("-".into(), format!("no data for {}", mount.volume)),
        Fate::LeftOut | Fate::Unspecified => ("-".into(), "not copied".into()),
    };
    // Docker's own short form of an anonymous volume's name.
    let is_id =
        mount.source.len() == 64 && mount.source.bytes().all(|byte| byte.is_ascii_hexdigit());
    let source = match mount.source.as_str() {
        "" => "-",
        id if is_id => &id[..12],
        source => source,
    };
    vec![mount.service.clone(), mount.path.clone(), source.to_owned(), size, result]
}
