//! No sync loses what a container wrote, whatever the order of versions, crashes and links.

use std::cell::RefCell;
use std::path::PathBuf;

use proptest::prelude::*;

use super::super::{changed_files, take_shipped};
use super::*;

struct Site {
    root: tempfile::TempDir,
    log: RefCell<Vec<String>>,
}

/// Writes `PATH=TEXT`, or the link `PATH>TARGET`.
fn write(top: &Path, entries: &[&str]) {
    fs::create_dir_all(top).unwrap();
    for entry in entries {
        let (path, text) = entry.split_once(['=', '>']).unwrap();
        fs::create_dir_all(top.join(path).parent().unwrap()).unwrap();
        if entry.contains('>') {
            symlink(text, top.join(path)).unwrap();
        } else {
            fs::write(top.join(path), text).unwrap();
        }
    }
}

impl Site {
    fn new() -> Self {
        let site = Self { root: tempfile::tempdir().unwrap(), log: RefCell::default() };
        write(&site.volume(), &[]);
        site
    }

    fn volume(&self) -> PathBuf {
        self.root.path().join("conf")
    }

    fn sync_with(&self, entries: &[&str], part: &str, log: &dyn Fn(String)) -> io::Result<()> {
        let digest = artifact::Digest::of(entries.join(" ").as_bytes()).to_hex();
        let folder = self.root.path().join(&digest);
        if !folder.exists() {
            write(&folder, entries);
        }
        let (volume, owner) = (&self.volume(), NewOwner::Agent);
        ContentSync { volume, content: (&folder, &digest), part, owner, log }.run()
    }

    fn sync(&self, entries: &[&str]) {
        self.sync_with(entries, "", &|line| self.log.borrow_mut().push(line)).unwrap();
    }

    /// Syncs, and takes every shipped file.
    fn take(&self, entries: &[&str]) {
        self.sync(entries);
        take_shipped(&self.volume(), |_| true).unwrap();
        self.sync(entries);
    }

    /// The files and links of the volume, as `write` takes them.
    fn files(&self) -> Vec<String> {
        let shown = |(path, item): (String, Item)| match item {
            Item::Link(target) => Some(format!("{path}>{}", target.display())),
            _ => Some(format!("{path}={}", fs::read_to_string(self.volume().join(&path)).ok()?)),
        };
        item::list(&self.volume()).unwrap().into_iter().filter_map(shown).collect()
    }
}

#[test]
fn update_and_rollback_keep_what_the_container_wrote() {
    let site = Site::new();
    let first = ["both=1", "deleted=1", "edited=1", "old/edited=1", "old/plain=1", "plain=1"];
    let second = ["both=2", "deleted=1", "edited=1", "link>plain", "plain=2", "taken=2"];
    site.sync(&first);
    assert_eq!(site.files(), first);
    write(&site.volume(), &["both=c", "edited=c", "old/edited=c", "own=c", "taken=c"]);
    fs::remove_file(site.volume().join("deleted")).unwrap();
    for (version, changed) in [(second, &["both", "taken"][..]), (first, &["both"])] {
        site.sync(&version);
        assert_eq!(changed_files(&site.volume()), changed);
        assert!(["both=c", "taken=c"].iter().all(|file| site.files().contains(&(*file).into())));
    }
    site.take(&second);
    assert_eq!(changed_files(&site.volume()), [""; 0]);
    let kept = [".both.~1~=c", ".taken.~1~=c"];
    let rest = ["both=2", "edited=c", "link>plain", "old/edited=c", "own=c", "plain=2", "taken=2"];
    assert_eq!(site.files(), [&kept[..], &rest].concat());
    assert!(site.log.borrow().iter().any(|line| line.contains(".both.~1~")));
    site.sync(&first);
    let rest = ["both=c", "edited=c", "old/edited=c", "old/plain=1", "own=c", "plain=1"];
    assert_eq!(site.files(), [&kept[1..], &rest].concat());
}

#[test]
fn files_and_folders_change_places() {
    let site = Site::new();
    site.sync(&["a=1", "b/x=1", "c/x=1"]);
    write(&site.volume(), &["c/own=c"]);
    site.sync(&["a/x=2", "b=2", "c=2"]);
    assert_eq!(site.files(), ["a/x=2", "b=2", "c/own=c"]);
    site.take(&["a/x=2", "b=2", "c=2"]);
    assert_eq!(site.files(), [".c.~1~/own=c", "a/x=2", "b=2", "c=2"]);
}

#[test]
fn links_of_a_container_are_not_followed() {
    let site = Site::new();
    let outside = site.root.path().join("outside");
    write(&outside, &["changed=1", "file=1", "removed=1"]);
    site.sync(&["file=1", "sub/changed=1", "sub/removed=1"]);
    fs::remove_dir_all(site.volume().join("sub")).unwrap();
    fs::remove_file(site.volume().join("file")).unwrap();
    write(&site.volume(), &["file>../outside/file", "sub>../outside"]);
    let _mounted = Notes::of(&site.volume()).pin("file").unwrap();
    let before = item::list(&outside).unwrap();
    site.sync(&["file=2", "sub/changed=2"]);
    assert_eq!(changed_files(&site.volume()), ["file", "sub/changed"]);
    site.take(&["file=2", "sub/changed=2"]);
    assert_eq!(item::list(&outside).unwrap(), before);
    let links = [".file.~1~>../outside/file", ".sub.~1~>../outside"];
    assert_eq!(site.files(), [&links[..], &["file=2", "sub/changed=2"]].concat());
}

#[test]
fn mounted_paths_stay_the_same_files() {
    let site = Site::new();
    site.sync(&["file=long", "folder/x=1"]);
    write(&site.volume(), &["file=by the container"]);
    let inodes =
        || ["file", "folder"].map(|path| site.volume().join(path).metadata().unwrap().ino());
    let _mounted = ["file", "folder"].map(|path| Notes::of(&site.volume()).pin(path).unwrap());
    let before = inodes();
    site.take(&["file=2"]);
    assert_eq!(site.files(), [".file.~1~=by the container", "file=2"]);
    assert_eq!(inodes(), before);
}

#[test]
fn parts_with_contents_of_their_own_share_a_volume() {
    let site = Site::new();
    for (entries, part) in [(["a=1"], "a"), (["b=1"], "b")] {
        site.sync_with(&entries, part, &drop).unwrap();
    }
    assert_eq!(site.files(), ["a=1", "b=1"]);
    fs::remove_file(site.volume().join("b")).unwrap();
    site.sync_with(&["b=1"], "b", &drop).unwrap();
    assert_eq!(site.files(), ["a=1", "b=1"]);
}

#[test]
fn interrupted_update_is_completed_or_rolled_back() {
    let (first, second) = (["a=1", "gone=1", "m=1", "z=1"], ["a=2", "b=2", "m=2", "z=2"]);
    for next in [first, second] {
        let site = Site::new();
        site.sync(&first);
        write(&site.volume(), &["m=c"]);
        // The only line is about `m`.
        let crash = || site.sync_with(&second, "", &|_| panic!("power cut"));
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(crash)).unwrap_err();
        assert_eq!(site.files(), ["a=2", "b=2", "m=c", "z=1"]);
        site.sync(&next);
        assert_eq!(site.files(), next.map(|file| if file.starts_with('m') { "m=c" } else { file }));
    }
}

#[test]
fn restored_volume_gets_new_files_only_in_place_of_shipped_ones() {
    let site = Site::new();
    site.sync(&["both=1", "edited=1", "plain=1"]);
    let has_stamp = getxattr(site.volume(), "user.muster.content", &mut [0_u8; 128]).is_ok();
    write(&site.volume(), &["both=c", "edited=c"]);
    Notes::of(&site.volume()).remove().unwrap();
    site.sync(&["both=2", "edited=1", "plain=2"]);
    assert_eq!(site.files(), ["both=c", "edited=c", if has_stamp { "plain=2" } else { "plain=1" }]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_write_survives_any_versions(steps in prop::collection::vec((0..4_usize, 0..4_usize), 1..5)) {
        let versions: [&[&str]; 4] = [&["a=1", "d/a=1"], &["a=2", "d=2"], &["a/a=3"], &["a>d", "d/a=4"]];
        let site = Site::new();
        for (number, (version, path)) in steps.into_iter().enumerate() {
            let path = site.volume().join(["a", "d", "d/a", "a/a"][path]);
            // Fails where the volume has no place for this file.
            drop(fs::write(path, format!("own {number}")));
            let own = || {
                let texts = site.files().into_iter().filter_map(|file| Some(file.split_once("=own")?.1.to_owned()));
                texts.collect::<std::collections::BTreeSet<_>>()
            };
            let before = own();
            if number % 2 == 0 { site.sync(versions[version]) } else { site.take(versions[version]) }
            prop_assert_eq!(own(), before);
        }
    }
}
