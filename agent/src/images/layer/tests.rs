//! Layers as builders make them, and archives that try to leave their folder.

use super::*;
use std::io::Write;
use tar::{Builder, Header};

/// An archive and its digest.
fn packed(build: impl FnOnce(&mut Builder<Vec<u8>>)) -> (Vec<u8>, Digest) {
    let mut archive = Builder::new(Vec::new());
    build(&mut archive);
    let bytes = archive.into_inner().unwrap();
    let digest = Digest::of(&bytes);
    (bytes, digest)
}

fn add(archive: &mut Builder<Vec<u8>>, path: &str, kind: EntryType, content: &str) {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o640);
    header.set_mtime(1_000_000_000);
    // Written by hand: `Builder` refuses paths that lead out.
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    let is_link = matches!(kind, EntryType::Symlink | EntryType::Link);
    if is_link {
        header.as_old_mut().linkname[..content.len()].copy_from_slice(content.as_bytes());
    }
    let content = if is_link { "" } else { content };
    header.set_size(content.len() as u64);
    header.set_cksum();
    archive.append(&header, content.as_bytes()).unwrap();
}

struct Test {
    folder: tempfile::TempDir,
}

impl Test {
    fn unpack(
        &self,
        name: &str,
        bytes: &[u8],
        digest: &Digest,
        lower: &[PathBuf],
    ) -> io::Result<PathBuf> {
        let to = self.folder.path().join(name);
        unpack(bytes, digest, &to, lower).map(|()| to)
    }
}

#[test]
fn files_links_and_removals_are_unpacked() {
    let test = Test { folder: tempfile::tempdir().unwrap() };
    let (bytes, digest) = packed(|tar| {
        add(tar, "./etc/", EntryType::Directory, "");
        add(tar, "./etc/name", EntryType::Regular, "first");
        add(tar, "etc/name", EntryType::Regular, "second");
        add(tar, "/etc/soft", EntryType::Symlink, "/outside");
        add(tar, "etc/hard", EntryType::Link, "etc/name");
        add(tar, "no/folder/entry", EntryType::Regular, "x");
    });
    let lower = test.unpack("lower", &bytes, &digest, &[]).unwrap();
    assert_eq!(fs::read_to_string(lower.join("etc/hard")).unwrap(), "second");
    assert_eq!(fs::read_link(lower.join("etc/soft")).unwrap(), Path::new("/outside"));
    let found = fs::metadata(lower.join("etc/name")).unwrap();
    assert_eq!(found.permissions().mode() & 0o777, 0o640);
    assert!(lower.join("no/folder/entry").exists());

    let is_root = nix::unistd::geteuid().is_root();
    if is_root {
        std::os::unix::fs::chown(lower.join("etc/name"), Some(5), None).unwrap();
    }
    let (bytes, digest) = packed(|tar| {
        add(tar, "etc/.wh.name", EntryType::Regular, "");
        add(tar, "no/.wh..wh..opq", EntryType::Regular, "");
        add(tar, "copied", EntryType::Link, "etc/name");
    });
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&bytes).unwrap();
    let upper = test.unpack("upper", &gzip.finish().unwrap(), &digest, &[lower]).unwrap();
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let removed = fs::symlink_metadata(upper.join("etc/name")).unwrap();
    assert!(removed.file_type().is_char_device() && removed.rdev() == 0);
    assert_eq!(xattr::get(upper.join("no"), OPAQUE).unwrap().unwrap(), b"y");
    assert_eq!(fs::read_to_string(upper.join("copied")).unwrap(), "second");
    assert!(fs::metadata(upper.join("copied")).unwrap().uid() == 5 || !is_root);
}

#[test]
fn no_archive_writes_outside_of_its_folder() {
    let test = Test { folder: tempfile::tempdir().unwrap() };
    let outside = test.folder.path().join("outside");
    fs::create_dir(&outside).unwrap();
    let (bytes, digest) = packed(|tar| add(tar, "../outside/file", EntryType::Regular, "x"));
    assert!(test.unpack("dots", &bytes, &digest, &[]).is_err());
    let (bytes, digest) = packed(|tar| {
        add(tar, "way", EntryType::Symlink, outside.to_str().unwrap());
        add(tar, "way/file", EntryType::Regular, "x");
    });
    let _ = test.unpack("link", &bytes, &digest, &[]);
    let (bytes, digest) = packed(|tar| add(tar, "hard", EntryType::Link, "../outside"));
    assert!(test.unpack("hard", &bytes, &digest, &[]).is_err());
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
}

#[test]
fn other_content_is_rejected() {
    let test = Test { folder: tempfile::tempdir().unwrap() };
    let (bytes, digest) = packed(|tar| add(tar, "file", EntryType::Regular, "x"));
    let other = test.unpack("other", &bytes, &Digest::of(b""), &[]).unwrap_err();
    assert!(other.to_string().contains(&digest.to_string()));
}

#[test]
fn zstd_layer_may_have_several_frames_and_skippable_ones() {
    let test = Test { folder: tempfile::tempdir().unwrap() };
    let (bytes, digest) = packed(|tar| add(tar, "file", EntryType::Regular, "content"));
    let skipped = [0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7].to_vec();
    let frames = bytes.chunks(515).map(|part| zstd::encode_all(part, 1).unwrap());
    let chunked: Vec<u8> =
        frames.flat_map(|frame| [skipped.clone(), frame].concat()).chain(skipped.clone()).collect();
    for (name, layer) in [("plain", zstd::encode_all(&bytes[..], 1).unwrap()), ("chunked", chunked)]
    {
        let folder = test.unpack(name, &layer, &digest, &[]).unwrap();
        assert_eq!(fs::read_to_string(folder.join("file")).unwrap(), "content");
    }
}

#[test]
fn global_headers_and_foreign_attributes_are_ignored() {
    let test = Test { folder: tempfile::tempdir().unwrap() };
    let (bytes, digest) = packed(|tar| {
        add(tar, "pax_global_header", EntryType::XGlobalHeader, "13 comment=x\n");
        tar.append_pax_extensions([("SCHILY.xattr.com.apple.provenance", &b"1"[..])]).unwrap();
        add(tar, "file", EntryType::Regular, "x");
        tar.append_pax_extensions([("SCHILY.xattr.user.note", &b"1"[..])]).unwrap();
        add(tar, "link", EntryType::Symlink, "file");
    });
    let folder = test.unpack("mac", &bytes, &digest, &[]).unwrap();
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 2);
    assert_eq!(fs::read_to_string(folder.join("link")).unwrap(), "x");
}

#[test]
fn attribute_with_a_line_break_is_unpacked_also_before_a_long_name() {
    let (folder, name) = (tempfile::tempdir().unwrap(), "long\n".repeat(30));
    let (bytes, _) = packed(|tar| {
        tar.append_pax_extensions([("SCHILY.xattr.user.sum", &b"\x9f\n\x71"[..])]).unwrap();
        let mut header = Header::new_gnu();
        header.set_mode(0o640);
        header.set_size(0);
        tar.append_data(&mut header, &name, io::empty()).unwrap();
    });
    let to = folder.path().join("volume");
    unpack_volume(&bytes[..], &to).unwrap();
    assert!(to.join(&name).is_file());
    // Some file systems have no attributes.
    if xattr::set(&to, "user.trial", b"y").is_ok() {
        assert_eq!(xattr::get(to.join(&name), "user.sum").unwrap().unwrap(), b"\x9f\n\x71");
    }
}
