//! Writes the files of a validated image, for a driver to run.
//!
//! Writes only paths of the validated index, and checks the size and digest of each file. The files
//! are written and synced in a temporary folder, which is then renamed, so the destination is
//! complete or absent. This module uses the host's file system directly: only the CLI and the
//! agents' real drivers run it, and simulation replaces them.

use std::{
    ffi::OsString,
    fs,
    io::{self, Read, Seek, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use zip::{ZipArchive, result::ZipError};

use crate::{
    app_image::{
        ValidImage, archive::CONFIG, executable::is_program, manifest::File, pack::is_executable,
    },
    digest::Hasher,
};

/// The reason why extraction failed. The destination does not exist then.
#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    /// The destination already exists.
    #[error("{} already exists", .0.display())]
    Exists(PathBuf),
    /// The zip differs from the one that was validated.
    #[error("the image differs from the validated one: {0}")]
    Changed(String),
    /// The zip could not be read.
    #[error("could not read {path} of the image")]
    Read {
        /// The path inside the image.
        path: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file or folder could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// Writes the files of an image to `destination`, which must not exist. Its parent folder must
/// exist. Programs get mode 0755, all other files 0644. Removes the temporary files of an
/// earlier call that was interrupted.
///
/// # Errors
/// See `ExtractError`.
pub fn extract<R: Read + Seek>(
    reader: R,
    image: &ValidImage,
    destination: &Path,
) -> Result<(), ExtractError> {
    let mut zip = ZipArchive::with_config(CONFIG, reader).map_err(|error| unread("", error))?;
    let files: Vec<&File> = image.index.iter().collect();
    write_folder(&files, destination, &mut |file: &File, place: &Path| {
        let mut entry = zip.by_name(&file.path).map_err(|error| match error {
            ZipError::FileNotFound => ExtractError::Changed(file.path.clone()),
            error => unread(&file.path, error),
        })?;
        write_file(&mut entry, file, place)
    })
}

/// Creates `destination` with all of the files, or not at all. `write` creates one file at its place.
pub(super) fn write_folder(
    files: &[&File],
    destination: &Path,
    write: &mut dyn FnMut(&File, &Path) -> Result<(), ExtractError>,
) -> Result<(), ExtractError> {
    if fs::symlink_metadata(destination).is_ok() {
        return Err(ExtractError::Exists(destination.to_owned()));
    }
    let aside = aside(destination);
    remove(&aside)?;
    let written = write_all(files, &aside, write);
    if written.is_err() {
        // Report the first error. The next call removes these files if this one cannot.
        _ = remove(&aside);
        return written;
    }
    let unwritten = |source| ExtractError::Write { path: destination.to_owned(), source };
    fs::rename(&aside, destination).map_err(unwritten)?;
    match destination.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_folder(parent),
        _ => sync_folder(Path::new(".")),
    }
}

/// Reads one file of a validated image.
pub(crate) fn read_file<R: Read + Seek>(
    reader: R,
    path: &str,
    read: impl FnOnce(&mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let mut zip = ZipArchive::with_config(CONFIG, reader)?;
    let mut file = zip.by_name(path)?;
    read(&mut file)
}

/// The temporary folder for incomplete files.
fn aside(destination: &Path) -> PathBuf {
    let mut name = destination.file_name().map_or_else(OsString::new, OsString::from);
    name.push(".partial");
    destination.with_file_name(name)
}

fn remove(folder: &Path) -> Result<(), ExtractError> {
    match fs::remove_dir_all(folder) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ExtractError::Write { path: folder.to_owned(), source })
        }
        _ => Ok(()),
    }
}

fn sync_folder(folder: &Path) -> Result<(), ExtractError> {
    let synced = fs::File::open(folder).and_then(|handle| handle.sync_all());
    synced.map_err(|source| ExtractError::Write { path: folder.to_owned(), source })
}

fn write_all(
    files: &[&File],
    root: &Path,
    write: &mut dyn FnMut(&File, &Path) -> Result<(), ExtractError>,
) -> Result<(), ExtractError> {
    let mut folders = vec![root.to_owned()];
    for file in files {
        let place = root.join(&file.path);
        for folder in place.ancestors().skip(1).take_while(|folder| *folder != root) {
            folders.push(folder.to_owned());
        }
    }
    folders.sort();
    folders.dedup();
    for folder in &folders {
        let unwritten = |source| ExtractError::Write { path: folder.clone(), source };
        let open = || fs::set_permissions(folder, fs::Permissions::from_mode(0o755));
        fs::create_dir(folder).and_then(|()| open()).map_err(unwritten)?;
    }
    for &file in files {
        write(file, &root.join(&file.path))?;
    }
    folders.iter().rev().try_for_each(|folder| sync_folder(folder))
}

fn unread(path: &str, error: ZipError) -> ExtractError {
    ExtractError::Read { path: path.to_owned(), source: error.into() }
}

/// Writes and syncs one file, and checks its size and digest.
pub(super) fn write_file(
    entry: &mut dyn Read,
    file: &File,
    place: &Path,
) -> Result<(), ExtractError> {
    let changed = || ExtractError::Changed(file.path.clone());
    let unwritten = |source| ExtractError::Write { path: place.to_owned(), source };
    let mode = if is_executable(&file.path) { 0o755 } else { 0o644 };
    let mut output = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(place)
        .map_err(unwritten)?;
    // The umask must not apply, because the job has another user than the agent.
    output.set_permissions(fs::Permissions::from_mode(mode)).map_err(unwritten)?;
    let mut hasher = Hasher::new();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let count = entry
            .read(&mut buffer)
            .map_err(|source| ExtractError::Read { path: file.path.clone(), source })?;
        if count == 0 {
            break;
        }
        if hasher.length_bytes() == 0 && is_program(&buffer[..count]) {
            // A helper program beside the payload. The image does not contain its mode.
            output.set_permissions(fs::Permissions::from_mode(0o755)).map_err(unwritten)?;
        }
        hasher.update(&buffer[..count]);
        if hasher.length_bytes() > file.size_bytes {
            return Err(changed());
        }
        output.write_all(&buffer[..count]).map_err(unwritten)?;
    }
    if hasher.finish() != file.digest {
        return Err(changed());
    }
    output.sync_all().map_err(unwritten)
}
