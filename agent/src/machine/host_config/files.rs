//! Reads and replaces single files of the host, with their modes and owners.

use guard::files::removed;
use nix::unistd::{Gid, Group, Uid, User};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink},
    path::{Path, PathBuf},
};
use storage::Replacement;

/// The largest file that is kept for a revert.
const BYTES_MAX: u64 = 1 << 20;

/// The state of a path.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    #[default]
    Absent,
    Link(PathBuf),
    File {
        hex: String,
        mode: u32,
        uid: u32,
        gid: u32,
    },
}

impl Entry {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let found = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Absent),
            found => found?,
        };
        if found.is_symlink() {
            return fs::read_link(path).map(Self::Link);
        }
        if !found.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        if found.len() > BYTES_MAX {
            return Err(io::Error::other("the present file is larger than 1 MiB"));
        }
        let (mode, uid, gid) = (found.mode() & 0o7777, found.uid(), found.gid());
        Ok(Self::File { hex: hex::encode(fs::read(path)?), mode, uid, gid })
    }

    pub(super) fn of_order(file: &api::v1::HostFileOrder) -> io::Result<Self> {
        let (uid, gid) = ids_of(&file.owner)?;
        Ok(Self::File { hex: hex::encode(&file.content), mode: file.mode & 0o777, uid, gid })
    }

    pub(super) fn has_text_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { hex: first, .. }, Self::File { hex: second, .. }) => first == second,
            _ => false,
        }
    }

    /// Gives a path this state atomically and durably. A link is replaced, not followed.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let temporary = beside(path, "new");
        // A power cut may have left it.
        drop(fs::remove_file(&temporary));
        // The revert of a write that has failed must not fail for the same reason.
        if self.is_at(path) {
            return Ok(());
        }
        match self {
            Self::Absent => removed(fs::remove_file(path))?,
            Self::Link(target) => {
                symlink(target, &temporary)?;
                fs::rename(&temporary, path)?;
            }
            Self::File { hex: text, mode, uid, gid } => {
                let new = Replacement::via(temporary, path, 0o600)?;
                let new = new.with(hex::decode(text).map_err(io::Error::other)?)?;
                fchown(&new.file, Some(*uid), Some(*gid))?;
                new.file.set_permissions(Permissions::from_mode(*mode))?;
                return new.commit();
            }
        }
        sync_parent(path)
    }

    fn is_at(&self, path: &Path) -> bool {
        Self::read(path).is_ok_and(|present| present == *self)
    }

    /// Keeps this state beside a path, so that [`Self::restore`] needs no free space. `Absent` removes a kept one.
    pub(super) fn keep(&self, path: &Path) -> io::Result<()> {
        self.write(&beside(path, "old"))
    }

    pub(super) fn restore(&self, path: &Path) -> io::Result<()> {
        let kept = beside(path, "old");
        if self.is_at(&kept) && !self.is_at(path) && fs::rename(&kept, path).is_ok() {
            return sync_parent(path);
        }
        self.write(path)
    }
}

/// A hidden name, because programs that read a whole folder of settings skip those.
fn beside(path: &Path, kind: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name:.50}.muster-{kind}"))
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))?;
    sync_parent(path)
}

/// Reads `USER` or `USER:GROUP`, as names or numbers. An empty owner is the agent's user.
fn ids_of(owner: &str) -> io::Result<(u32, u32)> {
    if owner.is_empty() {
        return Ok((Uid::effective().as_raw(), Gid::effective().as_raw()));
    }
    let missing = |kind: &str, name: &str| io::Error::other(format!("there is no {kind} {name}"));
    let (user, group) = owner.split_once(':').unwrap_or((owner, ""));
    let number = user.parse::<u32>().ok();
    let account = match number {
        Some(uid) => User::from_uid(Uid::from_raw(uid)),
        None => User::from_name(user),
    };
    let ids = account.ok().flatten().map(|account| (account.uid.as_raw(), account.gid.as_raw()));
    let (uid, gid) = ids.or(number.zip(number)).ok_or_else(|| missing("user", user))?;
    if group.is_empty() {
        return Ok((uid, gid));
    }
    let named = || Some(Group::from_name(group).ok()??.gid.as_raw());
    Ok((uid, group.parse::<u32>().ok().or_else(named).ok_or_else(|| missing("group", group))?))
}
