//! Reads a job's state: from its guard, or from the files that the guard left.

use std::fs;
use std::io;
use std::time::Duration;

use guard::control::{ANSWER_BYTES_MAX, GuardRequest};
use guard::{files, is_guarded, is_up};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use super::{GuardedDriver, POLL_MS, POLLS_MAX, blocking, guard_error, unknown};
use crate::driver::watch::connect_to_guard;
use crate::driver::{Cause, DriverError, GuardPhase, JobId, JobSpec, JobState, RecoveredJob};
use crate::host_files::load_intact;

impl GuardedDriver {
    /// The stored specification. A damaged one, as after a power cut, counts as none: the job is
    /// prepared again.
    pub(super) async fn spec(&self, job: &JobId) -> Result<JobSpec, DriverError> {
        let path = self.dir(job).join(files::SPEC);
        let found = blocking("look up the job", move || load_intact(&path));
        found.await?.ok_or_else(|| unknown(job))
    }

    /// Fails if the job was never prepared.
    async fn check_known(&self, job: &JobId) -> Result<(), DriverError> {
        let path = self.dir(job).join(files::SPEC);
        if blocking("look up the job", move || path.try_exists()).await? {
            Ok(())
        } else {
            Err(unknown(job))
        }
    }

    /// Sends a request to a guard. Returns `None` if the guard has gone.
    pub(super) async fn ask(
        &self,
        job: &JobId,
        request: GuardRequest,
        patience_ms: u64,
    ) -> Result<Option<JobState>, DriverError> {
        self.ask_for(job, request, patience_ms).await
    }

    /// A job that has ended is not busy.
    pub(super) async fn ask_idle(&self, job: &JobId, timeout_ms: u64) -> Option<String> {
        let patience_ms = timeout_ms.saturating_add(self.config.limits.answer_ms_max);
        match self.ask_for::<Result<(), String>>(job, GuardRequest::Idle, patience_ms).await {
            Ok(answer) => answer?.err(),
            Err(_) => Some("its guard does not answer".to_owned()),
        }
    }

    async fn ask_for<T: serde::de::DeserializeOwned>(
        &self,
        job: &JobId,
        request: GuardRequest,
        patience_ms: u64,
    ) -> Result<Option<T>, DriverError> {
        let dir = self.dir(job);
        let talk = async {
            let mut stream = connect_to_guard(&dir).await?;
            stream.write_all(request.line().as_bytes()).await?;
            let mut answer = Vec::new();
            // A guard of an earlier release sends a second line if its job has just exited.
            BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut answer).await?;
            if answer.is_empty() { Ok(None) } else { Ok(Some(serde_json::from_slice(&answer)?)) }
        };
        match timeout(Duration::from_millis(patience_ms), talk).await {
            Ok(Ok(state)) => Ok(state),
            Ok(Err(error)) if is_not_listening(&error) => Ok(None),
            Ok(Err(error)) => Err(guard_error(format!("cannot reach the guard of {job}"), error)),
            Err(_) => Err(DriverError::transient(
                Cause::Guard,
                format!("the guard of {job} did not answer within {patience_ms} ms"),
            )),
        }
    }

    pub(super) async fn state(&self, job: &JobId) -> Result<JobState, DriverError> {
        self.check_known(job).await?;
        for _ in 0..POLLS_MAX {
            let answer =
                self.ask(job, GuardRequest::Status, self.config.limits.answer_ms_max).await;
            if answer.is_ok() {
                self.silent.forget(job);
            } else {
                Box::pin(self.kill_if_hanging(job)).await;
            }
            if let Some(state) = answer? {
                return Ok(state);
            }
            if !self.is_up(job).await? {
                return self.last_state(job).await;
            }
            // A starting or ending guard holds its lock but does not answer. A killed guard may
            // leave a job that is still dying.
            sleep(Duration::from_millis(POLL_MS)).await;
        }
        let message = format!("the guard of {job}, or its job, is alive but does not answer");
        Err(DriverError::transient(Cause::Guard, message))
    }

    pub(super) async fn is_guarded(&self, job: &JobId) -> Result<bool, DriverError> {
        let dir = self.dir(job);
        blocking("check for a live guard", move || is_guarded(&dir)).await
    }

    pub(super) async fn is_up(&self, job: &JobId) -> Result<bool, DriverError> {
        let dir = self.dir(job);
        blocking("check for live processes of a job", move || is_up(&dir)).await
    }

    /// The last state that a guard wrote before it ended.
    pub(super) async fn last_state(&self, job: &JobId) -> Result<JobState, DriverError> {
        let path = self.dir(job).join(files::STATE);
        let read = move || match files::read_json::<JobState>(&path) {
            Ok(state) => Ok(state),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(JobState::prepared()),
            Err(error) => {
                Ok(JobState::prepared().guard_lost(format!("its state is unreadable: {error}")))
            }
        };
        let state = blocking("read the job's last state", read).await?;
        Ok(match state.phase {
            GuardPhase::Prepared | GuardPhase::Exited => state,
            _ if state.boot_id != self.boot_id => state.guard_lost("the host was restarted"),
            GuardPhase::Starting | GuardPhase::Running | GuardPhase::Stopping => {
                state.guard_lost("the job's guard died and took the job with it")
            }
        })
    }

    pub(super) async fn wait_until_down(&self, job: &JobId) -> Result<(), DriverError> {
        for _ in 0..POLLS_MAX {
            if !self.is_up(job).await? {
                return Ok(());
            }
            sleep(Duration::from_millis(POLL_MS)).await;
        }
        let message = format!("the guard of {job}, or its job, has not exited");
        Err(DriverError::transient(Cause::Guard, message))
    }

    pub(super) async fn names(&self) -> Result<Vec<JobId>, DriverError> {
        let jobs = self.config.jobs();
        let names = blocking("list the jobs", move || {
            let mut names = Vec::new();
            for entry in fs::read_dir(jobs)? {
                let name = entry?.file_name();
                names.extend(name.to_str().and_then(|name| JobId::new(name).ok()));
            }
            names.sort_unstable();
            Ok(names)
        });
        names.await
    }

    pub(super) async fn find(&self) -> Result<Vec<RecoveredJob>, DriverError> {
        let mut found = Vec::new();
        for job in self.names().await? {
            match self.spec(&job).await {
                Ok(spec) => {
                    let state = self.state(&job).await?;
                    found.push(RecoveredJob { job, spec, state });
                }
                // `prepare` was interrupted before it wrote the specification, or it is damaged. The
                // agent asks for the state of such a job by its name.
                Err(error) if error.cause() == Cause::Unknown => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

/// Whether an error means that no guard is listening.
fn is_not_listening(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound};
    matches!(error.kind(), NotFound | ConnectionRefused | ConnectionReset | BrokenPipe)
}
