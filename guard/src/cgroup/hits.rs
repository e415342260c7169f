//! Notices that a running job has hit a limit, for its log.

use std::fs;
use std::path::PathBuf;

use super::{JobCgroup, count};

const LOOK_EVERY_MS: u64 = 500;
/// A job that runs this long after an OOM kill has survived it.
const SURVIVED_MS: u64 = 10_000;

/// The hits that were noticed.
#[derive(Default)]
pub(crate) struct LimitHits {
    due_ms: u64,
    kills: u64,
    killed_at_ms: u64,
    survived: u64,
    has_lacked_processes: bool,
}

impl LimitHits {
    /// A line about a new hit. Call it only while the job runs.
    pub(crate) fn look(&mut self, group: &JobCgroup, now_ms: u64) -> Option<String> {
        if now_ms < self.due_ms {
            return None;
        }
        self.due_ms = now_ms + LOOK_EVERY_MS;
        let kills = group.oom_kills();
        if kills > self.kills {
            (self.kills, self.killed_at_ms) = (kills, now_ms);
            let cause = group.oom_cause()?;
            return Some(format!(
                "muster: OOM kill of a process of this job ({kills} so far): {cause}\n"
            ));
        }
        if now_ms >= self.killed_at_ms + SURVIVED_MS {
            self.survived = self.kills;
        }
        if self.has_lacked_processes {
            return None;
        }
        let read =
            |dir: &PathBuf, file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
        let dir = group.dirs.iter().find(|dir| count(&read(dir, "pids.events"), "max ") > 0)?;
        self.has_lacked_processes = true;
        let limit = read(dir, "pids.max");
        Some(format!(
            "muster: this job has reached its limit of {} processes and threads\n",
            limit.trim()
        ))
    }

    /// The cause of an OOM kill that may have ended the job.
    pub(crate) fn oom_cause(&self, group: &JobCgroup) -> Option<&'static str> {
        group.oom_cause().filter(|_| group.oom_kills() > self.survived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::CgroupVersion;

    #[test]
    fn hits_are_told_once_and_a_survived_kill_explains_no_crash() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| fs::write(root.path().join(file), text).unwrap();
        let memory = Some((CgroupVersion::V2, root.path().to_owned()));
        let group =
            JobCgroup { dirs: vec![root.path().to_owned()], memory, ..JobCgroup::default() };
        let mut hits = LimitHits::default();
        write("memory.events", "oom 1\noom_kill 1\n");
        write("pids.events", "max 3\n");
        write("pids.max", "16\n");
        assert!(hits.look(&group, 1_000).unwrap().contains("over its memory limit"));
        assert!(hits.look(&group, 2_000).unwrap().contains("limit of 16 processes"));
        assert!(hits.oom_cause(&group).is_some());
        assert_eq!((hits.look(&group, 20_000), hits.oom_cause(&group)), (None, None));
        write("memory.events", "oom 2\noom_kill 2\n");
        assert!(hits.oom_cause(&group).is_some());
    }
}
