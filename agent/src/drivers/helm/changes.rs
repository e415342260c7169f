//! Changes of a cluster's pods, as a running `kubectl` prints them.

use std::io;
use std::process::Stdio;

use futures::FutureExt;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::Instant;

/// A program that prints a line for each change. It ends with this.
pub(super) struct PodWatch {
    _program: Child,
    lines: Lines<BufReader<ChildStdout>>,
    last: Instant,
}

impl PodWatch {
    /// Starts the program. Its start counts as a change.
    pub(super) fn follow(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut program = command.spawn()?;
        let output = program.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let lines = BufReader::new(output).lines();
        Ok(Self { _program: program, lines, last: Instant::now() })
    }

    /// When the last change was read; `None` if the program has ended.
    pub(super) fn last(&mut self) -> Option<Instant> {
        while let Some(line) = self.lines.next_line().now_or_never() {
            line.ok().flatten()?;
            self.last = Instant::now();
        }
        Some(self.last)
    }
}
