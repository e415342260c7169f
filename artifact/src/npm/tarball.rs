//! The request of `npm publish`, and the checksums of tarballs.

use super::{NpmError, invalid};
use base64::{Engine, prelude::BASE64_STANDARD};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512, digest};
use serde_json::{Value, json};
use std::io::Read;

/// Largest tarball.
pub const TARBALL_BYTES_MAX: usize = 256 << 20;
/// Most bytes that are unpacked in the search for `package.json`.
const UNPACKED_BYTES_MAX: u64 = 4 << 30;
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
/// The tarball has the rest.
const README_CHARS_MAX: usize = 64 << 10;
const VERSION_BYTES_MAX: usize = 100;

/// A new version whose tarball was checked.
#[derive(Debug)]
pub struct Publication {
    /// The version.
    pub version: String,
    /// Its tarball.
    pub tarball: Vec<u8>,
    pub(super) manifest: Value,
    pub(super) tags: Vec<String>,
    pub(super) readme: String,
}

impl Publication {
    /// Whether a document has a tarball, and so is no deprecation.
    pub fn is_in(sent: &Value) -> bool {
        sent["_attachments"].as_object().is_some_and(|files| !files.is_empty())
    }

    /// Reads the document that the operator `by` sent for a package.
    ///
    /// # Errors
    /// It has not exactly one version, or the tarball is not that of the version.
    pub fn read(name: &str, sent: &Value, by: &str) -> Result<Self, NpmError> {
        if name.contains(|c: char| c.is_ascii_uppercase()) {
            return invalid("the name of a new package has no upper-case letters");
        }
        let versions = sent["versions"].as_object().filter(|all| all.len() == 1);
        let Some((version, Value::Object(manifest))) = versions.and_then(|all| all.iter().next())
        else {
            return invalid("publish one version at a time");
        };
        let is_plain = semver::Version::parse(version).is_ok_and(|it| it.build.is_empty());
        if !is_plain || version.len() > VERSION_BYTES_MAX {
            return invalid("a version is like 1.2.3 or 1.2.3-rc.1, with up to 100 characters");
        }
        let mut files = sent["_attachments"].as_object().into_iter().flatten();
        let data =
            files.find(|(file, _)| file.ends_with(".tgz")).and_then(|(_, it)| it["data"].as_str());
        let tarball = data.and_then(|data| BASE64_STANDARD.decode(data).ok());
        let Some(tarball) = tarball.filter(|it| it.len() <= TARBALL_BYTES_MAX) else {
            return invalid("the request needs a tarball of up to 256 MiB, in base64");
        };
        let mut manifest = manifest.clone();
        verify(manifest.get("dist").unwrap_or(&Value::Null), &tarball)?;
        let inner = package_json(&tarball).unwrap_or_default();
        // npm publishes v1.0.0 and 1.0.0+abc as 1.0.0.
        let packed = inner["version"]
            .as_str()
            .and_then(|it| it.trim().trim_start_matches(['v', '=']).split('+').next());
        if inner["name"] != name || packed != Some(version) {
            return invalid(format!("the tarball has no package.json of {name}@{version}"));
        }
        let readme = manifest
            .remove("readme")
            .filter(Value::is_string)
            .unwrap_or_else(|| sent["readme"].clone());
        if serde_json::to_vec(&manifest).map_or(true, |it| it.len() as u64 > MANIFEST_BYTES_MAX) {
            return invalid("the manifest of a version has up to 1 MiB");
        }
        let dist = json!({
            "integrity": format!("sha512-{}", BASE64_STANDARD.encode(digest(&SHA512, &tarball))),
            "shasum": hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &tarball)),
        });
        let own = [
            ("name", json!(name)),
            ("version", json!(version)),
            ("dist", dist),
            ("_npmUser", json!({ "name": by })),
        ];
        manifest.extend(own.map(|(key, value)| (key.to_owned(), value)));
        let tags =
            sent["dist-tags"].as_object().into_iter().flatten().filter(|(_, it)| *it == version);
        Ok(Self {
            version: version.clone(),
            tarball,
            manifest: manifest.into(),
            tags: tags.map(|(tag, _)| tag.clone()).collect(),
            readme: readme.as_str().unwrap_or_default().chars().take(README_CHARS_MAX).collect(),
        })
    }
}

/// Checks a tarball against all checksums in the field `dist` of its version.
///
/// # Errors
/// One differs, or there is none.
pub fn verify(dist: &Value, tarball: &[u8]) -> Result<(), NpmError> {
    let algorithms = [
        ("sha512", &SHA512),
        ("sha384", &SHA384),
        ("sha256", &SHA256),
        ("sha1", &SHA1_FOR_LEGACY_USE_ONLY),
    ];
    let stated = dist["integrity"].as_str().unwrap_or_default();
    let by_integrity = algorithms.into_iter().filter_map(|(word, algorithm)| {
        let sums = stated
            .split_whitespace()
            .filter_map(|it| it.strip_prefix(word)?.strip_prefix('-')?.split('?').next());
        let sums: Vec<&str> = sums.collect();
        (!sums.is_empty())
            .then(|| sums.contains(&&*BASE64_STANDARD.encode(digest(algorithm, tarball))))
    });
    let by_shasum = dist["shasum"].as_str().map(|it| {
        it.eq_ignore_ascii_case(&hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, tarball)))
    });
    match by_integrity.chain(by_shasum).min() {
        Some(true) => Ok(()),
        Some(false) => invalid("the tarball does not match its checksum"),
        None => invalid("the version has neither dist.integrity nor dist.shasum"),
    }
}

/// The file `FOLDER/package.json` of a tarball.
fn package_json(tarball: &[u8]) -> Option<Value> {
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(tarball).take(UNPACKED_BYTES_MAX));
    // Raw, because the reader would hold a long name of any size in memory.
    let entry = archive.entries().ok()?.raw(true).map_while(Result::ok).find(|entry| {
        let path = entry.path_bytes();
        let path = String::from_utf8_lossy(&path);
        entry.header().entry_type().is_file()
            && path
                .trim_start_matches("./")
                .split_once('/')
                .is_some_and(|(_, file)| file == "package.json")
    })?;
    let mut text = String::new();
    entry.take(MANIFEST_BYTES_MAX).read_to_string(&mut text).ok()?;
    serde_json::from_str(text.trim_start_matches('\u{feff}')).ok()
}
