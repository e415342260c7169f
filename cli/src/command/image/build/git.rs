//! Checks out a package repository with the `git` program, and so with the user's credentials.

use super::{cache_folder, failed, unusable};
use crate::failure::Failure;
use artifact::Digest;
use std::{
    ffi::OsStr,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// Variables that a Git hook inherits. They would lead commands to the user's own repository.
pub(super) const REPOSITORY_VARIABLES: [&str; 6] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_COMMON_DIR",
    "GIT_PREFIX",
];

/// The files are as they were committed, whatever the user's own settings say.
const SETTINGS: [&str; 3] = ["core.autocrlf=false", "core.eol=lf", "core.symlinks=true"];

/// A fresh checkout, which is removed when it is dropped.
pub(super) struct Checkout {
    /// The same for every build of a URL, because compilers write paths into programs.
    pub(super) folder: PathBuf,
    pub(super) commit: String,
    /// The time of the commit, in seconds since 1970.
    pub(super) time: String,
    /// Keeps other builds out of the folder.
    _lock: File,
    /// Holds the folder for a user who cannot write to a cache, as in some CI jobs.
    _spare: Option<TempDir>,
}

/// The cache, or else a temporary folder.
fn place() -> Result<(PathBuf, Option<TempDir>), Failure> {
    if let Some(cache) = cache_folder()
        && fs::create_dir_all(&cache).and_then(|()| tempfile::tempfile_in(&cache)).is_ok()
    {
        return Ok((cache, None));
    }
    let spare = tempfile::tempdir().map_err(|error| {
        failed(format!("cannot create a folder for checkouts: {error}"), "set XDG_CACHE_HOME")
    })?;
    Ok((spare.path().to_owned(), Some(spare)))
}

impl Checkout {
    /// Checks out the commit `pin`, or else `revision`. A relative `url` begins at `base`.
    pub(super) fn new(
        base: &Path,
        (url, revision): (&str, &str),
        pin: Option<&str>,
    ) -> Result<Self, Failure> {
        let (cache, _spare) = place()?;
        let folder = cache.join(&Digest::of(url.as_bytes()).to_hex()[..16]);
        fs::create_dir_all(&folder).map_err(unusable(&folder))?;
        let lock =
            File::create(folder.with_extension("lock")).and_then(|file| file.lock().map(|()| file));
        let _lock = lock.map_err(unusable(&folder))?;
        let mut checkout =
            Self { folder, commit: String::new(), time: String::new(), _lock, _spare };
        checkout.remove();
        let failure = |remedy| move |problem| failed(format!("{url}: {problem}"), remedy);
        // With all commits: a pinned one is seldom the newest, and not every server sends it alone.
        let clone = ["clone", "--quiet", "--no-checkout", "--origin", "origin"].into_iter();
        let clone = clone.chain(SETTINGS.into_iter().flat_map(|setting| ["--config", setting]));
        let clone = clone.chain(["--", url]).map(OsStr::new);
        git(base, clone.chain([checkout.folder.as_os_str()]))
            .map_err(failure("install Git, and check the URL and your credentials for it"))?;
        let (found, remedy) = match pin {
            Some(pin) => (
                checkout.find_commit(pin),
                "restore the commit, or use the latest one with --update",
            ),
            None => {
                let found = checkout.find_name(revision).or_else(|| checkout.find_commit(revision));
                (found, "correct `ref`")
            }
        };
        checkout.commit = found
            .ok_or(format!("there is no branch, tag or commit {}", pin.unwrap_or(revision)))
            .map_err(failure(remedy))?;
        // Earlier releases pinned the commit that begins with the digits of such a name. Git takes no fewer than four.
        if revision.len() >= 4
            && checkout.commit.starts_with(&revision.to_ascii_lowercase())
            && checkout.find_name(revision).is_some_and(|named| named != checkout.commit)
        {
            let remedy =
                "build the branch or tag with --update, or write the whole commit as `ref`";
            return Err(failure(remedy)(format!(
                "sources.lock has the commit that begins with {revision}, and not the branch or tag {revision}"
            )));
        }
        let run = |words: &[&str]| {
            git(&checkout.folder, words).map_err(failure("correct the repository"))
        };
        run(&["checkout", "--quiet", "--detach", &checkout.commit])?;
        let mut update: Vec<_> = SETTINGS.into_iter().flat_map(|setting| ["-c", setting]).collect();
        update.extend(["submodule", "--quiet", "update", "--init", "--recursive"]);
        run(&update)?;
        checkout.time = run(&["log", "-1", "--no-show-signature", "--format=%ct"])?;
        Ok(checkout)
    }

    fn commit_of(&self, name: &str) -> Option<String> {
        git(&self.folder, ["rev-parse", "--verify", "--quiet", &format!("{name}^{{commit}}")]).ok()
    }

    /// The commit of a branch, or else of a tag, as `git clone --branch` chooses it.
    fn find_name(&self, name: &str) -> Option<String> {
        let mut places = ["refs/remotes/origin", "refs/tags"].into_iter();
        // `rev-parse` would take the end of a name such as `build-g2024` for a commit.
        let object = places.find_map(|place| {
            git(&self.folder, ["show-ref", "--verify", "--hash", &format!("{place}/{name}")]).ok()
        });
        self.commit_of(&object?)
    }

    fn find_commit(&self, revision: &str) -> Option<String> {
        let of_branch = || self.commit_of(&format!("refs/remotes/origin/{revision}"));
        self.commit_of(revision).or_else(of_branch).or_else(|| {
            // A clone lacks refs such as those of pull requests, and commits that no branch has.
            git(&self.folder, ["fetch", "--quiet", "origin", revision]).ok()?;
            self.commit_of("FETCH_HEAD")
        })
    }

    fn remove(&self) {
        // Tools such as Go leave folders that their owner may not write. If files resist, the next clone says so.
        if fs::remove_dir_all(&self.folder).is_err() && self.folder.exists() {
            drop(Command::new("chmod").args(["-R", "u+rwX"]).arg(&self.folder).status());
            drop(fs::remove_dir_all(&self.folder));
        }
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Runs Git in a folder, and returns its output as one line, or its complaint.
pub(super) fn git(
    folder: &Path,
    words: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Result<String, String> {
    output(folder, words).map(|bytes| one_line(&bytes))
}

/// [`git`] with the output as it is.
pub(in crate::command) fn output(
    folder: &Path,
    words: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Result<Vec<u8>, String> {
    let mut command = Command::new("git");
    for name in REPOSITORY_VARIABLES {
        command.env_remove(name);
    }
    let output = command.current_dir(folder).args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run git: {error}"))?;
    if output.status.success() { Ok(output.stdout) } else { Err(one_line(&output.stderr)) }
}

fn one_line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).split_whitespace().collect::<Vec<_>>().join(" ")
}
