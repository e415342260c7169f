//! Keeps the logs of removed jobs, so that operators can read what a copy wrote before its job moved.
//! A job that returns to the host continues its log.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use guard::files::{SPEC, read_json, removed, wall_ms, write_json_volatile};
use guard::logs::{self, stem};
use model::Uid;

use super::{GuardedDriver, private_dir, unknown};
use crate::driver::{DriverError, JobId, JobSpec, LogStream};
use crate::host::naming::{DataFolder, FORMER, FORMER_LOGS, LOG_LABEL, LOG_OWNER};

/// The oldest logs are deleted when all have more bytes than this, or are of more jobs.
const BYTES_MAX: u64 = 64 << 20;
const JOBS_MAX: usize = 256;
const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];

/// Held while the kept logs change, so that no folder is pruned while its job takes it back.
static KEPT: Mutex<()> = Mutex::new(());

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
    let (all, _turn) = (root.join(FORMER_LOGS), storage::lock(&KEPT));
    let moved = move_logs(dir, &all.join(job.as_str()), owner_of_logs(root, dir));
    if let Err(error) = moved.and(prune(&all)) {
        tracing::debug!(%job, %error, "could not keep the logs of a removed job");
    }
}

/// Gives a job's directory the earlier logs of its own deployment, and takes away those of a deleted one of the same name.
/// It is called before `spec` is written there. A failure costs only the logs.
pub(super) fn continue_logs(root: &Path, job: &JobId, dir: &Path, spec: &JobSpec) {
    let Some(owner) = owner_of(root, spec) else { return };
    let has_files = |stream| logs::ends(dir, stream).is_ok_and(|ends| !ends.is_empty());
    if owner_of_logs(root, dir).is_some_and(|earlier| earlier != owner)
        && STREAMS.into_iter().any(has_files)
    {
        keep_logs(root, job, dir);
    }
    let (kept, _turn) = (root.join(FORMER_LOGS).join(job.as_str()), storage::lock(&KEPT));
    // It replaces only an empty directory. The label comes along, so log sinks keep their positions.
    if owner_of_logs(root, &kept) == Some(owner) && fs::rename(&kept, dir).is_ok() {
        for stream in STREAMS {
            drop(logs::end_line(dir, stream, &spec.logs, wall_ms()));
        }
    }
}

/// Deletes the logs of all removed jobs.
pub(crate) fn delete_all(root: &Path) -> io::Result<()> {
    let _turn = storage::lock(&KEPT);
    removed(fs::remove_dir_all(root.join(FORMER_LOGS)))
}

fn owner_of(root: &Path, spec: &JobSpec) -> Option<Uid> {
    DataFolder::of_path(root, &spec.data_dir)?.deployment
}

/// The deployment that wrote the logs in a folder, if that is known.
fn owner_of_logs(root: &Path, dir: &Path) -> Option<Uid> {
    match read_json::<JobSpec>(&dir.join(SPEC)) {
        Ok(spec) => owner_of(root, &spec),
        Err(_) => read_json(&dir.join(LOG_OWNER)).ok(),
    }
}

fn move_logs(from: &Path, to: &Path, owner: Option<Uid>) -> io::Result<()> {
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
    owner.map_or(Ok(()), |owner| write_json_volatile(&to.join(LOG_OWNER), &owner))
}

/// Deletes the oldest logs in a folder that has too many.
pub(crate) fn prune(all: &Path) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::conformance;

    #[test]
    fn job_continues_only_the_log_of_its_own_deployment() {
        let (folder, job) = (tempfile::tempdir().unwrap(), JobId::new("shop.web.0").unwrap());
        let (root, dir) = (folder.path(), folder.path().join("jobs/shop.web.0"));
        let log = dir.join("stdout.0");
        let prepare = |uid: &str| {
            let data_dir = root.join(format!("data/acme/shop/north/web/0@{uid}"));
            let spec = JobSpec { data_dir, ..conformance::spec("web", 1) };
            private_dir(&dir).unwrap();
            continue_logs(root, &job, &dir, &spec);
            write_json_volatile(&dir.join(SPEC), &spec).unwrap();
            fs::read_to_string(&log).unwrap_or_default()
        };
        let remove = || {
            keep_logs(root, &job, &dir);
            fs::remove_dir_all(&dir).unwrap();
        };
        prepare("7-0");
        fs::write(&log, "before").unwrap();
        remove();
        assert_eq!(prepare("7-0"), "before\n");
        remove();
        assert_eq!(prepare("8-0"), "", "a new deployment after a removal");
        fs::write(&log, "other\n").unwrap();
        assert_eq!(prepare("8-0"), "other\n");
        assert_eq!(prepare("9-0"), "", "a new deployment without a removal");
    }
}
