//! Shows a container its control groups, in which runtimes such as Java's look up their limits.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

use super::mounts::{Mounts, quiet, remount};
use crate::files::ImageRoot;

const CGROUPS: &str = "sys/fs/cgroup";

/// Shows the groups of this process as the only ones. The limits hold even if that fails.
pub(super) fn show(root: &Path) {
    if unshare(CloneFlags::CLONE_NEWCGROUP).is_ok() {
        drop(ImageRoot::open(root).and_then(|root| mount_groups(&Mounts(root))));
    }
}

fn mount_groups(root: &Mounts) -> io::Result<()> {
    let (own, flags) = (fs::read_to_string("/proc/self/cgroup")?, quiet() | MsFlags::MS_RDONLY);
    let hierarchies = version_1_hierarchies(&own);
    if hierarchies.is_empty() {
        return root.add(CGROUPS, "cgroup2", flags, "");
    }
    root.add(CGROUPS, "tmpfs", quiet(), "mode=755")?;
    let top = root.0.find(Path::new(CGROUPS))?;
    for controllers in hierarchies {
        // The others are still of use.
        drop(root.add(&format!("{CGROUPS}/{controllers}"), "cgroup", flags, controllers));
        for name in controllers.split(',').filter(|name| *name != controllers) {
            symlink(controllers, top.path().join(name))?;
        }
    }
    remount(&top.path(), MsFlags::MS_RDONLY)
}

/// The controllers of each hierarchy of version 1 in `/proc/self/cgroup`; none if the limits come from version 2.
fn version_1_hierarchies(own: &str) -> Vec<&str> {
    let all = own.lines().filter_map(|line| line.split(':').nth(1));
    let all: Vec<_> = all.filter(|names| !names.is_empty() && !names.contains('=')).collect();
    let mut controllers = all.iter().flat_map(|names| names.split(','));
    if controllers.any(|name| matches!(name, "memory" | "cpu")) { all } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_shown_only_if_it_has_the_limits() {
        let hybrid = "4:memory:/\n3:cpu,cpuacct:/\n1:name=systemd:/\n0::/\n";
        assert_eq!(version_1_hierarchies(hybrid), ["memory", "cpu,cpuacct"]);
        assert!(version_1_hierarchies("1:net_cls:/\n0::/\n").is_empty());
    }
}
