//! Packed content beside the blob store: downloads that are kept for peers, and the layers of imports.
//!
//! Files are named by their digests. An imported layer has a second name, after its digest before compression, because
//! an archive may compress it differently than the registry. Nothing here is trusted, and all may be deleted.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use artifact::app_image::files::FileCache;
use model::Digest;

use super::room::Room;

/// The folder with the caches of application images.
pub(crate) const FILES: &str = "files";
/// Ends the second name of an imported layer.
const LAYER: &str = "layer";
/// A younger download stays for the peers that have waited for it, whatever its size.
const FRESH: Duration = Duration::from_secs(600);

/// The folders below that of the images.
#[derive(Clone, Debug)]
pub(crate) struct LocalContent {
    shared: PathBuf,
    pub(crate) imported: PathBuf,
    files: PathBuf,
}

fn files_in(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)));
    all.filter(|(_, file)| file.is_file()).collect()
}

impl LocalContent {
    pub(crate) fn new(images: &Path) -> Self {
        let [shared, imported, files] = ["shared", "imported", FILES].map(|name| images.join(name));
        Self { shared, imported, files }
    }

    /// The path of a blob, or of a file of an application `image`, and whether it is compressed with DEFLATE.
    pub(crate) fn find(&self, digest: Digest, image: Option<Digest>) -> Option<(PathBuf, bool)> {
        if let Some(image) = image {
            return FileCache::new(&self.files, &digest_in_store(image))
                .find(&digest_in_store(digest));
        }
        let paths = [&self.shared, &self.imported].map(|folder| folder.join(hex::encode(digest.0)));
        paths.into_iter().find(|path| path.exists()).map(|path| (path, false))
    }

    /// Whether a blob is here, or all files that this host needs of an application image.
    pub(crate) fn has(&self, digest: Digest) -> bool {
        self.find(digest, None).is_some() || self.mark_of(digest).exists()
    }

    fn mark_of(&self, image: Digest) -> PathBuf {
        self.files.join(hex::encode(image.0)).join("complete")
    }

    /// Offers a blob to peers. After a failure they download it themselves.
    pub(crate) fn share_blob(&self, digest: Digest, blob: &Path) {
        let link = self.shared.join(hex::encode(digest.0));
        drop(fs::create_dir_all(&self.shared).and_then(|()| fs::hard_link(blob, link)));
    }

    /// Offers the files of an application image to peers.
    pub(crate) fn share_files(&self, image: Digest) {
        drop(fs::write(self.mark_of(image), ""));
    }

    /// The place of an imported layer.
    pub(crate) fn layer(&self, diff_id: &artifact::Digest) -> PathBuf {
        self.imported.join(diff_id.to_hex()).with_extension(LAYER)
    }

    /// The file that each import replaces when it has ended.
    pub(crate) fn import_mark(&self) -> PathBuf {
        self.imported.join("last")
    }

    /// Changes with each import.
    pub(crate) fn last_import(&self) -> Option<SystemTime> {
        self.import_mark().metadata().and_then(|mark| mark.modified()).ok()
    }

    /// Ends the imports of the layers that are `done`. Their content becomes a shared download.
    pub(crate) fn end_imports(&self, is_done: impl Fn(&artifact::Digest) -> bool) {
        let digest = |path: &Path| digest_of(path.file_stem()?.to_str()?);
        for (path, _) in files_in(&self.imported) {
            if path.extension().is_some()
                && digest(&path).is_some_and(|own| is_done(&digest_in_store(own)))
            {
                drop(fs::remove_file(path));
            }
        }
        for (path, file) in files_in(&self.imported) {
            let is_unnamed = file.nlink() == 1 && path.extension().is_none();
            if let Some(own) = digest(&path).filter(|_| is_unnamed) {
                self.share_blob(own, &path);
                drop(fs::remove_file(path));
            }
        }
    }

    /// Removes all downloads that are kept for peers.
    pub(crate) fn unshare(&self) {
        drop(fs::remove_dir_all(&self.shared));
    }

    /// Removes the oldest of those, until they take at most a tenth of the disk and leave another one free.
    pub(crate) fn trim(&self, room: Room) {
        let mut all = files_in(&self.shared);
        all.sort_by_key(|(_, file)| file.modified().ok());
        let (mut bytes, tenth) =
            (all.iter().map(|(_, file)| file.len()).sum::<u64>(), room.size_bytes / 10);
        let bytes_max = tenth.min(room.free_bytes.saturating_add(bytes).saturating_sub(tenth));
        for (path, file) in all {
            let age = file.modified().ok().and_then(|at| at.elapsed().ok());
            if bytes > bytes_max && age.is_none_or(|age| age > FRESH) {
                drop(fs::remove_file(path));
                bytes -= file.len();
            }
        }
    }
}

pub(crate) fn digest_of(name: &str) -> Option<Digest> {
    let digest = artifact::Digest::from_hex(name).ok()?;
    Some(Digest(*digest.as_bytes()))
}

pub(crate) fn digest_in_store(image: Digest) -> artifact::Digest {
    artifact::Digest::from_bytes(image.0)
}
