//! Fetches the copies from before updates. They do not change, so each folder is read once, while the jobs still run.

use std::fs::{self, File};
use std::io;

use api::v1;
use guard::files::{read_json, removed, write_json};
use storage::lock;

use super::{DiskMoves, not_connected, short_name, top_of};
use crate::moves::{CopiedBytes, CopyFolder, MovedCopies};
use crate::volumes::copy::{TreeCopy, can_clone};

/// The file with the copies that the old host had when the jobs were down.
const OFFERED: &str = "copies.json";
/// The extension of an empty file beside each folder that is complete.
const WHOLE: &str = "whole";

impl DiskMoves {
    pub(super) async fn receive_copies(
        &self,
        order: &v1::MoveOrder,
        progress: &CopiedBytes,
    ) -> io::Result<()> {
        let offered = self.open(order.id)?.offered.unwrap_or_default();
        for folder in offered.folders {
            let top = top_of(&folder);
            let mark = self.folder_of_copy(order.id).join(&top).with_extension(WHOLE);
            let fetch = async {
                let seed = move |moves: &Self, order: &v1::MoveOrder| moves.seed(order, &folder);
                if !self.run(order, seed).await? {
                    Box::pin(self.receive(order, Some(top), progress.clone())).await?;
                    self.run(order, move |_, _| File::create(mark).map(drop)).await?;
                }
                Ok::<_, io::Error>(())
            };
            fetch.await.map_err(|error| {
                io::Error::new(error.kind(), format!("the copy from before an update: {error}"))
            })?;
        }
        Ok(())
    }

    /// Begins a folder from its volume, so that only the differences cross the link. Returns whether it was complete already.
    fn seed(&self, order: &v1::MoveOrder, folder: &CopyFolder) -> io::Result<bool> {
        let (open, root) = (self.open(order.id)?, self.folder_of_copy(order.id));
        let (staged, to) = (lock(&open.staged), root.join(top_of(folder)));
        let (mark, volume) = (to.with_extension(WHOLE), root.join(short_name(&folder.volume)));
        if to.exists() {
            return Ok(mark.exists());
        }
        removed(fs::remove_file(mark))?;
        let clones = can_clone(&root);
        if volume.exists()
            && (clones || staged.volumes.index.disk_bytes <= self.store.spare_bytes()?)
        {
            TreeCopy::new(volume, to, clones).update(&mut |_| {
                let is_open = lock(&self.open).contains_key(&order.id);
                is_open.then_some(()).ok_or_else(|| not_connected("the move has ended"))
            })?;
        }
        Ok(false)
    }

    pub(super) fn note_copies(&self, order: &v1::MoveOrder) -> io::Result<()> {
        let file = self.folder_of_copy(order.id).join(OFFERED);
        match self.open(order.id)?.offered {
            Some(copies) => write_json(&file, &copies),
            None => removed(fs::remove_file(file)),
        }
    }

    pub(super) fn checked_copies(&self, order: &v1::MoveOrder) -> io::Result<MovedCopies> {
        let root = self.folder_of_copy(order.id);
        let mut copies: MovedCopies = read_json(&root.join(OFFERED))?;
        for folder in &mut copies.folders {
            folder.path = root.join(top_of(folder));
        }
        Ok(copies)
    }
}
