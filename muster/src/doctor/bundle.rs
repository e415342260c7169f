//! Writes the archive for a bug report.
//!
//! It copies no file. It has the report, and the facts that the checks have attached, field by field. So a new kind of
//! secret cannot get into it by lying in a folder.

use super::{now_ms, report::Report};
use cli::{Failure, bytes_text, exit};
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use std::{
    io,
    path::{Path, PathBuf},
};

const FOLDER: &str = "muster-doctor";

/// An archive, with the names and sizes of its files.
pub(super) struct Written {
    path: PathBuf,
    files: Vec<(&'static str, usize)>,
}

impl Written {
    pub(super) fn to_json(&self) -> Value {
        let files = self.files.iter().map(|(name, bytes)| json!({ "name": name, "bytes": bytes }));
        json!({ "path": self.path.to_string_lossy(), "files": files.collect::<Vec<_>>() })
    }

    pub(super) fn to_text(&self) -> String {
        let line =
            |(name, bytes): &(&str, usize)| format!("  {name:<21} {}\n", bytes_text(*bytes as u64));
        let files: String = self.files.iter().map(line).collect();
        let path = self.path.display();
        format!(
            "\nwrote {path}, which has names and addresses, but no secrets and no logs:\n{files}"
        )
    }
}

/// Rejects a path before the checks take their time.
pub(super) fn check_path(path: &Path) -> Result<(), Failure> {
    let problem = if path.symlink_metadata().is_ok() {
        "exists already"
    } else if !folder_of(path).is_dir() {
        "is in a folder that does not exist"
    } else {
        return Ok(());
    };
    let message = format!("{} {problem}", path.display());
    Err(Failure::usage(message, "name a new file with --bundle FILE").at("bundle"))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub(super) fn write(path: &Path, report: &Report) -> Result<Written, Failure> {
    let mut files = vec![
        ("report.txt", report.to_text()),
        ("report.json", format!("{:#}\n", report.to_json())),
    ];
    files.extend(report.facts.iter().map(|(name, facts)| (*name, format!("{facts:#}\n"))));
    pack(path, &files).map_err(|error| {
        let message = format!("{} cannot be written: {error}", path.display());
        Failure::of(exit::ERROR, "OUTPUT", message, "name another file with --bundle FILE")
    })?;
    let files = files.into_iter().map(|(name, text)| (name, text.len())).collect();
    Ok(Written { path: path.to_owned(), files })
}

/// The file has mode 0600, appears whole or not at all, and replaces nothing.
fn pack(path: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let partial = tempfile::NamedTempFile::new_in(folder_of(path))?;
    let mut archive = tar::Builder::new(GzEncoder::new(partial, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now_ms() / 1_000);
        archive.append_data(&mut header, format!("{FOLDER}/{name}"), text.as_bytes())?;
    }
    let whole = archive.into_inner()?.finish()?;
    whole.persist_noclobber(path).map(drop).map_err(|failed| failed.error)
}

/// Keeps the numbers and switches of settings. Texts and lists may be commands with passwords.
pub(super) fn without_texts(settings: Value) -> Value {
    match settings {
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, without_texts(value))).collect()
        }
        Value::String(text) if !text.is_empty() => json!("(left out)"),
        Value::Array(items) if !items.is_empty() => json!("(left out)"),
        plain => plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent_verb::settings::AgentSettings;
    use std::fs;

    #[test]
    fn settings_keep_their_numbers_only() {
        let flags = [("host.check_command", "curl -u ann:hush"), ("network.address", "hush")];
        let flags = flags.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = json!(AgentSettings::load(None, [], flags).unwrap());
        assert_eq!(settings.to_string().matches("hush").count(), 2);
        let kept = without_texts(settings);
        assert!(!kept.to_string().contains("hush") && kept["work"]["steps_max"] == 8, "{kept}");
    }

    #[test]
    fn file_that_appears_during_the_checks_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("report.tar.gz");
        fs::write(&path, "mine").unwrap();
        assert!(pack(&path, &[]).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
