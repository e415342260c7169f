//! Mirrors real folders within one process.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};

use proptest::prelude::*;

use super::*;

/// A copy in the same process.
struct Copy {
    root: tempfile::TempDir,
    replica: Replica,
    bytes: usize,
}

impl Sink for Copy {
    fn change(&mut self, path: &Path, change: Change, data: &[u8]) -> io::Result<()> {
        self.bytes += data.len();
        self.replica.apply(self.root.path(), path, change, data)
    }
}

/// Everything about a folder, read without an index.
fn describe(top: &Path) -> Vec<String> {
    let mut all = Vec::new();
    walk(Path::new(""), top, &mut |Entry { path, at, found, .. }| {
        let content =
            if found.is_file() { hash(fs::read(at)?) } else { hash(fs::read_link(at).ok()) };
        let (links, time) = (found.is_file().then(|| found.nlink()), found.modified()?);
        all.push(format!("{} {:o} {links:?} {time:?} {content}", path.display(), found.mode()));
        Ok(())
    })
    .unwrap();
    all
}

impl Copy {
    fn new() -> Self {
        Self { root: tempfile::tempdir().unwrap(), replica: Replica::default(), bytes: 0 }
    }

    /// Returns the bytes that were sent.
    fn follow(&mut self, volume: &Path) -> usize {
        let (before, top) = (self.replica.index.clone(), PathBuf::from("v"));
        let (sent, fingerprint) = {
            let mut scan = Scan::new(before.into_nodes(), self);
            scan.add(&top, Some(volume), |_| false).unwrap();
            (scan.after, scan.fingerprint)
        };
        let mut later = Fingerprint::default();
        later.add(&top, volume).unwrap();
        assert_eq!(later, fingerprint);
        self.replica.scan(self.root.path(), &[top]).unwrap();
        assert_eq!(self.replica.index.digest(), sent.digest());
        assert_eq!(describe(&self.root.path().join("v")), describe(volume));
        std::mem::take(&mut self.bytes)
    }
}

#[test]
fn only_changed_blocks_are_sent_and_holes_stay() {
    let (volume, mut copy) = (tempfile::tempdir().unwrap(), Copy::new());
    let name = OsStr::from_bytes(b"odd \xff\n");
    let file = File::create(volume.path().join(name)).unwrap();
    file.set_len(8 << 20).unwrap();
    file.write_all_at(&vec![7; 4 * BLOCK_BYTES], 0).unwrap();
    assert_eq!(copy.follow(volume.path()), 4 * BLOCK_BYTES);
    assert_eq!(copy.follow(volume.path()), 0);
    file.write_all_at(b"row", 70_000).unwrap();
    assert_eq!(copy.follow(volume.path()), BLOCK_BYTES);
    assert!(copy.root.path().join("v").join(name).metadata().unwrap().blocks() * 512 < 1 << 20);
}

#[test]
fn index_keeps_its_nodes_across_pages_and_has_the_digest_of_earlier_releases() {
    let (mut index, mut sum) = (Index::default(), Sha256::new());
    let path = |number: u64| PathBuf::from(format!("v/receipts/receipt-{number:08}.json"));
    let content = |length| Content::File { length, blocks: [(0, [7; 16])].into() };
    for number in 0..5_000 {
        let node = Node { content: content(number), properties: [1; 16], stamp: Some(number) };
        index.push(&path(number), &node).unwrap();
        sum.update(checksum_of(&(path(number).as_os_str(), content(number))).unwrap());
    }
    assert_eq!(index.digest(), shorten(sum));
    let found = index.into_nodes().map(|(path, node)| (path, node.content, node.stamp));
    assert!(found.eq((0..5_000).map(|number| (path(number), content(number), Some(number)))));
}

#[test]
fn changes_cannot_leave_the_copy() {
    let (outside, mut copy) = (tempfile::tempdir().unwrap(), Copy::new());
    let secret = outside.path().join("secret");
    fs::write(&secret, "kept").unwrap();
    let mut apply = |path: &str, change| copy.change(Path::new(path), change, b"x").is_ok();
    assert!(apply("v", Change::Create(Content::Folder)));
    assert!(apply("v/out", Change::Create(Content::Symlink(outside.path().into()))));
    assert!(apply("v/file", Change::Create(Content::Symlink(secret.clone().into()))));
    let of_file = Properties::read(&secret, &secret.metadata().unwrap()).unwrap();
    for (path, change) in [
        ("v/out/secret", Change::Remove),
        ("v/file", Change::Write(0)),
        ("v/file", Change::Properties(of_file)),
        ("v/stolen", Change::Create(Content::Link("v/out/secret".into()))),
        ("v/out/.", Change::Write(0)),
        ("v/../..", Change::Remove),
        ("", Change::Remove),
        ("w", Change::Create(Content::Symlink(outside.path().into()))),
        (secret.to_str().unwrap(), Change::Remove),
    ] {
        assert!(!apply(path, change), "{path}");
    }
    assert_eq!(fs::read_to_string(&secret).unwrap(), "kept");
}

/// Makes one of the changes that jobs make. Many fail, because their path has another type.
fn edit(top: &Path, (action, one, other, size): (u8, usize, usize, u64)) -> io::Result<()> {
    let paths = ["a", "b", "a.b", "a/a", "a/b", "b/a", "a/a/a"];
    let (at, other) = (top.join(paths[one]), top.join(paths[other]));
    let file = || File::options().write(true).create(true).truncate(false).open(&at);
    match action {
        0 | 1 => file()?.write_all_at(&size.to_le_bytes(), size),
        2 => file()?.set_len(size),
        3 => file()?.write_all_at(&ZEROS, 0),
        4 | 5 => fs::create_dir(at),
        6 => crate::volumes::copy::remove(&at),
        7 => fs::rename(at, other),
        8 if at.is_file() => fs::hard_link(at, other),
        9 => symlink("/dev/null/nowhere", at),
        _ => fs::set_permissions(at, PermissionsExt::from_mode(0o750)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn copy_equals_the_volume_after_any_changes(
        rounds in prop::collection::vec(prop::collection::vec((0..11_u8, 0..7_usize, 0..7_usize, 0..200_000_u64), 0..8), 1..6)
    ) {
        let (volume, mut copy) = (tempfile::tempdir().unwrap(), Copy::new());
        for round in rounds {
            for change in round {
                drop(edit(volume.path(), change));
            }
            copy.follow(volume.path());
        }
    }
}
