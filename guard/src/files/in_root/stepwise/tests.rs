//! The search finds what the kernel finds, and stays inside while the tree changes.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;
use proptest::{collection::vec, sample::select};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::*;
use crate::files::ImageRoot;

/// The inode that was found, or the error.
type Outcome = nix::Result<(u64, u64)>;

fn outcome(found: nix::Result<OwnedFd>) -> Outcome {
    found.and_then(fstat).map(|stat| (stat.st_dev, stat.st_ino))
}

/// The outcomes of the search and of the kernel.
fn both(root: &ImageRoot, path: &str, flags: OFlag) -> (Outcome, Outcome) {
    let path = Path::new(path);
    // Any rename on the machine may disturb the kernel.
    let mut attempts = std::iter::repeat_with(|| outcome(root.look_by_kernel(path, flags)));
    (
        outcome(open(&root.0, path, flags)),
        attempts.find(|found| *found != Err(Errno::EAGAIN)).unwrap(),
    )
}

fn has_openat2() -> bool {
    let is_there = ImageRoot::open(Path::new("/")).unwrap().is_resolved_by_kernel();
    prerequisites::require(is_there, "run on Linux 5.6 or later")
}

/// Paths of few names, so that most of them lead somewhere.
fn paths() -> impl Strategy<Value = String> {
    let names = select(vec!["a", "a", "b", "b", "l", "l", "m", "m", "f", "..", "..", ".", ""]);
    let path = vec(names, 1..5).prop_map(|names| names.join("/"));
    (select(vec!["", "", "/", "../"]), path)
        .prop_map(|(begin, path)| format!("{begin}{path}"))
        .prop_filter("a path is not empty", |path| !path.is_empty())
}

/// The folders of the tree. The first one lies outside, and has the same names.
const FOLDERS: [&str; 7] = ["", "a", "a/a", "a/b", "a/a/a", "a/a/b", "a/b/a"];

#[test]
fn every_path_leads_where_the_kernel_says() {
    if !has_openat2() {
        return;
    }
    let flags = select(vec![OFlag::O_PATH, OFlag::O_RDONLY, OFlag::O_RDWR, OFlag::O_DIRECTORY]);
    proptest!(|(targets in vec(paths(), 2 * FOLDERS.len()), asked in vec((paths(), flags), 100))| {
        let top = tempfile::tempdir().unwrap();
        for (folder, targets) in FOLDERS.iter().zip(targets.chunks(2)) {
            let folder = top.path().join(folder);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("f"), "").unwrap();
            symlink(&targets[0], folder.join("l")).unwrap();
            symlink(&targets[1], folder.join("m")).unwrap();
        }
        let root = ImageRoot::open(&top.path().join("a")).unwrap();
        for (path, flags) in asked {
            let (own, kernel) = both(&root, &path, flags);
            prop_assert_eq!(own, kernel, "{} with {:?}", path, flags);
        }
    });
}

#[test]
fn limits_and_links_of_proc_are_those_of_the_kernel() {
    if !has_openat2() {
        return;
    }
    let top = tempfile::tempdir().unwrap();
    fs::write(top.path().join("0"), "").unwrap();
    for number in 1..=41 {
        symlink((number - 1).to_string(), top.path().join(number.to_string())).unwrap();
    }
    let (chain, host) = (top.path(), Path::new("/"));
    for (root, path, error) in [
        (chain, "40".to_owned(), None),
        (chain, "41".to_owned(), Some(Errno::ELOOP)),
        (chain, "./".repeat(2_047) + "0", None),
        (chain, "./".repeat(2_047) + "10", Some(Errno::ENAMETOOLONG)),
        (host, "dev/../proc/../dev/null".to_owned(), None),
        (host, "proc/self/..".to_owned(), None),
        (host, "proc/self/root/etc".to_owned(), Some(Errno::ELOOP)),
        (host, "proc/self/ns/mnt".to_owned(), Some(Errno::ELOOP)),
    ] {
        let (own, kernel) = both(&ImageRoot::open(root).unwrap(), &path, OFlag::O_PATH);
        assert_eq!((own, own.err()), (kernel, error), "{path}");
    }
}

#[test]
fn program_that_changes_the_tree_leads_no_search_out() {
    let top = tempfile::tempdir().unwrap();
    let at = |path: &str| top.path().join(path);
    for folder in ["root/a/b/c", "root/c", "root/d"] {
        fs::create_dir_all(at(folder)).unwrap();
    }
    fs::write(at("f"), "outside").unwrap();
    fs::write(at("root/a/f"), "inside").unwrap();
    fs::write(at("root/d/f"), "inside").unwrap();
    symlink(top.path(), at("root/link")).unwrap();
    let (root, is_over) = (ImageRoot::open(&at("root")).unwrap(), AtomicBool::new(false));
    let read = |path: &&str| {
        let found = open(&root.0, Path::new(path), OFlag::O_RDONLY).ok()?;
        std::io::read_to_string(File::from(found)).ok()
    };
    let texts: std::collections::BTreeSet<String> = std::thread::scope(|threads| {
        threads.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                for (one, other) in [("root/a/b/c", "root/c"), ("root/d", "root/link")] {
                    renameat_with(CWD, at(one), CWD, at(other), RenameFlags::EXCHANGE).unwrap();
                }
            }
        });
        let texts = ["a/b/c/../../f", "d/f"].iter().cycle().take(40_000).filter_map(read).collect();
        is_over.store(true, Ordering::Relaxed);
        texts
    });
    assert_eq!(Vec::from_iter(texts), ["inside"]);
}
