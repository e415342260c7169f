//! Packs a folder into a zip, with the same bytes for the same content.
//!
//! Entries are sorted, times are fixed, modes depend on file names, and no entry is compressed. The
//! output of a compressor depends on its version and processor, which would change the image's
//! digest. Files are compressed on their way to a host. [`pack`] uses the host's file system
//! directly: it runs in the CLI and in tests. A control node calls [`pack_files`].

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
};

use zip::{CompressionMethod, DateTime, ZipWriter, result::ZipError, write::SimpleFileOptions};

use crate::{
    app_image::{
        module,
        path::broken_rule,
        violation::{Findings, Violation, ViolationCode},
    },
    digest::{Digest, Hasher},
    limits::ImageLimits,
};

/// The size and digest of a written zip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PackedImage {
    /// The zip's digest, which identifies the image.
    pub digest: Digest,
    /// The size of the zip.
    pub size_bytes: u64,
}

/// The reason why packing failed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The folder contains files that no image may contain, such as symbolic links.
    #[error("the folder breaks {} image rules", .0.len())]
    Violations(Vec<Violation>),
    /// A file or folder could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The zip could not be written.
    #[error("could not write the image")]
    Write(#[source] io::Error),
}

/// Packs `folder` into `output`, which must be empty. Rejects only files that a zip cannot
/// represent. Call `validate` to check the image.
///
/// # Errors
/// See `PackError`. `output` then contains an incomplete zip.
pub fn pack<W: Read + Write + Seek>(
    folder: &Path,
    output: &mut W,
    limits: &ImageLimits,
) -> Result<PackedImage, PackError> {
    let mut files = Vec::new();
    let mut findings = Findings::new(limits.violations_max);
    walk(folder, "", limits, &mut files, &mut findings)?;
    findings.finish().map_err(PackError::Violations)?;
    files.sort();
    let mut zip = ZipWriter::new(&mut *output);
    for path in files {
        let place = folder.join(&path);
        let unread = |source| PackError::Read { path: place.clone(), source };
        let mut file = fs::File::open(&place).map_err(unread)?;
        let length = file.metadata().map_err(unread)?.len();
        start_file(&mut zip, &path, length)?;
        io::copy(&mut file, &mut zip).map_err(PackError::Write)?;
    }
    zip.finish().map_err(unwritten)?;
    output.rewind().map_err(PackError::Write)?;
    let mut hasher = Hasher::new();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let count = output.read(&mut buffer).map_err(PackError::Write)?;
        if count == 0 {
            break;
        }
        hasher.update(&buffer[..count]);
    }
    output.rewind().map_err(PackError::Write)?;
    Ok(PackedImage { size_bytes: hasher.length_bytes(), digest: hasher.finish() })
}

/// Packs files by their paths into the zip that [`pack`] makes of a folder with them.
///
/// # Errors
/// See `PackError`.
pub fn pack_files(
    files: &BTreeMap<&str, &[u8]>,
    limits: &ImageLimits,
) -> Result<Vec<u8>, PackError> {
    let mut findings = Findings::new(limits.violations_max);
    for path in files.keys() {
        if let Some((code, detail)) = broken_rule(path, limits.path_bytes_max) {
            findings.add(code, path, detail);
        }
    }
    if files.len() > limits.entries_max {
        let detail = format!("the folder has more than {} files", limits.entries_max);
        findings.add(ViolationCode::TooManyEntries, "", detail);
    }
    findings.finish().map_err(PackError::Violations)?;
    let mut output = io::Cursor::new(Vec::new());
    let mut zip = ZipWriter::new(&mut output);
    for (path, bytes) in files {
        start_file(&mut zip, path, bytes.len() as u64)?;
        zip.write_all(bytes).map_err(PackError::Write)?;
    }
    zip.finish().map_err(unwritten)?;
    Ok(output.into_inner())
}

fn start_file<W: Write + Seek>(
    zip: &mut ZipWriter<W>,
    path: &str,
    length: u64,
) -> Result<(), PackError> {
    let mode = if is_executable(path) { 0o755 } else { 0o644 };
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(DateTime::default())
        .large_file(length >= u64::from(u32::MAX))
        .unix_permissions(mode);
    zip.start_file(path, options).map_err(unwritten)
}

fn unwritten(error: ZipError) -> PackError {
    PackError::Write(error.into())
}

/// Returns whether a file gets the executable mode. Only its name counts, not its old mode.
pub(crate) fn is_executable(path: &str) -> bool {
    path.split_once('/').is_some_and(|(_, file)| file.starts_with(module::PACKAGE_EXE))
}

/// Lists the files below `folder`. `prefix` is the folder's path in the image, empty or ending in
/// `/`.
fn walk(
    folder: &Path,
    prefix: &str,
    limits: &ImageLimits,
    files: &mut Vec<String>,
    findings: &mut Findings,
) -> Result<(), PackError> {
    let unread = |source| PackError::Read { path: folder.to_owned(), source };
    for entry in fs::read_dir(folder).map_err(unread)? {
        let entry = entry.map_err(unread)?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else {
            let shown = format!("{prefix}{}", name.to_string_lossy());
            findings.add(ViolationCode::BadPath, &shown, "the path is not UTF-8");
            continue;
        };
        let path = format!("{prefix}{name}");
        if let Some((code, detail)) = broken_rule(&path, limits.path_bytes_max) {
            findings.add(code, &path, detail);
            continue;
        }
        let kind = entry.file_type().map_err(unread)?;
        if kind.is_symlink() {
            findings.add(ViolationCode::Symlink, &path, "the file is a symbolic link");
        } else if kind.is_dir() {
            walk(&entry.path(), &format!("{path}/"), limits, files, findings)?;
        } else if !kind.is_file() {
            findings.add(ViolationCode::SpecialFile, &path, "the file is not a plain file");
        } else if files.len() >= limits.entries_max {
            let detail = format!("the folder has more than {} files", limits.entries_max);
            findings.add(ViolationCode::TooManyEntries, "", detail);
            return Ok(());
        } else {
            files.push(path);
        }
    }
    Ok(())
}
