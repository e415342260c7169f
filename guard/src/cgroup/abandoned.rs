//! Removes the groups of agents that no longer run. A killed guard leaves its groups, and the kernel has room for only
//! 65,535 groups of memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Cgroups, remove_dirs};

/// Parents that one call looks at, so that a start takes no longer on a machine with many agents.
const PARENTS_MAX: usize = 16;

impl Cgroups {
    /// Removes the empty groups below some parents whose name `is_parent` accepts, beginning with `own`. Groups that are
    /// younger than `age` stay, because their job may be about to join them.
    pub fn remove_abandoned(&self, own: &str, is_parent: impl Fn(&str) -> bool, age: Duration) {
        let is_old = |dir: &PathBuf| {
            let made = fs::metadata(dir).and_then(|found| found.modified());
            made.is_ok_and(|made| made.elapsed().is_ok_and(|elapsed| elapsed >= age))
        };
        let is_named =
            |dir: &PathBuf| dir.file_name().and_then(|name| name.to_str()).is_some_and(&is_parent);
        for base in self.bases() {
            let (mut parents, own) = (groups_in(base), base.join(own));
            parents.retain(is_named);
            parents.sort_by_cached_key(|parent| (*parent < own, parent.clone()));
            for parent in parents.iter().take(PARENTS_MAX) {
                groups_in(parent).into_iter().filter(is_old).for_each(|dir| remove_dirs(&dir));
            }
        }
    }
}

fn groups_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    groups.map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::cgroup::tests::mounted;

    #[test]
    fn only_old_and_empty_groups_of_agents_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let groups = ["agent-1/old", "agent-2/new", "agent-2/busy", "other/old"];
        let groups = groups.map(|name| root.path().join(name));
        for dir in &groups {
            fs::create_dir_all(dir).unwrap();
        }
        // A file keeps a folder like a process keeps a group.
        fs::write(groups[2].join("process"), "").unwrap();
        for dir in groups.iter().filter(|dir| !dir.ends_with("new")) {
            fs::File::open(dir).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
        let cgroups = mounted(root.path(), "cgroup", "memory");
        cgroups.remove_abandoned(
            "agent-2",
            |name| name.starts_with("agent-"),
            Duration::from_secs(600),
        );
        assert_eq!(groups.map(|dir| dir.exists()), [false, true, true, true]);
        assert!(!root.path().join("agent-1").exists());
    }
}
