//! Sums up the processes of a job that has no control group.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::host::ticks_to_us;
use guard::process_stat;
use procfs::process::Stat;

/// A job with more threads than this is not measured, because each thread costs a read.
const THREADS_MAX: u64 = 4_096;
/// Interval between two searches through all processes, on kernels that list no children, in ms.
const SEARCH_EVERY_MS: u64 = 60_000;

/// The sums of a tree of processes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TreeUsage {
    /// Processor time in µs, with that of the processes that have ended.
    pub(super) cpu_us: Option<u64>,
    /// Resident memory. Pages that processes share count for each of them.
    pub(super) memory_bytes: Option<u64>,
}

/// Finds the descendants of processes.
pub(super) struct Processes {
    /// Whether the kernel lists the children of each thread.
    lists_children: bool,
    /// Otherwise the children of all processes, and when they were searched.
    children: BTreeMap<u32, Vec<u32>>,
    searched_at_ms: Option<u64>,
}

impl Processes {
    pub(super) fn new() -> Self {
        let lists_children = Path::new("/proc/thread-self/children").exists();
        Self { lists_children, children: BTreeMap::new(), searched_at_ms: None }
    }

    /// Makes the next sum look for new processes.
    pub(super) fn note_start(&mut self) {
        self.searched_at_ms = None;
    }

    /// Sums up the descendants of `root`, and that process itself if `with_root` is set.
    pub(super) fn sum(&mut self, root: u32, with_root: bool, now_ms: u64) -> TreeUsage {
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < SEARCH_EVERY_MS;
        if !self.lists_children && !self.searched_at_ms.is_some_and(is_recent) {
            (self.children, self.searched_at_ms) = (search(), Some(now_ms));
        }
        let (mut pending, mut threads, mut ticks, mut pages) = (vec![root], 0_u64, 0_u64, 0_u64);
        let mut is_complete = true;
        while let Some(pid) = pending.pop() {
            let Ok(stat) = process_stat(pid) else {
                // It may have ended after its parent was read. Then neither of them has its time.
                is_complete &= pid != root && !self.lists_children;
                continue;
            };
            threads += stat.num_threads.unsigned_abs().max(1);
            if threads > THREADS_MAX {
                return TreeUsage::default();
            }
            ticks += stat.cutime.unsigned_abs() + stat.cstime.unsigned_abs();
            if with_root || pid != root {
                ticks += stat.utime + stat.stime;
                pages += stat.rss;
            }
            pending.extend(self.children_of(pid, &stat));
        }
        TreeUsage {
            cpu_us: (is_complete && pages > 0).then(|| ticks_to_us(ticks)),
            memory_bytes: (pages > 0).then(|| pages.saturating_mul(procfs::page_size())),
        }
    }

    fn children_of(&self, pid: u32, stat: &Stat) -> Vec<u32> {
        if !self.lists_children {
            return self.children.get(&pid).cloned().unwrap_or_default();
        }
        let folder = format!("/proc/{pid}/task");
        let threads = if stat.num_threads == 1 { vec![pid] } else { numbers_in(&folder) };
        let mut children = Vec::new();
        for thread in threads {
            let list =
                fs::read_to_string(format!("{folder}/{thread}/children")).unwrap_or_default();
            children.extend(list.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
        }
        children
    }
}

/// The processes or threads in a folder of `/proc`.
fn numbers_in(folder: &str) -> Vec<u32> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The children of all processes.
fn search() -> BTreeMap<u32, Vec<u32>> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for pid in numbers_in("/proc") {
        if let Ok(stat) = process_stat(pid) {
            children.entry(stat.ppid.unsigned_abs()).or_default().push(pid);
        }
    }
    children
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn descendants_are_found_with_and_without_lists_of_children() {
        let mut command = Command::new("sh");
        command
            .args(["-c", "(echo; read line); true"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        for mut processes in
            [Processes::new(), Processes { lists_children: false, ..Processes::new() }]
        {
            let all = processes.sum(shell.id(), true, 0);
            assert!(all.cpu_us.is_some() && all.memory_bytes.is_some(), "{all:?}");
            assert_eq!(
                processes.children_of(shell.id(), &process_stat(shell.id()).unwrap()).len(),
                1
            );
        }
        drop(shell.stdin.take());
        shell.wait().unwrap();
        let gone = Processes::new().sum(shell.id(), true, 0);
        assert_eq!((gone.cpu_us, gone.memory_bytes), (None, None));
    }
}
