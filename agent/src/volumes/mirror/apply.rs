//! Applies the changes of another host. They never lead out of the copy's folder, whatever that host sends.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use nix::sys::stat::Mode;

use super::{Change, Content, Index, Node, Scan};
use crate::volumes::copy::{hash, remove};

/// An ordinary user cannot change what is read-only. The properties follow each change, and undo this.
fn allow_writes(at: &Path) -> io::Result<()> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    fs::set_permissions(at, PermissionsExt::from_mode(0o700))
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Kind {
    #[default]
    Folder,
    File,
    Symlink,
    Fifo,
}

/// A copy below a folder to which nobody else writes.
#[derive(Default)]
pub(crate) struct Replica {
    /// As of the last scan.
    pub(crate) index: Index,
    /// The hashes of the paths that have changed since. Their times may be too coarse to show that.
    touched: BTreeSet<u64>,
    /// The last path that was seen to lead only through folders. It saves most looks at the disk.
    known: (PathBuf, Kind),
}

impl Replica {
    /// Reads the files that have changed since the last scan. `tops` are sorted.
    pub(crate) fn scan(&mut self, root: &Path, tops: &[PathBuf]) -> io::Result<()> {
        let (Self { index, touched, .. }, mut nobody) = (std::mem::take(self), ());
        let before = index.into_nodes().map(|(path, node)| {
            let stamp = node.stamp.filter(|_| !touched.contains(&hash(&path)));
            (path, Node { stamp, ..node })
        });
        let mut scan = Scan::new(before, &mut nobody);
        tops.iter().try_for_each(|top| scan.add(top, Some(&root.join(top)), |_| true))?;
        self.index = scan.after;
        Ok(())
    }

    /// `None` unless the path exists, and leads only through folders.
    fn kind(&mut self, root: &Path, path: &Path) -> Option<Kind> {
        let (mut seen, mut kind) = (PathBuf::new(), Kind::Folder);
        for part in path.components() {
            if kind != Kind::Folder || !matches!(part, Component::Normal(_)) {
                return None;
            }
            seen.push(part);
            if !self.known.0.starts_with(&seen) {
                let found = match fs::symlink_metadata(root.join(&seen)).ok()? {
                    found if found.is_dir() => Kind::Folder,
                    found if found.is_file() => Kind::File,
                    found if found.is_symlink() => Kind::Symlink,
                    _ => Kind::Fifo,
                };
                self.known = (seen.clone(), found);
            }
            kind = if self.known.0 == seen { self.known.1 } else { Kind::Folder };
        }
        Some(kind)
    }

    fn allows(&mut self, root: &Path, path: &Path, change: &Change) -> bool {
        let (Some(above), Some(_)) = (path.parent(), path.file_name()) else { return false };
        let is_top = above.as_os_str().is_empty();
        let mut kind = |path: &Path| self.kind(root, path);
        kind(above) == Some(Kind::Folder)
            && match change {
                Change::Remove | Change::Create(Content::Folder) => true,
                Change::Create(Content::Link(first)) => {
                    let first = Path::new(first);
                    !is_top && kind(first) == Some(Kind::File) && !first.starts_with(path)
                }
                Change::Create(_) => !is_top,
                Change::Resize(_) | Change::Write(_) => kind(path) == Some(Kind::File),
                Change::Properties(properties) => kind(path)
                    .is_some_and(|found| (found == Kind::Symlink) == properties.is_of_link()),
            }
    }

    /// Changes the copy below `root`. Its index is exact again only after a scan.
    pub(crate) fn apply(
        &mut self,
        root: &Path,
        path: &Path,
        change: Change,
        data: &[u8],
    ) -> io::Result<()> {
        // A slash at the end would follow a link.
        let path = PathBuf::from_iter(path.components());
        if !self.allows(root, &path, &change) {
            let message = format!("the change of {} does not fit the copy", path.display());
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        let at = root.join(&path);
        self.touched.insert(hash(&path));
        let open = || allow_writes(&at).and_then(|()| File::options().write(true).open(&at));
        let content = match change {
            Change::Resize(length) => return open()?.set_len(length),
            Change::Write(offset) => return open()?.write_all_at(data, offset),
            Change::Properties(properties) => return properties.apply(&at),
            Change::Remove => None,
            Change::Create(content) => Some(content),
        };
        allow_writes(at.parent().unwrap_or(root))?;
        self.known = (path.parent().map(Path::to_owned).unwrap_or_default(), Kind::Folder);
        remove(&at)?;
        let kind = match content {
            None => return Ok(()),
            Some(Content::Folder) => fs::create_dir(&at).map(|()| Kind::Folder)?,
            Some(Content::File { .. }) => File::create_new(&at).map(|_| Kind::File)?,
            Some(Content::Symlink(target)) => symlink(target, &at).map(|()| Kind::Symlink)?,
            Some(Content::Fifo) => nix::unistd::mkfifo(&at, Mode::S_IRUSR).map(|()| Kind::Fifo)?,
            Some(Content::Link(first)) => {
                fs::hard_link(root.join(first), &at).map(|()| Kind::File)?
            }
        };
        self.known = (path, kind);
        Ok(())
    }
}
