//! `muster agent import`: takes container images from an archive.

use super::{AgentFolder, on_site::become_owner, print};
use agent::{host::local::LocalError, images::import::import};
use anyhow::Result;
use cli::{Failure, exit};
use std::{
    fs::File,
    io::{self, ErrorKind},
    path::PathBuf,
};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    folder: AgentFolder,
    /// OCI archive, or the output of `docker save`; it may be compressed with gzip or zstd
    file: PathBuf,
}

const WRITE_AGAIN: &str =
    "write an archive with `docker save` or `skopeo copy ... oci-archive:FILE`";

pub(super) fn run(arguments: &Arguments, global: &cli::GlobalFlags) -> Result<()> {
    let (data, name) = (&arguments.folder.data, arguments.file.display());
    let refused = |why: String, remedy: &str| {
        Failure::usage(format!("{name} cannot be imported: {why}"), remedy).at("file")
    };
    let failed = |error: io::Error| {
        let remedy = match error.kind() {
            ErrorKind::InvalidData | ErrorKind::InvalidInput => {
                return refused(error.to_string(), WRITE_AGAIN);
            }
            ErrorKind::PermissionDenied => "run the command as root",
            ErrorKind::StorageFull => "make room for the whole archive",
            _ => "check the medium and the disk of this host",
        };
        Failure::of(exit::ERROR, "FAILED", format!("could not import {name}: {error}"), remedy)
    };
    if arguments.file.is_dir() {
        return Err(refused("it is a folder".to_owned(), WRITE_AGAIN).into());
    }
    // The agent's user may be unable to read the medium.
    let archive = File::open(&arguments.file).map_err(|error| {
        refused(
            error.to_string(),
            "check the path, its permissions, and that the medium is mounted",
        )
    })?;
    become_owner(data)?;
    if !data.join("images").try_exists().map_err(failed)? {
        return Err(LocalError::Foreign { path: data.clone() }.into());
    }
    let imported = import(data, archive).map_err(failed)?;
    if global.output().is_structured() {
        return Ok(cli::print(&serde_json::to_value(imported)?, global)?);
    }
    let ids = Vec::from_iter(imported.images.iter().map(|id| id.to_hex()[..12].to_owned()));
    let (ids, layers) = (ids.join(", "), imported.layers);
    let [images, plural] =
        [imported.images.len(), layers].map(|count| if count == 1 { "" } else { "s" });
    print(&format!("imported {layers} layer{plural} of the image{images} {ids}"))
}
