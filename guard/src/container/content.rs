//! The files that a package ships for a volume. The agent has unpacked them as an image of one layer.
//!
//! Without a name they are mounted read-only. `sync` brings them into a named volume, and `notes` keeps what it needs
//! beside the volume.

mod item;
mod notes;
mod secret_files;
mod sync;

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use model::Digest;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;

use super::mounts::trying;
use super::opened::set_owner_and_mode;
use super::{Container, ContainerImage};
use crate::files::{ImageRoot, read_json, remove_tree};
use crate::layout::{DESCRIPTION, UNPACKED};

pub(super) use notes::Notes;
pub use notes::{changed_files, take_shipped};
pub(super) use sync::{ContentSync, NewOwner};

/// The folder with the container's copies of read-only contents, in its folder.
const COPIES: &str = "contents";

impl Container {
    /// The folder with the unpacked files of a content.
    pub(super) fn content(&self, digest: Digest) -> io::Result<PathBuf> {
        let hex = artifact::Digest::from_bytes(digest.0).to_hex();
        let description = self.store.with_file_name(UNPACKED).join(hex).join(DESCRIPTION);
        let image: ContainerImage =
            read_json(&description).map_err(trying(format_args!("read the content {digest}")))?;
        match &image.layers[..] {
            [layer] => Ok(self.store.join(layer)),
            _ => {
                Err(io::Error::other(format!("the content {digest} is not an image of one layer")))
            }
        }
    }

    /// Makes this container's copy of a read-only content, or of a part of it. Unlike the shared layer, it can have other
    /// modes, and the mount points of other volumes.
    pub(super) fn copy_content(
        &self,
        digest: Digest,
        part: &str,
        number: usize,
    ) -> io::Result<PathBuf> {
        let found = ImageRoot::open(&self.content(digest)?)?.find(Path::new(part));
        let found = found.map_err(trying(format_args!("find {part} in the content")))?;
        let copy = self.folder.join(COPIES).join(number.to_string());
        remove_tree(&copy)?;
        fs::create_dir_all(&copy)?;
        let copy = copy.join("files");
        self.copy_readable(&fs::read_link(found.path())?, &copy)?;
        Ok(copy)
    }

    fn copy_readable(&self, from: &Path, to: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(from)?;
        let mode = found.mode() & 0o777;
        let for_all = mode | if found.is_dir() || mode & 0o100 != 0 { 0o555 } else { 0o444 };
        if found.is_symlink() {
            return symlink(fs::read_link(from)?, to);
        } else if found.is_dir() {
            fs::create_dir(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                self.copy_readable(&from.join(&name), &to.join(name))?;
            }
        } else if !found.is_file() {
            return Ok(());
        } else if mode == for_all && fs::hard_link(from, to).is_ok() {
            return stamp(to, &found);
        } else {
            fs::copy(from, to)?;
        }
        // A private key stays private where it can, because programs such as PostgreSQL insist on that.
        let may_switch = self.identity.uid == 0 || self.options.cap_add.contains("SETUID");
        let mode = if may_switch && !self.rootless { for_all } else { mode | for_all & 0o700 };
        set_owner_and_mode(to, self.owner(), mode)
    }
}

/// Gives a file without a time that of its first use. Web servers would otherwise tell caches that no version differs.
fn stamp(file: &Path, found: &Metadata) -> io::Result<()> {
    if found.mtime() <= artifact::content::MODIFIED_AT.cast_signed() {
        let now = TimeSpec::UTIME_NOW;
        utimensat(AT_FDCWD, file, &now, &now, UtimensatFlags::NoFollowSymlink)?;
    }
    Ok(())
}
