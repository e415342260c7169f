//! Freezes pods through their control groups.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

/// An agent in a pod has the node's groups in the first of these.
const ROOTS: [&str; 2] = ["/host/sys/fs/cgroup", "/sys/fs/cgroup"];
/// The files that control the freezer in versions 1 and 2.
const V1: &str = "freezer.state";
const V2: &str = "cgroup.freeze";
const EVENTS: &str = "cgroup.events";
/// The kubelet may have a root of its own above `kubepods/burstable/POD`.
const DEPTH_MAX: u32 = 6;
const FREEZING_MAX: Duration = Duration::from_secs(5);
/// Thaws its arguments when its input ends, which it does with the agent.
const WATCH: &str =
    r#"read line; for at do echo 0 >"$at/cgroup.freeze" || echo THAWED >"$at/freezer.state"; done"#;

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

/// Groups that are thawed with this value, or when the agent dies.
#[derive(Default)]
pub(super) struct Frozen {
    pub(super) groups: Vec<PathBuf>,
    /// A link to each for the next agent, because the watcher dies with an agent's pod.
    links: Vec<PathBuf>,
    _watcher: Option<Child>,
}

impl Frozen {
    /// Fails unless all processes stand still soon. The links are made in the folder `notes`.
    pub(super) async fn freeze(groups: Vec<PathBuf>, notes: &Path) -> io::Result<Self> {
        let mut watch = Command::new("sh");
        watch.args(["-c", WATCH, "sh"]).args(&groups).process_group(0).kill_on_drop(true);
        let watcher = watch.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().ok();
        let mut frozen = Self { groups, links: Vec::new(), _watcher: watcher };
        for group in &frozen.groups {
            let link = notes.join(group.file_name().ok_or(io::ErrorKind::InvalidInput)?);
            fs::create_dir_all(notes)?;
            std::os::unix::fs::symlink(group, &link)?;
            frozen.links.push(link);
        }
        let freezing = async {
            // Version 1 may miss a process at the first attempt.
            loop {
                frozen.groups.iter().try_for_each(|group| set(group, "FROZEN", "1"))?;
                if are_still(&frozen.groups) {
                    return io::Result::Ok(());
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        let late = |_| io::Error::other("a process does not stop");
        timeout(FREEZING_MAX, freezing).await.map_err(late)??;
        Ok(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.links.iter().for_each(|link| thaw(link));
    }
}

/// Thaws the groups that an earlier agent has left frozen.
pub(super) fn thaw_noted(notes: &Path) {
    fs::read_dir(notes).into_iter().flatten().flatten().for_each(|link| thaw(&link.path()));
}

fn thaw(link: &Path) {
    // Fails only if the group is gone.
    drop(set(link, "THAWED", "0"));
    drop(fs::remove_file(link));
}

/// Gives a group the value for its version.
fn set(group: &Path, first: &str, second: &str) -> io::Result<()> {
    let (file, value) = if group.join(V1).exists() { (V1, first) } else { (V2, second) };
    fs::write(group.join(file), value)
}

pub(super) fn are_still(groups: &[PathBuf]) -> bool {
    let says = |file: PathBuf, line: &str| {
        fs::read_to_string(file).is_ok_and(|all| all.lines().any(|one| one == line))
    };
    let is_still = |at: &PathBuf| says(at.join(V1), "FROZEN") || says(at.join(EVENTS), "frozen 1");
    groups.iter().all(is_still)
}
