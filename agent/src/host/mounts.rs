//! Keeps a job from starting on a folder whose disk is not mounted.
//!
//! A folder is a mount point if `fstab` says so, or if it was one when a job started on it. Each of the latter has a
//! mark in the agent's folder, which holds its path.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use guard::layout::NAMED;
use guard::{
    files::write_json,
    mount_table::{self, Mount},
};

use crate::driver::{Cause, DriverError, JobSpec};
use crate::host_files::load;

/// The folder of marks, in the agent's folder.
const MARKS: &str = "mounts";
const LINKS_MAX: u32 = 16;
/// Folders of the kernel, in which nothing is created.
pub(crate) const OF_KERNEL: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The folders of the host that a job uses. They may not exist.
pub(crate) fn folders_of(spec: &JobSpec) -> Vec<PathBuf> {
    let mut folders = vec![spec.data_dir.clone()];
    folders.extend(spec.process.guarded_host_paths().map(PathBuf::from));
    if let Some(cluster) = spec.data_dir.ancestors().nth(2) {
        let names = spec.process.volumes.iter().filter_map(|volume| volume.name.0.as_ref());
        folders.extend(names.map(|name| cluster.join(NAMED).join(name.as_str())));
    }
    folders.iter().map(|folder| resolved(folder, LINKS_MAX)).collect()
}

/// Fails if a disk of the job is not mounted, and otherwise remembers its mount points.
pub(crate) fn check_mounts(root: &Path, spec: &JobSpec) -> Result<(), DriverError> {
    check_on_host(root, &folders_of(spec))
        .map_err(|message| DriverError::transient(Cause::Mount, message))
}

/// Like [`check_mounts`], for one folder of the agent.
pub(crate) fn check_folder(root: &Path, folder: &Path) -> io::Result<()> {
    check_on_host(&real_path(root)?, &[real_path(folder)?]).map_err(io::Error::other)
}

/// The absolute path without links. It may not exist.
pub(crate) fn real_path(path: &Path) -> io::Result<PathBuf> {
    std::path::absolute(path).map(|path| resolved(&path, LINKS_MAX))
}

fn check_on_host(root: &Path, folders: &[PathBuf]) -> Result<(), String> {
    // An automounter mounts a disk when one of its folders is opened.
    folders.iter().for_each(|folder| drop(fs::read_dir(folder)));
    let mounted =
        mount_table::read().map_err(|error| format!("cannot list the mounted disks: {error}"))?;
    let listed = fs::read("/etc/fstab").unwrap_or_default();
    check(root, folders, &String::from_utf8_lossy(&listed), &mounted)
}

fn check(root: &Path, folders: &[PathBuf], fstab: &str, mounts: &[Mount]) -> Result<(), String> {
    let disks = mounts.iter().filter_map(|mount| disk_at(&mount.path, &mount.kind));
    let mounted: BTreeSet<PathBuf> = disks.collect();
    // The disks of other jobs are not touched, because their server may hang.
    let real = |point: PathBuf| {
        if mounted.contains(&point) { point } else { resolved(&point, LINKS_MAX) }
    };
    let listed: BTreeSet<PathBuf> = points(fstab).map(real).collect();
    let marks = fs::read_dir(root.join(MARKS)).into_iter().flatten().flatten();
    let mut intact: BTreeSet<PathBuf> = marks.flat_map(|mark| load(&mark.path())).collect();
    intact.retain(|point| mark_of(root, point).exists());
    // A damaged mark is still found by its name.
    let above = folders.iter().flat_map(|folder| folder.ancestors()).map(PathBuf::from);
    let marked = &intact | &above.filter(|point| mark_of(root, point).exists()).collect();
    let is_above = |point: &PathBuf| folders.iter().any(|folder| folder.starts_with(point));
    let removable: BTreeSet<PathBuf> =
        fstab.lines().filter(|line| is_removable(line)).flat_map(points).collect();
    let volumes = resolved(&root.join("data"), LINKS_MAX);
    let is_of_volumes = folders.iter().all(|folder| folder.starts_with(&volumes));
    // A disk further down in a host path counts only if it is in fstab and was there before: sticks come and go in /media.
    let is_below = |point: &PathBuf| {
        (is_of_volumes || listed.contains(point) && !removable.contains(point))
            && folders.iter().any(|folder| folder.parent().is_some() && point.starts_with(folder))
            && !mounts.iter().any(|mount| mount.path == *point && mount.kind == "autofs")
    };
    for point in listed.union(&marked).filter(|point| !mounted.contains(*point)) {
        if is_above(point) || is_below(point) && marked.contains(point) {
            let steps = [
                listed.contains(point).then(|| "its line in /etc/fstab".to_owned()),
                marked.contains(point).then(|| mark_of(root, point).display().to_string()),
            ];
            let steps: Vec<String> = steps.into_iter().flatten().collect();
            return Err(format!(
                "no disk is mounted at {}: mount it, or if it was removed on purpose, delete {}",
                point.display(),
                steps.join(" and ")
            ));
        }
    }
    // A mark on the disk that it names would only be seen after the agent's folder has moved.
    for point in mounted.difference(&intact).filter(|point| !root.starts_with(point)) {
        if (is_above(point) || is_below(point))
            && let Err(error) = fs::create_dir_all(root.join(MARKS))
                .and_then(|()| write_json(&mark_of(root, point), point))
        {
            tracing::debug!(%error, "could not remember a mount point");
        }
    }
    Ok(())
}

/// Whether a line of `fstab` is for a medium that users insert, such as a DVD.
fn is_removable(line: &str) -> bool {
    let options = line.split_ascii_whitespace().nth(3).unwrap_or_default();
    let has = |name: &str| options.split(',').any(|option| option == name);
    has("noauto") && (has("user") || has("users"))
}

pub(crate) fn mark_of(root: &Path, point: &Path) -> PathBuf {
    let digest = artifact::Digest::of(point.as_os_str().as_encoded_bytes()).to_hex();
    root.join(MARKS).join(digest.chars().take(12).collect::<String>())
}

/// The mount points of disks in a table with the format of `fstab`.
fn points(table: &str) -> impl Iterator<Item = PathBuf> + '_ {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (point, kind) = (fields.next()?, fields.next().unwrap_or_default());
        disk_at(&mount_table::unescaped(point.as_bytes()), kind)
    })
}

/// The mount point if it is that of a disk, in UTF-8 as in its mark.
fn disk_at(point: &Path, kind: &str) -> Option<PathBuf> {
    let is_disk = point.is_absolute()
        && !matches!(kind, "swap" | "autofs" | "ignore")
        && !matches!(point.to_str(), Some("/" | "/run" | "/tmp"))
        && !OF_KERNEL.iter().any(|folder| point.starts_with(folder));
    is_disk.then(|| point.to_string_lossy().into_owned().into())
}

/// The path without links, even if it or the target of a link does not exist.
fn resolved(path: &Path, links_left: u32) -> PathBuf {
    if let Ok(real) = fs::canonicalize(path) {
        return real;
    }
    let Some((above, name)) = path.parent().zip(path.file_name()) else { return path.to_owned() };
    let above = resolved(above, links_left);
    match fs::read_link(path) {
        Ok(target) if links_left > 0 => resolved(&above.join(target), links_left - 1),
        _ => above.join(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USB: &str = "LABEL=usb /disks/my\\040usb/ ext4 nofail 0 0";
    const MOUNTED: &str = "2 1 8:1 / /disks/my\\040usb rw - ext4 /dev/sdb1 rw";

    #[test]
    fn disk_in_fstab_has_to_be_mounted() {
        let root = tempfile::tempdir().unwrap();
        let starts = |folder: &str, fstab: &str, mounts: &str| {
            check(root.path(), &[PathBuf::from(folder)], fstab, &mount_table::parse(mounts)).is_ok()
        };
        assert!(!starts("/disks/my usb/rows", USB, ""));
        assert!(!starts("/disks/my usb", USB, &MOUNTED.replace("ext4", "autofs")));
        assert!(starts("/disks/my usb", &format!(" #{USB}"), ""));
        assert!(starts("/disks/my usb2", USB, ""));
        assert!(starts("/disks", USB, ""), "it has never been there");
        assert!(starts("/disks", USB, MOUNTED));
        assert!(!starts("/disks", USB, ""));
        assert!(starts("/", USB, ""));
        assert!(starts("/disks", &USB.replace("nofail", "user,noauto"), ""));
        assert!(starts("/disks/swap", "/dev/sda2 /disks/swap swap sw 0 0", ""));
    }

    #[test]
    fn disk_of_an_earlier_start_is_awaited_until_its_mark_is_deleted() {
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/disks/my usb/volumes", root.path().join("data")).unwrap();
        let folders = [resolved(&root.path().join("data/acme"), LINKS_MAX)];
        check(root.path(), &folders, "", &mount_table::parse(MOUNTED)).unwrap();
        check(root.path(), &folders, "", &[]).unwrap_err();
        fs::write(mark_of(root.path(), Path::new("/disks/my usb")), "damaged").unwrap();
        let message = check(root.path(), &folders, "", &[]).unwrap_err();
        fs::remove_file(message.rsplit_once("delete ").unwrap().1).unwrap();
        check(root.path(), &folders, "", &[]).unwrap();
    }
}
