//! Keeps the data folder of a control node usable for the user of its unit, when root works on it.

use anyhow::{Context, Result};
use nix::unistd::{User, geteuid, setgid, setgroups, setuid};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
};

/// The user of `muster-node.service`.
const UNIT_USER: &str = "muster";

/// Continues as the unit's user if root starts a node in its folder. The unit could not open the files of root.
pub(super) fn become_unit_user(data: &Path) -> Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let user = User::from_name(UNIT_USER).context("look up the user muster")?;
    let is_owner =
        |user: &User| fs::metadata(data).is_ok_and(|folder| folder.uid() == user.uid.as_raw());
    let Some(user) = user.filter(is_owner) else { return Ok(()) };
    give(data, (user.uid.as_raw(), user.gid.as_raw()))
        .with_context(|| format!("change the owner of {}", data.display()))?;
    setgroups(&[])
        .and_then(|()| setgid(user.gid))
        .and_then(|()| setuid(user.uid))
        // As under the unit. Otherwise restic could not open the keys in this process's memory files.
        .and_then(|()| nix::sys::prctl::set_dumpable(true))
        .context("become the user muster")
}

/// The user and group that get the files which root creates: the folder's, or else the unit's.
pub(super) fn owner_of(data: &Path) -> Result<Option<(u32, u32)>> {
    if !geteuid().is_root() {
        return Ok(None);
    }
    if let Some(folder) = fs::metadata(data).ok().filter(|folder| folder.uid() != 0) {
        return Ok(Some((folder.uid(), folder.gid())));
    }
    let user = User::from_name(UNIT_USER).context("look up the user muster")?;
    Ok(user.map(|user| (user.uid.as_raw(), user.gid.as_raw())))
}

/// Follows no link below the folder. The folder comes last: systemd repairs all of it while that is root's.
pub(super) fn give(folder: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            give(&entry.path(), (user, group))?;
        } else {
            lchown(entry.path(), Some(user), Some(group))?;
        }
    }
    lchown(folder.join("."), Some(user), Some(group))
}
