//! Follows paths and links inside a tree. Links can multiply its files, so all work counts against one budget.

use super::{Entry, Stored, Tree, TreeError, ancestors, join, parent};
use crate::{
    Digest,
    app_image::{LFS_POINTER_BYTES_MAX, is_lfs_pointer},
};
use bytes::Bytes;
use std::cell::Cell;

/// Most links on the way to a file.
const LINKS_MAX: usize = 16;
/// Most steps of one reader. A step is the look at one short path.
const STEPS_MAX: usize = 4_000_000;
/// The bytes of paths that count as a further step.
const STEP_BYTES: usize = 32;

/// Reads a tree within a budget.
#[derive(Debug)]
pub struct Reader<'a> {
    tree: &'a Tree,
    steps: Cell<usize>,
}

/// A file or folder that exists.
#[derive(Clone, Debug)]
pub struct Place<'a> {
    /// Its path, which has no links.
    pub path: String,
    file: Option<&'a Stored>,
}

/// An entry or folder that a walk has reached.
#[derive(Debug)]
pub struct Visit<'a> {
    /// The way to it from the top of the walk.
    pub inner: String,
    /// Its own path. Only the last part can be a link.
    pub path: String,
    /// Its target, if it is a link.
    pub link: Option<&'a str>,
    /// The file or folder that it is or leads to.
    pub found: Result<Place<'a>, TreeError>,
}

impl<'a> Place<'a> {
    /// Whether it is a folder.
    pub fn is_folder(&self) -> bool {
        self.file.is_none()
    }

    /// Whether it is an executable file.
    pub fn is_executable(&self) -> bool {
        self.file.is_some_and(|file| matches!(file.entry, Entry::File { executable: true, .. }))
    }

    /// The content of a file.
    ///
    /// # Errors
    /// If it is a folder, or a pointer of Git LFS.
    pub fn bytes(&self) -> Result<&'a Bytes, TreeError> {
        let Some(Stored { entry: Entry::File { bytes, .. }, .. }) = self.file else {
            return Err(TreeError::Invalid(format!("{:?} is a folder", self.path), "name a file"));
        };
        if (bytes.len() as u64) < LFS_POINTER_BYTES_MAX && is_lfs_pointer(bytes) {
            return Err(TreeError::LfsPointer(self.path.clone()));
        }
        Ok(bytes)
    }

    /// The digest of a file. The tree keeps it, so a file that is named often is read once.
    ///
    /// # Errors
    /// Like [`Self::bytes`].
    pub fn digest(&self) -> Result<Digest, TreeError> {
        let bytes = self.bytes()?;
        let compute = || Digest::of(bytes);
        Ok(self.file.map_or_else(compute, |file| *file.digest.get_or_init(compute)))
    }
}

impl<'a> Reader<'a> {
    /// A reader with a full budget.
    pub fn new(tree: &'a Tree) -> Self {
        Self { tree, steps: Cell::new(0) }
    }

    /// Counts work against the budget.
    ///
    /// # Errors
    /// `TooMany`, from the time when it is used up.
    pub fn spend(&self, steps: usize) -> Result<(), TreeError> {
        self.steps.set(self.steps.get().saturating_add(steps));
        if self.steps.get() > STEPS_MAX { Err(TreeError::TooMany) } else { Ok(()) }
    }

    /// The file or folder to which a path leads. The path may have `.` and `..`.
    ///
    /// # Errors
    /// If nothing is there, if the way leaves the tree or passes a submodule, or if a part of it is not loaded.
    pub fn find(&self, path: &str) -> Result<Place<'a>, TreeError> {
        if path.starts_with('/') {
            return Err(TreeError::Escapes(path.to_owned()));
        }
        let (mut done, mut links) = (String::new(), 0);
        let mut open: Vec<&str> = path.rsplit('/').collect();
        while let Some(part) = open.pop() {
            self.spend(1 + (done.len() + part.len()) / STEP_BYTES)?;
            match part {
                "" | "." => continue,
                ".." if done.is_empty() => return Err(TreeError::Escapes(path.to_owned())),
                // It could be a link, whose parent is elsewhere.
                ".." if !self.tree.is_known(&done) => return Err(TreeError::NotLoaded(vec![done])),
                ".." => {
                    done.truncate(parent(&done).len());
                    continue;
                }
                name => done = join(&done, name),
            }
            let Some(stored) = self.tree.entries.get(&done) else { continue };
            match &stored.entry {
                Entry::Submodule => return Err(TreeError::Submodule(done)),
                Entry::File { .. } if open.is_empty() => {
                    return Ok(Place { path: done, file: Some(stored) });
                }
                Entry::File { .. } => return Err(TreeError::NotFound(path.to_owned())),
                Entry::Link(_) if links == LINKS_MAX => return Err(TreeError::Loop(path.into())),
                Entry::Link(target) if target.is_empty() || target.starts_with('/') => {
                    return Err(TreeError::Escapes(done));
                }
                Entry::Link(target) => {
                    self.spend(target.len() / STEP_BYTES)?;
                    links += 1;
                    done.truncate(parent(&done).len());
                    open.extend(target.rsplit('/'));
                }
            }
        }
        if !self.tree.is_loaded(&done) {
            Err(TreeError::NotLoaded(vec![done]))
        } else if self.tree.is_folder(&done) {
            Ok(Place { path: done, file: None })
        } else {
            Err(TreeError::NotFound(done))
        }
    }

    /// Whether a folder has a file with this name, or a link or submodule in its place.
    pub fn has(&self, folder: &Place<'_>, name: &str) -> bool {
        self.tree.entries.contains_key(&join(&folder.path, name))
    }

    /// Visits everything in a folder by name, and then the folders for which `visit` has returned `true`.
    ///
    /// # Errors
    /// Those of `visit`, and `TooMany`.
    pub fn walk(
        &self,
        top: &Place<'_>,
        mut visit: impl FnMut(Visit<'a>) -> Result<bool, TreeError>,
    ) -> Result<(), TreeError> {
        // Each folder comes with the links that have led to it.
        let mut open = vec![(String::new(), top.path.clone(), Vec::<String>::new())];
        while let Some((way, folder, links)) = open.pop() {
            let links_bytes: usize = links.iter().map(|link| STEP_BYTES + link.len()).sum();
            let mut below = Vec::new();
            for (name, stored) in self.tree.children(&folder) {
                let (inner, path) = (join(&way, name), join(&folder, name));
                self.spend(2 + (inner.len() + path.len() + links_bytes) / STEP_BYTES)?;
                let (link, found) = match stored.map(|stored| &stored.entry) {
                    Some(Entry::Link(target)) => {
                        (Some(target.as_str()), self.follow(&path, &links))
                    }
                    Some(Entry::Submodule) => (None, Err(TreeError::Submodule(path.clone()))),
                    _ => (None, Ok(Place { path: path.clone(), file: stored })),
                };
                let next = found.as_ref().ok().filter(|place| place.is_folder()).map(|place| {
                    let links = links.iter().cloned().chain(link.map(|_| path.clone()));
                    (inner.clone(), place.path.clone(), links.collect::<Vec<_>>())
                });
                if visit(Visit { inner, path, link, found })? {
                    below.extend(next);
                }
            }
            open.extend(below.into_iter().rev());
        }
        // The error of the last link may have been left aside.
        self.spend(0)
    }

    /// The target of a link, unless a walk through it would return to this link or an `earlier` one.
    fn follow(&self, link: &str, earlier: &[String]) -> Result<Place<'a>, TreeError> {
        let is_inside = |folder: &str| {
            let mut links = earlier.iter().map(String::as_str).chain([link]);
            links.any(|own| ancestors(own).any(|above| above == folder))
        };
        match self.find(link) {
            Ok(place) if is_inside(&place.path) => Err(TreeError::Loop(link.to_owned())),
            found => found,
        }
    }
}
