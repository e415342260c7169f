//! The owner, mode, time and extended attributes of a file.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use nix::fcntl::AT_FDCWD;
use nix::libc::{EACCES, EINVAL, EOPNOTSUPP, EPERM, S_IFLNK, S_IFMT};
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Properties {
    user: u32,
    group: u32,
    mode: u32,
    modified: (i64, i64),
    attributes: Vec<(OsString, Vec<u8>)>,
}

fn attribute_names(at: &Path) -> impl Iterator<Item = OsString> {
    xattr::list(at).into_iter().flatten()
}

impl Properties {
    /// Reads those of a file, without following a link.
    pub(crate) fn read(at: &Path, found: &Metadata) -> io::Result<Self> {
        let mut attributes = Vec::new();
        for name in attribute_names(at) {
            attributes.extend(xattr::get(at, &name)?.map(|value| (name, value)));
        }
        let (user, group, mode) = (found.uid(), found.gid(), found.mode());
        Ok(Self { user, group, mode, modified: (found.mtime(), found.mtime_nsec()), attributes })
    }

    /// Whether they are those of a symbolic link.
    pub(crate) fn is_of_link(&self) -> bool {
        self.mode & S_IFMT == S_IFLNK
    }

    /// Gives them to a file of the same type. The owner comes first, because a new one takes mode bits and capabilities away.
    #[expect(clippy::useless_conversion, reason = "32-bit systems have smaller times")]
    pub(crate) fn apply(&self, at: &Path) -> io::Result<()> {
        if nix::unistd::geteuid().is_root() {
            lchown(at, Some(self.user), Some(self.group))?;
        }
        // Such as a list of permissions that it has inherited from its folder.
        let is_foreign = |name: &OsString| self.attributes.iter().all(|(known, _)| known != name);
        attribute_names(at).filter(is_foreign).for_each(|name| drop(xattr::remove(at, name)));
        for (name, value) in &self.attributes {
            match xattr::set(at, name, value) {
                Err(error)
                    if [EOPNOTSUPP, EPERM, EACCES, EINVAL]
                        .map(Some)
                        .contains(&error.raw_os_error()) => {}
                result => result?,
            }
        }
        if !self.is_of_link() {
            fs::set_permissions(at, PermissionsExt::from_mode(self.mode & 0o7777))?;
        }
        let (seconds, nanos) = self.modified;
        let time = TimeSpec::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0));
        Ok(utimensat(AT_FDCWD, at, &time, &time, UtimensatFlags::NoFollowSymlink)?)
    }
}
