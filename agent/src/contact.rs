//! The agent's contact with the control plane, as a file for `muster agent wait` and `status`.
//!
//! The agent locks the file, so a reader can tell its present state from the last words of an agent that has ended.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::mem::discriminant;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use guard::files::boottime_ms;
use serde::{Deserialize, Serialize};
use storage::Replacement;

const FILE: &str = "contact.json";
/// This many different reasons for one state are written at once.
const REASONS_MAX: usize = 16;
/// Others wait this long after the last write, in ms: a host without a link asks its nodes in turn, for months.
const REPEAT_MS: u64 = 900_000;

/// The state of an agent's contact with the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Contact {
    /// No control node has answered yet.
    Connecting,
    /// The agent has a session.
    Connected {
        /// The tenant of its host.
        tenant: String,
        /// Its host.
        host: String,
    },
    /// The control plane knows the machine, and waits for an operator.
    WaitingForApproval {
        /// The answer of the control plane.
        reason: String,
    },
    /// The last attempt reached no control node, or one that could not serve it.
    Unreachable {
        /// Each address with its last error.
        reason: String,
    },
    /// The control plane rejects the agent's identity.
    Rejected {
        /// Its answer.
        reason: String,
    },
    /// The agent could not replace a rejected identity with its join token. It tries again.
    RejoinFailed {
        /// The error.
        reason: String,
    },
    /// The agent has ended with an error.
    Failed {
        /// The error.
        reason: String,
    },
}

impl Contact {
    /// The agent asks all control nodes in turn, so a silent one must not hide the answer of another.
    fn replaces(&self, before: &Self) -> bool {
        use Contact::{
            Connected, Connecting, Rejected, RejoinFailed, Unreachable, WaitingForApproval,
        };
        match (self, before) {
            (Connecting, Connected { .. })
            | (Unreachable { .. }, Rejected { .. })
            | (
                Unreachable { .. } | Rejected { .. },
                WaitingForApproval { .. } | RejoinFailed { .. },
            ) => false,
            _ => self != before,
        }
    }
}

/// The writer of the file. It writes nothing until it is opened, so simulated agents have no file.
#[derive(Clone, Debug, Default)]
pub struct ContactFile(Arc<Mutex<Option<Written>>>);

#[derive(Debug)]
struct Written {
    path: PathBuf,
    contact: Contact,
    locked: Option<File>,
    /// The earlier reasons for the present state.
    earlier: Vec<Contact>,
    at_boot_ms: u64,
    /// The last error of each address since the last session. A round with the same errors writes nothing.
    errors: BTreeMap<String, String>,
}

impl ContactFile {
    /// Begins the file in the folder of an agent, which the caller has locked.
    pub(crate) fn open(&self, data: &Path) {
        let mut written = Written {
            path: data.join(FILE),
            contact: Contact::Connecting,
            locked: None,
            earlier: Vec::new(),
            at_boot_ms: 0,
            errors: BTreeMap::new(),
        };
        written.write();
        *storage::lock(&self.0) = Some(written);
    }

    pub(crate) fn note(&self, contact: Contact) {
        self.note_at("", contact);
    }

    /// Notes the result of an attempt at one address. The last error of each address is kept.
    pub(crate) fn note_at(&self, addr: &str, mut contact: Contact) {
        let mut written = storage::lock(&self.0);
        let Some(written) = written.as_mut() else { return };
        match &mut contact {
            Contact::Unreachable { reason } => {
                written.errors.insert(addr.to_owned(), reason.clone());
                *reason = written.errors.values().cloned().collect::<Vec<_>>().join("; ");
            }
            Contact::Connected { .. } => written.errors.clear(),
            _ => {}
        }
        if contact.replaces(&written.contact) && written.admits(&contact) {
            written.contact = contact;
        } else if written.locked.is_some() {
            return;
        }
        written.write();
    }
}

impl Written {
    /// Whether a change is worth a write. Reasons that take turns would wear out the disk.
    fn admits(&mut self, contact: &Contact) -> bool {
        if discriminant(contact) != discriminant(&self.contact) {
            self.earlier.clear();
        } else if self.earlier.len() < REASONS_MAX && !self.earlier.contains(contact) {
            self.earlier.push(self.contact.clone());
        } else {
            return boottime_ms().saturating_sub(self.at_boot_ms) >= REPEAT_MS;
        }
        true
    }

    /// Does not sync: the file means nothing after a reboot. After a failure it is unlocked, and so outdated.
    fn write(&mut self) {
        self.at_boot_ms = boottime_ms();
        let before = self.locked.take();
        // A full disk has no room for a second file.
        let overwrite = |error: io::Error| -> io::Result<File> {
            let (file, text) = (before.ok_or(error)?, serde_json::to_vec(&self.contact)?);
            file.write_all_at(&text, 0)?;
            file.set_len(text.len() as u64)?;
            Ok(file)
        };
        let replace = || -> io::Result<File> {
            let new = Replacement::via(self.path.with_extension("new"), &self.path, 0o666)?;
            let file = new.file.try_clone()?;
            file.try_lock()?;
            new.with(serde_json::to_vec(&self.contact)?)?.commit_unsynced()?;
            Ok(file)
        };
        self.locked = replace()
            .or_else(overwrite)
            .inspect_err(|error| tracing::debug!(%error, "could not write {FILE}"))
            .ok();
    }
}

/// The file as a reader finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactRecord {
    /// The state.
    pub contact: Contact,
    /// Whether the agent that wrote it still runs.
    pub is_current: bool,
    /// Tells equal records of two agents apart.
    written_at: (i64, i64),
}

/// Reads the file in an agent's folder. `None` if no agent has written one, or a power cut has emptied it.
///
/// # Errors
/// When the file cannot be opened.
pub fn read(data: &Path) -> io::Result<Option<ContactRecord>> {
    let file = match File::open(data.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let found = file.metadata()?;
    let is_current = matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
    let contact = serde_json::from_reader(io::BufReader::new(file)).ok();
    let written_at = (found.mtime(), found.mtime_nsec());
    Ok(contact.map(|contact| ContactRecord { contact, is_current, written_at }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_with_the_same_errors_writes_nothing() {
        let (data, file) = (tempfile::tempdir().unwrap(), ContactFile::default());
        let silent = |reason: &str| Contact::Unreachable { reason: reason.to_owned() };
        let round = || {
            file.note_at("b:1", silent("b:1: refused"));
            file.note_at("a:1", silent("a:1: no route"));
        };
        file.open(data.path());
        round();
        let found = read(data.path()).unwrap().unwrap();
        assert_eq!(found.contact, silent("a:1: no route; b:1: refused"));
        fs::remove_file(data.path().join(FILE)).unwrap();
        round();
        assert_eq!(read(data.path()).unwrap(), None);
    }

    #[test]
    fn answer_outlasts_silent_nodes_and_record_outlasts_its_agent() {
        let (data, file) = (tempfile::tempdir().unwrap(), ContactFile::default());
        let found = || read(data.path()).unwrap().map(|found| (found.contact, found.is_current));
        let silent = Contact::Unreachable { reason: "refused".into() };
        let other = Contact::Unreachable { reason: "timed out".into() };
        let rejected = Contact::Rejected { reason: "HOST_DELETED".into() };
        let connected = Contact::Connected { tenant: "acme".into(), host: "till".into() };
        file.note(silent.clone());
        assert_eq!(found(), None);
        file.open(data.path());
        for (noted, expected) in [
            (&rejected, &rejected),
            (&silent, &rejected),
            (&connected, &connected),
            (&silent, &silent),
            (&other, &other),
            (&silent, &other),
        ] {
            file.note(noted.clone());
            assert_eq!(found(), Some((expected.clone(), true)));
        }
        drop(file);
        assert!(!found().unwrap().1);
    }
}
