//! A tmpfs that several containers share.
//!
//! Their guards share no mounts, so it is a folder in the host's memory. Each container holds a lock on it, and as under
//! Docker its files go when none does.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use nix::libc::{O_DIRECTORY, O_NOFOLLOW};

use crate::files::remove_tree;

/// The place for root, and that for others. At a user's logout, systemd deletes that user's files in the second.
const PLACES: [&str; 2] = ["/run", "/dev/shm"];
const PREFIX: &str = "muster-tmpfs-";
/// In the folder of one tmpfs: its files, and the file that its containers lock.
const FILES: &str = "files";
const USERS: &str = "users";

/// Takes the turn at the folder of a tmpfs. Any user of the host could have created it.
fn take_turn(top: &Path, how: FlockArg) -> io::Result<Flock<File>> {
    let folder = File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(top)?;
    let found = folder.metadata()?;
    if found.uid() != nix::unistd::geteuid().as_raw() || found.mode() & 0o077 != 0 {
        return Err(io::Error::other(format!("{} belongs to another user", top.display())));
    }
    Ok(Flock::lock(folder, how).map_err(|(_, error)| error)?)
}

/// Removes the files of a tmpfs unless a container uses it. Returns whether it has.
fn clear(top: &Path) -> io::Result<bool> {
    match Flock::lock(File::create(top.join(USERS))?, FlockArg::LockExclusiveNonblock) {
        Ok(_lock) => remove_tree(&top.join(FILES)).map(|()| true),
        Err(_) => Ok(false),
    }
}

/// The folder of the tmpfs that a path identifies, and the lock that keeps it. A new one gets the `options` of its mount.
pub(super) fn join(id: &Path, options: &str, rootless: bool) -> io::Result<(PathBuf, Flock<File>)> {
    let id = artifact::Digest::of(id.as_os_str().as_encoded_bytes()).to_hex();
    // Root of a user namespace does not own it.
    let owns_run = !rootless && fs::metadata(PLACES[0]).is_ok_and(|found| found.uid() == 0);
    let top = Path::new(PLACES[usize::from(!owns_run)]).join(format!("{PREFIX}{id:.32}"));
    DirBuilder::new().recursive(true).mode(0o700).create(&top)?;
    let (_turn, files) = (take_turn(&top, FlockArg::LockExclusive)?, top.join(FILES));
    if clear(&top)? {
        let number = |key: &str, radix: u32| {
            let text = options.rsplit(',').find_map(|option| option.strip_prefix(key))?;
            u32::from_str_radix(text, radix).ok()
        };
        fs::create_dir(&files)?;
        chown(&files, number("uid=", 10), number("gid=", 10))?;
        fs::set_permissions(
            &files,
            PermissionsExt::from_mode(number("mode=", 8).unwrap_or(0o1777)),
        )?;
    }
    let lock = Flock::lock(File::open(top.join(USERS))?, FlockArg::LockShared);
    Ok((files, lock.map_err(|(_, error)| error)?))
}

/// Frees the memory of those that no container uses any more.
pub(super) fn clear_unused() {
    for entry in PLACES.into_iter().filter_map(|place| fs::read_dir(place).ok()).flatten().flatten()
    {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && let Ok(_turn) = take_turn(&entry.path(), FlockArg::LockExclusiveNonblock)
        {
            // The next container that joins tries again.
            drop(clear(&entry.path()));
        }
    }
}
