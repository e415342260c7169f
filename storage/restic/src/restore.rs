//! Restores one folder of a set, and continues after a broken link or a power cut.
//!
//! Since 0.17 restic downloads only what the target lacks. An older one begins anew, so it gets batches of files, and a
//! file in the target counts those that are done.

use crate::{
    Error, Kind, Repository,
    process::{Call, Output, TRANSFER_SILENCE},
    sets::check_id,
};
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    ops::Range,
    os::unix::fs::PermissionsExt,
    path::{Component, Path},
};
use tokio::{
    fs,
    io::{AsyncBufReadExt, BufReader},
};

/// Files in the target, beside the folder. No volume has a `+` in its name.
const CACHE: &str = "--cache-dir=+cache";
const DONE_BYTES: &str = "+bytes";
const DONE_LEAVES: &str = "+leaves";
/// A batch doubles after each success, because each run of restic takes a few seconds to begin.
const BATCH_BYTES: Range<u64> = 1 << 20..1 << 30;
const FIRST_BATCH_BYTES: u64 = 8 << 20;
/// Each skipped file takes arguments of its own.
const SKIPPED_BYTES_MAX: usize = 64 << 10;

/// The result of an attempt that has made progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The folder is complete.
    Wholly,
    /// The attempt has failed, and the next one continues it.
    Partly,
}

/// An entry of a set without entries below it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Leaf {
    /// Its path from the top of the set, such as `/data/rows`. Each byte that is not UTF-8 is U+FFFD.
    pub path: String,
    /// Its size.
    pub size: u64,
    /// The time of its last change.
    pub mtime: String,
    /// Whether the caller creates it. Its folder is restored nevertheless.
    #[serde(skip)]
    pub is_skipped: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    bytes_restored: u64,
    bytes_skipped: u64,
}

fn escaped(path: &str) -> String {
    let escape = |letter| match letter {
        '*' | '?' | '[' | ']' | '\\' => format!("\\{letter}"),
        // In brackets it also matches a byte that is not UTF-8.
        char::REPLACEMENT_CHARACTER => format!("[{letter}]"),
        _ => letter.to_string(),
    };
    path.chars().map(escape).collect()
}

/// The leaves from `start` on that have about these bytes; at least one.
fn next_batch(leaves: &[Leaf], start: usize, bytes_max: u64) -> Range<usize> {
    let (mut bytes, mut skipped) = (0_u64, 0);
    let fits = |leaf: &&Leaf| {
        if leaf.is_skipped {
            skipped += leaf.path.len();
        } else {
            bytes = bytes.saturating_add(leaf.size);
        }
        bytes <= bytes_max && skipped <= SKIPPED_BYTES_MAX
    };
    start..start + leaves[start..].iter().take_while(fits).count().max(1)
}

/// Patterns for exactly one batch of the sorted leaves below `top`. They use the shortest beginnings that no neighbour of
/// the batch shares, so there are few also for a million files. The last pattern that matches decides.
fn patterns(top: &str, leaves: &[Leaf], batch: Range<usize>) -> Vec<String> {
    let neighbours = [batch.start.checked_sub(1), Some(batch.end)].map(|at| leaves.get(at?));
    let skipped = || leaves[batch.clone()].iter().filter(|leaf| leaf.is_skipped);
    let folders: BTreeSet<&str> =
        skipped().filter_map(|leaf| Some(leaf.path.rsplit_once('/')?.0)).collect();
    let mut all = Vec::from_iter(
        folders.into_iter().flat_map(|folder| [escaped(folder), format!("!{}/*", escaped(folder))]),
    );
    let mut covered = None;
    for Leaf { path, .. } in &leaves[batch.clone()] {
        if covered.is_some_and(|beginning| path.starts_with(beginning)) {
            continue;
        }
        let shared =
            |other: &Leaf| path.chars().zip(other.path.chars()).take_while(|(a, b)| a == b).count();
        let length =
            neighbours.into_iter().flatten().map(shared).fold(top.chars().count(), usize::max);
        covered = path.char_indices().nth(length).map(|(at, last)| &path[..at + last.len_utf8()]);
        all.push(covered.map_or_else(|| escaped(path), |beginning| escaped(beginning) + "*"));
    }
    all.extend(skipped().map(|leaf| format!("!{}", escaped(&leaf.path))));
    all
}

async fn noted(file: &Path) -> u64 {
    fs::read_to_string(file).await.ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// An ordinary user cannot add files to a read-only folder that an earlier batch has made. restic sets its mode again.
/// Returns whether all these folders exist.
async fn open_folders_above(target: &Path, leaf: &Leaf) -> bool {
    let (mut folder, path) = (target.to_owned(), Path::new(&leaf.path));
    for part in path.parent().into_iter().flat_map(Path::components) {
        let name = match part {
            Component::Normal(name) => name,
            Component::RootDir => continue,
            _ => return false,
        };
        folder.push(name);
        match fs::symlink_metadata(&folder).await {
            Ok(found) if found.is_dir() => {
                let mode = PermissionsExt::from_mode(found.permissions().mode() | 0o700);
                drop(fs::set_permissions(&folder, mode).await);
            }
            _ => return false,
        }
    }
    true
}

/// An old restic fails at the links and pipes that an interrupted batch has made.
async fn remove_empty_leaves(target: &Path, batch: &[Leaf]) {
    for leaf in batch.iter().filter(|leaf| leaf.size == 0) {
        if open_folders_above(target, leaf).await {
            drop(fs::remove_file(target.join(leaf.path.trim_start_matches('/'))).await);
        }
    }
}

impl Repository {
    /// Runs restic without a lock, so that it works with a full or read-only repository. It gets a cache of its own, because
    /// the usual one could hide damage.
    async fn read_into(
        &self,
        target: &Path,
        arguments: &[&str],
        to: Output<'_>,
    ) -> Result<(), Error> {
        fs::create_dir_all(target).await?;
        let arguments = [arguments, &["--no-lock", "--json", CACHE]].concat();
        let (folder, silence) = (Some(target), TRANSFER_SILENCE);
        let call = Call { folder, target: folder, silence, ..Call::of(&arguments) };
        self.run_to(call, Some(to)).await.map(drop).map_err(|error| error.of_target(target))
    }

    /// Restores the folder `name` into `target`, if restic [is modern](Self::is_modern).
    pub async fn restore_folder(
        &self,
        id: &str,
        name: &str,
        target: &Path,
    ) -> Result<Restored, Error> {
        check_id(id)?;
        let (include, mut output) = (format!("--include=/{}", escaped(name)), Vec::new());
        let arguments = ["restore", id, "--target=.", "--sparse", &include];
        let Err(error) = self.read_into(target, &arguments, &mut output).await else {
            return Ok(Restored::Wholly);
        };
        let lines = output.split(|byte| *byte == b'\n');
        let all = lines.filter_map(|line| serde_json::from_slice::<Status>(line).ok());
        let done =
            all.map(|status| status.bytes_restored.saturating_add(status.bytes_skipped)).max();
        let (done, note) = (done.unwrap_or(0), target.join(DONE_BYTES));
        if done > noted(&note).await && fs::write(note, done.to_string()).await.is_ok() {
            return Ok(Restored::Partly);
        }
        Err(error)
    }

    /// The leaves of the folder `name`, sorted by their paths. `target` is that of its restore.
    pub async fn leaves(&self, id: &str, name: &str, target: &Path) -> Result<Vec<Leaf>, Error> {
        check_id(id)?;
        let (top, (mut sent, received)) = (format!("/{name}"), tokio::io::duplex(64 << 10));
        let list = async move {
            self.read_into(target, &["ls", id, "--recursive", &top], &mut sent).await
        };
        let read = async {
            let (mut lines, mut leaves) = (BufReader::new(received).lines(), Vec::<Leaf>::new());
            while let Some(line) = lines.next_line().await? {
                let leaf: Leaf = serde_json::from_str(&line).map_err(std::io::Error::from)?;
                let is_above = |last: &mut Leaf| {
                    leaf.path.rsplit_once('/').is_some_and(|(folder, _)| folder == last.path)
                };
                leaves.pop_if(is_above);
                // The first line describes the snapshot.
                leaves.extend((!leaf.path.is_empty()).then_some(leaf));
            }
            Ok::<_, Error>(leaves)
        };
        let (mut leaves, ()) = tokio::try_join!(biased; read, list)?;
        leaves.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        if leaves.is_empty() {
            return Err(Kind::NotFound.because(format!("it has no folder {name}")));
        }
        Ok(leaves)
    }

    /// Restores the [leaves](Self::leaves) of the folder `name` into `target`, with any restic.
    pub async fn restore_in_batches(
        &self,
        (id, name): (&str, &str),
        leaves: &[Leaf],
        target: &Path,
    ) -> Result<Restored, Error> {
        let note = target.join(DONE_LEAVES);
        let first = usize::try_from(noted(&note).await).unwrap_or(0);
        let (mut done, mut bytes, mut bytes_max) = (first, FIRST_BATCH_BYTES, BATCH_BYTES.end);
        while let Some(next) = leaves.get(done) {
            let batch = next_batch(leaves, done, bytes);
            let includes = patterns(&format!("/{name}"), leaves, batch.clone());
            let mut arguments = vec!["restore", id, "--target=."];
            arguments.extend(includes.iter().flat_map(|pattern| ["--include", pattern]));
            open_folders_above(target, next).await;
            remove_empty_leaves(target, &leaves[batch.clone()]).await;
            match self.read_into(target, &arguments, &mut tokio::io::sink()).await {
                Ok(()) => {
                    let folder = std::fs::File::open(target)?;
                    sync(folder).await?;
                    fs::write(&note, batch.end.to_string()).await?;
                    (done, bytes) = (batch.end, (bytes * 2).min(bytes_max));
                }
                Err(_) if batch.len() > 1 && bytes > BATCH_BYTES.start => {
                    (bytes, bytes_max) = (BATCH_BYTES.start, bytes / 2);
                }
                Err(_) if done > first => return Ok(Restored::Partly),
                Err(error) => return Err(error),
            }
        }
        Ok(Restored::Wholly)
    }
}

#[expect(clippy::disallowed_methods, reason = "the simulation runs no restic")]
async fn sync(folder: std::fs::File) -> std::io::Result<()> {
    Ok(tokio::task::spawn_blocking(move || rustix::fs::syncfs(folder)).await??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_gets_few_patterns_that_spare_its_neighbours() {
        let paths = ["a/1", "a/2", "b", "b*", "b*c", "c/x\u{fffd}1", "c/x\u{fffd}2", "d/link"];
        let leaves = paths.map(|path| Leaf {
            path: format!("/v/{path}"),
            is_skipped: path == "d/link",
            ..Leaf::default()
        });
        let of = |batch| patterns("/v", &leaves, batch).join(" ");
        assert_eq!(of(0..2), "/v/a*");
        assert_eq!(of(1..4), r"/v/a/2* /v/b /v/b\*");
        assert_eq!(of(4..6), "/v/b\\*c* /v/c/x[\u{fffd}]1*");
        assert_eq!(of(7..8), "/v/d !/v/d/* /v/d* !/v/d/link");
    }
}
