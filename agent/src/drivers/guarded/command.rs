//! Starts commands in running jobs: see `guard/src/join.rs`.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;

use guard::files::ImageRoot;
use guard::{GUARD, InitProcess, JOIN};
use nix::fcntl::OFlag;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::net::unix::pipe;
use tokio::process::Command;

use super::{GuardedDriver, guard_error};
use crate::driver::{
    Cause, CommandSpec, DriverError, DriverKind, GuardPhase, JobCommand, JobId, LogStream,
};

impl GuardedDriver {
    pub(super) async fn run_command(
        &self,
        job: &JobId,
        command: &CommandSpec,
        size: Option<Winsize>,
    ) -> Result<JobCommand, DriverError> {
        if self.spec(job).await?.driver == DriverKind::Wasm {
            let message = format!("{job} is a wasm module, which does not support exec");
            return Err(DriverError::permanent(Cause::Spec, message));
        }
        if self.state(job).await?.phase != GuardPhase::Running {
            return Err(DriverError::transient(Cause::Guard, format!("job {job} is not running")));
        }
        start_command(&self.config.program, &self.dir(job), command, size)
            .map_err(|error| guard_error(format!("cannot run a command in {job}"), error))
    }
}

/// Starts a command in the running job of a folder.
pub(crate) fn start_command(
    program: &Path,
    dir: &Path,
    command: &CommandSpec,
    size: Option<Winsize>,
) -> io::Result<JobCommand> {
    let mut start = Command::new(program);
    start.args([GUARD, JOIN]).arg(dir);
    start.arg(serde_json::to_string(command).unwrap_or_default()).kill_on_drop(true);
    match size {
        Some(size) => with_terminal(start, &open_terminal(InitProcess::pid_in(dir)?)?, size),
        None => with_pipes(start),
    }
}

pub(in crate::drivers) fn with_pipes(mut start: Command) -> io::Result<JobCommand> {
    let start = start.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = start.spawn()?;
    let parts = (process.stdin.take(), process.stdout.take(), process.stderr.take());
    let (Some(input), Some(stdout), Some(stderr)) = parts else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    Ok(JobCommand {
        process,
        input: Box::new(input),
        outputs: vec![(LogStream::Stdout, Box::new(stdout)), (LogStream::Stderr, Box::new(stderr))],
        terminal: None,
    })
}

/// Opens a terminal as the job sees it, so that its programs find it by its name. A container may have put a link there.
pub(in crate::drivers) fn open_terminal(init: u32) -> io::Result<File> {
    let root = ImageRoot::open(Path::new(&format!("/proc/{init}/root")))?;
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_NONBLOCK;
    root.open_with(Path::new("dev/ptmx"), flags)
}

pub(in crate::drivers) fn with_terminal(
    mut start: Command,
    terminal: &File,
    size: Winsize,
) -> io::Result<JobCommand> {
    unlockpt(terminal)?;
    tcsetwinsize(terminal, size)?;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let own = File::from(ioctl_tiocgptpeer(terminal, flags)?);
    start.stdin(own.try_clone()?).stdout(own.try_clone()?).stderr(own);
    let process = start.spawn()?;
    // The output ends when no process has the terminal any more, this one included.
    drop(start);
    Ok(JobCommand {
        process,
        input: Box::new(pipe::Sender::from_file_unchecked(terminal.try_clone()?)?),
        outputs: vec![(
            LogStream::Stdout,
            Box::new(pipe::Receiver::from_file_unchecked(terminal.try_clone()?)?),
        )],
        terminal: Some(terminal.try_clone()?.into()),
    })
}
