//! Saves the last what-if runs, so that `--replay SEED` alone can repeat one. They are in
//! `rehearsals.json` in the folder of the login, beside the state of the last run with `--from
//! live`.

use super::Arguments;
use anyhow::Result;
use clap::Parser;
use cli::{Failure, GlobalFlags, exit};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

const FILE: &str = "rehearsals.json";
/// Prefix of the saved live state. Its revision and `.backup` follow.
const LIVE: &str = "rehearsed-";
/// At most this many runs are saved.
const RUNS_MAX: usize = 20;
/// Larger files are neither read nor written, in bytes.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// A saved run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedRun {
    seed: u64,
    /// The flags of the run, without the seed.
    words: Vec<String>,
}

/// Parses the flags of a saved run.
#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
pub(super) struct SavedCommand {
    #[command(flatten)]
    pub(super) global: GlobalFlags,
    #[command(flatten)]
    pub(super) what_if: Arguments,
}

/// Returns the folder of the saved runs; `None` for users without a home folder.
pub(super) fn folder() -> Option<PathBuf> {
    let folder = cli::config_folder()?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).ok()?;
    Some(folder)
}

/// Returns the flags that repeat a run, without the seed. `from` is the file with the state, if
/// there is one.
pub(super) fn words(
    arguments: &Arguments,
    from: Option<&Path>,
    global: &GlobalFlags,
) -> Vec<String> {
    let mut words = Vec::new();
    let mut add = |flag: &str, value: String, usual: &str| {
        if value != usual {
            words.extend([format!("--{flag}"), value]);
        }
    };
    match (arguments.hosts, from) {
        (Some(hosts), _) => {
            add("hosts", hosts.to_string(), "");
            add("clusters", arguments.clusters.to_string(), "2");
            add("nodes", arguments.nodes.to_string(), "3");
        }
        (None, Some(file)) => add("from", absolute(file), ""),
        (None, None) => add("from", "live".into(), ""),
    }
    let script = if arguments.script.ends_with(".toml") {
        absolute(Path::new(&arguments.script))
    } else {
        arguments.script.clone()
    };
    add("script", script, "");
    if let Some(file) = &arguments.apply {
        add("apply", absolute(file), "");
        add("apply-at", span(arguments.apply_at), "0ms");
    }
    add("until", span(arguments.until), "");
    add("slo", arguments.slo.map(|percent| percent.to_string()).unwrap_or_default(), "");
    add("start", span(arguments.start), "1s");
    add("fetch", arguments.fetch.to_string(), &(10_u64 << 20).to_string());
    add("lease", span(arguments.lease), "20s");
    if arguments.hosts.is_none() {
        // An empty tenant is saved too. Without the flag, clap would read MUSTER_TENANT at the
        // replay.
        words.extend(["--tenant".to_owned(), global.tenant.clone().unwrap_or_default()]);
    }
    words
}

fn absolute(path: &Path) -> String {
    // `-` is standard input, not a file.
    let whole = std::path::absolute(path).ok().filter(|_| path != Path::new("-"));
    whole.as_deref().unwrap_or(path).display().to_string()
}

/// Formats a duration in its largest whole unit, as the flags take it.
pub(super) fn span(span: Duration) -> String {
    let ms = span.as_millis();
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let whole = units.into_iter().find(|(unit, _)| ms > 0 && ms.is_multiple_of(*unit));
    let (unit, word) = whole.unwrap_or((1, "ms"));
    format!("{}{word}", ms / unit)
}

/// Returns the command that repeats a run, quoted for a shell. An empty tenant is needed only if
/// MUSTER_TENANT is set.
pub(super) fn command(words: &[String], seed: u64) -> String {
    let is_named = std::env::var_os("MUSTER_TENANT").is_some();
    let no_tenant = ["--tenant".to_owned(), String::new()];
    let words = words.strip_suffix(&no_tenant).filter(|_| !is_named).unwrap_or(words);
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=%,@+".contains(c);
    let quoted = words.iter().map(|word| {
        if !word.is_empty() && word.chars().all(plain) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    format!("muster what-if {} --replay {seed}", quoted.collect::<Vec<_>>().join(" "))
}

/// Saves a run. Errors are ignored, because they do not affect the run.
pub(super) fn save(folder: &Path, seed: u64, words: &[String]) {
    let mut all = read(folder).unwrap_or_default();
    let new = SavedRun { seed, words: words.to_vec() };
    all.retain(|past| *past != new);
    all.insert(0, new);
    all.truncate(RUNS_MAX);
    let Ok(text) = serde_json::to_string_pretty(&all) else { return };
    if text.len() as u64 <= FILE_BYTES_MAX {
        let new = storage::Replacement::new(&folder.join(FILE), 0o666);
        drop(new.and_then(|new| new.with(text)?.commit_unsynced()));
    }
}

/// Returns the last run with a seed, and the tenant of its script and manifests.
pub(super) fn find(folder: Option<&Path>, seed: u64) -> Result<(Arguments, Option<String>)> {
    let all = folder.and_then(|folder| read(folder).ok()).unwrap_or_default();
    let found = all.iter().find(|past| past.seed == seed).and_then(|past| {
        let saved_run = SavedCommand::try_parse_from(&past.words).ok()?;
        Some((saved_run.what_if, saved_run.global.without_empty().tenant))
    });
    found.ok_or_else(|| {
        let message = format!("this machine has no saved run with seed {seed}");
        let remedy = "use the full command at the end of its report, or add --from or --hosts";
        Failure::of(exit::USAGE, "NO_REHEARSAL", message, remedy).at("replay").into()
    })
}

fn read(folder: &Path) -> io::Result<Vec<SavedRun>> {
    let path = folder.join(FILE);
    if fs::metadata(&path)?.size() > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(serde_json::from_str(&fs::read_to_string(path)?)?)
}

/// Saves the state of a live cluster under a name with its revision. Replaces the previous one.
pub(super) fn keep_live_state(folder: &Path, taken: &Path, revision: u64) -> io::Result<PathBuf> {
    let saved = folder.join(format!("{LIVE}{revision}.backup"));
    for entry in fs::read_dir(folder)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(LIVE) && entry.path() != taken {
            fs::remove_file(entry.path())?;
        }
    }
    fs::rename(taken, &saved)?;
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_words(words: &[&str]) -> SavedCommand {
        SavedCommand::try_parse_from(words).unwrap()
    }

    #[test]
    fn replay_finds_the_last_run_with_its_seed() {
        let folder = tempfile::tempdir().unwrap();
        let place = Some(folder.path());
        assert!(find(place, 7).is_err(), "nothing was rehearsed");
        for (seed, script) in [(7, "leader killed"), (7, "at 1h 8% hosts down 6h"), (8, "")] {
            let given = ["--hosts", "40", "--script", script, "--until", "90m", "--lease", "2s"];
            let SavedCommand { global, what_if } = read_words(&given);
            save(folder.path(), seed, &words(&what_if, None, &global));
        }
        let (found, _) = find(place, 7).unwrap();
        assert_eq!((found.hosts, found.script.as_str()), (Some(40), "at 1h 8% hosts down 6h"));
        assert_eq!((found.until.as_secs(), found.lease.as_secs()), (5_400, 2));
        for seed in 100..200 {
            save(folder.path(), seed, &["--hosts".into(), "1".into()]);
        }
        assert_eq!(read(folder.path()).unwrap().len(), RUNS_MAX);
        assert!(find(place, 7).is_err(), "it is bounded");
    }

    #[test]
    fn replay_command_is_quoted_for_a_shell() {
        let script = "leader killed; host=x cut";
        let given = ["--from", "/a b/it's", "--script", script, "--slo=99.9", "--tenant", "acme"];
        let SavedCommand { global, what_if } = read_words(&given);
        let words = words(&what_if, what_if.from.as_deref(), &global);
        let expected = r"muster what-if --from '/a b/it'\''s' --script 'leader killed; host=x cut' --until 24h --slo 99.9 --tenant acme --replay 3";
        assert_eq!(command(&words, 3), expected);
    }

    #[test]
    fn saved_run_without_tenant_ignores_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let SavedCommand { global, what_if } = read_words(&["--from", "x", "--tenant", ""]);
        let words = words(&what_if, what_if.from.as_deref(), &global.without_empty());
        // The environment is asked only for flags that are not there.
        let saved_run = SavedCommand::try_parse_from(&words).unwrap();
        assert_eq!(saved_run.global.tenant.as_deref(), Some(""));
        save(folder.path(), 1, &words);
        assert_eq!(find(Some(folder.path()), 1).unwrap().1, None);
    }

    #[test]
    fn only_the_last_live_state_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        for revision in [4, 5, 5] {
            let taken = folder.path().join("rehearsed-new");
            fs::write(&taken, revision.to_string()).unwrap();
            let saved = keep_live_state(folder.path(), &taken, revision).unwrap();
            assert_eq!(fs::read_to_string(saved).unwrap(), revision.to_string());
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
