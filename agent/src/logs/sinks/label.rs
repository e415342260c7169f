//! A file beside the logs of a job that says whose output they are. It moves with them when the job is removed or returns.
//!
//! The name of the folder is not enough: the job of a later deployment begins a new log under the same name.
//!
//! Logs without this file, such as those of tasks, are never sent.

use std::io;
use std::path::Path;

use guard::files::write_json_volatile;
use guard::logs::{self, LogStream};
use model::{JobKey, Version};
use serde::{Deserialize, Serialize};

use crate::driver::pods::ContainerName;
use crate::host::naming::{self, JOBS, LOG_LABEL};
use crate::host_files::{blocking, load_intact};

/// Older lines get the oldest version that is left.
const VERSIONS_MAX: usize = 32;

/// The streams of a log. Arrays with an item for each stream have this order.
pub(super) const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];

/// A position in a stream: the number of a file, and the bytes from its start.
pub(super) type Offset = (u64, u64);

/// The label of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LogLabel {
    /// Differs from those of earlier logs of the job.
    pub(super) id: String,
    pub(super) key: JobKey,
    /// The versions that have run, oldest first, each with the beginning of its output.
    versions: Vec<(Version, [Offset; 2])>,
    /// Set for the copy of a log that Kubernetes has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) container: Option<ContainerName>,
}

impl LogLabel {
    /// `None` if the folder has none, or a power cut has damaged it.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        load_intact(&dir.join(LOG_LABEL))
    }

    /// Notes that the output from now on comes from this version.
    pub(super) fn write(dir: &Path, key: &JobKey, version: &str, now_ms: u64) -> io::Result<()> {
        let new = || Self {
            id: format!("{key}@{now_ms}"),
            key: key.clone(),
            versions: Vec::new(),
            container: None,
        };
        let mut label = Self::read(dir)?.unwrap_or_else(new);
        if label.versions.last().is_some_and(|(last, _)| last == version) {
            return Ok(());
        }
        let ends = [end_of(dir, 0)?, end_of(dir, 1)?].map(Option::unwrap_or_default);
        label.versions.push((version.to_owned(), ends));
        if label.versions.len() > VERSIONS_MAX {
            label.versions.remove(0);
        }
        // A start must not wait for a sync. The label is synced before a position in its log is.
        write_json_volatile(&dir.join(LOG_LABEL), &label)
    }

    /// Labels the log of a container in a pod, unless it has a label.
    pub(super) fn write_for_pod(
        dir: &Path,
        key: &JobKey,
        version: &str,
        container: &ContainerName,
    ) -> io::Result<()> {
        if Self::read(dir)?.is_some() {
            return Ok(());
        }
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let label = Self {
            id: format!("{name}@{}", guard::files::wall_ms()),
            key: key.clone(),
            versions: vec![(version.to_owned(), [(0, 0); 2])],
            container: Some(container.clone()),
        };
        write_json_volatile(&dir.join(LOG_LABEL), &label)
    }

    /// The end of a stream when it got its label.
    pub(super) fn labelled_at(&self, stream: usize) -> Offset {
        self.versions.first().map_or((0, 0), |(_, from)| from[stream])
    }

    /// The version that wrote the line at a position.
    pub(super) fn version_at(&self, stream: usize, at: Offset) -> &str {
        let begun = self.versions.iter().rfind(|(_, from)| from[stream] <= at);
        begun.or(self.versions.first()).map_or("", |(version, _)| version.as_str())
    }
}

/// The end of a stream; `None` if it has no file.
pub(super) fn end_of(dir: &Path, stream: usize) -> io::Result<Option<Offset>> {
    Ok(logs::ends(dir, STREAMS[stream])?.last().map(|end| (end.file, end.offset)))
}

/// Labels the logs of prepared jobs with the versions that run, or are about to. A failure only delays their lines.
pub(crate) async fn label_logs(data: &Path, jobs: Vec<(JobKey, Version)>) {
    let folder = data.join(JOBS);
    let write = move || {
        for (key, version) in jobs {
            let Some(job) = naming::job_id(&key) else { continue };
            let dir = folder.join(job.as_str());
            if let Err(error) = LogLabel::write(&dir, &key, &version, guard::files::wall_ms()) {
                tracing::debug!(%job, %error, "could not label a log for the log sinks");
            }
        }
        Ok(())
    };
    drop(blocking(write).await);
}
