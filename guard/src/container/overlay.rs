//! Mounts an image's layers below a container's writable layer, on kernels with and without the option `userxattr`.
//!
//! overlayfs marks a folder that hides those of lower layers with an attribute: `user.overlay.opaque` with that option
//! (Linux 5.11), and `trusted.overlay.opaque` without, which only root can use. Layers are always unpacked with the first
//! one, and get the second one in addition before an older kernel mounts them.
//!
//! In the writable layer only the attributes of its last mount are true. To overlayfs the others are ordinary ones, which it
//! copies up with a folder of the image; taken for marks, they would hide that folder's files. So they are all written
//! anew when the host has booted a kernel of the other kind.

use std::fs::{self, File, FileType};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::syncfs;
use rustix::fs::{XattrFlags, getxattr, listxattr, removexattr, setxattr};

use super::folder::{ROOT, UPPER, WORK};
use super::mounts::trying;
use super::tree;
use crate::files::{read_json, write_json};

/// Longest options of a mount, in bytes: the smallest page.
const OPTIONS_BYTES_MAX: usize = 4_095;
/// Longest list of a file's attributes, in bytes.
const NAMES_BYTES_MAX: usize = 64 << 10;
/// The file in a container's folder with the [`Marks`] of its writable layer. Without it they are `User`.
const MARKS: &str = "marks.json";
/// The attribute of a layer that has both kinds of marks. Images cannot set names with `.overlay.`.
const HAS_BOTH: &str = "trusted.muster.overlay.marked";

/// The attributes that overlayfs uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Marks {
    User,
    Trusted,
}

impl Marks {
    /// Asks the kernel, with a mount of two empty layers. Its version would not tell, because distributions add features.
    fn of_kernel(folder: &Path, rootless: bool) -> io::Result<Self> {
        std::env::set_current_dir(folder)?;
        fs::create_dir_all("empty/a")?;
        fs::create_dir_all("empty/b")?;
        let cause = match mount_at(folder, "lowerdir=empty/a:empty/b,userxattr") {
            Ok(()) => {
                umount2(ROOT, MntFlags::MNT_DETACH)?;
                return Ok(Self::User);
            }
            Err(Errno::ENODEV) => "the kernel has no overlayfs: load the module `overlay`",
            // Ubuntu's older kernels would mount it without the option, but show deleted files.
            Err(Errno::EINVAL | Errno::EPERM) if rootless => {
                "the kernel has no overlayfs for other users than root (Linux 5.11): run the agent as root"
            }
            Err(Errno::EINVAL) => return Ok(Self::Trusted),
            Err(error) => return Err(trying("mount an overlay")(error.into())),
        };
        Err(io::Error::other(cause))
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::User => "user.overlay.",
            Self::Trusted => "trusted.overlay.",
        }
    }

    fn options(self) -> &'static str {
        match self {
            Self::User => "userxattr",
            // A kernel may have these on by default, and `userxattr` could not read what they write.
            Self::Trusted => "index=off,redirect_dir=off,metacopy=off",
        }
    }

    /// Gives a folder this mark if it has the other one. Returns whether it has.
    fn copy_from(self, other: Self, path: &Path) -> io::Result<bool> {
        let mut value = [0; 1];
        match getxattr(path, format!("{}opaque", other.prefix()), &mut value) {
            Ok(_) if value == *b"y" => {
                setxattr(path, format!("{}opaque", self.prefix()), b"y", XattrFlags::empty())?;
                Ok(true)
            }
            Ok(_) | Err(rustix::io::Errno::NODATA | rustix::io::Errno::RANGE) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// Mounts the `layers` of `store`, the lowest first, at the root in a container's folder.
pub(super) fn mount_layers(
    store: &Path,
    layers: &[String],
    folder: &Path,
    rootless: bool,
) -> io::Result<Marks> {
    for part in [ROOT, UPPER, WORK] {
        fs::create_dir_all(folder.join(part))?;
    }
    let (upper, work) = (folder.join(UPPER), folder.join(WORK));
    fs::set_permissions(&upper, PermissionsExt::from_mode(0o755))?;
    let marks = Marks::of_kernel(folder, rootless)?;
    if marks == Marks::Trusted {
        let marked = layers.iter().try_for_each(|layer| add_trusted_marks(&store.join(layer)));
        marked.map_err(trying("mark layers for a kernel without userxattr (Linux 5.11)"))?;
    }
    rewrite_marks(folder, marks).map_err(trying("adapt the container's files to this kernel"))?;
    // Layers are named relative to their folder, because options are short.
    std::env::set_current_dir(store)?;
    let layers: Vec<&str> = layers.iter().rev().map(String::as_str).collect();
    let (layers, upper, work) = (layers.join(":"), upper.display(), work.display());
    let options = format!("lowerdir={layers},upperdir={upper},workdir={work},{}", marks.options());
    if options.len() > OPTIONS_BYTES_MAX {
        return Err(io::Error::other("the image has too many layers"));
    }
    mount_at(folder, &options).map_err(io::Error::from).map_err(trying(
        "mount the image's layers (the data directory must be on an ordinary file system)",
    ))?;
    // The present folder of this process would lead the container to the host.
    std::env::set_current_dir("/")?;
    Ok(marks)
}

fn mount_at(folder: &Path, options: &str) -> nix::Result<()> {
    // Without `nodev`, root in the container could make a device of the host and open it.
    mount(Some("overlay"), &folder.join(ROOT), Some("overlay"), MsFlags::MS_NODEV, Some(options))
}

/// Prepares a layer for kernels without `userxattr`, once. Several containers may do so at the same time.
fn add_trusted_marks(layer: &Path) -> io::Result<()> {
    if getxattr(layer, HAS_BOTH, &mut [0_u8; 1]).is_ok() {
        return Ok(());
    }
    let mut has_marks = false;
    tree::each(layer, FileType::is_dir, |path| {
        has_marks |= Marks::Trusted.copy_from(Marks::User, path)?;
        Ok(())
    })?;
    if has_marks {
        syncfs(File::open(layer)?)?;
    }
    Ok(setxattr(layer, HAS_BOTH, b"y", XattrFlags::empty())?)
}

/// Makes the writable layer in a container's folder fit for a mount with the `wanted` marks. The true ones stay as they are,
/// so this can be interrupted.
fn rewrite_marks(folder: &Path, wanted: Marks) -> io::Result<()> {
    let before = match read_json(&folder.join(MARKS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Marks::User,
        read => read?,
    };
    if before == wanted {
        return Ok(());
    }
    let (upper, mut names) = (folder.join(UPPER), vec![0; NAMES_BYTES_MAX]);
    let rewrite = |path: &Path| {
        let bytes = listxattr(path, &mut names[..])?;
        let all = names[..bytes].split(|byte| *byte == 0);
        for name in all.filter(|name| name.starts_with(wanted.prefix().as_bytes())) {
            removexattr(path, name)?;
        }
        wanted.copy_from(before, path).map(drop)
    };
    tree::each(&upper, |kind| kind.is_dir() || kind.is_file(), rewrite)?;
    if fs::read_dir(&upper)?.next().is_some() {
        syncfs(File::open(&upper)?)?;
    }
    write_json(&folder.join(MARKS), &wanted)
}
