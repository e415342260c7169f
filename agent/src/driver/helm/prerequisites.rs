//! Namespaces and definitions of kinds among resource files. Helm would apply definitions only at the first
//! installation, and would delete a namespace with all that others have in it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use artifact::container::CHART_PREREQUISITES;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};

use super::{Kubernetes, disk};
use crate::driver::DriverError;

/// Applies those of a chart's archive; ordinary charts have none. Returns the archive for Helm, which is one without them in
/// `folder`: Helm stores all files of a chart in a Secret of 1 MiB.
pub(super) async fn apply(
    kubernetes: &Kubernetes,
    release: &str,
    chart: &Path,
    folder: &Path,
) -> Result<PathBuf, DriverError> {
    let (documents, rest) = split(chart).map_err(disk("read the chart"))?;
    if documents.is_empty() {
        return Ok(chart.to_owned());
    }
    kubernetes.patient().apply(&documents, &format!("muster-{release}"), true).await?;
    let path = folder.join("chart.tgz");
    fs::write(&path, rest).map_err(disk("write the chart"))?;
    Ok(path)
}

fn split(chart: &Path) -> io::Result<(String, Vec<u8>)> {
    let mut documents = String::new();
    let mut rest = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
    for entry in tar::Archive::new(GzDecoder::new(File::open(chart)?)).entries()? {
        let mut entry = entry?;
        if entry.path()?.iter().nth(1).is_some_and(|folder| folder == CHART_PREREQUISITES) {
            documents.push_str("\n---\n");
            entry.read_to_string(&mut documents)?;
        } else if entry.header().entry_type().is_file() {
            let (mut header, path) = (entry.header().clone(), entry.path()?.into_owned());
            rest.append_data(&mut header, path, &mut entry)?;
        }
    }
    Ok((documents, rest.into_inner()?.finish()?))
}
