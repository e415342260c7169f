//! Gives an application the volumes that its migration has created.
//!
//! A migration runs first, and may have another image and user. A volume that it creates would have neither the
//! application's owner nor its files. So a task leaves a note on a new volume, and the first application that may write to
//! it takes it over. The note is an attribute of the folder, so it is deleted, replaced and exported with the data.
//! Root leaves it on a volume with shipped files too, for another user who shares that volume.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use nix::unistd::syncfs;
use rustix::fs::{CWD, RenameFlags, XattrFlags, getxattr, removexattr, renameat_with, setxattr};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::volumes::copy_folder;
use super::{Container, tree};
use crate::files::remove_tree;
use crate::layout::PARTIAL;

const NOTE_BYTES_MAX: usize = 256;

/// The task that created a volume.
#[derive(Serialize, Deserialize)]
struct Creator {
    /// The top layer of its image.
    layer: Option<String>,
    user: u32,
    /// The owner and mode that its image gave the folder.
    owner: u32,
    mode: u32,
    /// Set before the application's files are moved in, so that an interrupted move is finished.
    was_empty: bool,
}

impl Container {
    /// Programs cannot change the first one. An ordinary user has only the second one, and no owners to change.
    fn note_name(&self) -> &'static str {
        if self.rootless { "user.muster.creator" } else { "trusted.muster.creator" }
    }

    fn write_note(&self, volume: &Path, creator: &Creator) -> io::Result<()> {
        match setxattr(volume, self.note_name(), &serde_json::to_vec(creator)?, XattrFlags::empty())
        {
            // The file system has no such attributes, or root is not the host's.
            Err(Errno::NOTSUP | Errno::PERM) => Ok(()),
            written => Ok(written?),
        }
    }

    /// Leaves the note on a new volume.
    pub(super) fn note_creator(&self, volume: &Path) -> io::Result<()> {
        let (layer, folder) = (self.image.layers.last().cloned(), fs::metadata(volume)?);
        let (user, owner, mode) = (self.identity.uid, folder.uid(), folder.mode());
        self.write_note(volume, &Creator { layer, user, owner, mode, was_empty: false })
    }

    /// Takes over a volume that has the note, unless this is a task. `in_image` is the image's folder at its path.
    pub(super) fn take_over(&self, volume: &Path, in_image: Option<&Path>) -> io::Result<()> {
        let mut note = [0; NOTE_BYTES_MAX];
        let bytes = getxattr(volume, self.note_name(), &mut note).unwrap_or(0);
        let creator = serde_json::from_slice::<Creator>(&note[..bytes]).ok();
        let Some(mut creator) = creator.filter(|_| !self.is_task) else { return Ok(()) };
        if (creator.layer.as_ref(), creator.user) != (self.image.layers.last(), self.identity.uid) {
            self.change_owner(volume, &creator, in_image)?;
            creator.was_empty |= fs::read_dir(volume)?.next().is_none();
            if let Some(in_image) = in_image.filter(|_| creator.was_empty) {
                self.write_note(volume, &creator)?;
                self.fill(volume, in_image)?;
            }
            syncfs(File::open(volume)?)?;
        }
        removexattr(volume, self.note_name())?;
        File::open(volume)?.sync_all()
    }

    /// Gives the application what belongs to the task's user. Owners and modes that the task has chosen stay.
    fn change_owner(
        &self,
        volume: &Path,
        creator: &Creator,
        in_image: Option<&Path>,
    ) -> io::Result<()> {
        let mut new = (self.identity.uid, self.identity.gid);
        if let Some(like) = in_image.map(fs::metadata).transpose()? {
            let now = fs::metadata(volume)?;
            if (now.uid(), now.mode()) == (creator.owner, creator.mode) {
                chown(volume, None, (!self.rootless).then(|| like.gid()))?;
                let mode = (now.mode() | like.mode()) & 0o7777;
                fs::set_permissions(volume, PermissionsExt::from_mode(mode))?;
            }
            // A program that starts as root changes to the user for whom its image has the folder.
            if self.identity.uid == 0 {
                new = (like.uid(), like.gid());
            }
        }
        // Only root can write without being the owner, and the next migration has to write too.
        if self.rootless || new.0 == 0 || creator.user != 0 {
            return Ok(());
        }
        let give = |path: &Path| {
            if [creator.user, creator.owner].contains(&fs::metadata(path)?.uid()) {
                chown(path, Some(new.0), Some(new.1))?;
            }
            Ok(())
        };
        tree::each(volume, |_| true, give)
    }

    /// Moves a copy of the image's files in. The folder itself stays, because a task may have it mounted.
    fn fill(&self, volume: &Path, in_image: &Path) -> io::Result<()> {
        let part = volume.with_file_name(PARTIAL);
        remove_tree(&part)?;
        fs::create_dir(&part)?;
        copy_folder(in_image, &part, !self.rootless)?;
        syncfs(File::open(&part)?)?;
        for entry in fs::read_dir(&part)? {
            let name = entry?.file_name();
            match renameat_with(
                CWD,
                part.join(&name),
                CWD,
                volume.join(&name),
                RenameFlags::NOREPLACE,
            ) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        remove_tree(&part)
    }
}
