//! The standard streams of a program with `tty` or `stdin_open`. Nobody types: its input only stays open.
//!
//! The init process has the terminal's master, and copies the program's output to its own, which is the log.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;
use std::process::Stdio;
use std::thread::{self, JoinHandle};

use nix::fcntl::OFlag;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};
use rustix::termios::{OptionalActions, OutputModes, tcgetattr, tcsetattr};

use super::Container;
use crate::files::ImageRoot;

/// A container's terminal, `/dev/pts/0`.
pub(super) struct Terminal {
    master: File,
    /// The program's end.
    pub(super) peer: File,
}

/// Copies the output of a terminal to the log.
pub(crate) struct TerminalLog {
    /// Keeps the terminal from hanging up when the program closes its streams.
    peer: File,
    copying: JoinHandle<()>,
}

impl Terminal {
    /// Starts a thread, which a process cannot while its children get another PID namespace.
    pub(super) fn log(self) -> io::Result<TerminalLog> {
        let Self { mut master, peer } = self;
        let mut log = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        // Behind a `dyn`, because `copy` would otherwise splice, which locks the pipe while it waits for the terminal.
        let copy = move || drop(io::copy(&mut master as &mut dyn io::Read, &mut log));
        Ok(TerminalLog { peer, copying: thread::Builder::new().spawn(copy)? })
    }
}

impl TerminalLog {
    /// Waits for the last output. Call it when all processes of the container have ended.
    pub(crate) fn finish(self) {
        drop(self.peer);
        drop(self.copying.join());
    }
}

impl Container {
    /// Opens a terminal in the prepared root.
    pub(super) fn open_terminal(&self) -> io::Result<Terminal> {
        let root = ImageRoot::open(&self.root())?;
        let master = root.open_with(Path::new("dev/pts/ptmx"), OFlag::O_RDWR | OFlag::O_NOCTTY)?;
        unlockpt(&master)?;
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let peer = File::from(ioctl_tiocgptpeer(&master, flags)?);
        // Searches and log sinks would find a carriage return at the end of each line.
        let mut modes = tcgetattr(&peer)?;
        modes.output_modes.remove(OutputModes::ONLCR);
        tcsetattr(&peer, OptionalActions::Now, &modes)?;
        self.give_stream(&peer, 0o622)?;
        Ok(Terminal { master, peer })
    }

    /// The program's standard input, unless that is a file. This process has its root, and leads a new session.
    pub(super) fn standard_input(&self) -> io::Result<Stdio> {
        if self.options.has_tty() {
            rustix::process::ioctl_tiocsctty(io::stdout())?;
            return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
        }
        if !self.options.has_open_stdin() {
            return Ok(Stdio::null());
        }
        // A pipe that is open for writing too never ends.
        let (reader, _writer) = io::pipe()?;
        let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
        let pipe = File::options().read(true).write(true).open(path)?;
        self.give_stream(&pipe, 0o644)?;
        Ok(pipe.into())
    }

    /// Programs open `/dev/stdin` and `/dev/stdout` anew, as whichever user they have become.
    fn give_stream(&self, stream: &File, mode: u32) -> io::Result<()> {
        if !self.rootless {
            fchown(stream, Some(self.identity.uid), None)?;
        }
        stream.set_permissions(Permissions::from_mode(mode))
    }
}
