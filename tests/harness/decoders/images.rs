//! Images: an uploaded zip, and its descriptors and modules one by one.

use artifact::{
    ImageLimits,
    app_image::{
        Manifest, ValidImage, extract,
        files::{FileList, ListedImage},
        pack, validate,
    },
    delta::DeltaReader,
};
use std::{
    collections::BTreeSet,
    fs,
    io::{self, Cursor, Read, Write},
    path::{Component, Path, PathBuf},
    sync::LazyLock,
};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

/// Limits that a small input must not exceed.
pub(super) fn limits() -> ImageLimits {
    const MIB: u64 = 1 << 20;
    ImageLimits {
        image_bytes_max: MIB,
        entries_max: 64,
        directory_bytes_max: MIB / 4,
        entry_bytes_max: 2 * MIB,
        total_bytes_max: 4 * MIB,
        violations_max: 50,
        ..ImageLimits::default()
    }
}

/// A whole image. A valid one is unpacked and packed again without a change.
pub(super) fn images(bytes: &[u8]) -> bool {
    let Ok(image) = validate(Cursor::new(bytes), &limits()) else { return false };
    described(&image.manifest);
    let place = tempfile::tempdir_in(shelf()).expect("a folder");
    let folder = place.path().join("image");
    extract(Cursor::new(bytes), &image, &folder).expect("a valid image can be extracted");
    let indexed: BTreeSet<PathBuf> =
        image.index.iter().map(|file| file.path.clone().into()).collect();
    let mut written = BTreeSet::new();
    files(&folder, &folder, &mut written);
    assert_eq!(written, indexed, "the index names the extracted files");
    let beside: Vec<_> = fs::read_dir(place.path()).expect("a folder").collect();
    assert_eq!(beside.len(), 1, "nothing is written beside it");
    let mut zip = Cursor::new(Vec::new());
    pack(&folder, &mut zip, &limits()).expect("an extracted image can be packed");
    let again = validate(zip, &limits()).expect("and is valid");
    let ValidImage { manifest, index, .. } = image;
    assert_eq!((again.manifest, again.index), (manifest, index), "and says the same");
    true
}

/// Further entries in the JSON of a valid list of files. No path of an accepted one leaves its folder.
pub(super) fn file_lists(bytes: &[u8]) -> bool {
    static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let application = APPLICATION.replace("DRIVER", "exec");
        let parts = [
            ("application.json", application.as_bytes()),
            ("one/package.json", br#"{"name": "one", "version": "1.0.0"}"#),
            ("one/package.exe.x86_64", b"#!/bin/sh\n"),
        ];
        let zip = zipped(&parts, CompressionMethod::Stored);
        let image = validate(Cursor::new(&zip), &limits()).expect("a valid image");
        let listed = ListedImage::of(Cursor::new(&zip), image).expect("a zip").expect("a list");
        let list = FileList::decode(&listed.list, &limits()).expect("a valid list");
        serde_json::to_vec(&list).expect("a list can be written")
    });
    let (entries, end) = VALID.split_at(VALID.len() - "]}".len());
    let text = [entries, b",".as_slice(), bytes, end].concat();
    let Ok(list) = FileList::parse(&text, &limits()) else { return false };
    for number in list.needed("x86_64") {
        let path = Path::new(&list.files[number].file.path);
        assert!(path.components().all(|part| matches!(part, Component::Normal(_))), "{path:?}");
    }
    true
}

/// The first megabyte of a layer from its delta. Each old file has the same bytes.
pub(super) fn deltas(bytes: &[u8]) -> bool {
    let layer = DeltaReader::new(bytes, |_, _: &Path| Ok(Cursor::new([b'a'; 100])));
    layer.and_then(|layer| io::copy(&mut layer.take(1 << 20), &mut io::sink())).is_ok()
}

/// A folder in memory, if the machine has one.
fn shelf() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    if memory.is_dir() { memory } else { std::env::temp_dir() }
}

fn files(root: &Path, folder: &Path, found: &mut BTreeSet<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let entry = entry.expect("an entry");
        let (path, kind) = (entry.path(), entry.file_type().expect("a kind"));
        if kind.is_dir() {
            files(root, &path, found);
        } else {
            assert!(kind.is_file(), "{} is a file", path.display());
            found.insert(path.strip_prefix(root).expect("below it").to_owned());
        }
    }
}

/// Agents read an image's description as it was written.
fn described(manifest: &Manifest) {
    let text = serde_json::to_vec(manifest).expect("a manifest can be written");
    let again: Manifest = serde_json::from_slice(&text).expect("and read");
    assert_eq!(&again, manifest, "a manifest is another one after its way back");
}

/// The descriptors of an image with one module: `application.json`, then `package.json` and the other files
/// of its folder, each terminated by a zero byte.
pub(super) fn descriptors(bytes: &[u8]) -> bool {
    let texts: Vec<&[u8]> = bytes.splitn(4, |byte| *byte == 0).collect();
    let names =
        ["application.json", "one/package.json", "two/wstemplate.json", "three/static.json"];
    let mut parts: Vec<_> = names.into_iter().zip(texts).collect();
    parts.push(("one/package.exe.x86_64", b"#!/bin/sh\n"));
    if texts_in(bytes) > 3 {
        parts.push(("three/index.html", b"hello"));
    }
    judged(&parts)
}

fn texts_in(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == 0).count() + 1
}

/// A module of an image: wasm, or an executable if the first byte is `e`, or a container if it is `c`.
pub(super) fn modules(bytes: &[u8]) -> bool {
    let Some((kind, module)) = super::kind_of(bytes) else { return false };
    let (driver, name) = match kind {
        b'e' => ("exec", "one/package.exe.x86_64"),
        b'c' => ("container", "one/package.container"),
        _ => ("wasm", "one/package.wasm"),
    };
    let application = APPLICATION.replace("DRIVER", driver);
    let parts = [
        ("application.json", application.as_bytes()),
        ("one/package.json", br#"{"name": "one", "version": "1.0.0"}"#),
        (name, module),
    ];
    judged(&parts)
}

/// Content of `application.json`.
const APPLICATION: &str = r#"{"schema_version": 1, "name": "one", "version": "1.0.0",
    "driver": "DRIVER", "num_partitions": 1}"#;

fn judged(parts: &[(&str, &[u8])]) -> bool {
    let zip = zipped(parts, CompressionMethod::Stored);
    match validate(Cursor::new(zip), &limits()) {
        Ok(image) => {
            described(&image.manifest);
            true
        }
        Err(_) => false,
    }
}

/// A zip of these files.
pub(super) fn zipped(parts: &[(&str, &[u8])], method: CompressionMethod) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(method);
    for (name, content) in parts {
        zip.start_file(*name, options).expect("memory takes it");
        zip.write_all(content).expect("memory takes it");
    }
    zip.finish().expect("memory takes it").into_inner()
}
