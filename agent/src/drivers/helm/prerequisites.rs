//! Namespaces and definitions of kinds among resource files. Helm would apply definitions only at the first
//! installation, and would delete a namespace with all that others have in it.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use artifact::{chart::UNPACKED_MAX, container::CHART_PREREQUISITES, tar_file};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};

use super::disk;
use crate::driver::DriverError;

/// The archive for Helm, which is one without them in `folder`: Helm stores all files of a chart in a Secret of 1 MiB.
/// Ordinary charts have none.
pub(super) fn without(chart: &Path, folder: &Path) -> Result<PathBuf, DriverError> {
    if documents(chart).map_err(disk("read the chart"))?.is_empty() {
        return Ok(chart.to_owned());
    }
    let path = folder.join("chart.tgz");
    write_rest(chart, &path).map_err(disk("write the chart"))?;
    Ok(path)
}

fn is_prerequisite(entry: &tar_file::TarEntry<'_, '_>) -> io::Result<bool> {
    Ok(entry.path()?.iter().nth(1).is_some_and(|folder| folder == CHART_PREREQUISITES))
}

pub(super) fn documents(chart: &Path) -> io::Result<String> {
    let mut documents = String::new();
    tar_file::each(GzDecoder::new(File::open(chart)?), UNPACKED_MAX, |entry| {
        if is_prerequisite(entry)? {
            documents.push_str("\n---\n");
            entry.read_to_string(&mut documents)?;
        }
        Ok(())
    })?;
    Ok(documents)
}

fn write_rest(chart: &Path, to: &Path) -> io::Result<()> {
    let mut rest = tar::Builder::new(GzEncoder::new(File::create(to)?, Compression::none()));
    tar_file::each(GzDecoder::new(File::open(chart)?), UNPACKED_MAX, |entry| {
        if is_prerequisite(entry)? || !entry.header().entry_type().is_file() {
            return Ok(());
        }
        let (mut header, path) = (entry.header().clone(), entry.path()?.into_owned());
        rest.append_data(&mut header, path, entry)
    })?;
    rest.into_inner()?.finish().map(drop)
}
