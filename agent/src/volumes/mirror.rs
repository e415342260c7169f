//! Keeps a copy of some folders equal to them across a link.
//!
//! An [`Index`] describes one side, with a checksum for each block. A [`Scan`] reads the folders, and names the changes that
//! turn an earlier index into the new one. The new index describes the bytes that were read, also while a job writes. So
//! the other side applies the changes, scans its own disk, and has to arrive at the same digest.

mod apply;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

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

#[derive(Clone, Debug, Default)]
pub(crate) struct Index(pub(crate) BTreeMap<PathBuf, Node>);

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

/// A number that changes with every write below a folder, except those through `mmap`.
pub(crate) fn fingerprint(top: &Path, folder: &Path) -> io::Result<u64> {
    let mut sum = 0_u64;
    walk(top, folder, &mut |entry| {
        sum = hash((sum, stamp(entry)));
        Ok(())
    })?;
    Ok(sum)
}

impl Index {
    /// Covers the names and contents. Owners and attributes are left out, because not every host can set them all.
    pub(crate) fn digest(&self) -> io::Result<Checksum> {
        let mut sum = Sha256::new();
        for (path, node) in &self.0 {
            sum.update(checksum_of(&(path.as_os_str(), &node.content))?);
        }
        Ok(shorten(sum))
    }

    /// Takes the stamps of the files that are the same in an index of this host's own folders.
    pub(crate) fn take_stamps(&mut self, own: &Self) {
        for (path, node) in &mut self.0 {
            node.stamp = own
                .0
                .get(path)
                .filter(|own| (&own.content, own.properties) == (&node.content, node.properties))
                .and_then(|own| own.stamp);
        }
    }

    fn below<'a>(&'a self, top: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        let all = self.0.range(top.to_owned()..).map(|(path, _)| path);
        all.take_while(move |path| path.starts_with(top))
    }
}

pub(crate) struct Scan<'a> {
    before: &'a Index,
    pub(crate) after: Index,
    sink: &'a mut dyn Sink,
    /// Whether anything has changed in each open folder, which then needs its time again.
    changed: Vec<bool>,
    block: Vec<u8>,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(before: &'a Index, sink: &'a mut dyn Sink) -> Self {
        Self { before, after: Index::default(), sink, changed: Vec::new(), block: ZEROS.to_vec() }
    }

    /// Reads a folder under the name `top`. It need not exist. Later scans skip unchanged files that are at rest.
    pub(crate) fn add(
        &mut self,
        top: &Path,
        folder: Option<&Path>,
        is_at_rest: impl Fn(&Metadata) -> bool,
    ) -> io::Result<()> {
        let mut firsts = BTreeMap::new();
        if let Some(folder) = folder {
            walk_and_return(top, folder, &mut |entry| {
                self.sink.passed(0)?;
                match entry.children {
                    Some(_) => self.leave(entry),
                    None if entry.found.is_dir() => self.enter(entry.path),
                    None if entry.has_data() => {
                        self.visit(entry, &mut firsts, is_at_rest(entry.found))
                    }
                    None => Ok(()),
                }
            })?;
        }
        if self.before.0.contains_key(top) && !self.after.0.contains_key(top) {
            self.change(top, Change::Remove)?;
        }
        Ok(())
    }

    fn change(&mut self, path: &Path, change: Change) -> io::Result<()> {
        if let Some(changed) = self.changed.last_mut() {
            *changed = true;
        }
        self.sink.change(path, change, &[])
    }

    fn enter(&mut self, path: &Path) -> io::Result<()> {
        let old = self.before.0.get(path).filter(|old| old.content == Content::Folder);
        if old.is_none() {
            self.change(path, Change::Create(Content::Folder))?;
        }
        self.changed.push(old.is_none());
        let properties = old.map(|old| old.properties).unwrap_or_default();
        self.after
            .0
            .insert(path.to_owned(), Node { content: Content::Folder, properties, stamp: None });
        Ok(())
    }

    fn leave(&mut self, Entry { path, at, found, .. }: &Entry<'_>) -> io::Result<()> {
        let before = self.before;
        for old in before.below(path).filter(|old| old.parent() == Some(path)) {
            if !self.after.0.contains_key(old) {
                self.change(old, Change::Remove)?;
            }
        }
        let has_changed = self.changed.pop() == Some(true);
        let properties = Properties::read(at, found)?;
        let (sum, node) = (checksum_of(&properties)?, self.after.0.get_mut(*path));
        if node.is_some_and(|node| std::mem::replace(&mut node.properties, sum) != sum)
            || has_changed
        {
            self.sink.change(path, Change::Properties(properties), &[])?;
        }
        Ok(())
    }

    /// Everything that fails for a vanished file comes before the first change.
    fn visit(
        &mut self,
        entry: &Entry<'_>,
        firsts: &mut BTreeMap<(u64, u64), OsString>,
        is_at_rest: bool,
    ) -> io::Result<()> {
        let (Entry { path, at, found, .. }, before) = (entry, self.before);
        let (old, inode, stamp) = (before.0.get(*path), (found.dev(), found.ino()), stamp(entry));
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
        self.after.0.insert(path.to_path_buf(), node);
        Ok(())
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
