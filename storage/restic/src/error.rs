//! Errors by their cause. restic 0.14 has one exit code for all of them, so the cause is read from its messages.

use std::{fmt, io, path::Path};

const DETAIL_CHARS_MAX: usize = 200;

/// The cause of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The program is missing or too old.
    NotInstalled,
    /// There is no repository at the address.
    Missing,
    /// No key of the repository fits the password.
    WrongPassword,
    /// The storage refuses the login.
    Login,
    /// The server's certificate or host key is unknown.
    Untrusted,
    /// The server does not answer.
    Unreachable,
    /// The storage takes no more data.
    Full,
    /// Files of the repository are missing or have changed.
    Damaged,
    /// Another process holds a lock.
    Locked,
    /// The storage refuses to delete.
    AppendOnly,
    /// The repository has no such backup or file.
    NotFound,
    /// Any other cause.
    Failed,
}

/// Phrases of restic, Go, OpenSSH and S3 servers, in lower case. The first match counts. Each has a space, so no
/// address can contain it.
const PHRASES: &[(Kind, &str)] = &[
    (Kind::WrongPassword, "wrong password"),
    (Kind::Locked, "already locked"),
    (Kind::Untrusted, "x509: |host key "),
    (
        Kind::Full,
        "no space left|quota exceeded|bucket quota|insufficient storage|free drive threshold",
    ),
    (
        Kind::Unreachable,
        "proxyconnect |dial tcp|connect to host|could not resolve|timed out|i/o timeout",
    ),
    (
        Kind::Login,
        "401 unauthorized|403 forbidden|access denied|access key id|request signature|permission denied",
    ),
    (Kind::NotFound, "no matching id|not found in snapshot"),
    (
        Kind::Damaged,
        "verification failed|invalid data|is damaged|too short|not found in repo|already contains keys",
    ),
    (
        Kind::Unreachable,
        "connection re|connection closed|connection lost|broken pipe|handshake timeout|bad gateway",
    ),
    (
        Kind::Unreachable,
        "service unavailable|gateway timeout|head \"|get \"|post \"|put \"|ssh command exited",
    ),
];

impl Kind {
    pub(crate) fn because(self, detail: impl AsRef<str>) -> Error {
        let letters = detail.as_ref().trim().chars().take(DETAIL_CHARS_MAX);
        let detail = letters.map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
        Error { kind: self, detail }
    }

    /// The cause that one line of output names.
    pub(crate) fn of_line(line: &str) -> Self {
        let line = line.to_lowercase();
        let has = |phrases: &str| phrases.split('|').any(|phrase| line.contains(phrase));
        let is_absent = is_about_absence(&line);
        match PHRASES.iter().find(|(_, phrases)| has(phrases)).map(|(kind, _)| *kind) {
            Some(Self::Login) if has("remove(<") => Self::AppendOnly,
            Some(kind) => kind,
            None if is_absent && is_about_opening(&line) => Self::Missing,
            None if has("load(<|readfull(<") && (is_absent || has("unexpected eof")) => {
                Self::Damaged
            }
            // Most servers do not say that their disk is full.
            None if has("save(<") && has("internal error|server error|ssh_fx_failure") => {
                Self::Full
            }
            None => Self::Failed,
        }
    }

    fn summary(self) -> &'static str {
        match self {
            Self::NotInstalled => "restic 0.14 or later is not installed",
            Self::Missing => "there is no repository at this address",
            Self::WrongPassword => "the password does not open the repository",
            Self::Login => "the repository's login does not work",
            Self::Untrusted => "the repository's server is not trusted",
            Self::Unreachable => "the repository is unreachable",
            Self::Full => "the repository is full, or its server cannot write",
            Self::Damaged => "the repository is damaged",
            Self::Locked => "the repository is locked",
            Self::AppendOnly => "the repository does not allow deletions",
            Self::NotFound => "the repository does not have this backup",
            Self::Failed => "restic failed",
        }
    }

    /// The next step for an operator.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::NotInstalled => "install the package restic, and for SFTP also ssh",
            Self::Missing => "check the address, and that its disk is mounted",
            Self::WrongPassword => {
                "use the password that created it; if its folder snapshots is empty, start anew"
            }
            Self::Login => "correct the login, or its permissions on the server",
            Self::Untrusted => "put the server's ca.crt or known_hosts into the login",
            Self::Unreachable => "check the address, the server and the proxy",
            Self::Full => "free some space on the server, or keep fewer backups",
            Self::Damaged => "run `restic check --read-data` on it, or use a new repository",
            Self::Locked => "try again later; an abandoned lock is removed after 30 minutes",
            Self::AppendOnly => "turn retention off, and remove old backups on the server",
            Self::NotFound => "choose another backup",
            Self::Failed => "remove the cause that restic names, and try again",
        }
    }
}

pub(crate) fn is_about_absence(line: &str) -> bool {
    line.contains("does not exist") || line.contains("no such file")
}

/// Whether a line is about the first request to the storage, before which restic has done nothing.
pub(crate) fn is_about_opening(line: &str) -> bool {
    line.contains("(<config/>)") || line.contains("unable to open config file")
}

/// A failed operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Its cause.
    pub kind: Kind,
    /// One short line, without secrets or control characters. It may be empty.
    pub detail: String,
}

impl Error {
    /// A full disk during a restore is not that of the repository.
    pub(crate) fn of_target(self, target: &Path) -> Self {
        match self.kind {
            Kind::Full => Kind::Failed.because(format!("no space left for {}", target.display())),
            _ => self,
        }
    }

    pub(crate) fn of_start(program: &Path, error: &io::Error) -> Self {
        let is_absent = error.kind() == io::ErrorKind::NotFound;
        let kind = if is_absent { Kind::NotInstalled } else { Kind::Failed };
        kind.because(format!("{}: {error}", program.display()))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Kind::Failed.because(error.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.summary())?;
        if self.detail.is_empty() { Ok(()) } else { write!(f, ": {}", self.detail) }
    }
}

impl std::error::Error for Error {}
