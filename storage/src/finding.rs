//! Findings of an inspection of a stopped node's files, with remedies.

use std::path::{Path, PathBuf};

use crate::fault::Fault;

/// The remedy for a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remedy {
    /// Nothing: the next start repairs it from intact data.
    Nothing,
    /// Use a newer release.
    Upgrade,
    /// Check disk and permissions: this program did not write the file, or cannot read it.
    Look,
    /// Join again under a new id: the node must not vote under its old one.
    Rejoin,
}

impl Remedy {
    /// The text for operators.
    pub fn text(self) -> &'static str {
        match self {
            Remedy::Nothing => "nothing: the next start rebuilds it from snapshot and log",
            Remedy::Upgrade => "upgrade muster to the release that wrote it, or to a newer one",
            Remedy::Look => "check the disk and the permissions of the folder",
            Remedy::Rejoin => {
                "do not start it: `muster storage rejoin DIR --server OTHER` makes it a new node, under a new id, \
                 that copies all data from the others"
            }
        }
    }
}

/// A problem in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The file, or the directory when a whole file is missing.
    pub path: PathBuf,
    /// Bytes from its start.
    pub offset: u64,
    /// The problem.
    pub detail: String,
    /// Remedy.
    pub remedy: Remedy,
}

impl Finding {
    /// A finding at an offset of a file.
    pub fn new(path: &Path, offset: u64, detail: impl Into<String>, remedy: Remedy) -> Finding {
        Finding { path: path.to_owned(), offset, detail: detail.into(), remedy }
    }

    /// The finding for a fault; `path` is used if the fault names none.
    pub fn of(fault: &Fault, path: &Path, remedy: Remedy) -> Finding {
        match fault {
            Fault::Corrupt { path, offset, detail, .. } if path.is_absolute() => {
                Finding::new(path, *offset, detail.clone(), remedy)
            }
            Fault::Corrupt { detail, .. } => Finding::new(path, 0, detail.clone(), remedy),
            Fault::Version { .. } => Finding::new(path, 0, fault.to_string(), Remedy::Upgrade),
            Fault::Codec { .. } => Finding::new(path, 0, fault.to_string(), remedy),
            Fault::Io { source, .. } => {
                Finding::new(path, 0, format!("{fault}: {source}"), Remedy::Look)
            }
            Fault::Full { .. }
            | Fault::TooLarge { .. }
            | Fault::Gap { .. }
            | Fault::Missing { .. }
            | Fault::Locked { .. }
            | Fault::Stopped { .. } => Finding::new(path, 0, fault.to_string(), Remedy::Look),
        }
    }
}
