//! A volume as a tar archive, with owners, modes, links and extended attributes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use artifact::{Digest, Hasher};
use guard::files::copy_permissions;
use rustix::fs::{FallocateFlags, fallocate};
use tar::{Builder, EntryType, Header, HeaderMode};
use xattr::FileExt;

use super::walk::{Entry, open, walk};
use crate::images::layer;

/// The unit of a tar archive.
const BLOCK_BYTES: u64 = 512;
/// Bytes in one read of a file. `Builder` would take 8 KiB, and a job may be paused meanwhile.
const READ_BYTES: u64 = 256 << 10;

/// The bytes that a folder takes on the disk.
pub(crate) fn disk_usage(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    walk(Path::new("."), folder, &mut |entry| {
        bytes += entry.disk_bytes();
        Ok(())
    })?;
    Ok(bytes)
}

/// The approximate bytes of a folder's archive, in which sparse files have their full length.
pub(crate) fn size(folder: &Path) -> io::Result<u64> {
    let mut bytes = 2 * BLOCK_BYTES;
    walk(Path::new("."), folder, &mut |Entry { found, .. }| {
        let data = if found.is_file() { found.len() / found.nlink().max(1) } else { 0 };
        bytes = bytes.saturating_add(data.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES);
        Ok(())
    })?;
    Ok(bytes)
}

/// The fate of the files of an archive.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Files {
    Keep,
    /// They are a copy, which gives its room to the archive.
    Consume,
}

/// Like [`write`], and returns the archive's digest.
pub(super) fn pack(parts: &[(PathBuf, PathBuf)], to: impl Write) -> io::Result<Digest> {
    Ok(write(parts, Hashed(to, Hasher::new()), Files::Keep)?.1.finish())
}

/// Writes files or folders as an archive; each part is a path in the archive and one on the disk. After an error the
/// archive lacks its end, so that no reader takes it for complete.
pub(crate) fn write<W: Write>(parts: &[(PathBuf, PathBuf)], to: W, files: Files) -> io::Result<W> {
    let mut archive = Builder::new(Closable(Some(to)));
    let mut linked = BTreeMap::new();
    let packed = parts.iter().try_for_each(|(path, at)| {
        walk(path, at, &mut |entry| add(&mut archive, &mut linked, entry, files))
    });
    if packed.is_err() {
        archive.get_mut().0 = None;
    }
    let mut written = packed.and_then(|()| archive.into_inner())?.0.ok_or(ErrorKind::BrokenPipe)?;
    written.flush().map(|()| written)
}

struct Hashed<W>(W, Hasher);

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(bytes)?;
        self.1.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A writer that can be closed: `Builder` ends its archive when it is dropped.
struct Closable<W>(Option<W>);

impl<W: Write> Write for Closable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_mut().ok_or(ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_mut().ok_or(ErrorKind::BrokenPipe)?.flush()
    }
}

/// Adds an entry. `linked` has the first path of each file with several names.
fn add(
    archive: &mut Builder<impl Write>,
    linked: &mut BTreeMap<(u64, u64), PathBuf>,
    Entry { path, at, found, .. }: &Entry<'_>,
    files: Files,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_metadata_in_mode(found, HeaderMode::Complete);
    header.set_size(0);
    let (kind, inode) = (found.file_type(), (found.dev(), found.ino()));
    if kind.is_symlink() {
        return archive.append_link(&mut header, path, fs::read_link(at)?);
    } else if kind.is_fifo() {
        return archive.append_data(&mut header, path, io::empty());
    } else if !kind.is_file() && !kind.is_dir() {
        // Sockets and devices hold no data.
        return Ok(());
    } else if let Some(first) = linked.get(&inode) {
        header.set_entry_type(EntryType::Link);
        return archive.append_link(&mut header, path, first);
    }
    let file = open(at, 0)?;
    let mut attributes = Vec::new();
    for name in file.list_xattr().into_iter().flatten() {
        if let (Some(text), Some(value)) = (name.to_str(), file.get_xattr(&name)?) {
            attributes.push((format!("{}{text}", layer::ATTRIBUTE), value));
        }
    }
    archive.append_pax_extensions(
        attributes.iter().map(|(name, value)| (name.as_str(), &value[..])),
    )?;
    if kind.is_dir() {
        return archive.append_data(&mut header, path, io::empty());
    }
    if found.nlink() > 1 {
        linked.insert(inode, path.to_path_buf());
    }
    // The entry has exactly the size of its header, also if the file changes meanwhile.
    header.set_size(found.len());
    archive.append_data(&mut header, path, io::empty())?;
    let mut data = file.take(found.len()).chain(io::repeat(0));
    let mut left = found.len().next_multiple_of(BLOCK_BYTES);
    let mut buffer = vec![0; left.min(READ_BYTES) as usize];
    let consumed = (files == Files::Consume).then(|| File::options().write(true).open(at).ok());
    let mut done = 0;
    while left > 0 {
        let part = &mut buffer[..left.min(READ_BYTES) as usize];
        data.read_exact(part)?;
        archive.get_mut().write_all(part)?;
        left -= part.len() as u64;
        if let Some(Some(file)) = &consumed {
            // Without holes, the copy stays until the archive is complete.
            _ = fallocate(
                file,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                done,
                READ_BYTES,
            );
            done += READ_BYTES;
        }
    }
    Ok(())
}

/// Unpacks an archive into the new folder `to`, and returns the digest of its plain bytes.
pub(crate) fn unpack(from: impl Read, to: &Path, before: Option<&Path>) -> io::Result<Digest> {
    let (has_top, digest) = layer::unpack_volume(from, to)?;
    if !has_top {
        complete_top(to, before)?;
    }
    Ok(digest)
}

/// Gives a top folder that the archive does not describe the owner and mode of `before`, or else the owner of its first
/// entry.
fn complete_top(to: &Path, before: Option<&Path>) -> io::Result<()> {
    let is_root = nix::unistd::geteuid().is_root();
    if let Some(before) = before.filter(|before| before.exists()) {
        return copy_permissions(before, to, is_root);
    }
    match fs::read_dir(to)?.next().filter(|_| is_root) {
        Some(first) => {
            let first = first?.metadata()?;
            std::os::unix::fs::chown(to, Some(first.uid()), Some(first.gid()))
        }
        None => Ok(()),
    }
}
