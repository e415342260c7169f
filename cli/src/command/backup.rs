//! `muster control backup`: writes the whole state of the control nodes into a file, or has a node
//! upload it.
//!
//! The backup goes to `FILE.new`, which only its owner may read. It gets its name after its digest
//! is checked and the file is synced.

use crate::{
    client::Client,
    command::Session,
    failure::{Failure, exit},
    render::{self, say},
    retry::TryResult,
};
use api::{rpc, v1};
use artifact::Hasher;
use serde_json::json;
use std::{
    collections::VecDeque,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};
use storage::Replacement;

/// Length of the digest at the end of a backup.
const DIGEST_BYTES: usize = 32;
/// How often a backup is started, if its stream breaks.
const TRIES_MAX: usize = 3;
/// A node that sends nothing for this long is given up.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `muster control backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster control backup state.backup\n  \
    muster control backup /backups/$(date +%F).backup -o json\n  \
    muster control backup --upload\n\
    \n\
    A backup file holds every write acknowledged before it, and hashes of tokens, but\n\
    no private keys and no images. Only its owner may read the file. An existing\n\
    FILE is replaced when the backup is complete.\n\
    \n\
    To try changes and outages on it, run `muster what-if --from FILE`. To restore a\n\
    control plane that lost all of its control nodes, run `muster serve --restore FILE`.\n\
    That needs a copy of the control plane's authority too, which you make once: see\n\
    docs/backups.md.")]
pub struct Arguments {
    /// File to write
    #[arg(required_unless_present = "upload")]
    file: Option<PathBuf>,
    /// Upload the state, the registry's files and the audit log to the repository in the node's settings
    #[arg(long, conflicts_with = "file")]
    upload: bool,
}

/// A finished backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupInfo {
    /// Revision of the state in the backup.
    pub revision: u64,
    /// Size of the file.
    pub bytes: u64,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { file: Some(file), upload: false } = arguments else {
        return upload(session).await;
    };
    let BackupInfo { revision, bytes } = take(&session.client, file).await?;
    if session.printer.is_structured() {
        let file = file.display().to_string();
        return session.printer.document(
            &json!({ "file": file, "revision": revision.to_string(), "bytes": bytes.to_string() }),
        );
    }
    session.printer.text(&format!("{}: revision {revision}, {bytes} bytes\n", file.display()))
}

async fn upload(session: &Session) -> Result<(), Failure> {
    let client = &session.client;
    let mut answers =
        client.call(rpc::control_plane::UploadBackup, v1::UploadBackupRequest {}).await?;
    say("uploading; the first backup can take long");
    let ended = || tonic::Status::unavailable("the node stopped before the backup was complete");
    let answer = answers.message().await.and_then(|answer| answer.ok_or_else(ended));
    let backup = answer.map_err(|status| client.failure(&status, 1))?;
    backup.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
    say(if backup.has_authority_key {
        "warning: the backup has the authority's key, so the repository's password gives full control"
    } else {
        "note: a restore also needs your copy of authority.pem and authority.key"
    });
    if session.printer.is_structured() {
        return session.printer.document(&client.json(&backup)?);
    }
    session.printer.text(&format!(
        "uploaded backup {}: revision {}, registry files {}, new data {}\n",
        backup.id,
        backup.revision,
        backup.registry_files,
        render::bytes(backup.added_bytes)
    ))
}

/// Writes a backup into a file.
pub(crate) async fn take(client: &Client, file: &Path) -> Result<BackupInfo, Failure> {
    let mut tries = 0;
    loop {
        tries += 1;
        match attempt(client, file).await {
            Err(FailedAttempt { failure, retry_elsewhere }) => {
                if !retry_elsewhere || tries == TRIES_MAX {
                    return Err(failure);
                }
                client.next_server();
            }
            Ok(taken) => return Ok(taken),
        }
    }
}

/// Why a try failed, and whether to retry at another node.
struct FailedAttempt {
    failure: Failure,
    retry_elsewhere: bool,
}

impl From<Failure> for FailedAttempt {
    fn from(failure: Failure) -> Self {
        Self { failure, retry_elsewhere: false }
    }
}

async fn attempt(client: &Client, file: &Path) -> Result<BackupInfo, FailedAttempt> {
    let failed = |error: io::Error| {
        let message = format!("{} cannot be written: {error}", file.display());
        Failure::of(exit::ERROR, "BACKUP_FILE", message, "name a file in a writable folder")
            .at("file")
    };
    let mut chunks = client.call(rpc::control_plane::Backup, v1::BackupRequest {}).await?;
    let mut writer = BackupWriter::create(file).map_err(failed)?;
    let mut revision = 0;
    // The bar is drawn on terminals only.
    let bar = indicatif::ProgressBar::no_length();
    if let Ok(style) = indicatif::ProgressStyle::with_template("backing up: {bytes}") {
        bar.set_style(style);
    }
    loop {
        let next = tokio::time::timeout(IDLE_TIMEOUT, chunks.message()).await;
        let next = next.unwrap_or_else(|_| {
            Err(tonic::Status::deadline_exceeded("the node stopped sending the backup"))
        });
        match next {
            Ok(Some(chunk)) => {
                revision = chunk.revision;
                writer.write(&chunk.data).map_err(failed)?;
                bar.inc(chunk.data.len() as u64);
            }
            Ok(None) => break,
            Err(status) => {
                let retry_elsewhere = TryResult::of(&status) != TryResult::Rejected;
                return Err(FailedAttempt { failure: client.failure(&status, 1), retry_elsewhere });
            }
        }
    }
    bar.finish_and_clear();
    if !writer.is_whole() {
        let message = "the received backup is incomplete or damaged".to_owned();
        let failure = Failure::of(exit::ERROR, "BACKUP_DAMAGED", message, "run the command again");
        return Err(FailedAttempt { failure, retry_elsewhere: true });
    }
    writer.new.commit().map_err(failed)?;
    Ok(BackupInfo { revision, bytes: writer.bytes })
}

/// Writes a backup to disk and hashes it.
struct BackupWriter {
    new: Replacement,
    hasher: Hasher,
    /// The newest bytes, which may be the digest of all bytes before them.
    tail: VecDeque<u8>,
    bytes: u64,
}

impl BackupWriter {
    fn create(path: &Path) -> io::Result<Self> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".new");
        let new = Replacement::via(temporary.into(), path, 0o600)?;
        Ok(Self { new, hasher: Hasher::new(), tail: VecDeque::new(), bytes: 0 })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.tail.extend(bytes);
        let body = self.tail.len().saturating_sub(DIGEST_BYTES);
        let body: Vec<u8> = self.tail.drain(..body).collect();
        self.hasher.update(&body);
        self.new.file.write_all(bytes)
    }

    fn is_whole(&self) -> bool {
        let digest = self.hasher.clone().finish();
        self.tail.iter().eq(digest.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use artifact::Digest;

    #[test]
    fn incomplete_backup_is_not_renamed_into_place() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.backup");
        let body = vec![7; 1_000];
        let whole = [&body[..], Digest::of(&body).as_bytes()].concat();
        for (length, piece) in [(1_032, 1), (1_032, 100), (1_032, 1_032), (1_031, 7), (900, 50)] {
            let mut writer = BackupWriter::create(&path).unwrap();
            whole[..length].chunks(piece).for_each(|chunk| writer.write(chunk).unwrap());
            assert_eq!(writer.is_whole(), length == whole.len(), "{length} by {piece}");
            assert!(!path.exists());
        }
    }
}
