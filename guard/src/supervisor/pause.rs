//! Pauses the job on request, and lets it continue when the time is over, its client has gone, or it has to stop.

use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use super::Supervisor;
use crate::files;
use crate::pause::{Answer, PAUSE_MS_MAX, is_open};
use crate::running_job::LaunchedJob;
use crate::state::GuardPhase;

/// The interval of checks whether all processes have stopped.
const FREEZE_POLL_MS: u64 = 2;

pub(super) struct Pause {
    pub(super) client: UnixStream,
    since_ms: u64,
    until_ms: u64,
    is_frozen: bool,
}

impl Supervisor {
    /// Begins a pause for a connection, or closes that.
    pub(super) fn begin_pause(
        &mut self,
        launched: &mut LaunchedJob,
        connection: usize,
        limit_ms: u64,
    ) {
        // The client of the last one may have just gone.
        self.keep_pause(launched);
        let client = self.control.take(connection);
        if self.pause.is_none() && self.state.phase == GuardPhase::Running {
            let since_ms = files::boottime_ms();
            let until_ms = since_ms.saturating_add(limit_ms.min(PAUSE_MS_MAX));
            self.pause =
                client.map(|client| Pause { client, since_ms, until_ms, is_frozen: false });
        }
    }

    /// Advances or ends the pause. Returns when to look again, or `None` if the job is not paused.
    pub(super) fn keep_pause(&mut self, launched: &mut LaunchedJob) -> Option<u64> {
        let (pause, now_ms) = (self.pause.as_mut()?, files::boottime_ms());
        let mut lasts = now_ms < pause.until_ms && is_open(&pause.client);
        if lasts && !pause.is_frozen {
            let answer: Answer = match launched.job.freeze() {
                Ok(false) => return Some(now_ms + FREEZE_POLL_MS),
                Ok(true) => Ok(()),
                Err(error) => Err(error.to_string()),
            };
            let line = serde_json::to_string(&answer).unwrap_or_default() + "\n";
            lasts = pause.client.write_all(line.as_bytes()).is_ok() && answer.is_ok();
            pause.is_frozen = true;
        }
        if lasts {
            return Some(pause.until_ms);
        }
        self.end_pause(launched);
        None
    }

    /// Counts the client of a connection among the job's processes. During a pause it waits with them.
    pub(super) fn admit_command(&mut self, launched: &mut LaunchedJob, connection: usize) {
        let pid = self.control.peer(connection);
        pid.into_iter().for_each(|pid| launched.job.note_command(pid));
        if self.pause.is_some() && (pid.is_none() || launched.job.freeze().is_err()) {
            self.end_pause(launched);
        }
    }

    /// Lets a paused job continue.
    pub(super) fn end_pause(&mut self, launched: &mut LaunchedJob) {
        let Some(pause) = self.pause.take() else { return };
        // The client has to learn of it before the job can write. Fails if it has gone.
        drop(pause.client.shutdown(Shutdown::Both));
        launched.job.thaw();
        if let Some(health) = &mut self.health {
            health.postpone(files::boottime_ms().saturating_sub(pause.since_ms));
        }
    }
}
