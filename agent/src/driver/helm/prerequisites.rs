//! Namespaces and definitions of kinds among resource files. Helm would apply definitions only at the first
//! installation, and would delete a namespace with all that others have in it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use artifact::container::CHART_PREREQUISITES;
use flate2::read::GzDecoder;

use super::{Kubernetes, disk};
use crate::driver::DriverError;

/// Applies those of a chart's archive. Ordinary charts have none.
pub(super) async fn apply(
    kubernetes: &Kubernetes,
    release: &str,
    chart: &Path,
) -> Result<(), DriverError> {
    let documents = read(chart).map_err(disk("read the chart"))?;
    if documents.is_empty() {
        Ok(())
    } else {
        kubernetes.apply(&documents, &format!("muster-{release}"), true).await
    }
}

fn read(chart: &Path) -> io::Result<String> {
    let mut documents = String::new();
    for entry in tar::Archive::new(GzDecoder::new(File::open(chart)?)).entries()? {
        let mut entry = entry?;
        if entry.path()?.iter().nth(1).is_some_and(|folder| folder == CHART_PREREQUISITES) {
            documents.push_str("\n---\n");
            entry.read_to_string(&mut documents)?;
        }
    }
    Ok(documents)
}
