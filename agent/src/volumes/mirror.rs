//! Keeps a copy of some folders equal to them across a link.
//!
//! An [`Index`] describes one side, with a checksum for each block. A [`Scan`] reads the folders, and names the changes that
//! turn an earlier index into the new one. The new index describes the bytes that were read, also while a job writes. So
//! the other side applies the changes, scans its own disk, and has to arrive at the same digest.
//!
//! A scan reads the earlier index once, beside its walk, so an index needs no lookup and can be packed.

mod apply;
mod index;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::iter::Peekable;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(crate) use self::apply::Replica;
pub(crate) use self::index::Index;
use super::copy::{hash, next_data, read, stamp};
use super::properties::Properties;
use super::walk::{Entry, open, walk, walk_and_return};

pub(crate) const BLOCK_BYTES: usize = 64 << 10;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

pub(crate) type Checksum = [u8; 16];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Content {
    Folder,
    /// Its blocks by their offsets, without those that have only zeros.
    File {
        length: u64,
        blocks: BTreeMap<u64, Checksum>,
    },
    Symlink(OsString),
    Fifo,
    /// A further name of the file at this path.
    Link(OsString),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Node {
    content: Content,
    properties: Checksum,
    /// Set while an equal stamp proves that the file is unchanged.
    #[serde(skip)]
    stamp: Option<u64>,
}

impl Node {
    /// Takes the stamp that this host has for the same path, if the file is the same.
    pub(crate) fn with_stamp_of(self, own: Option<Self>) -> Self {
        let same = own
            .filter(|found| (&found.content, found.properties) == (&self.content, self.properties));
        Self { stamp: same.and_then(|same| same.stamp), ..self }
    }
}

/// A change of one path.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Remove,
    /// A file begins empty.
    Create(Content),
    Resize(u64),
    /// The bytes at this offset.
    Write(u64),
    Properties(Properties),
}

/// Receives the results of a scan.
pub(crate) trait Sink {
    fn change(&mut self, _path: &Path, _change: Change, _data: &[u8]) -> io::Result<()> {
        Ok(())
    }

    /// The scan has passed these bytes, whether or not they have changed.
    fn passed(&mut self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for () {}

fn shorten(sum: Sha256) -> Checksum {
    let mut short = Checksum::default();
    short.copy_from_slice(&sum.finalize()[..16]);
    short
}

fn checksum_of(value: &impl Serialize) -> io::Result<Checksum> {
    let bytes = storage::codec::encode(value).map_err(io::Error::other)?;
    Ok(shorten(Sha256::new_with_prefix(bytes)))
}

/// A number that changes with every write below some folders, except those through `mmap`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    fn note(&mut self, entry: &Entry<'_>) {
        self.0 = hash((self.0, stamp(entry)));
    }

    /// Has the same effect as [`Scan::add`], without reading a file.
    pub(crate) fn add(&mut self, top: &Path, folder: &Path) -> io::Result<()> {
        walk(top, folder, &mut |entry| {
            self.note(entry);
            Ok(())
        })
    }
}

struct OpenFolder {
    path: PathBuf,
    properties: Properties,
    /// Whether it needs its properties again, as after each change in it.
    has_changed: bool,
}

pub(crate) struct Scan<'a> {
    /// The part of the earlier index that the walk has not passed.
    before: Peekable<Box<dyn Iterator<Item = (PathBuf, Node)> + 'a>>,
    pub(crate) after: Index,
    /// It has each file as it was before it was read.
    pub(crate) fingerprint: Fingerprint,
    sink: &'a mut dyn Sink,
    open: Vec<OpenFolder>,
    block: Vec<u8>,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(
        before: impl Iterator<Item = (PathBuf, Node)> + 'a,
        sink: &'a mut dyn Sink,
    ) -> Self {
        let before: Box<dyn Iterator<Item = (PathBuf, Node)> + 'a> = Box::new(before);
        let (after, fingerprint, open) = Default::default();
        Self { before: before.peekable(), after, fingerprint, sink, open, block: ZEROS.to_vec() }
    }

    /// Reads a folder under the name `top`, which sorts after those that were added. It need not exist. Later scans skip
    /// unchanged files that are at rest.
    pub(crate) fn add(
        &mut self,
        top: &Path,
        folder: Option<&Path>,
        is_at_rest: impl Fn(&Metadata) -> bool,
    ) -> io::Result<()> {
        let mut firsts = BTreeMap::new();
        while self.before.next_if(|(old, _)| old.as_path() < top).is_some() {}
        if let Some(folder) = folder {
            walk_and_return(top, folder, &mut |entry| {
                if entry.children.is_some() {
                    return self.leave(entry.path);
                }
                // Small files count with their room, as in the size of the volumes.
                self.sink.passed(entry.disk_bytes().saturating_sub(entry.found.len()))?;
                self.fingerprint.note(entry);
                self.after.disk_bytes += entry.disk_bytes();
                self.remove_while(|old| old < entry.path)?;
                let old = self.before.peek().filter(|(old, _)| old.as_path() == entry.path);
                let old = old.map(|(_, node)| node.clone());
                let node = if entry.found.is_dir() {
                    self.enter(entry, old.as_ref())?
                } else if entry.has_data() {
                    self.visit(entry, old.as_ref(), &mut firsts, is_at_rest(entry.found))?
                } else {
                    return Ok(());
                };
                // Only now, because a file that has vanished meanwhile has to be removed.
                self.before.next_if(|_| old.is_some());
                self.after.push(entry.path, &node)
            })?;
        }
        self.remove_while(|old| old == top)
    }

    /// Passes earlier nodes that the walk has not met. Those in deeper folders go with their folder.
    fn remove_while(&mut self, is_gone: impl Fn(&Path) -> bool) -> io::Result<()> {
        while let Some((old, _)) = self.before.next_if(|(old, _)| is_gone(old)) {
            if self.open.last().is_none_or(|folder| old.parent() == Some(folder.path.as_path())) {
                self.change(&old, Change::Remove)?;
            }
        }
        Ok(())
    }

    fn change(&mut self, path: &Path, change: Change) -> io::Result<()> {
        if let Some(folder) = self.open.last_mut() {
            folder.has_changed = true;
        }
        self.sink.change(path, change, &[])
    }

    fn enter(&mut self, entry: &Entry<'_>, old: Option<&Node>) -> io::Result<Node> {
        let properties = Properties::read(entry.at, entry.found)?;
        let (sum, old) =
            (checksum_of(&properties)?, old.filter(|old| old.content == Content::Folder));
        if old.is_none() {
            self.change(entry.path, Change::Create(Content::Folder))?;
        }
        let has_changed = old.is_none_or(|old| old.properties != sum);
        self.open.push(OpenFolder { path: entry.path.to_owned(), properties, has_changed });
        Ok(Node { content: Content::Folder, properties: sum, stamp: None })
    }

    fn leave(&mut self, path: &Path) -> io::Result<()> {
        self.remove_while(|old| old.starts_with(path))?;
        let Some(folder) = self.open.pop().filter(|folder| folder.has_changed) else {
            return Ok(());
        };
        self.sink.change(path, Change::Properties(folder.properties), &[])
    }

    /// Everything that fails for a vanished file comes before the first change.
    fn visit(
        &mut self,
        entry: &Entry<'_>,
        old: Option<&Node>,
        firsts: &mut BTreeMap<(u64, u64), OsString>,
        is_at_rest: bool,
    ) -> io::Result<Node> {
        let Entry { path, at, found, .. } = entry;
        let (inode, stamp) = ((found.dev(), found.ino()), stamp(entry));
        let first = firsts.get(&inode).cloned();
        let node = if let Some(old) = old.filter(|old| old.stamp == Some(stamp) && first.is_none())
        {
            self.sink.passed(found.len())?;
            old.clone()
        } else {
            let properties = Properties::read(at, found)?;
            let sum = checksum_of(&properties)?;
            let old_content = old.map(|old| &old.content);
            let is_file = found.is_file() && first.is_none();
            let content = match first {
                Some(first) => Content::Link(first),
                None if is_file => self.file(entry, old_content)?,
                None if found.is_symlink() => {
                    Content::Symlink(fs::read_link(at).map_err(|_| ErrorKind::NotFound)?.into())
                }
                None => Content::Fifo,
            };
            let is_new = old_content != Some(&content);
            if is_new && !is_file {
                self.change(path, Change::Create(content.clone()))?;
            }
            if is_new || old.is_some_and(|old| old.properties != sum) {
                self.change(path, Change::Properties(properties))?;
            }
            Node { content, properties: sum, stamp: (is_at_rest && is_file).then_some(stamp) }
        };
        if found.nlink() > 1 && matches!(node.content, Content::File { .. }) {
            firsts.insert(inode, path.into());
        }
        Ok(node)
    }

    fn file(
        &mut self,
        Entry { path, at, found, .. }: &Entry<'_>,
        old: Option<&Content>,
    ) -> io::Result<Content> {
        let (file, length, none): (File, _, _) = (open(at, 0)?, found.len(), BTreeMap::new());
        if !file.metadata()?.is_file() {
            return Err(ErrorKind::NotFound.into());
        }
        let (old_length, old_blocks) = if let Some(Content::File { length, blocks }) = old {
            (*length, blocks)
        } else {
            self.change(
                path,
                Change::Create(Content::File { length: 0, blocks: BTreeMap::new() }),
            )?;
            (0, &none)
        };
        if old_length != length {
            self.change(path, Change::Resize(length))?;
        }
        let (mut blocks, size) = (BTreeMap::new(), BLOCK_BYTES as u64);
        let next = |offset: u64| {
            let old = old_blocks.range(offset..).next().map_or(u64::MAX, |(at, _)| *at);
            next_data(&file, offset).min(old) / size * size
        };
        let mut offset = next(0);
        while offset < length {
            let block = &mut self.block[..(length - offset).min(size) as usize];
            read(&file, block, offset)?;
            let sum =
                (*block != ZEROS[..block.len()]).then(|| shorten(Sha256::new_with_prefix(&*block)));
            if sum.as_ref() != old_blocks.get(&offset) {
                self.sink.change(path, Change::Write(offset), block)?;
            }
            self.sink.passed(block.len() as u64)?;
            blocks.extend(sum.map(|sum| (offset, sum)));
            offset = next(offset + size);
        }
        Ok(Content::File { length, blocks })
    }
}
