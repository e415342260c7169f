//! The downloaded files of an image on a host. They take the place of the zip: the image is unpacked from them, and
//! again when it is damaged.
//!
//! Each image has a folder with its list, and with its files under their digests. Images share equal files through
//! hard links, so removing a folder never takes a file from another image. Jobs get copies, never these files.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use flate2::read::DeflateDecoder;
use storage::Fault;

use super::{FileList, FileReceiver, ListedFile, receiver::received};
use crate::{
    Digest, Hasher, ImageLimits,
    app_image::{
        ExtractError, File,
        extract::{write_file, write_folder},
    },
};

/// The name of the list in an image's folder.
const LIST: &str = "list";

/// The files of one image.
#[derive(Debug, Clone)]
pub struct FileCache {
    /// The folder with the folders of all images.
    root: PathBuf,
    folder: PathBuf,
}

impl FileCache {
    /// The cache of an image below `root`. Its folder is created when the list arrives.
    #[must_use]
    pub fn new(root: &Path, image: &Digest) -> Self {
        Self { root: root.to_owned(), folder: root.join(image.to_hex()) }
    }

    /// Removes the caches of all images that are not in `keep`.
    ///
    /// # Errors
    /// A folder cannot be removed.
    pub fn retain(root: &Path, keep: &BTreeSet<Digest>) -> io::Result<()> {
        let mut unused = image_folders(root).into_iter().filter(|(image, _)| !keep.contains(image));
        unused.try_for_each(|(_, folder)| fs::remove_dir_all(folder))
    }

    /// Removes this cache.
    ///
    /// # Errors
    /// A fault of the disk.
    pub fn remove(&self) -> Result<(), Fault> {
        removed(fs::remove_dir_all(&self.folder), &self.folder)
    }

    /// The image's list, if it has arrived. An unusable one is removed.
    ///
    /// # Errors
    /// A fault of the disk.
    pub fn list(&self, limits: &ImageLimits) -> Result<Option<FileList>, Fault> {
        let path = self.folder.join(LIST);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Fault::io("read", &path, error)),
        };
        match FileList::decode(&bytes, limits) {
            Ok(list) => Ok(Some(list)),
            Err(reason) => {
                tracing::info!(path = %path.display(), %reason, "dropped the list of an image's files");
                removed(fs::remove_file(&path), &path).map(|()| None)
            }
        }
    }

    /// The position at which the download of the list continues.
    #[must_use]
    pub fn list_offset(&self) -> u64 {
        received(&self.folder.join(LIST))
    }

    /// Prepares for a list of `size_bytes`, which is sent from `offset` on.
    ///
    /// # Errors
    /// A fault of the disk.
    pub fn receive_list(&self, offset: u64, size_bytes: u64) -> Result<FileReceiver, Fault> {
        let created = fs::create_dir_all(&self.folder);
        created.map_err(|error| Fault::io("create", &self.folder, error))?;
        Ok(FileReceiver::new(vec![(self.folder.join(LIST), size_bytes)], offset))
    }

    /// Collects the `needed` files from the caches of other images, and from the images below `unpacked`, which may
    /// have come as zips. Checks each by its digest. Returns the numbers of the others, one for each content.
    ///
    /// # Errors
    /// A fault of the disk.
    pub fn gather(
        &self,
        list: &FileList,
        needed: &[usize],
        unpacked: &Path,
    ) -> Result<Vec<usize>, Fault> {
        let (caches, unpacked) = (image_folders(&self.root), image_folders(unpacked));
        let (mut seen, mut missing) = (BTreeSet::new(), Vec::new());
        for &number in needed {
            let file = &list.files[number].file;
            if file.size_bytes > 0
                && seen.insert(file.digest)
                && !self.is_intact(file)?
                && !self.link_from(&caches, file)?
                && !self.copy_from(&unpacked, file)?
            {
                missing.push(number);
            }
        }
        Ok(missing)
    }

    /// Prepares for those of the `missing` files that have not arrived since, and returns their numbers.
    #[must_use]
    pub fn receive(&self, list: &FileList, missing: &[usize]) -> (Vec<usize>, FileReceiver) {
        let (mut numbers, mut files) = (Vec::new(), Vec::new());
        for &number in missing {
            let ListedFile { file, stored_bytes, is_deflated } = &list.files[number];
            let path = self.path_of(&file.digest, *is_deflated);
            if !path.exists() {
                numbers.push(number);
                files.push((path, *stored_bytes));
            }
        }
        let begun = files.first().map(|(path, bytes)| (received(path), *bytes));
        let written = begun.map_or(0, |(written, bytes)| if written < bytes { written } else { 0 });
        (numbers, FileReceiver::new(files, written))
    }

    /// The path of a file that has arrived, and whether it is compressed.
    #[must_use]
    pub fn find(&self, digest: &Digest) -> Option<(PathBuf, bool)> {
        let forms = [false, true].map(|form| (self.path_of(digest, form), form));
        forms.into_iter().find(|(path, _)| path.exists())
    }

    /// The place of a file. Call [`FileCache::is_intact`] after writing there.
    #[must_use]
    pub fn path_of(&self, digest: &Digest, is_deflated: bool) -> PathBuf {
        self.folder.join(digest.to_hex() + if is_deflated { ".deflate" } else { "" })
    }

    /// Takes the `missing` files from a tar archive that has exactly those.
    ///
    /// # Errors
    /// If it has other content, or a file cannot be written. The cache then has no wrong file.
    pub fn add_archive(
        &self,
        list: &FileList,
        missing: &[usize],
        archive: impl Read,
    ) -> io::Result<()> {
        let other = || io::Error::new(io::ErrorKind::InvalidData, "it has other files");
        let mut files = missing.iter().map(|number| &list.files[*number].file);
        crate::tar_file::each(archive, u64::MAX, |entry| {
            let file = files.next().filter(|file| file.size_bytes == entry.size());
            let file = file.ok_or_else(other)?;
            let written = fs::File::create_new(self.path_of(&file.digest, false))
                .and_then(|mut output| io::copy(entry, &mut output));
            let is_intact = self.is_intact(file).map_err(io::Error::other)?;
            written.and_then(|_| if is_intact { Ok(()) } else { Err(other()) })
        })?;
        if files.next().is_none() { Ok(()) } else { Err(other()) }
    }

    /// Writes the `needed` files to `destination`, as [`extract`](crate::app_image::extract()) does from a zip.
    ///
    /// # Errors
    /// See `ExtractError`.
    pub fn extract(
        &self,
        list: &FileList,
        needed: &[usize],
        destination: &Path,
    ) -> Result<(), ExtractError> {
        let files: Vec<&File> = needed.iter().map(|number| &list.files[*number].file).collect();
        write_folder(&files, destination, &mut |file: &File, place: &Path| {
            let unread = |source| ExtractError::Read { path: file.path.clone(), source };
            write_file(&mut self.open(file).map_err(unread)?, file, place)
        })
    }

    /// Reads the content of a file, in whichever form it came.
    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        if file.size_bytes == 0 {
            return Ok(Box::new(io::empty()));
        }
        if let Ok(plain) = fs::File::open(self.path_of(&file.digest, false)) {
            return Ok(Box::new(plain));
        }
        Ok(Box::new(DeflateDecoder::new(fs::File::open(self.path_of(&file.digest, true))?)))
    }

    /// Whether this cache has the content of a file. Other content under its name is removed.
    ///
    /// # Errors
    /// A fault of the disk.
    pub fn is_intact(&self, file: &File) -> Result<bool, Fault> {
        if self.open(file).is_ok_and(|mut content| has_digest(&mut content, file)) {
            return Ok(true);
        }
        for is_deflated in [false, true] {
            let path = self.path_of(&file.digest, is_deflated);
            removed(fs::remove_file(&path), &path)?;
        }
        Ok(false)
    }

    fn link_from(&self, caches: &[(Digest, PathBuf)], file: &File) -> Result<bool, Fault> {
        for is_deflated in [false, true] {
            for (image, _) in caches {
                let other = Self::new(&self.root, image).path_of(&file.digest, is_deflated);
                let linked = fs::hard_link(other, self.path_of(&file.digest, is_deflated));
                if linked.is_ok() && self.is_intact(file)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// A job may be able to write to an unpacked file, so it is copied, and the copy is checked.
    fn copy_from(&self, unpacked: &[(Digest, PathBuf)], file: &File) -> Result<bool, Fault> {
        for (_, image) in unpacked {
            let source = image.join(&file.path);
            let found = fs::symlink_metadata(&source);
            if found.is_ok_and(|found| found.is_file() && found.len() == file.size_bytes) {
                // After a failure the file is downloaded, which reports a fault of the disk.
                _ = copy(&source, &self.path_of(&file.digest, false), file.size_bytes);
                if self.is_intact(file)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The folders below `root` that are named after a digest.
fn image_folders(root: &Path) -> Vec<(Digest, PathBuf)> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let named = |entry: fs::DirEntry| {
        Some((Digest::from_hex(entry.file_name().to_str()?).ok()?, entry.path()))
    };
    entries.filter_map(named).collect()
}

fn has_digest(content: &mut dyn Read, file: &File) -> bool {
    let (mut hasher, mut buffer) = (Hasher::new(), vec![0; 64 * 1024]);
    while hasher.length_bytes() <= file.size_bytes {
        match content.read(&mut buffer) {
            Ok(0) => return hasher.finish() == file.digest,
            Ok(count) => hasher.update(&buffer[..count]),
            Err(_) => break,
        }
    }
    false
}

fn copy(from: &Path, to: &Path, bytes: u64) -> io::Result<u64> {
    io::copy(&mut fs::File::open(from)?.take(bytes), &mut fs::File::create_new(to)?)
}

fn removed(result: io::Result<()>, path: &Path) -> Result<(), Fault> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Fault::io("remove", path, error))
        }
        _ => Ok(()),
    }
}
