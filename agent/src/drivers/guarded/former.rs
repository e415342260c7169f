//! Keeps the logs of removed jobs, so that operators can read what a copy wrote before its job moved.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use guard::files::removed;
use guard::logs::stem;

use super::{GuardedDriver, private_dir, unknown};
use crate::driver::{DriverError, JobId, LogStream};
use crate::host::naming::{FORMER, FORMER_LOGS, LOG_LABEL};

/// The oldest logs are deleted when all have more bytes than this, or are of more jobs.
const BYTES_MAX: u64 = 64 << 20;
const JOBS_MAX: usize = 256;

impl GuardedDriver {
    /// The folder with the logs of a job, or of a removed one.
    pub(super) async fn log_dir(&self, job: &JobId) -> Result<PathBuf, DriverError> {
        let Some(name) = job.as_str().strip_suffix(FORMER) else {
            return self.spec(job).await.map(|_| self.dir(job));
        };
        let kept = self.config.root.join(FORMER_LOGS).join(name);
        // The job may not have been removed yet.
        let present = self.config.jobs().join(name);
        [present, kept].into_iter().find(|dir| dir.is_dir()).ok_or_else(|| unknown(job))
    }
}

/// Moves the logs out of a job's directory. A failure costs only the logs.
pub(super) fn keep_logs(root: &Path, job: &JobId, dir: &Path) {
    // Control has the output of tasks, and a frequent one would displace all other logs.
    if crate::host::naming::is_task(job) {
        return;
    }
    let all = root.join(FORMER_LOGS);
    if let Err(error) = move_logs(dir, &all.join(job.as_str())).and_then(|()| prune(&all)) {
        tracing::debug!(%job, %error, "could not keep the logs of a removed job");
    }
}

fn move_logs(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(from)?;
    removed(fs::remove_dir_all(to))?;
    private_dir(to)?;
    // First, so that a log sink notices the move.
    removed(fs::rename(from.join(LOG_LABEL), to.join(LOG_LABEL)))?;
    for entry in entries {
        let name = entry?.file_name();
        let is_log = |stream| name.to_string_lossy().starts_with(stem(stream));
        if is_log(LogStream::Stdout) || is_log(LogStream::Stderr) {
            fs::rename(from.join(&name), to.join(&name))?;
        }
    }
    Ok(())
}

fn prune(all: &Path) -> io::Result<()> {
    let mut jobs = Vec::new();
    for entry in fs::read_dir(all)? {
        let entry = entry?;
        let files = fs::read_dir(entry.path())?.flatten().filter_map(|file| file.metadata().ok());
        jobs.push((
            entry.metadata()?.modified()?,
            files.map(|file| file.len()).sum::<u64>(),
            entry.path(),
        ));
    }
    jobs.sort_unstable();
    let mut bytes = 0;
    for (newer, (_, own_bytes, path)) in jobs.into_iter().rev().enumerate() {
        bytes += own_bytes;
        if newer >= JOBS_MAX || newer > 0 && bytes > BYTES_MAX {
            removed(fs::remove_dir_all(path))?;
        }
    }
    Ok(())
}
