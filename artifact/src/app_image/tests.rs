//! Malformed images with all their violations, and valid images.
//!
//! Each case changes one thing in a small valid image. The test compares the whole list of (code,
//! path), so it also finds rules that report too much.

mod containers;
mod descriptors;
mod files;
mod limits;
mod packing;

use std::{
    collections::BTreeMap,
    fs,
    io::{Cursor, Read, Seek, SeekFrom, Write},
    os::unix::fs::PermissionsExt,
};

use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::*;
use crate::digest::Digest;
use model::{DriverKind, OnDisconnect};

/// `(module (func (export "_start")))`
const WASM: &[u8] =
    b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x0a\x01\x06_start\0\0\x0a\x04\x01\x02\0\x0b";

const APPLICATION: &str = r#"{"schema_version": 1, "name": "shop", "version": "1.2.3"}"#;
const PACKAGE: &str = r#"{"name": "cart", "version": "1.0.0"}"#;

/// A zip under construction.
#[derive(Clone)]
struct Image(BTreeMap<String, Vec<u8>>);

impl Image {
    /// The valid image that every case changes.
    fn base() -> Self {
        Self(BTreeMap::new())
            .with("application.json", APPLICATION)
            .with("m/package.json", PACKAGE)
            .with("m/package.wasm", WASM)
    }

    /// The same image with executables instead of a module.
    fn exec() -> Self {
        Self::base().without("m/package.wasm").with("m/package.exe.x86_64", "#!/bin/sh\n")
    }

    fn with(mut self, path: &str, content: impl AsRef<[u8]>) -> Self {
        self.0.insert(path.into(), content.as_ref().to_vec());
        self
    }

    fn without(mut self, path: &str) -> Self {
        self.0.remove(path).unwrap();
        self
    }

    fn zip_by(&self, method: CompressionMethod) -> Vec<u8> {
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        let options = SimpleFileOptions::default().compression_method(method);
        for (path, content) in &self.0 {
            if path.ends_with('/') {
                zip.add_directory(path.as_str(), options).unwrap();
            } else {
                zip.start_file(path.as_str(), options).unwrap();
                zip.write_all(content).unwrap();
            }
        }
        zip.finish().unwrap().into_inner()
    }

    fn zip(&self) -> Vec<u8> {
        self.zip_by(CompressionMethod::Deflated)
    }
}

/// Replaces `from` by `to`, which has the same length. There must be `count` occurrences.
fn patch(bytes: &[u8], from: &[u8], to: &[u8], count: usize) -> Vec<u8> {
    assert_eq!(from.len(), to.len());
    let mut patched = bytes.to_vec();
    let places: Vec<_> =
        (0..=bytes.len() - from.len()).filter(|at| &bytes[*at..*at + from.len()] == from).collect();
    assert_eq!(places.len(), count, "occurrences");
    for at in places {
        patched[at..at + to.len()].copy_from_slice(to);
    }
    patched
}

/// The base image with a file whose path in the zip is overwritten with `path`.
fn with_path(path: &[u8]) -> Vec<u8> {
    let stand_in = "~".repeat(path.len());
    patch(&Image::base().with(&stand_in, "x").zip(), stand_in.as_bytes(), path, 2)
}

/// The base image with changed header bytes of `m/package.wasm`: at offset `local` of its own
/// header, and at offset `central` of its header in the central directory.
fn with_header(local: Option<usize>, central: Option<usize>, change: impl Fn(u8) -> u8) -> Vec<u8> {
    let mut bytes = Image::base().zip();
    let name = b"m/package.wasm";
    let mut names = (0..bytes.len() - name.len()).filter(|at| bytes[*at..].starts_with(name));
    let (first, second) = (names.next().unwrap() - 30, names.next().unwrap() - 46);
    assert_eq!(&bytes[first..first + 4], b"PK\x03\x04");
    assert_eq!(&bytes[second..second + 4], b"PK\x01\x02");
    for at in local.map(|at| first + at).into_iter().chain(central.map(|at| second + at)) {
        bytes[at] = change(bytes[at]);
    }
    bytes
}

/// Limits that small test images can exceed.
fn small() -> ImageLimits {
    ImageLimits {
        image_bytes_max: 20_000,
        entries_max: 12,
        entry_bytes_max: 200_000,
        total_bytes_max: 300_000,
        ratio_free_bytes: 1000,
        descriptor_bytes_max: 5000,
        ..ImageLimits::default()
    }
}

fn violations(bytes: &[u8], limits: &ImageLimits) -> Vec<Violation> {
    match validate(Cursor::new(bytes), limits) {
        Err(ValidationError::Violations(violations)) => violations,
        other => panic!("expected violations, got {other:?}"),
    }
}

/// Asserts that validation reports exactly these (code, path).
#[track_caller]
fn assert_rejected_within(bytes: &[u8], limits: &ImageLimits, expected: &[(&str, &str)]) {
    let found = violations(bytes, limits);
    let short: Vec<_> = found.iter().map(|v| (v.code.code(), v.path.as_str())).collect();
    assert_eq!(short, expected, "{found:#?}");
    for violation in found {
        assert!(!violation.detail.is_empty() && !violation.code.remedy().is_empty());
    }
}

#[track_caller]
fn assert_rejected(image: &Image, expected: &[(&str, &str)]) {
    assert_rejected_within(&image.zip(), &ImageLimits::default(), expected);
}

/// Asserts that application.json with these added fields is rejected at this field.
#[track_caller]
fn assert_application_rejected(fields: &str, code: &str, field: &str) {
    let text = APPLICATION.replace('}', &format!(", {fields}}}"));
    let found =
        violations(&Image::base().with("application.json", text).zip(), &ImageLimits::default());
    let short: Vec<_> = found.iter().map(|v| (v.code.code(), v.field.as_str())).collect();
    assert_eq!(short, [(code, field)], "{fields}");
    assert_eq!(found[0].path, "application.json");
}

#[test]
fn a_small_image_is_valid_and_its_defaults_are_filled_in() {
    for method in [CompressionMethod::Stored, CompressionMethod::Deflated] {
        let bytes = Image::base().zip_by(method);
        let valid = validate(Cursor::new(bytes), &ImageLimits::default()).unwrap();
        assert_eq!(valid.warnings, []);
        let paths: Vec<_> = valid.index.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(paths, ["application.json", "m/package.json", "m/package.wasm"]);
        let manifest = valid.manifest;
        assert_eq!((manifest.name.as_str(), manifest.driver), ("shop", DriverKind::Wasm));
        assert_eq!(manifest.version.to_string(), "1.2.3");
        assert_eq!((manifest.num_partitions, manifest.stop_grace_ms), (1, 10_000));
        assert_eq!(manifest.on_disconnect, OnDisconnect::KeepRunning);
        assert_eq!(manifest.architectures, Architecture::ALL);
        let Payload::Wasm(file) = &manifest.modules[0].payload else { panic!() };
        assert_eq!((file.size_bytes, file.digest), (WASM.len() as u64, Digest::of(WASM)));
    }
}

#[test]
fn everything_an_image_may_have_is_read_and_survives_json() {
    let application = r#"{"schema_version": 1, "name": "shop", "version": "1.2.3-rc.1", "driver": "exec",
        "num_partitions": 65535, "on_disconnect": "stop", "stop_grace_ms": 0,
        "limits": {"cpu_millis": 250, "memory_bytes": 1048576},
        "modules": {"cart": {"args": ["-v"], "env": {"LEVEL": "debug"}}}}"#;
    let cart = r#"{"name": "cart", "version": "1.0.0", "dependencies": {"prices": "^2.1"}}"#;
    let rows = format!(r#"{{"name": "empty", "data": {{"d/rows": "{}"}}}}"#, Digest::of(b"rows"));
    let image = Image::exec()
        .with("application.json", application)
        .with("m/package.json", cart)
        .with("m/package.exe.aarch64", "#!/bin/sh\n")
        .with("a/package.json", r#"{"name": "zprices", "version": "0.1.0", "dependencies": {}}"#)
        .with("a/package.exe.aarch64", "#!/bin/sh\n")
        .with("z/package.json", r#"{"name": "prices", "version": "2.3.4"}"#)
        .with("z/package.exe.aarch64", "#!/bin/sh\n")
        .with("m/t/wstemplate.json", &rows)
        .with("m/t/d/rows", "rows")
        .with("m/s/static.json", r#"{"name": "admin"}"#)
        .with("m/s/index.html", "hello")
        .with("web/static.json", r#"{"name": "web"}"#)
        .with("web/deep/er/package.json", "not a descriptor here")
        .with("web/empty/", "");
    let valid = validate(Cursor::new(image.zip()), &ImageLimits::default()).unwrap();
    let manifest = valid.manifest;
    let names: Vec<_> = manifest.modules.iter().map(|module| module.name.as_str()).collect();
    assert_eq!(names, ["prices", "cart", "zprices"], "dependencies first, then by name");
    assert_eq!(manifest.architectures, [Architecture::Arm]);
    assert_eq!(manifest.modules[1].args, ["-v"]);
    assert_eq!(manifest.modules[1].env["LEVEL"], "debug");
    assert_eq!(manifest.num_partitions, 65535);
    assert_eq!(manifest.limits.memory_bytes, Some(1 << 20));
    assert_eq!(manifest.templates[0].data[0].path, "m/t/d/rows");
    let statics: Vec<_> = manifest.statics.iter().map(|s| (&*s.name, &*s.folder)).collect();
    assert_eq!(statics, [("admin", "m/s"), ("web", "web")]);
    let json = serde_json::to_string(&manifest).unwrap();
    assert_eq!(serde_json::from_str::<Manifest>(&json).unwrap(), manifest);
}

#[test]
fn misspelt_application_json_gives_a_warning() {
    let image = Image::base().without("application.json").with("applicaton.json", APPLICATION);
    let valid = validate(Cursor::new(image.zip()), &ImageLimits::default()).unwrap();
    assert_eq!(valid.manifest.name, "shop");
    assert_eq!(valid.warnings.len(), 1);
    assert_eq!(valid.warnings[0].code.code(), "misspelt-application-json");
    assert_rejected(
        &image.with("application.json", APPLICATION),
        &[("several-application-json", "applicaton.json")],
    );
}

#[test]
fn non_zip_is_rejected() {
    let whole = Image::base().zip();
    let limits = ImageLimits::default();
    for bytes in [&b""[..], b"PK", &[0; 4000], &whole[..whole.len() - 1], &whole[1..]] {
        assert_rejected_within(bytes, &limits, &[("not-a-zip", "")]);
    }
}

#[test]
fn read_error_is_no_violation() {
    struct Broken(Cursor<Vec<u8>>);
    impl Read for Broken {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            if self.0.position() < 60 {
                return Err(std::io::Error::other("the disk is gone"));
            }
            self.0.read(buffer)
        }
    }
    impl Seek for Broken {
        fn seek(&mut self, to: SeekFrom) -> std::io::Result<u64> {
            self.0.seek(to)
        }
    }
    let result = validate(Broken(Cursor::new(Image::base().zip())), &ImageLimits::default());
    let Err(ValidationError::Read(error)) = result else { panic!("{result:?}") };
    assert_eq!(error.to_string(), "the disk is gone");
}

#[test]
fn streamed_zip_is_accepted() {
    let mut zip = ZipWriter::new_stream(Vec::new());
    for (path, content) in &Image::base().0 {
        zip.start_file(path.as_str(), SimpleFileOptions::default()).unwrap();
        zip.write_all(content).unwrap();
    }
    let streamed = zip.finish().unwrap().into_inner();
    assert!(streamed.windows(4).any(|bytes| bytes == b"PK\x07\x08"), "it has data descriptors");
    let valid = validate(Cursor::new(streamed), &ImageLimits::default()).unwrap();
    assert_eq!(valid, validate(Cursor::new(Image::base().zip()), &ImageLimits::default()).unwrap());
}

#[test]
fn unreadable_entries_are_rejected() {
    let limits = ImageLimits::default();
    let path = "m/package.wasm";
    let encrypted = with_header(Some(6), Some(8), |flags| flags | 1);
    assert_rejected_within(&encrypted, &limits, &[("encrypted-entry", path)]);
    let compressed = with_header(Some(8), Some(10), |_| 12);
    assert_rejected_within(&compressed, &limits, &[("unsupported-compression", path)]);
    let checksum = with_header(Some(14), Some(16), |byte| byte ^ 1);
    assert_rejected_within(&checksum, &limits, &[("corrupt-entry", path)]);
}

#[test]
fn two_headers_of_one_entry_must_agree() {
    let disagreeing = with_header(Some(30), None, |_| b'x');
    let expected = [("header-mismatch", "m/package.wasm")];
    assert_rejected_within(&disagreeing, &ImageLimits::default(), &expected);
}

#[test]
fn overlapping_entries_are_rejected() {
    // The second entry of the central directory points at the first entry's bytes.
    let bytes = Image::base().with("m/package.json", APPLICATION).zip();
    let name = b"m/package.json";
    let at = (0..bytes.len()).rfind(|at| bytes[*at..].starts_with(name)).unwrap() - 46;
    let mut overlapping = bytes;
    overlapping[at + 42..at + 46].copy_from_slice(&[0; 4]);
    let found = violations(&overlapping, &ImageLimits::default());
    let codes: Vec<_> = found.iter().map(|violation| violation.code.code()).collect();
    assert_eq!(codes, ["overlapping-entries", "header-mismatch"]);
}

#[test]
fn escaping_paths_are_rejected() {
    let limits = ImageLimits::default();
    for (path, code) in [
        ("/etc/passwd", "absolute-path"),
        ("C:/boot.ini", "absolute-path"),
        ("\\\\host\\share", "absolute-path"),
        ("../../etc/passwd", "path-escape"),
        ("m/../../x", "path-escape"),
        ("m\\..\\..\\x", "path-escape"),
        ("m/./x", "bad-path"),
        ("m//x", "bad-path"),
        ("m\\x", "bad-path"),
    ] {
        assert_rejected_within(&with_path(path.as_bytes()), &limits, &[(code, path)]);
    }
    assert_rejected_within(&with_path(b"m/\x1b[2J"), &limits, &[("bad-path", "m/\\u{1b}[2J")]);
    assert_rejected_within(
        &with_path(b"m/\xff\xfe"),
        &limits,
        &[("bad-path", "m/\u{fffd}\u{fffd}")],
    );
}

#[test]
fn colliding_paths_are_rejected() {
    let limits = ImageLimits::default();
    let same = Image::base().with("m/package.wasn", "x").zip();
    let same = patch(&same, b"m/package.wasn", b"m/package.wasm", 2);
    assert_rejected_within(&same, &limits, &[("duplicate-entry", "m/package.wasm")]);
    let both = Image::base()
        .with("s/static.json", r#"{"name": "s"}"#)
        .with("s/a", "x")
        .with("s/b/c", "x")
        .zip();
    let both = patch(&both, b"s/b/c", b"s/a/c", 2);
    assert_rejected_within(&both, &limits, &[("file-and-folder", "s/a/c")]);
    assert_rejected(
        &Image::base().with("m/PACKAGE.wasm", WASM),
        &[("unknown-file-in-module", "m/PACKAGE.wasm"), ("case-collision", "m/package.wasm")],
    );
}

#[test]
fn links_and_devices_are_rejected() {
    let mut zip = ZipWriter::new_append(Cursor::new(Image::base().zip())).unwrap();
    zip.add_symlink("m/link", "/etc/passwd", SimpleFileOptions::default()).unwrap();
    let linked = zip.finish().unwrap().into_inner();
    assert_rejected_within(&linked, &ImageLimits::default(), &[("symlink", "m/link")]);

    // The high half of the external attributes is the Unix mode. Make the file a character device.
    let device = with_header(None, Some(41), |_| 0o020);
    let expected = [("special-file", "m/package.wasm")];
    assert_rejected_within(&device, &ImageLimits::default(), &expected);
}

#[test]
fn unknown_files_and_folders_are_rejected() {
    assert_rejected(
        &Image::base().without("application.json"),
        &[("missing-application-json", "application.json")],
    );
    assert_rejected(
        &Image::base().with("README.md", "hi"),
        &[("unknown-file-at-root", "README.md")],
    );
    assert_rejected(&Image::base().with("notes/a.txt", "hi"), &[("unknown-folder", "notes/")]);
    assert_rejected(&Image::base().with("empty/", ""), &[("unknown-folder", "empty/")]);
    assert_rejected(&Image::base().with("m/notes/a.txt", "hi"), &[("unknown-folder", "m/notes/")]);
    assert_rejected(
        &Image::base().with("m/main.c", "hi"),
        &[("unknown-file-in-module", "m/main.c")],
    );
    assert_rejected(
        &Image::base().with("m/static.json", r#"{"name": "s"}"#),
        &[("ambiguous-folder", "m/")],
    );
    assert_rejected(
        &Image::base().without("m/package.json").without("m/package.wasm"),
        &[("no-module", "")],
    );
}

#[test]
fn every_code_is_documented_and_every_documented_code_exists() {
    let page = include_str!("../../../docs/image-violations.md");
    let headings = page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    let mut documented: Vec<&str> = headings.collect();
    let violations = ViolationCode::ALL.iter().map(|code| code.code());
    let mut known: Vec<&str> =
        violations.chain(WarningCode::ALL.iter().map(|code| code.code())).collect();
    documented.sort_unstable();
    known.sort_unstable();
    assert_eq!(documented, known);
    known.dedup();
    assert_eq!(documented.len(), known.len(), "codes are unique");
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..Default::default() })]

        #[test]
        fn corrupted_zip_never_panics_or_passes_with_other_files(
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        ) {
            let bytes = Image::base().zip();
            let expected = validate(Cursor::new(&bytes), &ImageLimits::default()).unwrap();
            let mut changed = bytes;
            for (at, value) in changes {
                let at = at.index(changed.len());
                changed[at] = value;
            }
            // Times and attributes may change, but a valid image must have the same files.
            if let Ok(valid) = validate(Cursor::new(changed), &small()) {
                prop_assert_eq!(valid.index, expected.index);
            }
        }
    }
}
