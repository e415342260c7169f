//! The files of a commit in memory, loaded path by path. Paths are relative, with `/`, and the empty path is the top.
//!
//! A [`Reader`] follows paths and symbolic links inside the tree, so that nothing of the machine can be reached.
//! [`NamedFiles`] selects the files of an image, a chart or a volume's content.

mod disk;
mod named;
mod reader;

pub use named::{Form, NamedFiles};
pub use reader::{Place, Reader, Visit};

use crate::Digest;
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

/// Most files and links of a tree.
const ENTRIES_MAX: usize = 200_000;
/// Most bytes of all their paths.
const PATHS_BYTES_MAX: usize = 32 << 20;
/// Longest path, as in Linux.
const PATH_BYTES_MAX: usize = 4_096;

/// Something that a commit has at a path. A folder exists through its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A regular file.
    File {
        /// Its content.
        bytes: Bytes,
        /// Whether it is executable, which is all that Git keeps of a mode.
        executable: bool,
    },
    /// A symbolic link, with its target.
    Link(String),
    /// A commit of another repository.
    Submodule,
}

impl Entry {
    /// The bytes of its content or target.
    pub fn size(&self) -> u64 {
        match self {
            Self::File { bytes, .. } => bytes.len() as u64,
            Self::Link(target) => target.len() as u64,
            Self::Submodule => 0,
        }
    }
}

/// The reason why a path cannot be added or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The files exceed the size of the tree, which is given in bytes.
    #[error("the files have more than {} MiB", .0 >> 20)]
    TooLarge(u64),
    /// There are too many entries, or links and repeated names multiply them.
    #[error("there are too many files, counting each way in which links and manifests reach them")]
    TooMany,
    /// The path of a new entry is not valid.
    #[error("{0:?} is not a relative path of up to 4096 bytes without . and ..")]
    BadPath(String),
    /// The answer depends on these paths. Load them, and ask again.
    #[error("{0:?} are not loaded")]
    NotLoaded(Vec<String>),
    /// Nothing is at the path.
    #[error("{0:?} does not exist")]
    NotFound(String),
    /// The path, or a link on its way, is absolute or goes above the top.
    #[error("{0:?} leads out of the repository")]
    Escapes(String),
    /// The path has too many links, or is a link to a folder that contains it.
    #[error("the links of {0:?} form a loop")]
    Loop(String),
    /// The path is a submodule, whose files the commit lacks.
    #[error("{0:?} is a submodule, which muster does not fetch")]
    Submodule(String),
    /// The file stands for one that the commit lacks.
    #[error("{0:?} is a pointer of Git LFS, which muster does not fetch")]
    LfsPointer(String),
    /// The files break a rule of their format: the error, and its remedy.
    #[error("{0}")]
    Invalid(String, &'static str),
}

impl TreeError {
    /// How to correct it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::TooLarge(_) => "push large images to a registry, and name them from there",
            Self::TooMany => "use a smaller folder, or fewer links to folders",
            Self::BadPath(_) => "rename the file",
            Self::NotLoaded(_) => "send these paths too",
            Self::NotFound(_) => "add it, or correct the path or link; Git keeps no empty folders",
            Self::Escapes(_) => "use relative paths and links that stay inside the repository",
            Self::Loop(_) => "remove the link, or point it to a folder that does not contain it",
            Self::Submodule(_) => {
                "commit its files to this repository, or move it out of the folders that are read"
            }
            Self::LfsPointer(_) => "commit the file itself, or push the image to a registry",
            Self::Invalid(_, remedy) => remedy,
        }
    }
}

/// An entry with the digest of its content, which is computed at its first use.
#[derive(Clone, Debug)]
struct Stored {
    entry: Entry,
    digest: OnceLock<Digest>,
}

/// A part of the files of a commit.
///
/// To load a path, insert everything at and below it, and any ancestor of it that is a link, a file or a submodule. Then
/// call [`Tree::mark_loaded`], also if nothing is there.
#[derive(Clone, Debug)]
pub struct Tree {
    entries: BTreeMap<String, Stored>,
    loaded: BTreeSet<String>,
    size: u64,
    path_bytes: usize,
    bytes_max: u64,
}

/// A path in a folder.
pub fn join(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// The folder of a path.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// The last part of a path.
pub fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// The top, each folder on the way to a path, and the path itself.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let folders = path.match_indices('/').map(|(end, _)| &path[..end]);
    std::iter::once("").chain(folders).chain([path])
}

impl Tree {
    /// An empty tree whose files may have `bytes_max` together.
    pub fn new(bytes_max: u64) -> Self {
        let (entries, loaded) = Default::default();
        Self { entries, loaded, size: 0, path_bytes: 0, bytes_max }
    }

    /// Adds an entry, or replaces one.
    ///
    /// # Errors
    /// `BadPath`, `TooLarge` or `TooMany`. The tree then stays as it was.
    pub fn insert(&mut self, path: &str, entry: Entry) -> Result<(), TreeError> {
        let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('\0');
        if path.len() > PATH_BYTES_MAX || !path.split('/').all(is_name) {
            return Err(TreeError::BadPath(path.chars().take(200).collect()));
        }
        let before = self.entries.get(path).map(|stored| stored.entry.size());
        let size = (self.size - before.unwrap_or(0)).saturating_add(entry.size());
        if size > self.bytes_max {
            return Err(TreeError::TooLarge(self.bytes_max));
        }
        if before.is_none() {
            if self.entries.len() >= ENTRIES_MAX || self.path_bytes + path.len() > PATHS_BYTES_MAX {
                return Err(TreeError::TooMany);
            }
            self.path_bytes += path.len();
        }
        self.size = size;
        self.entries.insert(path.to_owned(), Stored { entry, digest: OnceLock::new() });
        Ok(())
    }

    /// Notes that the tree has everything at and below a path.
    pub fn mark_loaded(&mut self, path: &str) {
        self.loaded.insert(path.to_owned());
    }

    /// The bytes of all files and of the targets of all links.
    pub fn size(&self) -> u64 {
        self.size
    }

    fn is_loaded(&self, path: &str) -> bool {
        ancestors(path).any(|above| self.loaded.contains(above))
    }

    /// Whether a link at this path would be among the entries.
    fn is_known(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        let below = self.loaded.range(prefix.clone()..).next();
        self.is_loaded(path) || below.is_some_and(|below| below.starts_with(&prefix))
    }

    fn is_folder(&self, path: &str) -> bool {
        let prefix = join(path, "");
        let first = self.entries.range(prefix.clone()..).next();
        path.is_empty() || first.is_some_and(|(below, _)| below.starts_with(&prefix))
    }

    /// The names in a folder, with the entries of those that are not folders.
    fn children(&self, folder: &str) -> BTreeMap<&str, Option<&Stored>> {
        let (prefix, mut children) = (join(folder, ""), BTreeMap::new());
        let mut from = prefix.clone();
        while let Some((path, stored)) = self.entries.range(from..).next() {
            let Some(inner) = path.strip_prefix(&prefix) else { break };
            from = match inner.split_once('/') {
                Some((name, _)) => {
                    children.entry(name).or_insert(None);
                    // The character after `/`, which skips the rest of that folder.
                    format!("{prefix}{name}0")
                }
                None => {
                    children.insert(inner, Some(stored));
                    format!("{path}\0")
                }
            };
        }
        children
    }
}

#[cfg(test)]
mod tests;
