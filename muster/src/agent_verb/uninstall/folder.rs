//! The data folder of an agent that is being uninstalled. `packaging/debian/postrm` has the same rules.

use crate::text::counted;
use agent::host::local;
use anyhow::{Context, Result};
use cli::{Failure, exit};
use std::{
    fs::{self, File, TryLockError},
    io,
    path::Path,
};

/// The folder, which does not exist before the agent's first start.
pub(super) struct AgentFolder<'a>(pub(super) &'a Path);

impl AgentFolder<'_> {
    /// Keeps agents out, which would start the jobs again.
    pub(super) fn lock(&self) -> Result<Option<File>> {
        let file = match File::open(self.0.join("lock")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.context("open the lock of the agent's folder")?,
        };
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::Error(error)) => Err(error).context("lock the agent's folder"),
            Err(TryLockError::WouldBlock) => {
                let message = format!("an agent runs in {} without systemd", self.0.display());
                let remedy = "end that process, and run this command again";
                Err(Failure::of(exit::ERROR, "RUNNING", message, remedy).into())
            }
        }
    }

    /// Jobs with a guard, or with processes that outlived theirs.
    pub(super) fn running_jobs(&self) -> Result<usize> {
        let mut running = 0;
        for job in fs::read_dir(self.0.join("jobs")).into_iter().flatten() {
            let job = job?.path();
            running += usize::from(job.is_dir() && agent::guard::is_up(&job)?);
        }
        Ok(running)
    }

    /// Returns the number of jobs that were running.
    pub(super) fn stop_jobs(&self) -> Result<usize> {
        let stopped = if self.0.join("jobs").exists() { local::stop_all(self.0)? } else { 0 };
        self.until_jobs_are_gone()?;
        Ok(stopped)
    }

    /// A guard answers a request to stop shortly before it ends.
    fn until_jobs_are_gone(&self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for _ in 0..200 {
            if self.running_jobs()? == 0 {
                return Ok(());
            }
            runtime.block_on(async {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            });
        }
        let message = format!("{} did not end", counted(self.running_jobs()?, "job"));
        let remedy =
            "find it with `muster agent list`, and run this command again when it has ended";
        Err(Failure::of(exit::ERROR, "STOP", message, remedy).into())
    }

    pub(super) fn volumes(&self) -> Result<Vec<String>> {
        super::super::volumes_of(self.0)
    }

    /// Says why a deletion would reach another file system or folder, if it would.
    pub(super) fn mount(&self) -> Result<Option<String>> {
        let Ok(folder) = self.0.canonicalize() else { return Ok(None) };
        if let Some(link) = [self.0, &self.0.join("data")].iter().find(|path| path.is_symlink()) {
            let target = fs::read_link(link)?;
            return Ok(Some(format!("{} is a link to {}", link.display(), target.display())));
        }
        // Device numbers do not show a bind mount.
        let mounts = agent::guard::mount_table::read().context("read /proc/self/mountinfo")?;
        let found = mounts.iter().find(|mount| mount.path.starts_with(&folder));
        Ok(found.map(|mount| format!("a file system is mounted at {}", mount.path.display())))
    }

    /// Deletes the folder, or returns the reason to keep it.
    pub(super) fn remove(&self, with_volumes: bool) -> Result<Option<String>> {
        let volumes = self.volumes()?.len();
        if volumes > 0 && !with_volumes {
            let data = self.0.join("data");
            return Ok(Some(format!(
                "it has {} in {}",
                counted(volumes, "volume"),
                data.display()
            )));
        }
        if let Some(mount) = self.mount()? {
            return Ok(Some(mount));
        }
        agent::guard::files::remove_tree(self.0)
            .with_context(|| format!("delete {}", self.0.display()))?;
        Ok(None)
    }
}
