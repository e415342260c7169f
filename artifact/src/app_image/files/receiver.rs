//! Cuts a stream into files.
//!
//! A file grows under a temporary name, whose length says where a broken download continues. Nothing is synced,
//! because each file is checked by its digest before it is used.

use std::{
    fs, io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use storage::Fault;

/// Writes the bytes of several files, which arrive one after the other.
#[derive(Debug)]
pub struct FileReceiver {
    /// The path and the size of each file.
    files: Vec<(PathBuf, u64)>,
    /// The number of complete files.
    complete: usize,
    /// The bytes of the next file that are written.
    written: u64,
}

impl FileReceiver {
    /// A receiver that has the first `written` bytes of the first file.
    pub(super) fn new(files: Vec<(PathBuf, u64)>, written: u64) -> Self {
        Self { files, complete: 0, written }
    }

    /// The number of bytes of the next file that need not be sent.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.written
    }

    /// Whether all files have arrived.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.complete == self.files.len()
    }

    /// Writes the next bytes.
    ///
    /// # Errors
    /// A fault of the disk, or more bytes than the files have. The files are removed then, so that a download does
    /// not keep a disk full.
    pub fn write(mut self, mut data: &[u8]) -> Result<Self, Fault> {
        while !data.is_empty() {
            match self.write_to_next(data) {
                Ok(count) => data = &data[count..],
                Err(fault) => {
                    for (path, _) in &self.files {
                        _ = fs::remove_file(path);
                        _ = fs::remove_file(partial(path));
                    }
                    return Err(fault);
                }
            }
        }
        Ok(self)
    }

    /// Writes the bytes that belong to the next file, and returns their number.
    fn write_to_next(&mut self, data: &[u8]) -> Result<usize, Fault> {
        let Some((path, bytes)) = self.files.get(self.complete) else {
            let bytes_max = self.files.iter().map(|(_, bytes)| *bytes).sum::<u64>();
            let bytes = bytes_max + data.len() as u64;
            return Err(Fault::TooLarge { what: "download", bytes, bytes_max });
        };
        let left = bytes.saturating_sub(self.written);
        let count = usize::try_from(left).map_or(data.len(), |left| left.min(data.len()));
        let part = partial(path);
        let unwritten = |error: io::Error| Fault::io("write", &part, error);
        let file =
            fs::OpenOptions::new().write(true).create(true).truncate(self.written == 0).open(&part);
        file.and_then(|file| file.write_all_at(&data[..count], self.written)).map_err(unwritten)?;
        self.written += count as u64;
        if count as u64 == left {
            fs::rename(&part, path).map_err(unwritten)?;
            self.complete += 1;
            self.written = 0;
        }
        Ok(count)
    }
}

/// The bytes of a file that an earlier download has left. The last one is fetched again, because its arrival
/// completes the file.
pub(super) fn received(path: &Path) -> u64 {
    fs::metadata(partial(path)).map_or(0, |found| found.len().saturating_sub(1))
}

fn partial(path: &Path) -> PathBuf {
    path.with_extension("part")
}
