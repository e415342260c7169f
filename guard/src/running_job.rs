//! The interface between a guard's loop and its running job, and shared helpers for waiting.

use std::io::{self, PipeReader, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{Expiration, TimerFd, TimerSetTimeFlags};

use crate::files;
use crate::logs::RotatedLog;
use crate::network::Unavailable;
use crate::state::{ExitReason, Isolation, JobExit};

/// A running job: processes, or a wasm store.
pub(crate) trait RunningJob {
    /// Requests a graceful stop. `false` means that the job cannot notice it, so kill it at once.
    fn ask_to_stop(&mut self) -> bool;
    /// Starts to kill everything.
    fn kill(&mut self);
    /// Takes a step to pause everything. Returns `true` once nothing runs. Never blocks.
    fn freeze(&mut self) -> io::Result<bool>;
    /// Lets everything continue.
    fn thaw(&mut self);
    /// Notes the process of an operator's command, which a pause has to stop too.
    fn note_command(&mut self, _pid: u32) {}
    /// Process ids of the job's own processes.
    fn pids(&self) -> Vec<u32>;
    /// Why a process was killed for lack of memory, if one was.
    fn oom_cause(&self) -> Option<&'static str>;
    /// A line for its log, if it has newly hit a limit.
    fn limit_hit(&mut self, _now_ms: u64) -> Option<String> {
        None
    }
    /// Waits for the last processes after the events have ended, and cleans up.
    fn finish(&mut self);
    /// Whether the job ends with the guard process.
    fn dies_with_guard(&self) -> bool;
    /// The plan of its init process as JSON; empty without one.
    fn plan(&self) -> &str {
        ""
    }
    /// Passes changes of the host on to the job. Returns when to call again, or why the job has to restart.
    fn follow_host(&mut self, _now_ms: u64) -> Result<u64, String> {
        Ok(u64::MAX)
    }
    /// A descriptor that becomes readable when the job's private network has a line for its log, or has ended.
    fn network(&self) -> Option<BorrowedFd<'_>> {
        None
    }
    /// Reads from that descriptor. `None` at its end.
    fn read_network_notes(&mut self) -> Option<Vec<u8>> {
        None
    }
    /// Starts the command of a health probe in the job. Its end comes as an event.
    fn begin_check(&mut self, _id: u64, _command: &[String]) {}
    /// Kills the command of a health probe.
    fn end_check(&mut self, _id: u64) {}
}

/// The exit of a job that could not be launched.
pub(crate) fn launch_failure(error: &io::Error) -> JobExit {
    let may_pass = error.get_ref().is_some_and(|inner| inner.is::<Unavailable>());
    let reason = if may_pass { ExitReason::GuardLost } else { ExitReason::StartFailed };
    JobExit::because(reason, format!("cannot start the job: {error}"))
}

/// A started job.
pub(crate) struct LaunchedJob {
    pub(crate) job: Box<dyn RunningJob>,
    /// Lines of `InitEvent` as JSON. The stream ends with the job.
    pub(crate) events: UnixStream,
    pub(crate) stdout: PipeReader,
    pub(crate) stderr: PipeReader,
}

impl LaunchedJob {
    /// The plan of its init process as JSON; empty without one, and where other jobs could ask for it.
    pub(crate) fn plan(&self, isolation: &Isolation) -> &str {
        if isolation.hides_guards() { self.job.plan() } else { "" }
    }
}

const READ_BYTES: usize = 64 << 10;

/// Sleeps in a process without other work.
pub(crate) fn pause(ms: u64) {
    let timeout = PollTimeout::try_from(ms).unwrap_or(PollTimeout::MAX);
    // A signal shortens the pause.
    let _ = poll(&mut [], timeout);
}

/// Tells the waiting driver that the job has started, by closing standard output.
pub(crate) fn announce() {
    if let Ok(nothing) = std::fs::File::create("/dev/null") {
        let _ = nix::unistd::dup2_stdout(&nothing);
    }
}

/// Which descriptors are readable or at their end. None of them after a signal.
pub(crate) fn readable(fds: &[BorrowedFd<'_>], timeout: PollTimeout) -> io::Result<Vec<bool>> {
    let mut fds: Vec<_> = fds.iter().map(|fd| PollFd::new(*fd, PollFlags::POLLIN)).collect();
    match poll(&mut fds, timeout) {
        Ok(_) => Ok(fds.iter().map(|fd| fd.any().unwrap_or(false)).collect()),
        Err(nix::errno::Errno::EINTR) => Ok(vec![false; fds.len()]),
        Err(error) => Err(error.into()),
    }
}

/// Reads of remaining output after the job's end: the capacity of both pipes.
const DRAIN_READS_MAX: usize = 64;

/// Copies the remaining output to the log without waiting for further writers.
pub(crate) fn drain(from: &mut PipeReader, to: &mut RotatedLog) {
    for _ in 0..DRAIN_READS_MAX {
        let ready = readable(&[from.as_fd()], PollTimeout::ZERO);
        if !ready.is_ok_and(|ready| ready[0]) || copy(from, to) == 0 {
            break;
        }
    }
}

/// Copies the data of one read to the log. Treats an error as the end.
pub(crate) fn copy(from: &mut PipeReader, to: &mut RotatedLog) -> usize {
    let mut buffer = vec![0; READ_BYTES];
    let count = from.read(&mut buffer).unwrap_or(0);
    to.append(&buffer[..count], files::wall_ms());
    count
}

/// Sets the timer to a time since boot; `u64::MAX` unsets it.
pub(crate) fn arm(timer: &TimerFd, wake_at_ms: u64) -> io::Result<()> {
    if wake_at_ms == u64::MAX {
        return Ok(timer.unset()?);
    }
    // Zero would disarm the timer.
    let wake_at_ms = wake_at_ms.max(1);
    let seconds = i64::try_from(wake_at_ms / 1_000).unwrap_or(i64::MAX);
    let nanoseconds = i64::try_from(wake_at_ms % 1_000).unwrap_or(0) * 1_000_000;
    let at = Expiration::OneShot(TimeSpec::new(seconds, nanoseconds));
    Ok(timer.set(at, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
}
