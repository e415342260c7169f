//! Unpacks a layer of a container image into a folder that overlayfs reads.
//!
//! Each layer is unpacked alone, once, and shared by all images that have it. What a layer removes becomes a whiteout: a
//! character device 0:0 in place of a file, an attribute at a folder that hides everything below it.
//!
//! The archive of a volume is unpacked by the same rules, without whiteouts and devices.

mod folders;
pub(crate) mod sparse;

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use artifact::{
    Digest, Hasher,
    compression::decompressed,
    tar_file::{self, TarEntry as LayerEntry},
};
use guard::files::{ImageRoot, ResolvedPath, copy_permissions};
use nix::fcntl::AT_FDCWD;
use nix::libc::{EINVAL, EOPNOTSUPP, EPERM};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, makedev, mknod, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{geteuid, mkfifo};
use tar::EntryType;

use self::folders::PendingFolders;

/// Marks a folder that hides those of lower layers.
const OPAQUE: &str = "user.overlay.opaque";
/// Begins the name of a file that stands for a removed one.
const REMOVED: &str = ".wh.";
const HIDES_ALL: &str = ".wh..wh..opq";
/// Begins an extended attribute in an archive.
pub(crate) const ATTRIBUTE: &str = "SCHILY.xattr.";

/// Unpacks a layer into the new folder `to`. `lower` are the layers below it, for links to their files and for folders
/// that the layer does not describe.
///
/// # Errors
/// When the archive is damaged, has another digest before compression, or names files outside of the layer.
pub(super) fn unpack(
    archive: impl Read,
    diff_id: &Digest,
    to: &Path,
    lower: &[PathBuf],
) -> io::Result<()> {
    let mut hashed = HashingReader::new(decompressed(archive)?);
    Layer::create(to, lower, false)?.fill(&mut hashed)?;
    // An archive ends in padding, which its digest covers.
    io::copy(&mut hashed, &mut io::sink())?;
    let found = hashed.finish();
    if found == *diff_id {
        Ok(())
    } else {
        Err(invalid(format!("the layer has the digest {found}, not {diff_id}")))
    }
}

/// Unpacks the archive of a volume into the new folder `to`. Returns whether it describes that folder itself.
///
/// # Errors
/// When the archive is damaged or incomplete, or names files outside of it.
pub(crate) fn unpack_volume(archive: impl Read, to: &Path) -> io::Result<(bool, Digest)> {
    let mut plain = Whole(HashingReader::new(decompressed(archive)?));
    let mut volume = Layer::create(to, &[], true)?;
    volume.fill(&mut plain)?;
    // The checksum of a compressed archive comes last.
    let mut rest = BufReader::new(&mut plain.0).bytes();
    match rest.find(|byte| !matches!(byte, Ok(0))).transpose()? {
        Some(_) => Err(invalid("it has trailing data")),
        // Nothing but zeros is a valid archive, too.
        None if !volume.has_top && fs::read_dir(to)?.next().is_none() => {
            Err(invalid("it has no entries"))
        }
        None => Ok((volume.has_top, plain.0.finish())),
    }
}

/// Fails at the end of its input. An archive has an end marker before that, unless it was cut off.
struct Whole<R>(R);

impl<R: Read> Read for Whole<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(invalid("it is truncated or not a tar archive")),
            count => Ok(count),
        }
    }
}

fn invalid(message: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// The path of an entry without `/` and `.` at its begin.
fn inner_path(path: &Path) -> io::Result<PathBuf> {
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(invalid(format!(
            "the archive has a path outside its root: {}",
            path.display()
        )));
    }
    Ok(path.components().filter(|part| matches!(part, Component::Normal(_))).collect())
}

/// Reads and hashes.
pub(super) struct HashingReader<R> {
    plain: R,
    hasher: Hasher,
}

impl<R> HashingReader<R> {
    pub(super) fn new(plain: R) -> Self {
        Self { plain, hasher: Hasher::new() }
    }

    pub(super) fn finish(self) -> Digest {
        self.hasher.finish()
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.plain.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}

struct Layer<'a> {
    root: ImageRoot,
    lower: &'a [PathBuf],
    is_root: bool,
    is_volume: bool,
    /// Whether an entry described the top folder.
    has_top: bool,
    folders: PendingFolders,
    /// The folder of the last entry: the next one is usually there too.
    last: Option<(PathBuf, ResolvedPath)>,
}

impl<'a> Layer<'a> {
    fn create(to: &Path, lower: &'a [PathBuf], is_volume: bool) -> io::Result<Self> {
        fs::create_dir(to)?;
        fs::set_permissions(to, PermissionsExt::from_mode(0o755))?;
        let (root, is_root) = (ImageRoot::open(to)?, geteuid().is_root());
        Ok(Self {
            root,
            lower,
            is_root,
            is_volume,
            has_top: false,
            folders: PendingFolders::default(),
            last: None,
        })
    }

    fn fill(&mut self, plain: &mut dyn Read) -> io::Result<()> {
        tar_file::each(plain, u64::MAX, |entry| {
            let path = inner_path(&entry.path()?)?;
            self.add(&path, entry).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            })?;
            self.folders.finish_if_many(&self.root, &path)
        })?;
        self.folders.finish(&self.root)
    }

    /// A path to the folder of an entry; the folder is created if no entry named it.
    fn parent(&mut self, path: &Path) -> io::Result<PathBuf> {
        let parent = path.parent().unwrap_or(Path::new(""));
        if self.last.as_ref().is_none_or(|(last, _)| last != parent) {
            self.last = Some((parent.to_owned(), self.folder(parent)?));
        }
        Ok(self.last.as_ref().map(|(_, found)| found.path()).unwrap_or_default())
    }

    /// A folder of the layer. If no entry described it, it is like that of a lower layer.
    fn folder(&self, path: &Path) -> io::Result<ResolvedPath> {
        match self.root.find(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            found => return found,
        }
        let above = self.folder(path.parent().unwrap_or(Path::new("")))?;
        let made = above.path().join(path.file_name().ok_or(io::ErrorKind::NotFound)?);
        fs::create_dir(&made)?;
        let lower = self.lower.iter().rev().find_map(|layer| {
            let found = ImageRoot::open(layer).ok()?.find(path).ok()?;
            fs::metadata(found.path()).ok().filter(fs::Metadata::is_dir)
        });
        if let Some(lower) = lower.as_ref().filter(|_| self.is_root) {
            lchown(&made, Some(lower.uid()), Some(lower.gid()))?;
        }
        let mode = lower.map_or(0o755, |lower| lower.permissions().mode() & 0o7777);
        fs::set_permissions(&made, PermissionsExt::from_mode(self.folder_mode(mode)))?;
        self.root.find(path)
    }

    fn add(&mut self, path: &Path, entry: &mut LayerEntry<'_, '_>) -> io::Result<()> {
        let (kind, mode) = (entry.header().entry_type(), entry.header().mode()? & 0o7777);
        // Some builders leave numbers empty, which means 0.
        let time = i64::try_from(entry.header().mtime().unwrap_or(0)).unwrap_or(0);
        let time = TimeSpec::new(time, 0);
        let Some(name) = path.file_name() else {
            self.folders.add(Path::new(""), self.folder_mode(mode), time);
            self.has_top = true;
            let top = self.root.find(Path::new(""))?;
            return if self.is_volume {
                self.finish_entry(&top.path().join("."), entry, (mode, time))
            } else {
                Ok(())
            };
        };
        let parent = self.parent(path)?;
        if let Some(removed) =
            name.to_str().and_then(|name| name.strip_prefix(REMOVED)).filter(|_| !self.is_volume)
        {
            if name.to_str() == Some(HIDES_ALL) {
                // Through `/proc/self/fd`, so links have to be followed.
                return xattr::set_deref(&parent, OPAQUE, b"y");
            }
            if removed.starts_with(REMOVED) {
                return Ok(());
            }
            // It removes what lower layers have, not what this one has.
            return match fs::symlink_metadata(parent.join(removed)) {
                Ok(own) if own.is_dir() => xattr::set(parent.join(removed), OPAQUE, b"y"),
                Ok(_) => Ok(()),
                Err(_) => whiteout(&parent.join(removed)),
            };
        }
        let at = parent.join(name);
        if let Ok(there) = fs::symlink_metadata(&at)
            && !(there.is_dir() && kind.is_dir())
        {
            // The last entry of a name counts.
            if there.is_dir() {
                fs::remove_dir_all(&at)?
            } else {
                fs::remove_file(&at)?
            }
            self.last = None;
            self.add(path, entry)?;
            return if is_whiteout(&there) && kind.is_dir() {
                xattr::set(&at, OPAQUE, b"y")
            } else {
                Ok(())
            };
        }
        match kind {
            EntryType::Directory => {
                if !at.exists() {
                    fs::create_dir(&at)?;
                }
                self.folders.add(path, self.folder_mode(mode), time);
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mut file = File::create_new(&at)?;
                if self.is_volume {
                    sparse::copy(entry, &file)?;
                } else {
                    io::copy(entry, &mut file)?;
                }
            }
            EntryType::Symlink => symlink(target(entry)?, &at)?,
            // It has the owner, mode and time of its target.
            EntryType::Link => return self.link(&target(entry)?, &at),
            EntryType::Fifo => mkfifo(&at, Mode::from_bits_truncate(mode))?,
            EntryType::Char | EntryType::Block if !self.is_root || self.is_volume => return Ok(()),
            EntryType::Char | EntryType::Block => device(&at, entry, mode)?,
            other => return Err(invalid(format!("an entry of unknown type {other:?}"))),
        }
        self.finish_entry(&at, entry, (mode, time))
    }

    /// Owner, mode, attributes and time, in this order: a new owner takes mode bits and capabilities away.
    fn finish_entry(
        &self,
        at: &Path,
        entry: &LayerEntry<'_, '_>,
        (mode, time): (u32, TimeSpec),
    ) -> io::Result<()> {
        let kind = entry.header().entry_type();
        let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
        if self.is_root {
            let (user, group) = (entry.header().uid(), entry.header().gid());
            lchown(at, Some(id(user.unwrap_or(0))?), Some(id(group.unwrap_or(0))?))?;
        }
        if !kind.is_symlink() && !kind.is_dir() {
            // An ordinary user has to be able to read it.
            let mode = if self.is_root { mode } else { mode | 0o400 };
            fs::set_permissions(at, PermissionsExt::from_mode(mode))?;
        }
        for record in entry.pax_records() {
            let key = std::str::from_utf8(record.key).unwrap_or_default();
            if key.starts_with("GNU.sparse.") {
                return Err(invalid("sparse files in the PAX format are not supported"));
            }
            // Attributes of overlayfs would show other files than the layer has.
            let allowed = |name: &&str| {
                !name.contains(".overlay.") && (self.is_root || name.starts_with("user."))
            };
            let Some(name) = key.strip_prefix(ATTRIBUTE).filter(allowed) else { continue };
            match xattr::set(at, name, record.value) {
                // Linux has no attributes of macOS, none of users on links and devices, and only its own SELinux labels.
                Err(error)
                    if [EOPNOTSUPP, EPERM, EINVAL].map(Some).contains(&error.raw_os_error()) => {}
                result => result?,
            }
        }
        if !kind.is_dir() {
            utimensat(AT_FDCWD, at, &time, &time, UtimensatFlags::NoFollowSymlink)?;
        }
        Ok(())
    }

    /// A hard link. Some builders link to a file of a lower layer: that one is copied.
    fn link(&self, target: &Path, at: &Path) -> io::Result<()> {
        let target = inner_path(target)?;
        let name = target.file_name().ok_or_else(|| invalid("a link with an invalid target"))?;
        let folder = target.parent().unwrap_or(Path::new(""));
        if let Ok(folder) = self.root.find(folder) {
            let own = folder.path().join(name);
            // A layer may remove a file under one name and link to it under another.
            let is_there = fs::symlink_metadata(&own).is_ok_and(|own| !is_whiteout(&own));
            if is_there && fs::hard_link(own, at).is_ok() {
                return Ok(());
            }
        }
        for layer in self.lower.iter().rev() {
            if let Ok(found) = ImageRoot::open(layer)?.find(&target) {
                fs::copy(found.path(), at)?;
                return copy_permissions(&found.path(), at, self.is_root);
            }
        }
        Err(invalid(format!("a link to {}, which does not exist", target.display())))
    }

    /// An ordinary user has to be able to use a folder.
    fn folder_mode(&self, mode: u32) -> u32 {
        if self.is_root { mode } else { mode | 0o700 }
    }
}

fn target(entry: &LayerEntry<'_, '_>) -> io::Result<PathBuf> {
    Ok(entry.link_name()?.ok_or_else(|| invalid("a link without a target"))?.into_owned())
}

/// Everyone may make this device.
fn whiteout(at: &Path) -> io::Result<()> {
    Ok(mknod(at, SFlag::S_IFCHR, Mode::empty(), makedev(0, 0))?)
}

fn is_whiteout(found: &fs::Metadata) -> bool {
    found.file_type().is_char_device() && found.rdev() == 0
}

fn device(at: &Path, entry: &LayerEntry<'_, '_>, mode: u32) -> io::Result<()> {
    let header = entry.header();
    let number = |number: Option<u32>| u64::from(number.unwrap_or(0));
    let device = makedev(number(header.device_major()?), number(header.device_minor()?));
    let is_character = header.entry_type() == EntryType::Char;
    let kind = if is_character { SFlag::S_IFCHR } else { SFlag::S_IFBLK };
    Ok(mknod(at, kind, Mode::from_bits_truncate(mode), device)?)
}

#[cfg(test)]
mod tests;
