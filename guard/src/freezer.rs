//! Stops all processes of a job, and lets them continue.
//!
//! The freezer of version 2 does it where the job has such a group. All other processes get `SIGSTOP`, because the
//! freezer of version 1 would keep a lease's end from killing them. A parent is stopped before its children and
//! continued after them: a shell or `su` would otherwise see its child stop, and `vfork` would never return.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::exec::children;
use crate::init_process::look;

const FREEZE: &str = "cgroup.freeze";

/// Freezes the processes of one job.
#[derive(Default)]
pub(crate) struct Freezer {
    init: u32,
    /// Whether the kernel kills the job with its guard. Otherwise the init process does, and has to keep running.
    is_contained: bool,
    group: Option<PathBuf>,
    /// The start times of operators' commands, by process id. They are no descendants of the init process.
    commands: BTreeMap<u32, u64>,
    /// The processes that got the signal, in that order.
    stopped: Vec<u32>,
    /// The processes of the last search, if all stood still.
    still: Option<BTreeSet<u32>>,
}

impl Freezer {
    /// The freezer of the job with this init process and these control groups.
    pub(crate) fn new(init: u32, is_contained: bool, groups: &[PathBuf]) -> Self {
        let group = groups.iter().find(|dir| is_contained && dir.join(FREEZE).exists()).cloned();
        Self { init, is_contained, group, ..Self::default() }
    }

    /// Adds a process that has joined the job.
    pub(crate) fn note_command(&mut self, pid: u32) {
        self.commands.extend(start_of(pid).map(|started| (pid, started)));
        self.forget_ended();
    }

    fn forget_ended(&mut self) {
        self.commands.retain(|pid, started| start_of(*pid) == Some(*started));
    }

    /// Stops further processes. Returns `true` once all stand still. Never blocks.
    pub(crate) fn freeze(&mut self) -> io::Result<bool> {
        let mut is_still = true;
        if let Some(group) = &self.group {
            fs::write(group.join(FREEZE), "1")?;
            is_still = fs::read_to_string(group.join("cgroup.events"))?.contains("frozen 1");
        }
        // A `/proc` that hides the job must not make it seem paused.
        fs::metadata(format!("/proc/{}/task", self.init))?;
        self.forget_ended();
        let mut open = if self.is_contained { vec![self.init] } else { children(self.init) };
        open.extend(self.commands.keys());
        let mut found = BTreeSet::new();
        while let Some(pid) = open.pop() {
            if !found.insert(pid) {
                continue;
            }
            if self.group.as_deref().is_some_and(|group| is_member(pid, group)) || self.stop(pid)? {
                open.extend(children(pid));
            } else {
                is_still = false;
            }
        }
        // The children of a process that ends during a search get another parent, so it takes two equal ones.
        let before = std::mem::replace(&mut self.still, is_still.then_some(found));
        Ok(is_still && before == self.still)
    }

    /// Signals a process unless the job itself has stopped it. Returns whether all its threads stand still.
    fn stop(&mut self, pid: u32) -> io::Result<bool> {
        let states = thread_states(pid);
        let all_in = |letters: &str| states.iter().all(|state| letters.contains(*state));
        let is_known = self.stopped.contains(&pid);
        // A debugger may continue a process in the state `t`, unless that has the signal too.
        if all_in(if is_known { "TtZX" } else { "TZX" }) {
            return Ok(true);
        }
        match kill(Pid::from_raw(pid.cast_signed()), Signal::SIGSTOP) {
            Ok(()) if !is_known => self.stopped.push(pid),
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => {
                return Err(io::Error::other(format!("cannot stop process {pid}: {error}")));
            }
        }
        Ok(false)
    }

    /// Undoes all steps of [`Self::freeze`].
    pub(crate) fn thaw(&mut self) {
        self.still = None;
        if let Some(group) = &self.group {
            // Fails only if the group is gone, and its processes with it.
            drop(fs::write(group.join(FREEZE), "0"));
        }
        for pid in self.stopped.drain(..).rev() {
            // Fails if it was killed meanwhile.
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGCONT);
        }
    }
}

fn start_of(pid: u32) -> Option<u64> {
    look(pid).ok()?.map(|(started, _)| started)
}

/// The letter of each thread's state. A process that has ended has none.
fn thread_states(pid: u32) -> Vec<char> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let names = threads.map(|thread| format!("{pid}/task/{}", thread.file_name().display()));
    names.flat_map(crate::process_stat).map(|stat| stat.state).collect()
}

/// Whether a process is in a job's group of version 2, or in one below it.
fn is_member(pid: u32, group: &Path) -> bool {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/"));
    // The parent and the job's name identify the group, wherever the hierarchy is mounted.
    let mut above = own.into_iter().flat_map(|own| Path::new(own).ancestors());
    above.any(|own| own.iter().rev().take(2).eq(group.iter().rev().take(2)))
}
