//! Finds out whether this host runs containers, and what its kernel lacks.

use std::fs;
use std::io;
use std::path::Path;

use caps::{CapSet, Capability};
use model::ContainerOptions;
use nix::mount::{MntFlags, umount2};

use super::folder::ROOT;
use super::mounts::{separate_mounts, trying};
use super::overlay::{Marks, mount_layers};
use super::rootfs::has_message_queues;
use super::{ImageUser, contain, restrict};
use crate::files::{ImageRoot, remove_tree};
use crate::state::Isolation;

/// The capabilities that Linux 5.4 does not have.
const NEWER: [(Capability, &str); 3] = [
    (Capability::CAP_BPF, "BPF"),
    (Capability::CAP_PERFMON, "PERFMON"),
    (Capability::CAP_CHECKPOINT_RESTORE, "CHECKPOINT_RESTORE"),
];

/// Tries in an empty folder what a container needs. Returns the shortfalls, or why the host runs no containers. Has to be
/// called in a process of its own.
pub(crate) fn try_host(folder: &Path) -> io::Result<Vec<String>> {
    // A killed trial may have left its files.
    drop(remove_tree(folder));
    let tried = std::path::absolute(folder).and_then(|folder| trial(&folder));
    drop(remove_tree(folder));
    tried
}

fn trial(folder: &Path) -> io::Result<Vec<String>> {
    let identity = ImageUser { uid: 0, gid: 0, groups: vec![0], home: "/".into() };
    let of_networks = crate::network::try_host();
    let rootless = contain(&identity, false, &mut Isolation::default())?;
    if !caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_ADMIN).unwrap_or(false) {
        return Err(io::Error::other("the agent is not permitted to mount file systems"));
    }
    separate_mounts()?;
    fs::create_dir_all(folder.join("layer"))?;
    let marks = mount_layers(folder, &["layer".to_owned()], folder, rootless)?;
    umount2(&folder.join(ROOT), MntFlags::MNT_DETACH)?;
    restrict::filter_calls(&ContainerOptions::default())
        .map_err(trying("filter system calls (the kernel needs CONFIG_SECCOMP_FILTER)"))?;

    let mut shortfalls = Vec::new();
    let replaced = [
        (!ImageRoot::open(folder)?.is_resolved_by_kernel()).then_some("openat2 (Linux 5.6)"),
        (marks == Marks::Trusted).then_some("userxattr (Linux 5.11)"),
    ];
    let replaced: Vec<_> = replaced.into_iter().flatten().collect();
    if !replaced.is_empty() {
        shortfalls.push(format!("containers run without {}", replaced.join(" and ")));
    }
    let known = caps::runtime::thread_all_supported();
    let unknown = NEWER.iter().filter(|(capability, _)| !known.contains(capability));
    let unknown: Vec<_> = unknown.map(|(_, name)| *name).collect();
    if !unknown.is_empty() {
        shortfalls.push(format!("capAdd cannot give {} (Linux 5.9)", unknown.join(", ")));
    }
    if !has_message_queues() {
        shortfalls.push("the kernel has no POSIX message queues".to_owned());
    }
    Ok([shortfalls, of_networks].concat())
}
