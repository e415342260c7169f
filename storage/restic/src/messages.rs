//! Reads the standard error of one restic process.

use crate::{
    Kind,
    check::Findings,
    error::{is_about_absence, is_about_opening},
};
use std::{collections::BTreeMap, io};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

const LINE_BYTES_MAX: u64 = 16 << 10;
const RETRY: &str = " returned error, retrying after ";
/// The ends of errors about a file that has vanished. Its name comes earlier, and may have any words.
const VANISHED: [&str; 3] = ["no such file or directory", "not a directory", "does not exist"];

/// The findings in the messages of one process.
#[derive(Default)]
pub(crate) struct Messages {
    /// The failures of each request.
    retries: BTreeMap<String, u32>,
    pub(crate) last_retry: String,
    /// The line that explains a failure best.
    pub(crate) cause: Option<(Kind, String)>,
    pub(crate) failed_to_open: bool,
    pub(crate) has_skipped_snapshots: bool,
    /// A key that restic has listed and then not found, which has ended its run.
    pub(crate) lost_key: Option<String>,
    /// Whether the process reads volumes in use, so that its errors in plain text are about their files.
    pub(crate) reads_in_place: bool,
    /// Whether a file could not be saved, although it had not vanished.
    pub(crate) has_unread_files: bool,
    pub(crate) findings: Findings,
}

fn lost_key(line: &str) -> Option<String> {
    let (key, _) = line.strip_prefix("Load(<key/")?.split_once('>')?;
    is_about_absence(line).then(|| key.to_owned())
}

impl Messages {
    /// Returns whether restic may continue.
    fn add(&mut self, line: &str) -> bool {
        let json = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
        let text = json["message"].as_str().or(json["error"]["message"].as_str()).unwrap_or(line);
        let text = text.trim().trim_start_matches("Fatal: ");
        let kind = Kind::of_line(text);
        let is_plain_error = self.reads_in_place && line.starts_with("error: ");
        if is_plain_error || json["message_type"] == "error" && json["during"] != "scan" {
            let has_vanished = VANISHED.iter().any(|end| text.ends_with(end));
            self.has_unread_files |= !has_vanished;
            if has_vanished && (is_plain_error || json["during"] == "archival") {
                return true;
            }
        }
        self.has_skipped_snapshots |= text.contains(" load snapshot ") && !is_about_absence(text);
        // Other writers remove their locks and snapshots at any time.
        let is_harmless = ["Load(<lock", "Remove(<lock", "Load(<snapshot"];
        if text.is_empty() || is_harmless.iter().any(|request| text.starts_with(request)) {
            return true;
        }
        let Some((request, rest)) = text.split_once(RETRY) else {
            self.findings.add(kind, text);
            self.lost_key = self.lost_key.take().or_else(|| lost_key(text));
            self.failed_to_open |= text.contains("unable to open config file");
            let is_better = |(known, _): &(Kind, String)| {
                *known == Kind::Failed && (kind != Kind::Failed || text.len() < line.trim().len())
            };
            if self.cause.as_ref().is_none_or(is_better) {
                self.cause = Some((kind, text.to_owned()));
            }
            return true;
        };
        let reason = rest.split_once(": ").map_or(rest, |(_, reason)| reason);
        reason.clone_into(&mut self.last_retry);
        let failures = self.retries.entry(request.to_owned()).or_default();
        *failures += 1;
        let failures_max = match kind {
            Kind::Login | Kind::Untrusted | Kind::Missing | Kind::AppendOnly => 1,
            _ if is_about_opening(text) => 2,
            Kind::Full => 3,
            Kind::Damaged => 4,
            Kind::Unreachable => u32::MAX,
            _ => 9,
        };
        if *failures < failures_max {
            return true;
        }
        self.failed_to_open = is_about_opening(text);
        self.lost_key = lost_key(text);
        let is_guess = kind == Kind::Full && Kind::of_line(reason) != Kind::Full;
        let guess = if is_guess { "probably, because every write ends with " } else { "" };
        self.cause = Some((kind, format!("{guess}{reason}")));
        false
    }

    pub(crate) async fn read(&mut self, from: impl AsyncRead + Unpin) -> io::Result<()> {
        let (mut from, mut line) = (BufReader::new(from), Vec::new());
        while (&mut from).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? > 0 {
            if !self.add(&String::from_utf8_lossy(&line)) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            line.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_vanished_files_may_be_missing_from_a_live_backup() {
        let archival = |error: &str| {
            format!(r#"{{"message_type":"error","error":{error},"during":"archival"}}"#)
        };
        for (line, is_unread) in [
            (
                "error: NodeFromFileInfo: xattr.list data/a: no such file or directory\n".into(),
                false,
            ),
            ("error: lstat data/a/b: not a directory\n".into(), false),
            ("error: read data/no such file: input/output error\n".into(), true),
            (archival(r#"{"message":"lstat data/a: no such file or directory"}"#), false),
            (archival(r#"{"message":"open data/does not exist: permission denied"}"#), true),
            (archival("{}"), true),
        ] {
            let mut messages = Messages { reads_in_place: true, ..Messages::default() };
            messages.add(&line);
            assert_eq!(messages.has_unread_files, is_unread, "{line}");
        }
    }
}
