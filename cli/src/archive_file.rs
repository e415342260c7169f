//! The file and the progress bar of a transferred archive.

use crate::failure::{Failure, exit};
use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

pub(crate) fn file_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::of(
        exit::ERROR,
        "ARCHIVE_FILE",
        format!("{}: {error}", path.display()),
        "check the path and the disk",
    )
    .at("file")
}

pub(crate) fn progress(verb: &str) -> indicatif::ProgressBar {
    // The bar is drawn on terminals only.
    let bar = indicatif::ProgressBar::no_length();
    if let Ok(style) = indicatif::ProgressStyle::with_template(&format!("{verb}: {{bytes}}")) {
        bar.set_style(style);
    }
    bar
}

/// The file of an export.
pub(crate) enum Target {
    /// Replaces the named file when it is complete.
    New(tempfile::NamedTempFile),
    /// A pipe or a device.
    Stream(File),
}

impl Target {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return File::options().write(true).open(path).map(Self::Stream);
        }
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        tempfile::Builder::new()
            .prefix(".archive-")
            .tempfile_in(folder.unwrap_or(Path::new(".")))
            .map(Self::New)
    }

    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::New(file) => file.write_all(data),
            Self::Stream(file) => file.write_all(data),
        }
    }

    pub(crate) fn finish(self, path: &Path) -> io::Result<()> {
        let Self::New(file) = self else { return Ok(()) };
        file.as_file().sync_all()?;
        file.persist(path).map(drop).map_err(|failed| failed.error)
    }
}
