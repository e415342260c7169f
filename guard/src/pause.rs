//! The agent's side of a pause, during which it copies the volumes of a job.
//!
//! A pause lasts as long as its connection to the guard, so it ends with an agent that dies. The guard closes the
//! connection before it lets the job continue. If it is still open after a copy, the job has not run meanwhile.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::control::{ANSWER_BYTES_MAX, GuardRequest, short_path};

/// The longest pause that a guard grants, in ms.
pub const PAUSE_MS_MAX: u64 = 30_000;

/// The answer once all processes stand still: a `Result` as JSON, with the reason if one cannot be paused.
pub(crate) type Answer = Result<(), String>;

/// Reasons why a job was not paused.
#[derive(Debug, thiserror::Error)]
pub enum PauseError {
    /// The job is starting, stopping or paused already, or the time has passed.
    #[error("its guard has ended the pause")]
    Ended,
    /// The host does not let the guard stop a process.
    #[error("{0}")]
    Failed(String),
}

/// A requested pause. Dropping it lets the job continue.
#[derive(Debug)]
pub struct JobPause(UnixStream);

impl JobPause {
    /// Asks the guard of a job's directory to pause it for at most this time. Check
    /// [`can_pause`](crate::state::JobState::can_pause) first.
    pub fn request(dir: &Path, limit_ms: u64) -> io::Result<Self> {
        let open = File::open(dir)?;
        let mut stream = UnixStream::connect(short_path(&open))?;
        stream.set_read_timeout(Some(Duration::from_millis(limit_ms.clamp(1, PAUSE_MS_MAX))))?;
        stream.write_all(GuardRequest::Pause { limit_ms }.line().as_bytes())?;
        Ok(Self(stream))
    }

    /// Blocks until all processes of the job stand still.
    pub fn wait(&self) -> Result<(), PauseError> {
        let mut line = Vec::new();
        let read = BufReader::new((&self.0).take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut line);
        let answer = read.ok().and_then(|_| serde_json::from_slice::<Answer>(&line).ok());
        answer.ok_or(PauseError::Ended)?.map_err(PauseError::Failed)
    }

    /// Whether the job has stood still ever since [`Self::wait`] returned.
    pub fn holds(&self) -> bool {
        is_open(&self.0)
    }
}

/// Whether the other end of a silent connection is still there. Never blocks.
pub(crate) fn is_open(mut stream: &UnixStream) -> bool {
    let read = stream.set_nonblocking(true).and_then(|()| stream.read(&mut [0]));
    read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
