//! Records the identity of an exec job's init process, so that a later guard can find out whether
//! processes of the job are still running.
//!
//! When a guard is killed, its lock is released before the kernel has killed the job's processes.
//! On a busy host this can take long. The guard therefore records the init process (see `init`)
//! before that process starts any module. In a PID namespace the kernel keeps the init process
//! until all others of the namespace are gone. Without a namespace the init process runs until it
//! has killed and reaped all descendants it can find. So while it lives, processes of the job may
//! run.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use nix::errno::Errno;
use procfs::{FromRead, process::Stat};
use serde::{Deserialize, Serialize};

use super::files;

/// A process of one boot. The start time distinguishes it from later processes with the same id.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProcess {
    pid: u32,
    /// Start time in the kernel's clock ticks.
    started: u64,
    boot_id: String,
}

impl InitProcess {
    /// Records a child process, which the caller must not have reaped, in a job's directory. The
    /// file is not synced, because it has no meaning after a crash of the host.
    pub(crate) fn note(dir: &Path, pid: u32) -> io::Result<()> {
        let (started, _) = look(pid)?.ok_or(ErrorKind::NotFound)?;
        let process = Self { pid, started, boot_id: files::boot_id() };
        files::write_json_volatile(&dir.join(files::INIT_PROCESS), &process)
    }

    /// The process id that was recorded last in this directory.
    pub fn pid_in(dir: &Path) -> io::Result<u32> {
        files::read_json::<Self>(&dir.join(files::INIT_PROCESS)).map(|process| process.pid)
    }

    /// Returns whether processes of an earlier guard in this directory may still run.
    pub(crate) fn lives_in(dir: &Path) -> io::Result<bool> {
        match files::read_json::<Self>(&dir.join(files::INIT_PROCESS)) {
            Ok(process) => process.lives(),
            // An incomplete file was written before a power cut, so its process is gone.
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                    Ok(false)
                }
                _ => Err(error),
            },
        }
    }

    fn lives(&self) -> io::Result<bool> {
        if self.boot_id != files::boot_id() {
            return Ok(false);
        }
        Ok(match look(self.pid)? {
            Some((started, over)) => started == self.started && !over,
            None => false,
        })
    }
}

/// Reads `/proc/PID/stat`. For a thread, `pid` is `PID/task/TID`.
pub fn process_stat(pid: impl std::fmt::Display) -> io::Result<Stat> {
    Stat::from_read(fs::read(format!("/proc/{pid}/stat"))?.as_slice()).map_err(io::Error::other)
}

/// Returns a process's start time, and whether it has ended. `None` if there is no such process.
pub(crate) fn look(pid: u32) -> io::Result<Option<(u64, bool)>> {
    let stat = match process_stat(pid) {
        Err(error) if is_gone(&error) => return Ok(None),
        read => read?,
    };
    // The first thread may end before the thread that destroys the namespace.
    let threads = || fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    Ok(Some((stat.starttime, matches!(stat.state, 'Z' | 'X') && threads() <= 1)))
}

fn is_gone(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(Errno::ESRCH as i32)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn reused_process_id_is_not_the_init_process() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!InitProcess::lives_in(dir.path()).unwrap(), "no process is recorded");
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        InitProcess::note(dir.path(), child.id()).unwrap();
        assert!(InitProcess::lives_in(dir.path()).unwrap());
        let noted: InitProcess = files::read_json(&dir.path().join(files::INIT_PROCESS)).unwrap();
        let other =
            |started, boot: &str| InitProcess { pid: noted.pid, started, boot_id: boot.into() };
        assert!(!other(noted.started + 1, &noted.boot_id).lives().unwrap(), "a later process");
        assert!(!other(noted.started, "another").lives().unwrap(), "another boot");
        drop(child.stdin.take());
        while look(child.id()).unwrap().is_some_and(|(_, over)| !over) {}
        assert!(!InitProcess::lives_in(dir.path()).unwrap(), "it is a zombie");
        child.wait().unwrap();
        assert!(!InitProcess::lives_in(dir.path()).unwrap());
        assert_eq!(look(child.id()).unwrap(), None);
    }

    #[test]
    fn damaged_file_names_no_process() {
        let dir = tempfile::tempdir().unwrap();
        for left in ["", "{\"pid\":1", "\0\0\0\0"] {
            std::fs::write(dir.path().join(files::INIT_PROCESS), left).unwrap();
            assert!(!InitProcess::lives_in(dir.path()).unwrap(), "{left:?}");
        }
    }
}
