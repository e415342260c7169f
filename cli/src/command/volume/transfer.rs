//! `muster volume export` and `import`: the files of a volume as a tar archive.

use super::{find_present, list, say_list};
use crate::{
    archive_file::{ExportFile, file_failure, progress, read_parts},
    command::Session,
    failure::Failure,
    render::{bytes, word},
    resource_kind::ListFilter,
    retry::CallKind,
};
use api::{rpc, v1};
use std::{
    fs::File,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Flags of `muster volume export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume export shop/north/data data.tar\n  \
    muster volume export shop/north/data --host edge-1 | zstd > data.tar.zst\n\
    \n\
    The host copies a volume that is in use, and pauses its jobs briefly for that.\n\
    FILE gets its name only when the archive is complete, and only its owner may read it.")]
pub struct ExportArguments {
    /// Name of the volume, or DEPLOYMENT[/CLUSTER] if that has only one
    name: String,
    /// File to write [default: standard output]
    file: Option<PathBuf>,
    /// Host of the copy, if several hosts have one
    #[arg(long)]
    host: Option<String>,
}

/// Flags of `muster volume import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume import shop/north/data data.tar --host edge-2\n  \
    muster volume import shop/north/data --replace < data.tar.zst\n\
    \n\
    No job may use the volume. Its job then runs on the host of the imported copy.\n\
    An incomplete archive changes nothing.")]
pub struct ImportArguments {
    /// Name of the volume, or DEPLOYMENT[/CLUSTER] if that has only one
    name: String,
    /// Tar archive, plain or compressed with gzip or zstd [default: standard input]
    file: Option<PathBuf>,
    /// Host for the data [default: the host of the current copy]
    #[arg(long)]
    host: Option<String>,
    /// Fill a copy that has files, and keep those in a `replaced-` volume
    #[arg(long)]
    replace: bool,
}

/// The path, unless it stands for a standard stream.
fn path_of(file: Option<&PathBuf>) -> Option<&Path> {
    file.map(PathBuf::as_path).filter(|path| *path != Path::new("-"))
}

pub(super) async fn export(session: &Session, arguments: &ExportArguments) -> Result<(), Failure> {
    let path = path_of(arguments.file.as_ref());
    if path.is_none() && io::stdout().is_terminal() {
        return Err(Failure::usage("cannot write an archive to a terminal".into(), "name a file")
            .at("file"));
    }
    let (resource, rows) = find_present(session, &arguments.name).await?;
    let mut file = path
        .map(|path| ExportFile::create(path).map_err(|error| file_failure(path, &error)))
        .transpose()?;
    let request =
        v1::DownloadVolumeRequest { resource, host: arguments.host.clone().unwrap_or_default() };
    let client = &session.client;
    // Over a connection of its own, which survives a stall.
    let send = |shared, limit| {
        let channel = client.own_channel().unwrap_or(shared);
        channel.send(rpc::volumes::Download, request.clone(), Some(limit))
    };
    let mut chunks = client.retry(CallKind::Read, None, client.timeout, send).await?;
    let copy = rows.iter().find(|row| request.host.is_empty() || row["host"] == request.host);
    if let Some(warning) = copy.and_then(|row| row["export_warning"].as_str()) {
        session.printer.say(&format!("warning: {warning}"));
    }
    let bar = progress("exporting");
    while let Some(chunk) =
        chunks.message().await.map_err(|status| Failure::from_stream(&status))?
    {
        match (&mut file, path) {
            (Some(file), Some(path)) => {
                file.write(&chunk.data).map_err(|error| file_failure(path, &error))?
            }
            _ => session.printer.bytes(&chunk.data)?,
        }
        bar.inc(chunk.data.len() as u64);
    }
    bar.finish_and_clear();
    let (Some(file), Some(path)) = (file, path) else { return Ok(()) };
    file.finish().map_err(|error| file_failure(path, &error))?;
    session.printer.say(&format!("{}: {}", path.display(), bytes(bar.position())));
    Ok(())
}

pub(super) async fn import(session: &Session, arguments: &ImportArguments) -> Result<(), Failure> {
    let path = path_of(arguments.file.as_ref());
    let archive: Box<dyn Read + Send> = match path {
        Some(path) => Box::new(File::open(path).map_err(|error| file_failure(path, &error))?),
        None if io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "cannot read an archive from a terminal".into(),
                "name a file",
            )
            .at("file"));
        }
        None => Box::new(io::stdin()),
    };
    let (resource, _) = find_present(session, &arguments.name).await?;
    let (host, replace) = (arguments.host.clone().unwrap_or_default(), arguments.replace);
    let first = v1::UploadVolumeRequest { resource, host, replace, ..Default::default() };
    let (parts, to_send) = mpsc::channel(2);
    // Cannot fail: the queue is new.
    drop(parts.try_send(first));
    let bar = progress("importing");
    let part = |data: Vec<u8>| v1::UploadVolumeRequest { data: data.into(), ..Default::default() };
    let mut read_error = read_parts(archive, (parts, part), bar.clone());
    let parts = Box::pin(ReceiverStream::new(to_send));
    // Without a deadline, because it takes as long as the archive needs. The node has just answered.
    let channel = session.client.own_channel().unwrap_or_else(|| session.client.server().1);
    let answer = channel.send(rpc::volumes::Upload, parts, None).await;
    bar.finish_and_clear();
    match (answer, read_error.try_recv()) {
        (Ok(outcome), _) => {
            session.print_changed(&outcome, "imported")?;
            if replace {
                session
                    .printer
                    .say("any earlier files stay in a `replaced-` volume until you delete it");
            }
            if let Some(host) = &arguments.host {
                warn_of_others(session, &outcome.resource, host).await;
            }
            Ok(())
        }
        (Err(_), Ok(error)) => {
            Err(file_failure(path.unwrap_or(Path::new("standard input")), &error))
        }
        (Err(status), Err(_)) => Err(Failure::from_stream(&status)),
    }
}

/// Lists the volumes that may keep the job of an imported one from starting on its host.
async fn warn_of_others(session: &Session, resource: &str, host: &str) {
    let parts: Vec<&str> = resource.split('/').skip(3).collect();
    let [deployment, cluster] = [0, 1].map(|at| parts.get(at).map(|part| (*part).to_owned()));
    let filter = ListFilter { deployment, cluster, ..ListFilter::default() };
    // The import has succeeded in any case.
    let mut rows = list(session, &filter, false).await.unwrap_or_default();
    rows.retain(|row| {
        let name = word(&row["name"]);
        let own: Vec<&str> = name.split('/').collect();
        let may_share_a_job = own.len() == 3 || parts.len() == 3 || own.get(..4) == parts.get(..4);
        may_share_a_job && row["state"] == "unused" && row["host"] != host
    });
    say_list(
        session,
        "warning: a job needs all its volumes on one host, and these are on others",
        &rows,
    );
}
