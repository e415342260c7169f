//! Keeps restic within folders in which others can plant links while it runs.

use crate::{Repository, process::Call};
use landlock::{ABI, AccessFs, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use tokio::{
    process::{Child, Command},
    runtime::Handle,
};

/// The flag of a mount on which no link is followed, for `mount` and in `statvfs`. Linux has it since 5.10.
const MS_NOSYMFOLLOW: u32 = 0x100;
const ST_NOSYMFOLLOW: u64 = 0x2000;

/// Folders of a volume in use that restic reads in place of those of a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InPlace {
    /// The volume.
    pub volume: PathBuf,
    /// Its folder in the set.
    pub copy: PathBuf,
    /// The paths below both. An empty one stands for the whole volume.
    pub folders: Vec<PathBuf>,
}

/// Restricts this thread, and the processes that it starts. It does nothing on a kernel without Landlock.
fn restrict(folders: &[&Path]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let writes = AccessFs::from_write(ABI::V3);
    let mut rules = Ruleset::default().handle_access(writes)?.create()?;
    for folder in folders {
        rules = rules.add_rule(PathBeneath::new(PathFd::new(folder)?, writes))?;
    }
    Ok(rules.restrict_self().map(drop)?)
}

/// Restrictions and namespaces cannot be left, so they get a thread of their own.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let ended = std::thread::Builder::new().spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn change_mount(from: Option<&Path>, to: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(mount(from, to, None::<&str>, flags, None::<&str>)?)
}

fn keep_mounts_private() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    change_mount(None, Path::new("/"), MsFlags::MS_REC | MsFlags::MS_SLAVE)
}

/// Shows a volume so that nobody can lead restic elsewhere by turning a folder into a link.
fn mount_without_links(volume: &Path, at: &Path, flags: MsFlags) -> io::Result<()> {
    change_mount(Some(volume), at, MsFlags::MS_BIND | MsFlags::MS_REC)?;
    let limits = flags | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    let limits = limits | MsFlags::from_bits_retain(MS_NOSYMFOLLOW.into());
    change_mount(None, at, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | limits)?;
    // An older kernel ignores the flag.
    if rustix::fs::statvfs(at)?.f_flag.bits() & ST_NOSYMFOLLOW == 0 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(())
}

/// Whether this process may let restic read a volume in use. That needs root and Linux 5.10.
pub fn can_read_in_place(volume: &Path) -> bool {
    on_own_thread(|| {
        keep_mounts_private().and_then(|()| mount_without_links(volume, volume, MsFlags::MS_RDONLY))
    })
    .is_ok()
}

fn mount_in_place(all: &[InPlace], work: &Path) -> io::Result<()> {
    let view = work.join("view");
    fs::create_dir_all(&view)?;
    keep_mounts_private()?;
    for InPlace { volume, copy, folders } in all {
        mount_without_links(volume, &view, MsFlags::MS_RDONLY)?;
        for folder in folders {
            let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
            change_mount(Some(&view.join(folder)), &copy.join(folder), flags)?;
        }
    }
    Ok(())
}

impl Repository {
    /// Lets restic write only below this folder and its work folder.
    #[must_use]
    pub fn confined_to(self, folder: Option<PathBuf>) -> Self {
        Self { writable: folder, ..self }
    }

    pub(crate) fn start(&self, command: &mut Command, call: Call<'_>) -> io::Result<Child> {
        if self.writable.is_none() && call.target.is_none() && call.in_place.is_empty() {
            return command.spawn();
        }
        let (runtime, work) = (Handle::current(), &self.settings.work_folder);
        on_own_thread(|| {
            let _entered = runtime.enter();
            if !call.in_place.is_empty() {
                let named = |error| io::Error::other(format!("cannot mount a volume: {error}"));
                mount_in_place(call.in_place, work).map_err(named)?;
            }
            if let Some(target) = call.target {
                // A forged backup could write through its own links. Landlock would keep restic from reading its login.
                let mounted = |()| mount_without_links(target, target, MsFlags::empty());
                drop(keep_mounts_private().and_then(mounted));
            }
            if let Some(folder) = &self.writable {
                restrict(&[call.target.unwrap_or(folder), work]).map_err(io::Error::other)?;
            }
            command.spawn()
        })
    }
}
