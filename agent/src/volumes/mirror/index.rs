//! The description of some folders, packed into about 60 bytes for each file.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::{Digest, Sha256};
use storage::codec::{decode, encode};

use super::{Checksum, Node, checksum_of, shorten};

const PAGE_BYTES: usize = 64 << 10;

/// The nodes in the order of their paths, which is that of a walk. Clones share their pages.
#[derive(Clone, Default)]
pub(crate) struct Index {
    /// Each record has its length, and only that part of its path which differs from the one before.
    pages: Vec<Arc<Vec<u8>>>,
    last_path: Vec<u8>,
    sum: Sha256,
    pub(crate) entries: u64,
    /// The room that a scan has seen them take.
    pub(crate) disk_bytes: u64,
}

impl Index {
    pub(crate) fn push(&mut self, path: &Path, node: &Node) -> io::Result<()> {
        let name = path.as_os_str().as_bytes();
        let shared = name.iter().zip(&self.last_path).take_while(|(new, old)| new == old).count();
        let record =
            encode(&(shared, &name[shared..], node, node.stamp)).map_err(io::Error::other)?;
        let length = u32::try_from(record.len()).map_err(io::Error::other)?.to_le_bytes();
        if self.pages.last().is_none_or(|page| page.len() + 4 + record.len() > PAGE_BYTES) {
            self.pages.push(Arc::new(Vec::with_capacity(PAGE_BYTES)));
        }
        if let Some(page) = self.pages.last_mut().map(Arc::make_mut) {
            page.extend_from_slice(&length);
            page.extend_from_slice(&record);
        }
        self.sum.update(checksum_of(&(path.as_os_str(), &node.content))?);
        name.clone_into(&mut self.last_path);
        self.entries += 1;
        Ok(())
    }

    /// Covers the names and contents. Owners and attributes are left out, because not every host can set them all.
    pub(crate) fn digest(&self) -> Checksum {
        shorten(self.sum.clone())
    }

    /// Frees each page as it passes it.
    pub(crate) fn into_nodes(self) -> impl Iterator<Item = (PathBuf, Node)> {
        let records = self.pages.into_iter().flat_map(|page| {
            let mut offset = 0;
            std::iter::from_fn(move || {
                let (length, rest) = page[offset..].split_first_chunk()?;
                let record = &rest[..u32::from_le_bytes(*length) as usize];
                offset += length.len() + record.len();
                decode::<(usize, Vec<u8>, Node, Option<u64>)>(record).ok()
            })
        });
        records.scan(Vec::<u8>::new(), |name, (shared, rest, node, stamp)| {
            name.truncate(shared);
            name.extend(rest);
            Some((PathBuf::from(OsStr::from_bytes(name)), Node { stamp, ..node }))
        })
    }
}
