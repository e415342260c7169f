//! Stops a job, and removes its files.

use std::fs;
use std::io;
use std::time::Duration;

use guard::cgroup::Cgroups;
use guard::control::GuardRequest;
use guard::files::{self, removed};
use guard::layout::ContainerFolder;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::Instant;

use super::{GuardedConfig, GuardedDriver, blocking, former, running};
use crate::driver::{Cause, DriverError, GuardPhase, JobId, JobState};

/// A guard is killed if a stop takes this much longer than the job's grace period.
const STOP_EXTRA_MS: u64 = 5_000;

impl GuardedConfig {
    /// Kills all jobs, and deletes the root with their data. It fails while one still runs. It needs no room on the disk.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        let jobs = Vec::from_iter(fs::read_dir(self.jobs()).into_iter().flatten().flatten());
        for job in &jobs {
            let (dir, name) = (job.path(), job.file_name());
            // Fails without a guard.
            drop(guard::control::ask::<JobState>(&dir, GuardRequest::Stop { grace_ms: 0 }));
            Cgroups::detect().remove(&self.cgroup_parent_of(&dir), &name.to_string_lossy());
        }
        for job in jobs {
            if guard::is_up(&job.path())? {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            ContainerFolder::of(&job.path()).remove()?;
        }
        files::remove_tree(&self.root)
    }
}

impl GuardedDriver {
    pub(super) async fn end(&self, job: &JobId, grace_ms: u64) -> Result<JobState, DriverError> {
        let state = self.state(job).await;
        if let Ok(state) = &state
            && matches!(state.phase, GuardPhase::Prepared | GuardPhase::Exited)
        {
            return Ok(state.clone());
        }
        if matches!(&state, Err(error) if error.cause() != Cause::Guard) {
            return state;
        }
        let patience_ms = grace_ms.saturating_add(STOP_EXTRA_MS);
        let begun = Instant::now();
        let asked = self.ask(job, GuardRequest::Stop { grace_ms }, patience_ms).await;
        if asked.is_err() && begun.elapsed() >= Duration::from_millis(patience_ms) {
            self.kill_guard(job).await?;
        }
        self.wait_until_down(job).await?;
        self.state(job).await
    }

    /// Kills a guard that does not answer. It holds its lock, so it is alive and the process id in
    /// its state is correct.
    async fn kill_guard(&self, job: &JobId) -> Result<(), DriverError> {
        let path = self.dir(job).join(files::STATE);
        let state: JobState =
            blocking("read the guard's state", move || files::read_json(&path)).await?;
        tracing::warn!(%job, guard = state.guard_pid, "killing a guard that does not answer");
        if let Ok(pid) = i32::try_from(state.guard_pid)
            && pid > 1
            && self.is_guarded(job).await?
        {
            // Fails if the guard has just ended.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        Ok(())
    }

    pub(super) async fn forget(&self, job: &JobId) -> Result<(), DriverError> {
        if self.is_up(job).await? {
            // A guard can report the end of its job a moment before its own.
            let state = Box::pin(self.state(job)).await;
            if !state.is_ok_and(|state| state.phase == GuardPhase::Exited) {
                return Err(running(job));
            }
            self.wait_until_down(job).await?;
        }
        let (dir, config, name) = (self.dir(job), self.config.clone(), job.clone());
        blocking(format!("remove the files of {job}"), move || {
            Cgroups::detect().remove(&config.cgroup_parent_of(&dir), name.as_str());
            ContainerFolder::of(&dir).remove()?;
            former::keep_logs(&config.root, &name, &dir);
            removed(fs::remove_dir_all(&dir))
        })
        .await
    }
}
