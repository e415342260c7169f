//! Packed content beside the blob store: downloads that are kept for peers, and the layers of imports.
//!
//! Files are named by their digests. A layer that is compressed unlike the one in the registry, because it has come
//! from an archive or as a delta, is named by its digest before compression. Nothing here is trusted, and all may be deleted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use artifact::app_image::files::FileCache;
use model::Digest;

use super::room::Room;

/// The folder with the caches of application images.
pub(crate) const FILES: &str = "files";
/// Ends the name of a layer that follows from its digest before compression.
const LAYER: &str = "layer";
/// Ends the name of a file that is being written.
const PART: &str = "part";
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

    /// The place of a layer that is kept for peers.
    pub(crate) fn shared_layer(&self, diff_id: &artifact::Digest) -> PathBuf {
        self.shared.join(diff_id.to_hex()).with_extension(LAYER)
    }

    /// The path and the size of a layer, by its digest before compression.
    pub(crate) fn find_layer(&self, diff_id: Digest) -> Option<(PathBuf, u64)> {
        let diff_id = digest_in_store(diff_id);
        let paths = [self.shared_layer(&diff_id), self.layer(&diff_id)];
        paths.into_iter().find_map(|path| Some((path.clone(), path.metadata().ok()?.len())))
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
        let (mut all, mut open) = (files_in(&self.imported), BTreeSet::new());
        // The two names of a layer end together, so those before compression come first.
        all.sort_by_key(|(path, _)| path.extension().is_none());
        for (path, file) in all {
            let Some((own, name)) = digest(&path).zip(path.file_name()) else { continue };
            let is_named = path.extension().is_some();
            if is_named && !is_done(&digest_in_store(own)) {
                open.insert(file.ino());
            } else if is_named || !open.contains(&file.ino()) {
                let shared = self.shared.join(name);
                drop(fs::create_dir_all(&self.shared).and_then(|()| fs::hard_link(&path, shared)));
                drop(fs::remove_file(path));
            }
        }
    }

    /// Removes all downloads that are kept for peers.
    pub(crate) fn unshare(&self) {
        drop(fs::remove_dir_all(&self.shared));
    }

    /// Removes those that are not `offered`, and then the oldest, until they take at most a tenth of the disk and leave
    /// another one free.
    pub(crate) fn trim(&self, room: Room, offered: &BTreeSet<Digest>) {
        let is_offered = |path: &Path| {
            let digest = path.file_stem().and_then(|stem| digest_of(stem.to_str()?));
            digest.is_some_and(|own| offered.contains(&own))
                && path.extension() != Some(PART.as_ref())
        };
        let mut all = files_in(&self.shared);
        all.sort_by_key(|(path, file)| (is_offered(path), file.modified().ok()));
        let (mut bytes, tenth) =
            (all.iter().map(|(_, file)| file.len()).sum::<u64>(), room.size_bytes / 10);
        let bytes_max = tenth.min(room.free_bytes.saturating_add(bytes).saturating_sub(tenth));
        for (path, file) in all {
            let age = file.modified().ok().and_then(|at| at.elapsed().ok());
            if (bytes > bytes_max || !is_offered(&path)) && age.is_none_or(|age| age > FRESH) {
                drop(fs::remove_file(path));
                bytes -= file.len();
            }
        }
    }
}

/// Creates the temporary file for a shared one.
pub(crate) fn create_part(path: &Path) -> io::Result<(PathBuf, File)> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let part = path.with_extension(PART);
    File::create(&part).map(|file| (part, file))
}

pub(crate) fn digest_of(name: &str) -> Option<Digest> {
    let digest = artifact::Digest::from_hex(name).ok()?;
    Some(Digest(*digest.as_bytes()))
}

pub(crate) fn digest_in_store(image: Digest) -> artifact::Digest {
    artifact::Digest::from_bytes(image.0)
}
