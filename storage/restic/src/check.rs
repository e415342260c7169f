//! Finds damage in a repository, and keeps new backups from building on it.
//!
//! restic stores no data that its index lists, even if the pack with that data is gone or damaged. Once the index has
//! lost such a pack, the next backup stores its data again, which also mends the older backups that share it.

use crate::{
    Error, Kind, Repository,
    process::{Call, TRANSFER_SILENCE},
    sets::{check_id, files_below},
};
use std::collections::BTreeSet;
use tokio::fs;

/// The cached indexes and folder lists that a sample reads again. Its packs have about the same size.
const SAMPLE_BYTES: u64 = 4 << 20;
const SAMPLE: &str = "--read-data-subset=4M";
/// Most packs that are named, so that they fit into one command.
const PACKS_MAX: usize = 1_000;

/// The part of a repository that a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The list of its files. Indexes and folder lists come from the cache.
    Structure,
    /// Also about 8 MiB of its data.
    Sample,
    /// Everything.
    All,
}

/// The result of a check that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// One line of restic.
    pub detail: String,
    /// Whether a new backup could build on it. Otherwise only older backups lack data.
    pub needs_repair: bool,
    /// The packs that are missing or have a wrong size. Every check finds them.
    pub absent: BTreeSet<String>,
    /// The packs whose content is wrong. Only a check that reads them finds them.
    pub corrupt: BTreeSet<String>,
}

/// The messages of a check.
#[derive(Default)]
pub(crate) struct Findings {
    damage: Damage,
    has_ended: bool,
    /// restic counts a failed download as damage.
    has_lost_link: bool,
}

impl Findings {
    pub(crate) fn add(&mut self, kind: Kind, line: &str) {
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
        let mut words = line.split(|letter: char| !letter.is_ascii_hexdigit());
        let id = words.find(|word| word.len() == 64).map(str::to_owned);
        let (damage, is_of_pack) = (&mut self.damage, line.starts_with("pack "));
        if line == "repository contains errors" {
            return self.has_ended = true;
        } else if has(&["not found in index", "not found in repository", "could not be found"]) {
            // The line may have the name of a file.
            damage.detail = "older backups lack some of their data".to_owned();
            return;
        } else if matches!(kind, Kind::Unreachable | Kind::Login) || has(&["partial download"]) {
            return self.has_lost_link = true;
        }
        let packs =
            if line.starts_with("Pack ID does not match") || is_of_pack && has(&[" errors: "]) {
                Some(&mut damage.corrupt)
            } else if is_of_pack && has(&["does not exist", "unexpected file size"]) {
                Some(&mut damage.absent)
            } else {
                None
            };
        let is_unreadable = has(&["verification failed", "invalid data"]) && !has(&["snapshot"]);
        let needs_repair = packs.is_some() || is_unreadable;
        if let Some(packs) = packs.filter(|packs| packs.len() < PACKS_MAX) {
            packs.extend(id);
        }
        if damage.detail.is_empty() || needs_repair && !damage.needs_repair {
            damage.detail = kind.because(line).detail;
        }
        damage.needs_repair |= needs_repair;
    }

    /// Whether a check has run to its end, and found damage.
    pub(crate) fn is_verdict(&self) -> bool {
        self.has_ended && !self.has_lost_link
    }
}

impl Repository {
    /// Checks the repository. It stops other writers only to confirm damage, which their work can feign.
    pub async fn check(&self, depth: Depth) -> Result<Option<Damage>, Error> {
        let arguments: &[&str] = match depth {
            Depth::Structure => &["check", "--no-lock", "--with-cache"],
            Depth::Sample => &["check", "--no-lock", "--with-cache", SAMPLE],
            Depth::All => &["check", "--no-lock", "--read-data"],
        };
        if depth == Depth::Sample {
            self.forget_oldest_in_cache().await;
        }
        let Some(first) = self.find_damage(arguments).await? else { return Ok(None) };
        if first.needs_repair {
            // restic 0.14 does not mend a damaged cache.
            drop(fs::remove_dir_all(self.cache()).await);
        }
        let second = self.find_damage(&["check", "--with-cache"]).await;
        if first.corrupt.is_empty() {
            return second;
        }
        // Wrong content needs no confirmation, and the next sample would read other packs.
        let absent = second.ok().flatten().map(|damage| damage.absent).unwrap_or_default();
        Ok(Some(Damage { absent, ..first }))
    }

    async fn find_damage(&self, arguments: &[&str]) -> Result<Option<Damage>, Error> {
        match self.run_locking(Call { silence: TRANSFER_SILENCE, ..Call::of(arguments) }).await {
            Ok(finished) => {
                let Findings { damage, has_ended, .. } = finished.findings;
                let detail = self.without_secrets(&damage.detail);
                Ok(has_ended.then_some(Damage { detail, ..damage }))
            }
            Err(Error { kind: Kind::Damaged, detail }) => {
                Ok(Some(Damage { detail, needs_repair: true, ..Damage::default() }))
            }
            Err(error) => Err(error),
        }
    }

    /// Makes the next check download these files again, so that over time it reads all that the cache hides.
    async fn forget_oldest_in_cache(&self) {
        let (mut files, mut bytes) = (files_below(vec![self.cache()]).await, 0);
        files.retain(|(path, _)| path.file_name().is_some_and(|name| name.len() == 64));
        files.sort_by_key(|(_, file)| file.modified().ok());
        for (path, file) in files {
            if bytes < SAMPLE_BYTES {
                drop(fs::remove_file(path).await);
            }
            bytes += file.len();
        }
    }

    /// Takes absent packs out of the index, and replaces these corrupt ones by their intact parts. Returns those that
    /// stay, because restic is older than 0.17 or the server deletes nothing.
    pub async fn repair(&self, corrupt: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let is_modern = self.is_modern().await?;
        let attempt = async |arguments: &[&str]| {
            match self.run_locking(Call { silence: TRANSFER_SILENCE, ..Call::of(arguments) }).await
            {
                Err(error) if matches!(error.kind, Kind::Unreachable | Kind::Locked) => Err(error),
                // The next check shows the result.
                _ => Ok(()),
            }
        };
        attempt(if is_modern { &["repair", "index"] } else { &["rebuild-index"] }).await?;
        let left = self.present_packs(corrupt).await?;
        if left.is_empty() || !is_modern {
            return Ok(left);
        }
        let arguments = ["repair", "packs"].into_iter().chain(left.iter().map(String::as_str));
        let repaired = attempt(&Vec::from_iter(arguments)).await;
        for id in &left {
            // restic leaves a copy of each.
            drop(fs::remove_file(self.settings.work_folder.join(format!("pack-{id}"))).await);
        }
        repaired?;
        self.present_packs(&left).await
    }

    async fn present_packs(&self, packs: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        if packs.is_empty() {
            return Ok(BTreeSet::new());
        }
        let all = self.run(Call::of(&["list", "packs", "--no-lock"])).await?;
        Ok(all.lines().filter_map(|id| packs.get(id).cloned()).collect())
    }

    /// Whether a set needs data from one of these packs.
    pub async fn needs_packs(&self, id: &str, packs: &BTreeSet<String>) -> Result<bool, Error> {
        check_id(id)?;
        let arguments = ["find", "--no-lock", "--json", "--pack", "--snapshot", id];
        let arguments =
            Vec::from_iter(arguments.into_iter().chain(packs.iter().map(String::as_str)));
        let found = self.run(Call { silence: TRANSFER_SILENCE, ..Call::of(&arguments) }).await?;
        Ok(found.contains("object_type") || found.contains("Unable to load tree"))
    }
}
