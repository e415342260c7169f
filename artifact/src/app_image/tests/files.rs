//! Lists of files, and the cache of a host. `node` tests them over the network.

use std::{collections::BTreeSet, os::unix::fs::MetadataExt, path::Path};

use super::*;
use crate::app_image::files::{FileCache, FileList, ListedImage, selection};

const PROGRAM: &str = "m/package.exe.x86_64";
const OTHER_PROGRAM: &str = "m/package.exe.aarch64";

fn site() -> Image {
    Image::exec()
        .with(OTHER_PROGRAM, "#!/bin/sh\n# another\n")
        .with("w/static.json", r#"{"name": "w"}"#)
        .with("w/empty", "")
        .with("w/page", "a page")
        .with("w/same-page", "a page")
}

fn listed(zip: &[u8]) -> (ListedImage, FileList) {
    let image = validate(Cursor::new(zip), &ImageLimits::default()).unwrap();
    let listed = ListedImage::of(Cursor::new(zip), image).unwrap().unwrap();
    let list = FileList::decode(&listed.list, &ImageLimits::default()).unwrap();
    (listed, list)
}

/// Brings a zip to `host/unpacked`, and returns that folder and the paths of the files that were sent. Each byte comes
/// in a download of its own.
fn fetch(host: &Path, zip: &[u8], architecture: &str) -> (std::path::PathBuf, Vec<String>) {
    let ((image, list), digest) = (listed(zip), Digest::of(zip));
    let (cache, unpacked) = (FileCache::new(&host.join("files"), &digest), host.join("unpacked"));
    cache.receive_list(0, image.list.len() as u64).unwrap().write(&image.list).unwrap();
    assert_eq!(cache.list(&ImageLimits::default()).unwrap().as_ref(), Some(&list));
    let needed = list.needed(architecture);
    let missing = cache.gather(&list, &needed, &unpacked).unwrap();
    loop {
        let (numbers, receiver) = cache.receive(&list, &missing);
        let Some(number) = numbers.first() else { break };
        let place = image.places[*number];
        // The last byte that has arrived is sent again.
        let from = place.offset + receiver.offset();
        let to = (from + 2).min(place.offset + place.bytes);
        receiver.write(&zip[from as usize..to as usize]).unwrap();
    }
    let folder = unpacked.join(digest.to_hex());
    fs::create_dir_all(&unpacked).unwrap();
    _ = fs::remove_dir_all(&folder);
    cache.extract(&list, &needed, &folder).unwrap();
    (folder, missing.iter().map(|number| list.files[*number].file.path.clone()).collect())
}

#[test]
fn host_gets_each_needed_content_once() {
    for method in [CompressionMethod::Stored, CompressionMethod::Deflated] {
        let (host, zip) = (tempfile::tempdir().unwrap(), site().zip_by(method));
        let (folder, sent) = fetch(host.path(), &zip, "x86_64");
        assert_eq!(
            sent,
            ["application.json", PROGRAM, "m/package.json", "w/page", "w/static.json"]
        );
        for (path, content) in site().without(OTHER_PROGRAM).0 {
            let found = fs::metadata(folder.join(&path)).unwrap();
            assert_eq!((found.nlink(), found.mode() & 0o100 != 0), (1, path == PROGRAM), "{path}");
            assert_eq!(fs::read(folder.join(&path)).unwrap(), content, "{path}");
        }
        assert!(!folder.join(OTHER_PROGRAM).exists());
        assert_eq!(fetch(host.path(), &zip, "aarch64").1, [OTHER_PROGRAM], "the disk has moved");
    }
}

#[test]
fn payload_of_a_container_is_not_needed() {
    let image = Image::exec()
        .with("c/package.json", PACKAGE.replace("cart", "cache"))
        .with("c/package.container", format!("example.com/cache@{}", Digest::of(b"")));
    let host = tempfile::tempdir().unwrap();
    let sent = fetch(host.path(), &image.zip(), "x86_64").1;
    assert_eq!(sent, ["application.json", "c/package.json", PROGRAM, "m/package.json"]);
}

#[test]
fn moved_file_is_reused_in_another_form_and_outlives_its_first_image() {
    let host = tempfile::tempdir().unwrap();
    let (first, _) = fetch(host.path(), &site().zip(), "x86_64");
    let moved = site().without("w/page").without("w/same-page").with("w/moved", "a page");
    let zip = moved.with("w/new", "new").zip_by(CompressionMethod::Stored);
    let (second, sent) = fetch(host.path(), &zip, "x86_64");
    assert_eq!(sent, ["w/new"]);

    let caches = host.path().join("files");
    FileCache::retain(&caches, &BTreeSet::from([Digest::of(&zip)])).unwrap();
    assert_eq!(fs::read_dir(&caches).unwrap().count(), 1);
    for folder in [first, second] {
        fs::remove_dir_all(folder).unwrap();
    }
    assert_eq!(fetch(host.path(), &zip, "x86_64").1, [""; 0]);
}

#[test]
fn damaged_files_are_not_reused() {
    let host = tempfile::tempdir().unwrap();
    let zip = site().zip_by(CompressionMethod::Stored);
    let (folder, _) = fetch(host.path(), &zip, "x86_64");
    let cache = host.path().join("files").join(Digest::of(&zip).to_hex());
    fs::write(cache.join(Digest::of(b"a page").to_hex()), [0; 6]).unwrap();
    fs::write(folder.join("w/page"), "A PAGE").unwrap();
    let (folder, sent) = fetch(host.path(), &site().with("w/new", "new").zip(), "x86_64");
    assert_eq!(sent, ["w/new", "w/page"]);
    assert_eq!(fs::read(folder.join("w/page")).unwrap(), b"a page");
}

#[test]
fn wrong_bytes_leave_no_image_and_a_full_disk_no_files() {
    let (host, zip) =
        (tempfile::tempdir().unwrap(), Image::exec().zip_by(CompressionMethod::Stored));
    let ((image, list), digest) = (listed(&zip), Digest::of(&zip));
    let (cache, folder) = (FileCache::new(host.path(), &digest), host.path().join("unpacked"));
    cache.receive_list(0, 1).unwrap();
    let all = list.needed("x86_64");
    let zeros = vec![0; image.places.iter().map(|place| place.bytes as usize).sum()];
    assert!(cache.receive(&list, &all).1.write(&zeros).unwrap().is_complete());
    assert!(matches!(cache.extract(&list, &all, &folder), Err(ExtractError::Changed(_))));
    assert!(!folder.exists());
    assert_eq!(cache.gather(&list, &all, &folder).unwrap(), all);

    let files = host.path().join(digest.to_hex());
    let last = format!("{}.part", Digest::of(PACKAGE.as_bytes()).to_hex());
    std::os::unix::fs::symlink("/dev/full", files.join(last)).unwrap();
    let fault = cache.receive(&list, &all).1.write(&zeros).unwrap_err();
    assert!(matches!(fault, storage::Fault::Full { .. }), "{fault}");
    assert_eq!(fs::read_dir(files).unwrap().count(), 0);
}

#[test]
fn list_follows_the_rules_of_a_zip() {
    let (_, list) = listed(&site().zip_by(CompressionMethod::Stored));
    let parsed = |list: &FileList, limits: &ImageLimits| {
        FileList::parse(&serde_json::to_vec(list).unwrap(), limits)
    };
    let limits = ImageLimits::default();
    for path in ["../x", "/x", "w/../../x", "w/", "w/page", "w/PAGE", "w/page/x", "w/\n"] {
        let mut changed = list.clone();
        changed.files[0].file.path = path.to_owned();
        assert!(parsed(&changed, &limits).is_err(), "{path:?}");
    }
    let changes: [fn(&mut FileList); 4] = [
        |list| list.manifest.statics[0].folder = "..".to_owned(),
        |list| list.files.retain(|listed| listed.file.path != PROGRAM),
        |list| list.files[0].stored_bytes += 1,
        |list| (list.files[0].is_deflated, list.files[0].file.size_bytes) = (true, 1 << 20),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut changed = list.clone();
        change(&mut changed);
        assert!(parsed(&changed, &limits).is_err(), "{number}");
    }
    for lower in [
        ImageLimits { entries_max: 3, ..limits.clone() },
        ImageLimits { image_bytes_max: 100, ..limits.clone() },
        ImageLimits { entry_bytes_max: 20, ..limits.clone() },
        ImageLimits { total_bytes_max: 100, ..limits.clone() },
    ] {
        assert!(parsed(&list, &lower).is_err(), "{lower:?}");
    }
    let text = serde_json::to_string(&list).unwrap();
    let later = text.replacen(r#""manifest":{"#, r#""manifest":{"sandbox":true,"#, 1);
    assert!(FileList::parse(later.as_bytes(), &limits).unwrap_err().contains("another release"));
}

#[test]
fn chunk_inflates_only_within_its_limit() {
    let packed = selection::deflate(&[7; 1000]).unwrap();
    assert_eq!(selection::inflate(&packed, 1000).unwrap(), [7; 1000]);
    assert!(selection::inflate(&packed, 999).is_err());
}
