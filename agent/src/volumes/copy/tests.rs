//! Copies that follow every kind of change.

use std::os::unix::fs::FileExt;

use proptest::prelude::*;

use super::*;
use crate::volumes::archive;

struct Pair {
    root: tempfile::TempDir,
    copy: TreeCopy,
}

impl Pair {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("from")).unwrap();
        let copy = TreeCopy::new(root.path().join("from"), root.path().join("to"), false);
        Self { root, copy }
    }

    fn at(&self, path: &str) -> PathBuf {
        self.root.path().join("from").join(path)
    }

    /// Updates the copy as if all files were at rest, and returns the bytes that it has read.
    fn update(&mut self) -> u64 {
        let (device, mut bytes) = (self.at("").metadata().unwrap().dev(), 0);
        self.copy.flushed = Flush(Some((now_ms().unwrap() + 2 * REST_MS, device)));
        let mut count = |more| {
            bytes += more;
            Ok(())
        };
        self.copy.update(&mut count).unwrap();
        let digest = |name| archive::pack(&[(".".into(), self.root.path().join(name))], io::sink());
        assert_eq!(digest("from").unwrap(), digest("to").unwrap());
        // The times of files advance in ticks.
        let (began, tick) = (now_ms().unwrap(), self.root.path().join("tick"));
        let time = || fs::write(&tick, "x").and_then(|()| tick.metadata()).unwrap().ctime_nsec();
        let first = time();
        while time() == first && now_ms().unwrap() < began + REST_MS {}
        bytes
    }
}

#[test]
fn update_reads_only_changed_files_and_keeps_holes() {
    let mut pair = Pair::new();
    for folder in ["cold/deep", "hot"] {
        fs::create_dir_all(pair.at(folder)).unwrap();
        fs::write(pair.at(folder).join("file"), [7; 10_000]).unwrap();
    }
    let sparse = File::create(pair.at("sparse")).unwrap();
    sparse.write_all_at(b"middle", 8 << 20).and_then(|()| sparse.set_len(16 << 20)).unwrap();
    assert!(pair.update() < 1 << 20);
    assert!(pair.root.path().join("to/sparse").metadata().unwrap().blocks() < 100);
    let unchanged = |pair: &Pair| pair.copy.stamps.unchanged_folders(&pair.at("")).unwrap();
    assert_eq!((pair.update(), unchanged(&pair)), (0, vec![PathBuf::new()]));

    // The size and the time of modification stay.
    let file = File::options().write(true).open(pair.at("hot/file")).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"new", 5_000).and_then(|()| file.set_modified(modified)).unwrap();
    assert_eq!(unchanged(&pair), [Path::new("cold")]);
    assert_eq!(pair.update(), 10_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn copy_follows_any_changes(steps in prop::collection::vec((0..10_u8, 0..5_usize, 0..5_usize), 1..40)) {
        let (mut pair, names) = (Pair::new(), ["a", "b", "a/c", "b/c", "a/c/d"]);
        for (number, (kind, one, other)) in steps.into_iter().enumerate() {
            let (one, other) = (pair.at(names[one]), pair.at(names[other]));
            // Many steps are impossible in the present tree.
            let _ = match kind {
                0 | 1 => fs::write(one, vec![number as u8; number % 7 * 3_000]),
                2 => fs::create_dir(one),
                3 => remove(&one),
                4 => fs::rename(one, other),
                5 if !one.is_symlink() => fs::hard_link(one, other),
                6 => symlink("/nowhere/at/all", one),
                7 if number % 2 == 0 => xattr::set(one, "user.sum", &[10, number as u8]),
                7 => xattr::remove(one, "user.sum"),
                _ => {
                    pair.update();
                    Ok(())
                }
            };
        }
        pair.update();
    }
}
