//! The unprivileged account of the host under which an executable runs.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, fchown};
use std::path::Path;

use caps::{CapSet, Capability, CapsHashSet};
use nix::sys::prctl;
use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use serde::{Deserialize, Serialize};

use crate::container::ImageUser;
use crate::spec::JobSpec;

/// The account of `nobody` on a host whose `/etc/passwd` lacks it.
const NOBODY: &str = "nobody:x:65534:65534::/:/bin/false";

/// The advice for a host that cannot confine a user.
pub(crate) const REMEDY: &str =
    "give the agent all rights of root, or set its executables.user to root";

/// A user of the host, with its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUser {
    /// Its number.
    pub uid: u32,
    /// The number of its main group.
    pub gid: u32,
    groups: Vec<u32>,
}

impl HostUser {
    /// The user of a job; `None` if that is the agent's own. Call this before entering a user namespace.
    pub fn of(spec: &JobSpec) -> io::Result<Option<Self>> {
        let name = &spec.account;
        if name.is_empty() || name == model::ROOT || !is_root_of_host() {
            return Ok(None);
        }
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self::find(name, &read("/etc/passwd"), &read("/etc/group")).map(Some)
    }

    fn find(name: &str, passwd: &str, group: &str) -> io::Result<Self> {
        let missing = |_| {
            io::Error::other(format!("the agent's executables.user {name} is not in /etc/passwd"))
        };
        let ImageUser { uid, gid, groups, .. } =
            ImageUser::of(name, &format!("{passwd}\n{NOBODY}"), group).map_err(missing)?;
        Ok(Self { uid, gid, groups })
    }

    /// The topmost folder above `path` that this user cannot enter.
    pub(crate) fn closed_above<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let is_open = |found: fs::Metadata| {
            let of_group = if self.groups.contains(&found.gid()) { 0o010 } else { 0o001 };
            found.mode() & (if found.uid() == self.uid { 0o100 } else { of_group }) != 0
        };
        let above = path.ancestors().skip(1).filter(|folder| folder.parent().is_some());
        above.filter(|folder| !fs::metadata(folder).is_ok_and(is_open)).last()
    }

    /// Gives this process, which has one thread, the user. It keeps its own capabilities for the job's control groups.
    /// Its programs get only the one for ports below 1024, as in a container. Clears the parent-death signal.
    pub(crate) fn assume(&self) -> io::Result<()> {
        let (input, output, errors) = (io::stdin(), io::stdout(), io::stderr());
        for stream in [input.as_fd(), output.as_fd(), errors.as_fd()] {
            // Opening `/dev/stdout` checks the owner of the pipe.
            if File::from(stream.try_clone_to_owned()?).metadata()?.file_type().is_fifo() {
                fchown(stream, Some(self.uid), None)?;
            }
        }
        prctl::set_keepcaps(true)?;
        setgroups(&Vec::from_iter(self.groups.iter().copied().map(Gid::from_raw)))?;
        setgid(Gid::from_raw(self.gid))?;
        setuid(Uid::from_raw(self.uid))?;
        prctl::set_dumpable(false)?;
        let failed = io::Error::other::<caps::errors::CapsError>;
        let own = caps::read(None, CapSet::Permitted).map_err(failed)?;
        let passed_on: CapsHashSet =
            own.iter().copied().filter(|one| *one == Capability::CAP_NET_BIND_SERVICE).collect();
        caps::set(None, CapSet::Effective, &own).map_err(failed)?;
        caps::set(None, CapSet::Inheritable, &passed_on).map_err(failed)?;
        passed_on
            .into_iter()
            .try_for_each(|one| caps::raise(None, CapSet::Ambient, one))
            .map_err(failed)
    }
}

/// Whether this process is root, and not merely an ordinary user in a user namespace that has no other one.
fn is_root_of_host() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let is_alone = matches!(Vec::from_iter(map.split_whitespace())[..], [_, _, "1"]);
    Uid::effective().is_root() && !is_alone
}

/// Whether this process is root without the right to mount, as in a container. Its jobs cannot get another user then.
pub fn is_confined_root() -> bool {
    let may_mount = caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_ADMIN);
    is_root_of_host() && !may_mount.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn user_has_the_groups_of_the_host_and_nobody_always_exists() {
        let find = |name| HostUser::find(name, "shop:x:900:901::/:/bin/sh", "dialout:x:20:shop");
        assert_eq!(find("shop").unwrap(), HostUser { uid: 900, gid: 901, groups: vec![901, 20] });
        assert_eq!(find("nobody").unwrap().groups, [65_534]);
        assert!(find("ann").unwrap_err().to_string().contains("executables.user ann"));
    }

    #[test]
    fn topmost_closed_folder_is_found() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let (outer, agent) = (root.path().join("outer"), root.path().join("outer/inner/agent"));
        fs::create_dir_all(&agent).unwrap();
        let user = HostUser { uid: 54_321, gid: 54_321, groups: vec![54_321] };
        let set = |path: &Path, mode| fs::set_permissions(path, PermissionsExt::from_mode(mode));
        for (path, mode) in [(root.path(), 0o711), (&*outer, 0o755), (&*agent, 0o700)] {
            set(path, mode).unwrap();
        }
        set(&outer.join("inner"), 0o755).unwrap();
        assert_eq!(user.closed_above(&agent), None);
        set(&outer.join("inner"), 0o700).and_then(|()| set(&outer, 0o750)).unwrap();
        assert_eq!(user.closed_above(&agent), Some(&*outer));
    }
}
