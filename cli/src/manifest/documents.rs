//! Reads the files of manifests, and splits a text into its documents.

use super::{Manifest, parse, yaml};
use crate::failure::Failure;
use api::limits::DOCUMENTS_MAX;
use serde::Deserialize;
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
};

/// Largest file read, in bytes.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// Reads all manifests of a file, of standard input (`-`), or of the `.yaml`, `.yml` and `.json`
/// files of a folder in the order of their names. Calls `tenant` if a manifest needs a tenant and
/// names none.
pub(crate) async fn read(
    path: &Path,
    tenant: impl AsyncFnOnce() -> Result<String, Failure>,
) -> Result<Vec<Manifest>, Failure> {
    let texts = texts(path)?;
    let tenant = match texts.iter().any(|(_, text)| split(text).iter().any(|it| needs_tenant(it))) {
        true => tenant().await?,
        false => String::new(),
    };
    let mut all = Vec::new();
    for (location, text) in texts {
        all.extend(parse(&location, &text, &tenant)?);
    }
    if all.is_empty() {
        let message = format!("{} contains no manifest", path.display());
        return Err(Failure::usage(
            message,
            "write at least one manifest, with apiVersion, kind and metadata",
        ));
    }
    if all.len() > DOCUMENTS_MAX {
        let message = format!("{} manifests are too many for one request", all.len());
        let remedy = format!("apply at most {DOCUMENTS_MAX} at a time");
        return Err(Failure::usage(message, &remedy).at("file"));
    }
    Ok(all)
}

/// The texts of these files, with their names.
pub(crate) fn texts(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    let read = |file: PathBuf| Ok((file.display().to_string(), read_text(&file)?));
    files(path)?.into_iter().map(read).collect()
}

fn files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let unreadable = |error: std::io::Error| {
        let message = format!("{} cannot be read: {error}", path.display());
        Failure::usage(message, "check that the folder exists and its permissions")
    };
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(unreadable)? {
        let file = entry.map_err(unreadable)?.path();
        let end = file.extension().and_then(|end| end.to_str()).unwrap_or_default();
        if file.is_file() && matches!(end, "yaml" | "yml" | "json") {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

fn read_text(file: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = if file == Path::new("-") {
        std::io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)
    } else {
        fs::File::open(file).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
    };
    let failed = |why: String| {
        let message = format!("{} cannot be read: {why}", file.display());
        Failure::usage(message, "name a text file of at most 8 MiB").at("file")
    };
    read.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => failed("the file does not exist".into())
            .with_remedy("name a file or folder, or - for standard input"),
        _ => failed(error.to_string()),
    })?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(failed("the file is larger than 8 MiB".into()));
    }
    decode(&bytes).map_err(|line| {
        failed(format!("line {line} is not text in UTF-8")).with_remedy("save the file as UTF-8")
    })
}

/// Reads UTF-8 and UTF-16, as editors and shells of Windows save it. The error is the first line that is
/// neither.
pub(super) fn decode(bytes: &[u8]) -> Result<String, usize> {
    let line = |before: &str| before.matches('\n').count() + 1;
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| -> Result<String, usize> {
        // Half a unit becomes half a character, which is an error.
        let unit = |pair: &[u8]| pair.try_into().map_or(0xd800, unit);
        let mut text = String::with_capacity(bytes.len());
        for letter in char::decode_utf16(bytes.chunks(2).map(unit)) {
            text.push(letter.map_err(|_| line(&text))?);
        }
        Ok(text)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Without a mark: the first character of a manifest is ASCII.
        [1..=u8::MAX, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=u8::MAX, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let (before, _) = bytes.split_at(error.valid_up_to());
                return Err(line(&String::from_utf8_lossy(before)));
            }
        },
    };
    // PowerShell's `>>` appends UTF-16 to any file.
    match text.find('\0') {
        Some(at) => Err(line(&text[..at])),
        None => Ok(text),
    }
}

/// The fields that say whether a manifest has a tenant.
#[derive(Debug, Deserialize)]
struct TenantField {
    kind: String,
    metadata: TenantFieldMetadata,
}

#[derive(Debug, Deserialize)]
struct TenantFieldMetadata {
    #[serde(default)]
    tenant: Option<String>,
}

/// Whether a manifest needs a tenant and names none. Returns false for invalid YAML, which `parse`
/// reports with its line.
fn needs_tenant(text: &str) -> bool {
    let header: Result<TenantField, _> = yaml::read(text);
    header.is_ok_and(|it| {
        it.metadata.tenant.is_none() && !matches!(it.kind.as_str(), "Tenant" | "RoleBinding")
    })
}

/// The byte order mark, with which some editors begin a file.
const MARK: char = '\u{feff}';

/// Splits a text into its documents. Blank lines replace the text before each document, so that errors name
/// the line in the file.
pub(crate) fn split(text: &str) -> Vec<String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_marker = |line: &str, marker| {
        line.strip_prefix(marker)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))
    };
    let mut all = Vec::new();
    let (mut current, mut has_start, mut has_content) = (String::new(), false, false);
    for (number, marked) in text.lines().enumerate() {
        let line = marked.trim_start_matches(MARK);
        let (starts, ends) = (is_marker(line, "---"), is_marker(line, "..."));
        let is_directive = line.starts_with("%YAML") || line.starts_with("%TAG");
        // A mark inside a file is the start of another one that was appended.
        let is_boundary = starts || ends || is_directive || line.len() < marked.len();
        if is_boundary && has_content {
            all.push(std::mem::take(&mut current));
        }
        // Comments and `%YAML` belong to the document that starts after them.
        if is_boundary && (has_content || has_start || ends) {
            current = "\n".repeat(number);
            (has_start, has_content) = (false, false);
        }
        has_start |= starts;
        let content = match line {
            _ if ends || is_directive => "",
            _ if starts => &line["---".len()..],
            line => line,
        };
        has_content |= !content.trim_start().is_empty() && !content.trim_start().starts_with('#');
        if !ends {
            current.push_str(line);
        }
        current.push('\n');
    }
    if has_content {
        all.push(current);
    }
    all
}

/// The line on which a document of [`split`] begins.
pub(super) fn first_line(document: &str) -> usize {
    let is_content = |line: &str| !line.trim().is_empty() && !line.starts_with(['#', '%']);
    let starts = |line: &str| is_content(line) && line.trim_end() != "---";
    document.lines().position(starts).unwrap_or_default() + 1
}
