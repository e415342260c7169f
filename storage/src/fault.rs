//! Faults of disks and stored data.
//!
//! A [`Fault`] means that *this machine* is broken or full, never that a request was invalid. If it
//! concerns data that cannot be rebuilt (Raft log, snapshots, an agent's state file), its owner
//! stops, because the data is no longer known to be right. Faults are cheap to clone, because one
//! failed sync fails every caller that waited for it. They convert to [`std::io::Error`], which
//! openraft's storage traits use; [`Fault::from_io`] extracts the fault again.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A broken disk, a damaged file or a value that cannot be coded.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Fault {
    /// An operation of the operating system (or a simulated one) failed.
    #[error("could not {attempted} {}", path.display())]
    Io {
        /// The verb of the operation, such as `write` or `sync`.
        attempted: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The disk has no space for the attempted write, any part of which may be missing.
    #[error("could not {attempted} {}: the disk is full", path.display())]
    Full {
        /// The verb of the operation.
        attempted: &'static str,
        /// The file or directory.
        path: PathBuf,
    },
    /// Durable bytes are damaged or missing.
    #[error("{what} in {} is damaged at offset {offset}: {detail}", path.display())]
    Corrupt {
        /// The noun, such as `log segment` or `snapshot`.
        what: &'static str,
        /// The damaged file, or the directory when a whole file is gone.
        path: PathBuf,
        /// Bytes from the start of the file.
        offset: u64,
        /// The expected and the found value.
        detail: String,
    },
    /// A value could not be encoded or decoded.
    #[error("could not {attempted} a value: {detail}")]
    Codec {
        /// `encode` or `decode`.
        attempted: &'static str,
        /// The codec's error.
        detail: String,
    },
    /// A newer release wrote the bytes. They are not damaged: do not set them aside or rebuild
    /// them.
    #[error(
        "{what}{} has format version {found}, but this release knows versions up to {known}: \
         upgrade muster to the release that wrote it, or to a newer one",
        place(path)
    )]
    Version {
        /// The versioned noun.
        what: &'static str,
        /// The file or directory; empty for a value from elsewhere.
        path: PathBuf,
        /// The version in the bytes.
        found: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// Something is larger than its configured limit.
    #[error("{what} has {bytes} bytes, but at most {bytes_max} are allowed")]
    TooLarge {
        /// The noun that is too large.
        what: &'static str,
        /// Its size.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// A requested log entry is purged or was never written.
    #[error(
        "log entry {index} is not available: the log has entries from {first} up to, but not including, {next}"
    )]
    Missing {
        /// The requested entry.
        index: u64,
        /// The first stored index.
        first: u64,
        /// The index after the last stored one.
        next: u64,
    },
    /// Entries were appended out of order: a log has no holes.
    #[error("log entry {found} does not follow: {expected} is next")]
    Gap {
        /// The index that the next entry must have.
        expected: u64,
        /// Its actual index.
        found: u64,
    },
    /// Another process (or an earlier run of this one) has locked the directory.
    #[error("{} is in use by another process", path.display())]
    Locked {
        /// The lock file or directory.
        path: PathBuf,
    },
    /// The store stopped earlier, or the caller of an unfinished operation went away.
    #[error("{what} is stopped: {detail}")]
    Stopped {
        /// The noun that stopped.
        what: &'static str,
        /// Reason.
        detail: String,
    },
}

impl Fault {
    /// Wraps the operating system's error for `attempted` on `path`; a full disk becomes
    /// [`Fault::Full`].
    pub fn io(attempted: &'static str, path: &Path, source: io::Error) -> Fault {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Fault::Full { attempted, path }
            }
            _ => Fault::Io { attempted, path, source: Arc::new(source) },
        }
    }

    pub(crate) fn corrupt(
        what: &'static str,
        path: &Path,
        offset: u64,
        detail: impl Into<String>,
    ) -> Fault {
        Fault::Corrupt { what, path: path.to_path_buf(), offset, detail: detail.into() }
    }

    pub(crate) fn stopped(what: &'static str, detail: impl Into<String>) -> Fault {
        Fault::Stopped { what, detail: detail.into() }
    }

    pub(crate) fn version(what: &'static str, path: &Path, found: u32, known: u32) -> Fault {
        Fault::Version { what, path: path.to_path_buf(), found, known }
    }

    /// The same fault with this file or directory, if it has none yet.
    pub fn with_path(mut self, place: &Path) -> Fault {
        if let Fault::Version { path, .. } = &mut self
            && path.as_os_str().is_empty()
        {
            *path = place.to_path_buf();
        }
        self
    }

    /// Whether a named file or directory does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Fault::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the bytes are damaged, so that a retry cannot help but setting them aside can. Bytes
    /// of a newer release are not damaged: they need a release that supports them.
    pub fn is_corrupt(&self) -> bool {
        matches!(self, Fault::Corrupt { .. } | Fault::Codec { .. })
    }

    /// The fault inside an [`io::Error`] that was made from one.
    pub fn from_io(error: &io::Error) -> Option<&Fault> {
        error.get_ref().and_then(|inner| inner.downcast_ref::<Fault>())
    }
}

/// ` in <path>`, or nothing.
fn place(path: &Path) -> String {
    if path.as_os_str().is_empty() { String::new() } else { format!(" in {}", path.display()) }
}

impl From<Fault> for io::Error {
    fn from(fault: Fault) -> io::Error {
        let kind = match &fault {
            Fault::Io { source, .. } => source.kind(),
            Fault::Full { .. } => io::ErrorKind::StorageFull,
            Fault::Corrupt { .. } | Fault::Codec { .. } | Fault::Version { .. } => {
                io::ErrorKind::InvalidData
            }
            Fault::TooLarge { .. } | Fault::Gap { .. } => io::ErrorKind::InvalidInput,
            Fault::Missing { .. } => io::ErrorKind::NotFound,
            Fault::Locked { .. } => io::ErrorKind::ResourceBusy,
            Fault::Stopped { .. } => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, fault)
    }
}

/// An error with its causes in one line, for logs and people. A cause that already ends the line is
/// not repeated.
pub fn with_causes(error: &dyn Error) -> String {
    let mut line = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        if !line.ends_with(&text) {
            line = format!("{line}: {text}");
        }
        next = cause.source();
    }
    line
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;

    #[test]
    fn a_fault_survives_the_trip_through_an_io_error() {
        let fault = Fault::corrupt("log segment", Path::new("/d/segment-1"), 512, "bad checksum");
        let error = io::Error::from(fault);
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        let back = Fault::from_io(&error).unwrap();
        assert_eq!(
            back.to_string(),
            "log segment in /d/segment-1 is damaged at offset 512: bad checksum"
        );
    }

    #[test]
    fn a_newer_format_is_named_with_its_file_and_the_remedy_and_is_no_damage() {
        let fault = Fault::version("snapshot", Path::new(""), 2, 1);
        assert!(!fault.is_corrupt());
        let fault = fault.with_path(Path::new("/d/snapshot-1")).with_path(Path::new("/elsewhere"));
        assert_eq!(
            fault.to_string(),
            "snapshot in /d/snapshot-1 has format version 2, but this release knows versions up to \
             1: upgrade muster to the release that wrote it, or to a newer one"
        );
    }

    #[test]
    fn a_full_disk_is_told_from_a_broken_one() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(matches!(Fault::io("write", Path::new("f"), full), Fault::Full { .. }));
        let broken = Fault::io("write", Path::new("f"), io::Error::other("input/output error"));
        assert_eq!(broken.to_string(), "could not write f");
        assert_eq!(broken.source().unwrap().to_string(), "input/output error");
    }

    #[test]
    fn a_cause_is_said_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("could not dial: {0}")]
        struct SaysItsCause(#[source] io::Error);

        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let outer = io::Error::other(SaysItsCause(refused));
        assert_eq!(with_causes(&outer), "could not dial: connection refused");
        let full = io::Error::from_raw_os_error(5);
        let fault = Fault::io("read", Path::new("/log"), full);
        assert!(with_causes(&fault).starts_with("could not read /log: "), "{fault}");
    }
}
