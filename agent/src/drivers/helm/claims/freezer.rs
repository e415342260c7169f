//! Freezes pods through their control groups.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{sleep, timeout};

/// An agent in a pod has the node's groups in the first of these.
const ROOTS: [&str; 2] = ["/host/sys/fs/cgroup", "/sys/fs/cgroup"];
/// The files that control the freezer in versions 1 and 2.
const V1: &str = "freezer.state";
const V2: &str = "cgroup.freeze";
/// The kubelet may have a root of its own above `kubepods/burstable/POD`.
const DEPTH_MAX: u32 = 6;
const FREEZING_MAX: Duration = Duration::from_secs(5);

/// The group of the pod with this uid.
pub(super) fn group_of(uid: &str) -> Option<PathBuf> {
    group_in(ROOTS.into_iter().map(Path::new).find(|root| root.is_dir())?, uid)
}

pub(super) fn group_in(root: &Path, uid: &str) -> Option<PathBuf> {
    // The names of the drivers cgroupfs and systemd.
    let ends = [format!("/pod{uid}"), format!("-pod{}.slice", uid.replace('-', "_"))];
    let freezer = root.join("freezer");
    let mut level = vec![if freezer.is_dir() { freezer } else { root.to_owned() }];
    for _ in 0..DEPTH_MAX {
        level = level.iter().flat_map(|group| children(group)).collect();
        let is_its = |group: &&PathBuf| {
            ends.iter().any(|end| group.to_string_lossy().ends_with(end.as_str()))
                // A runtime with another driver than the kubelet's puts the containers elsewhere.
                && !children(group).is_empty()
        };
        if let Some(group) = level.iter().find(is_its) {
            return Some(group.clone());
        }
    }
    None
}

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    groups.map(|entry| entry.path()).collect()
}

/// Groups that are thawed with this value.
#[derive(Default)]
pub(super) struct Frozen(pub(super) Vec<PathBuf>);

impl Frozen {
    /// `None` unless all processes stand still soon.
    pub(super) async fn freeze(groups: Vec<PathBuf>) -> Option<Self> {
        let frozen = Self(groups);
        let freezing = async {
            // Version 1 may miss a process at the first attempt.
            while frozen.set("FROZEN", "1") {
                if frozen.is_still() {
                    return true;
                }
                sleep(Duration::from_millis(10)).await;
            }
            false
        };
        let is_frozen = timeout(FREEZING_MAX, freezing).await == Ok(true);
        is_frozen.then_some(frozen)
    }

    /// Tries all groups, and returns whether all took the value for their version.
    fn set(&self, first: &str, second: &str) -> bool {
        let failed = self.0.iter().filter(|group| {
            let (file, value) = if group.join(V1).exists() { (V1, first) } else { (V2, second) };
            fs::write(group.join(file), value).is_err()
        });
        failed.count() == 0
    }

    pub(super) fn is_still(&self) -> bool {
        let says = |file: PathBuf, line: &str| {
            fs::read_to_string(file).is_ok_and(|all| all.lines().any(|one| one == line))
        };
        self.0.iter().all(|group| {
            says(group.join(V1), "FROZEN") || says(group.join("cgroup.events"), "frozen 1")
        })
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Fails only if a group is gone, or was never frozen.
        self.set("THAWED", "0");
    }
}
