//! Applies the changes of another host. They never lead out of the copy's folder, whatever that host sends.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Component, Path};

use nix::sys::stat::Mode;

use super::{Change, Checksum, Content, Index, Node};
use crate::volumes::copy::remove;

/// An ordinary user cannot change what is read-only. The properties follow each change, and undo this.
fn allow_writes(at: &Path) -> io::Result<()> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    fs::set_permissions(at, PermissionsExt::from_mode(0o700))
}

impl Index {
    fn content(&self, path: &Path) -> Option<&Content> {
        self.0.get(path).map(|node| &node.content)
    }

    fn is_file(&self, path: &Path) -> bool {
        matches!(self.content(path), Some(Content::File { .. }))
    }

    /// The index tells folders from links, because nobody else writes to the copy.
    fn allows(&self, path: &Path, change: &Change) -> bool {
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        let is_top = path.components().count() == 1;
        let has_folder =
            path.parent().and_then(|above| self.content(above)) == Some(&Content::Folder);
        let fits = match change {
            Change::Remove | Change::Create(Content::Folder) => true,
            Change::Create(Content::Link(first)) => {
                !is_top && self.is_file(first.as_ref()) && !Path::new(first).starts_with(path)
            }
            Change::Create(_) => !is_top,
            Change::Resize(_) | Change::Write(_) => self.is_file(path),
            Change::Properties(properties) => self.content(path).is_some_and(|content| {
                matches!(content, Content::Symlink(_)) == properties.is_of_link()
            }),
        };
        is_plain && (is_top || has_folder) && fits
    }

    /// Changes the copy below `root`, which this index describes. Afterwards it is exact only after another scan.
    pub(crate) fn apply(
        &mut self,
        root: &Path,
        path: &Path,
        change: Change,
        data: &[u8],
    ) -> io::Result<()> {
        if !self.allows(path, &change) {
            let message = format!("the change of {} does not fit the copy", path.display());
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        let at = root.join(path);
        if let Some(node) = self.0.get_mut(path) {
            node.stamp = None;
        }
        let open = || allow_writes(&at).and_then(|()| File::options().write(true).open(&at));
        let content = match change {
            Change::Resize(length) => return open()?.set_len(length),
            Change::Write(offset) => return open()?.write_all_at(data, offset),
            Change::Properties(properties) => return properties.apply(&at),
            Change::Remove => None,
            Change::Create(content) => Some(content),
        };
        allow_writes(at.parent().unwrap_or(root))?;
        for gone in self.below(path).cloned().collect::<Vec<_>>() {
            self.0.remove(&gone);
        }
        remove(&at)?;
        let Some(content) = content else { return Ok(()) };
        match &content {
            Content::Folder => fs::create_dir(&at)?,
            Content::File { .. } => drop(File::create_new(&at)?),
            Content::Symlink(target) => symlink(target, &at)?,
            Content::Fifo => nix::unistd::mkfifo(&at, Mode::S_IRUSR)?,
            Content::Link(first) => fs::hard_link(root.join(first), &at)?,
        }
        self.0.insert(
            path.to_owned(),
            Node { content, properties: Checksum::default(), stamp: None },
        );
        Ok(())
    }
}
