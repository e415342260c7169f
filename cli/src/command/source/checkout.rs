//! The files of this machine that a commit would have.
//!
//! They are listed once. A path that a control node asks for is only looked up in that list, so it cannot lead to any
//! other file.

use crate::{command::image::git_output, failure::Failure};
use api::v1;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::{ffi::OsStringExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

/// Most bytes that are read. A control node takes fewer, and names its limit.
const BYTES_MAX: u64 = 512 << 20;
/// Most files of a folder that is not in a work tree.
const LISTED_MAX: usize = 200_000;
/// The modes of a submodule, a symbolic link and an executable file in Git's index.
const SUBMODULE: &str = "160000";
const LINK: &str = "120000";
const EXECUTABLE: &str = "100755";

/// The files of a request, by their paths in the repository.
#[derive(Default)]
pub(super) struct Files {
    by_path: BTreeMap<String, v1::TreeFile>,
    bytes: u64,
}

impl Files {
    pub(super) fn add(&mut self, file: v1::TreeFile) {
        self.bytes += file.data.len() as u64;
        self.by_path.insert(file.path.clone(), file);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &v1::TreeFile> {
        self.by_path.values()
    }
}

/// Git's knowledge of a file; empty for an untracked one.
#[derive(Default)]
struct Listed {
    mode: String,
    /// The blob to send, if the work tree has no file or another one: in a sparse checkout, or with Git LFS.
    blob: Option<String>,
}

pub(super) struct Checkout {
    /// The top of the work tree; without one, the folder itself. It has no links in its path.
    top: PathBuf,
    /// The parts of the source's path.
    source: Vec<String>,
    /// The parts of the folder that stands for it, from `top`.
    folder: Vec<String>,
    /// By their paths from `top`.
    listed: BTreeMap<String, Listed>,
}

fn parts_of(path: &str) -> Vec<String> {
    path.split('/').filter(|part| !["", "."].contains(part)).map(str::to_owned).collect()
}

fn unreadable(path: &Path, why: impl std::fmt::Display) -> Failure {
    let message = format!("{} cannot be read: {why}", path.display());
    Failure::usage(message, "run this in a checkout of the repository, or name a folder with -f")
        .at("file")
}

impl Checkout {
    /// Lists the work tree of `folder`, which stands for the source's path; without it, that of the present folder.
    pub(super) fn open(source_path: &str, folder: Option<&Path>) -> Result<Self, Failure> {
        let source = parts_of(source_path);
        let start = folder.unwrap_or(Path::new("."));
        let start = fs::canonicalize(start).map_err(|error| unreadable(start, error))?;
        if !start.is_dir() {
            return Err(unreadable(&start, "it is not a folder"));
        }
        let Some(top) = start.ancestors().find(|above| above.join(".git").exists()) else {
            if folder.is_none() {
                return Err(unreadable(&start, "it is not in a Git work tree"));
            }
            let listed = list_folder(&start).map_err(|error| unreadable(&start, error))?;
            return Ok(Self { top: start, source, folder: Vec::new(), listed });
        };
        // Without Git's answer, ignored files could be sent.
        let listed = list_work_tree(top).map_err(|complaint| unreadable(top, complaint))?;
        let folder = match start.strip_prefix(top) {
            Ok(below) if folder.is_some() => parts_of(&below.to_string_lossy()),
            _ => source.clone(),
        };
        Ok(Self { top: top.to_owned(), source, folder, listed })
    }

    /// The source's folder in the repository.
    pub(super) fn source_path(&self) -> String {
        self.source.join("/")
    }

    /// The place of a path of the repository below `top`. It lies to the folder as the path lies to the source's.
    fn local(&self, path: &str) -> Option<String> {
        let parts = parts_of(path);
        let common = parts.iter().zip(&self.source).take_while(|(own, other)| own == other).count();
        let kept = self.folder.len().checked_sub(self.source.len() - common)?;
        let is_plain = parts.iter().all(|part| part != "..");
        is_plain.then(|| [&self.folder[..kept], &parts[common..]].concat().join("/"))
    }

    /// Adds the files at and below a path of the repository, and any file or link in the place of a folder above it.
    pub(super) fn load(&self, path: &str, files: &mut Files) -> Result<(), Failure> {
        let local = self.local(path).ok_or_else(|| {
            let message =
                format!("the manifests need {path}, which is outside {}", self.top.display());
            Failure::usage(message, "run this in a checkout of the whole repository").at("file")
        })?;
        let with_slash =
            |path: &str| if path.is_empty() { String::new() } else { format!("{path}/") };
        let (prefix, local_prefix) = (with_slash(path), with_slash(&local));
        let above = path.match_indices('/').map(|(end, _)| path[..end].to_owned());
        let below = self.listed.range(local_prefix.clone()..);
        let below = below.map_while(|(own, _)| own.strip_prefix(local_prefix.as_str()));
        for path in
            above.chain([path.to_owned()]).chain(below.map(|rest| format!("{prefix}{rest}")))
        {
            let found = self.local(&path).and_then(|local| self.listed.get_key_value(&local));
            let Some((local, listed)) = found.filter(|_| !files.by_path.contains_key(&path)) else {
                continue;
            };
            let place = self.top.join(local);
            let read = self.read(&place, listed, BYTES_MAX.saturating_sub(files.bytes));
            if let Some(file) = read.map_err(|error| unreadable(&place, error))? {
                files.add(v1::TreeFile { path, ..file });
            }
        }
        Ok(())
    }

    /// A listed file without its path; `None` if it was deleted.
    fn read(&self, place: &Path, listed: &Listed, room: u64) -> io::Result<Option<v1::TreeFile>> {
        let file = |data: Vec<u8>, link, executable| {
            Some(v1::TreeFile { data: data.into(), link, executable, ..Default::default() })
        };
        let submodule = Some(v1::TreeFile { submodule: true, ..Default::default() });
        // The index may still have the files of a folder that is now a link to any other place.
        let is_in_place = place
            .parent()
            .is_some_and(|parent| fs::canonicalize(parent).is_ok_and(|real| real == parent));
        let found = match (&listed.blob, fs::symlink_metadata(place)) {
            (Some(_), _) if listed.mode == SUBMODULE => return Ok(submodule),
            (Some(blob), _) => {
                let data = git_output(&self.top, ["cat-file", "blob", blob.as_str()]);
                let data = data.map_err(io::Error::other)?;
                return Ok(file(data, listed.mode == LINK, listed.mode == EXECUTABLE));
            }
            (None, Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(error);
            }
            (None, Ok(found)) if is_in_place => found,
            (None, _) => return Ok(None),
        };
        Ok(if found.is_symlink() {
            file(fs::read_link(place)?.into_os_string().into_vec(), true, false)
        } else if found.is_dir() {
            submodule.filter(|_| listed.mode == SUBMODULE)
        } else if !found.is_file() {
            None
        } else if found.len() > room {
            return Err(io::Error::other(format!(
                "the files have more than {} MiB",
                BYTES_MAX >> 20
            )));
        } else {
            // With `core.symlinks=false`, Git writes a link as a file with its target.
            file(fs::read(place)?, listed.mode == LINK, found.permissions().mode() & 0o100 != 0)
        })
    }
}

/// The tracked files, and the untracked ones that are not ignored. Names that are not UTF-8 cannot be sent.
fn list_work_tree(top: &Path) -> Result<BTreeMap<String, Listed>, String> {
    let lines = |words: &[&str]| -> Result<BTreeSet<String>, String> {
        let listed = git_output(top, ["ls-files", "-z"].iter().chain(words))?;
        let lines = listed.split(|byte| *byte == 0).filter(|line| !line.is_empty());
        Ok(lines.filter_map(|line| String::from_utf8(line.to_vec()).ok()).collect())
    };
    let (in_lfs, mut all) = (lines(&["--", ":(attr:filter=lfs)"])?, BTreeMap::new());
    for line in lines(&["-t", "--stage"])? {
        let Some((facts, path)) = line.split_once('\t') else { continue };
        let [tag, mode, blob, ..] = facts.split(' ').collect::<Vec<_>>()[..] else { continue };
        let exists = || top.join(path).symlink_metadata().is_ok();
        let is_elsewhere = if in_lfs.contains(path) { exists() } else { tag == "S" && !exists() };
        let blob = is_elsewhere.then(|| blob.to_owned());
        all.insert(path.to_owned(), Listed { mode: mode.to_owned(), blob });
    }
    for path in lines(&["--others", "--exclude-standard"])? {
        // Git lists another repository as a folder, and would commit it as a submodule.
        let mode = if path.ends_with('/') { SUBMODULE.to_owned() } else { String::new() };
        all.insert(path.trim_end_matches('/').to_owned(), Listed { mode, blob: None });
    }
    Ok(all)
}

/// All files below a folder. Links are not followed.
fn list_folder(top: &Path) -> io::Result<BTreeMap<String, Listed>> {
    let (mut all, mut open) = (BTreeMap::new(), vec![String::new()]);
    while let Some(prefix) = open.pop() {
        for entry in fs::read_dir(top.join(&prefix))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if !entry.file_type()?.is_dir() {
                all.insert(format!("{prefix}{name}"), Listed::default());
            } else if entry.path().join(".git").exists() {
                let mode = SUBMODULE.to_owned();
                all.insert(format!("{prefix}{name}"), Listed { mode, blob: None });
            } else {
                open.push(format!("{prefix}{name}/"));
            }
        }
        if all.len() > LISTED_MAX {
            return Err(io::Error::other(format!("it has more than {LISTED_MAX} files")));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn write(top: &Path, paths: &[&str]) {
        for path in paths {
            fs::create_dir_all(top.join(path).parent().unwrap()).unwrap();
            fs::write(top.join(path), path).unwrap();
        }
    }

    /// The files for these paths, each with its data or its kind.
    fn sent(checkout: &Checkout, paths: &[&str]) -> Vec<String> {
        let mut files = Files::default();
        paths.iter().for_each(|path| checkout.load(path, &mut files).unwrap());
        let line = |file: &v1::TreeFile| match (file.submodule, file.link) {
            (true, _) => format!("{} submodule", file.path),
            (_, true) => format!("{} link", file.path),
            _ => format!("{}={}", file.path, String::from_utf8_lossy(&file.data)),
        };
        files.iter().map(line).collect()
    }

    #[test]
    fn without_git_only_the_folder_is_sent() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), &["private", "draft/a.yaml"]);
        symlink(root.path(), root.path().join("draft/up")).unwrap();
        let checkout = Checkout::open("./stores/", Some(&root.path().join("draft"))).unwrap();
        let expected = ["stores/a.yaml=draft/a.yaml", "stores/up link"];
        assert_eq!(sent(&checkout, &["stores", "stores/up/private"]), expected);
        for path in ["private", "", "stores/../private", "/private"] {
            assert!(checkout.load(path, &mut Files::default()).is_err(), "{path}");
        }
    }

    #[test]
    fn work_tree_gives_the_files_of_its_next_commit_and_no_others() {
        if !prerequisites::require_programs(&["git"]) {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let top = root.path().join("clone");
        let git = |words: &[&str]| git_output(&top, words).unwrap();
        write(root.path(), &["outside/file"]);
        write(&top, &["stores/a", "stores/gone", "stores/moved/file", "stores-b/a", "charts/c"]);
        git(&["init", "--quiet"]);
        git(&["add", "."]);
        let submodule = format!("160000,{},stores/sub", "1".repeat(40));
        git(&["update-index", "--add", "--cacheinfo", &submodule]);
        git(&["update-index", "--skip-worktree", "charts/c"]);
        fs::create_dir(top.join("stores/sub")).unwrap();
        write(&top, &["stores/new", "stores/.env"]);
        fs::write(top.join(".gitignore"), ".env\n").unwrap();
        fs::remove_file(top.join("stores/gone")).unwrap();
        fs::remove_dir_all(top.join("charts")).unwrap();
        fs::remove_dir_all(top.join("stores/moved")).unwrap();
        symlink(root.path().join("outside"), top.join("stores/moved")).unwrap();

        let checkout = Checkout::open("stores", Some(&top.join("stores"))).unwrap();
        let expected = [
            "stores/a=stores/a",
            "stores/moved link",
            "stores/new=stores/new",
            "stores/sub submodule",
        ];
        assert_eq!(sent(&checkout, &["stores", ".git", ".git/config", "stores/.env"]), expected);
        assert_eq!(sent(&checkout, &["stores/moved/file"]), ["stores/moved link"]);
        assert!(checkout.load("../outside", &mut Files::default()).is_err());

        let other = Checkout::open("stores", Some(&top.join("stores-b"))).unwrap();
        assert_eq!(
            sent(&other, &["stores", "charts"]),
            ["charts/c=charts/c", "stores/a=stores-b/a"]
        );
    }
}
