//! The file and the progress bar of a transferred archive.

use crate::failure::{Failure, exit};
use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};
use storage::Replacement;
use tokio::sync::{mpsc, oneshot};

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
pub(crate) enum ExportFile {
    /// Replaces the named file when it is complete.
    New(Replacement),
    /// A pipe or a device.
    Stream(File),
}

impl ExportFile {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return File::options().write(true).open(path).map(Self::Stream);
        }
        Replacement::new(path, 0o600).map(Self::New)
    }

    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::New(new) => new.file.write_all(data),
            Self::Stream(file) => file.write_all(data),
        }
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        let Self::New(new) = self else { return Ok(()) };
        // The folder may be unreadable, so it is not synced.
        new.file.sync_all()?;
        new.commit_unsynced()
    }
}

/// Sends a file in parts from a thread of its own, and returns the place of its error. Only the last part is empty.
#[expect(clippy::disallowed_methods, reason = "reading standard input blocks")]
pub(crate) fn read_parts<M: Send + 'static>(
    mut file: Box<dyn Read + Send>,
    (parts, message): (mpsc::Sender<M>, impl Fn(Vec<u8>) -> M + Send + 'static),
    bar: indicatif::ProgressBar,
) -> oneshot::Receiver<io::Error> {
    const PART_BYTES: usize = 128 << 10;
    let (failed, error) = oneshot::channel();
    std::thread::spawn(move || {
        loop {
            let mut data = Vec::with_capacity(PART_BYTES);
            let count = match file.by_ref().take(PART_BYTES as u64).read_to_end(&mut data) {
                Ok(count) => count,
                Err(error) => return drop(failed.send(error)),
            };
            bar.inc(count as u64);
            if parts.blocking_send(message(data)).is_err() || count == 0 {
                return;
            }
        }
    });
    error
}
