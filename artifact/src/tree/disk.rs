//! Fills a tree from the files of this machine, so that the command line sees them as a control node sees a commit.

use super::{Entry, NamedFiles, Reader, Tree, TreeError, ancestors, join};
use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::PermissionsExt,
    path::{self, Path},
};

/// Most bytes of the files at one path, as in an unpacked application image.
const BYTES_MAX: u64 = 2 << 30;

fn unreadable(path: &Path, error: &io::Error) -> TreeError {
    let message = format!("{} cannot be read: {error}", path.display());
    TreeError::Invalid(message, "check the path and its permissions")
}

impl NamedFiles {
    /// Selects files of this machine, with [`Self::image`], [`Self::content`] or [`Self::file`]. Only for the command line.
    ///
    /// # Errors
    /// Those of `select`, and if a file cannot be read.
    pub fn on_disk(
        path: &Path,
        select: fn(&Reader<'_>, &str) -> Result<Self, TreeError>,
    ) -> Result<Self, TreeError> {
        // Links above the path belong to the machine, and may be absolute.
        let real =
            path::absolute(path).and_then(|whole| match (whole.parent(), whole.file_name()) {
                (Some(folder), Some(name)) => Ok(fs::canonicalize(folder)?.join(name)),
                _ => fs::canonicalize(&whole),
            });
        let real = real.map_err(|error| unreadable(path, &error))?;
        let (real, mut tree) = (real.to_string_lossy(), Tree::new(BYTES_MAX));
        loop {
            let selected = select(&Reader::new(&tree), real.trim_start_matches('/'));
            match selected {
                Err(TreeError::NotLoaded(paths)) => {
                    paths.iter().try_for_each(|path| tree.load(path))?;
                }
                Err(TreeError::Escapes(link)) => {
                    let message = format!("/{link} is an absolute link");
                    return Err(TreeError::Invalid(message, "make it a relative one"));
                }
                Err(TreeError::NotFound(path)) => {
                    return Err(TreeError::NotFound(format!("/{path}")));
                }
                selected => return selected,
            }
        }
    }
}

impl Tree {
    /// Loads a path that begins at the root of this machine.
    fn load(&mut self, path: &str) -> Result<(), TreeError> {
        let mut open = vec![path.to_owned()];
        for above in ancestors(path).filter(|above| *above != path) {
            if !self.add_from_disk(above)? {
                open.clear();
                break;
            }
        }
        while let Some(own) = open.pop() {
            if !self.add_from_disk(&own)? {
                continue;
            }
            let folder = Path::new("/").join(&own);
            for entry in fs::read_dir(&folder).map_err(|error| unreadable(&folder, &error))? {
                let name = entry.map_err(|error| unreadable(&folder, &error))?.file_name();
                let invalid = || TreeError::BadPath(join(&own, &name.to_string_lossy()));
                open.push(join(&own, name.to_str().ok_or_else(invalid)?));
            }
        }
        self.mark_loaded(path);
        Ok(())
    }

    /// Inserts a file or link, or returns `true` for a folder.
    fn add_from_disk(&mut self, path: &str) -> Result<bool, TreeError> {
        let place = Path::new("/").join(path);
        let failed = |error: io::Error| unreadable(&place, &error);
        let found = match fs::symlink_metadata(&place) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            found => found.map_err(failed)?,
        };
        let entry = if found.is_dir() {
            return Ok(true);
        } else if found.is_symlink() {
            Entry::Link(fs::read_link(&place).map_err(failed)?.to_string_lossy().into_owned())
        } else if !found.is_file() {
            return Err(failed(io::Error::other("it is a socket, pipe or device")));
        } else if self.size.saturating_add(found.len()) > self.bytes_max {
            return Err(TreeError::TooLarge(self.bytes_max));
        } else {
            let executable = found.permissions().mode() & 0o100 != 0;
            Entry::File { bytes: fs::read(&place).map_err(failed)?.into(), executable }
        };
        self.insert(path, entry).map(|()| false)
    }
}
