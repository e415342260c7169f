//! `muster agent import`: takes container images from an archive.

use super::{AgentFolder, on_site::become_owner, print};
use agent::{host::local::LocalError, images::import::import};
use anyhow::{Context, Result};
use cli::Failure;
use std::{fs::File, io::ErrorKind, path::PathBuf};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    folder: AgentFolder,
    /// OCI archive, or the output of `docker save`; it may be compressed with gzip or zstd
    file: PathBuf,
}

pub(super) fn run(arguments: &Arguments, global: &cli::GlobalFlags) -> Result<()> {
    let (data, name) = (&arguments.folder.data, arguments.file.display());
    // The agent's user may be unable to read the medium.
    let archive = File::open(&arguments.file).with_context(|| format!("open {name}"))?;
    become_owner(data)?;
    if !data.join("images").try_exists().with_context(|| format!("read {}", data.display()))? {
        return Err(LocalError::Foreign { path: data.clone() }.into());
    }
    let imported = import(data, archive).map_err(|error| match error.kind() {
        ErrorKind::InvalidData
        | ErrorKind::InvalidInput
        | ErrorKind::IsADirectory
        | ErrorKind::UnexpectedEof => {
            let remedy =
                "write the archive again, with `docker save` or `skopeo copy ... oci-archive:FILE`";
            Failure::usage(format!("{name} cannot be imported: {error}"), remedy).at("file").into()
        }
        _ => anyhow::Error::new(error).context(format!("import {name}")),
    })?;
    if global.output().is_structured() {
        return Ok(cli::print(&serde_json::to_value(imported)?, global)?);
    }
    let count = |number, noun| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    let (images, layers) = (count(imported.images, "image"), count(imported.layers, "layer"));
    print(&format!("imported {images} with {layers}"))
}
