//! Saves, lists, reads and removes sets of files.
//!
//! restic also makes a snapshot of files that it could read only in part. So a set is complete only with a second
//! snapshot, its closing record. That has the record in a tag too, so that one call lists all records.

use crate::{
    Error, InPlace, Kind, Repository,
    process::{Call, TRANSFER_SILENCE},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use model::Timestamp;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs::Metadata,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{fs, io::AsyncWrite};

const DATA_TAG: &str = "muster";
const RECORD_TAG: &str = "muster-record";
/// In base64, it still fits into one argument.
const RECORD_BYTES_MAX: usize = 64 << 10;
const CACHE_BYTES_MAX: u64 = 128 << 20;
const TRACES_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
const ID_DIGITS: usize = 8;

/// Files to save.
#[derive(Clone, Copy, Debug)]
pub struct NewSet<'a> {
    /// Their folder. Its path does not appear in the snapshot's tree.
    pub folder: &'a Path,
    /// The files and folders in it. They must not change meanwhile.
    pub names: &'a [String],
    /// Tags without commas, such as `deployment=shop`.
    pub tags: &'a [String],
    /// The closing record, of at most 64 KiB.
    pub record: &'a str,
}

/// Files to save without their closing record. See [`NewSet`].
#[derive(Clone, Copy, Debug)]
pub struct NewFiles<'a> {
    /// Their folder.
    pub folder: &'a Path,
    /// The files and folders in it.
    pub names: &'a [String],
    /// Their tags.
    pub tags: &'a [String],
    /// The folders among them that are read from volumes in use.
    pub in_place: &'a [InPlace],
    /// Whether the repository is known to have had backups.
    pub must_exist: bool,
}

/// The files of a set that were saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The short id of the snapshot with its files.
    pub id: String,
    /// The new data. restic counts it after compression since 0.17, and before compression until then.
    pub bytes_added: u64,
}

/// A set in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    /// The short id of the snapshot with its files.
    pub id: String,
    /// The machine that has saved it.
    pub writer: String,
    /// The start of its upload, by the writer's clock.
    pub time: Timestamp,
    /// The writer's tags.
    pub tags: Vec<String>,
    /// Its closing record; `None` if the set is incomplete.
    pub record: Option<String>,
}

#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Snapshot {
    fn tag(&self, prefix: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(prefix))
    }

    fn is_record(&self) -> bool {
        self.tags.iter().any(|tag| tag == RECORD_TAG)
    }

    fn set_id(&self) -> &str {
        let id = if self.is_record() { self.tag("closes=") } else { self.id.get(..ID_DIGITS) };
        id.unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
    data_added: u64,
    data_added_packed: Option<u64>,
}

impl Summary {
    /// Reads the end of the plain output of a restic before 0.17.
    fn of_text(output: &str) -> Option<Self> {
        let after = |start| output.lines().rev().find_map(|line| line.strip_prefix(start));
        let snapshot_id = after("snapshot ")?.strip_suffix(" saved")?.to_owned();
        let (number, unit) = after("Added to the repository: ")?.split_once(' ')?;
        let power = ["B", "K", "M", "G", "T"].iter().position(|first| unit.starts_with(first))?;
        // All but bytes have three decimals.
        let digits: u64 = number.replace('.', "").parse().ok()?;
        let data_added = digits.checked_mul(1 << (10 * power))? / if power > 0 { 1_000 } else { 1 };
        Some(Self { snapshot_id, data_added, data_added_packed: None })
    }
}

pub(crate) fn check_id(id: &str) -> Result<(), Error> {
    let is_valid = id.len() == ID_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid.then_some(()).ok_or_else(|| Kind::NotFound.because("an id has 8 hexadecimal digits"))
}

impl Repository {
    /// Saves the files and then the closing record. Creates the repository if this machine has never used it.
    pub async fn save(&self, set: NewSet<'_>) -> Result<Saved, Error> {
        let NewSet { folder, names, tags, record } = set;
        let saved = self
            .save_files(NewFiles { folder, names, tags, in_place: &[], must_exist: false })
            .await?;
        self.close(&saved.id, record).await.map(|()| saved)
    }

    /// Saves a set that stays incomplete until [`Self::close`].
    pub async fn save_files(&self, files: NewFiles<'_>) -> Result<Saved, Error> {
        // restic would skip a missing file, and report success.
        for name in files.names {
            let found = fs::symlink_metadata(files.folder.join(name)).await;
            found.map_err(|error| Kind::Failed.because(format!("{name}: {error}")))?;
        }
        self.trim_work_folder().await;
        let tags = [&[DATA_TAG.to_owned()], files.tags].concat().join(",");
        let mut source = vec!["--tag", &tags, "--"];
        source.extend(files.names.iter().map(String::as_str));
        let call =
            Call { folder: Some(files.folder), in_place: files.in_place, ..Call::of(&source) };
        let is_used = files.must_exist || fs::try_exists(self.use_note()).await?;
        // Each run spends half a second on the key, so a repository in use is opened beside the backup. The opening
        // gives up on a silent server much sooner, and explains a missing repository, so its error comes first.
        let beside =
            async { Ok::<_, Error>(if is_used { Some(self.backup(call).await) } else { None }) };
        let ((), early) =
            tokio::try_join!(Box::pin(self.open_or_create(is_used)), Box::pin(beside))?;
        let data = match early {
            // The opening may have finished an interrupted creation.
            None | Some(Err(Error { kind: Kind::WrongPassword, .. })) => {
                Box::pin(self.backup(call)).await?
            }
            Some(result) => result?,
        };
        let id: String = data.snapshot_id.chars().take(ID_DIGITS).collect();
        check_id(&id)?;
        Ok(Saved { id, bytes_added: data.data_added_packed.unwrap_or(data.data_added) })
    }

    /// Completes a set with its closing record, of at most 64 KiB.
    pub async fn close(&self, id: &str, record: &str) -> Result<(), Error> {
        if record.len() > RECORD_BYTES_MAX {
            return Err(Kind::Failed.because("the closing record has more than 64 KiB"));
        }
        let tags = format!("{RECORD_TAG},closes={id},record={}", URL_SAFE_NO_PAD.encode(record));
        let source = ["--tag", &tags, "--stdin", "--stdin-filename=record.json"];
        self.backup(Call { input: &format!("{record}\n"), ..Call::of(&source) }).await?;
        // A full disk must not fail the backup.
        drop(fs::write(self.use_note(), "").await);
        Ok(())
    }

    async fn backup(&self, source: Call<'_>) -> Result<Summary, Error> {
        // Before 0.17, errors in JSON lack their cause, so a vanished file looks like an unreadable one.
        let has_json = source.in_place.is_empty() || self.is_modern().await?;
        let form = if has_json { "--json" } else { "--json=false" };
        // With `--force`, restic reads every file, instead of trusting its size and times. A parent would save little,
        // because the files of a copy have new inodes, and the times of a live volume miss writes through `mmap`.
        let arguments = ["backup", form, "--force", "--host", &self.settings.writer];
        let arguments = [&arguments, source.arguments].concat();
        let call = Call { arguments: &arguments, silence: TRANSFER_SILENCE, ..source };
        let output = self.run_locking(call).await?.text;
        let summary = output.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        let summary = if has_json { summary } else { Summary::of_text(&output) };
        summary.ok_or_else(|| Kind::Failed.because("it has not named the new snapshot"))
    }

    /// Also returns whether restic has skipped any that it could not read.
    async fn snapshots(&self) -> Result<(Vec<Snapshot>, bool), Error> {
        let arguments =
            ["snapshots", "--json", "--no-lock", "--tag", DATA_TAG, "--tag", RECORD_TAG];
        let output = self.run_to(Call::of(&arguments), None).await?;
        let list = output.text.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        let list =
            list.ok_or_else(|| Kind::Failed.because("its list of snapshots is not valid"))?;
        Ok((list, output.has_skipped_snapshots))
    }

    /// The complete and incomplete sets, oldest first. Snapshots of other programs are left out.
    pub async fn list(&self) -> Result<Vec<Set>, Error> {
        self.list_with_damage().await.map(|(sets, _)| sets)
    }

    /// [`Self::list`], and whether some snapshots are unreadable. Sets that look incomplete are then left out, because
    /// their records may be among those, and retention would remove them.
    pub async fn list_with_damage(&self) -> Result<(Vec<Set>, bool), Error> {
        let (mut snapshots, is_damaged) = self.snapshots().await?;
        snapshots.sort_by_key(Snapshot::is_record);
        let mut sets = BTreeMap::<&str, (bool, Set)>::new();
        for snapshot in &snapshots {
            let (has_data, set) = sets.entry(snapshot.set_id()).or_insert_with(|| {
                let time = snapshot.time.parse::<jiff::Timestamp>().unwrap_or_default();
                let time = Timestamp(u64::try_from(time.as_millisecond()).unwrap_or_default());
                let has_data = !snapshot.is_record();
                let tags = snapshot.tags.iter().filter(|tag| has_data && *tag != DATA_TAG);
                let (id, writer) = (snapshot.set_id().to_owned(), snapshot.hostname.clone());
                (has_data, Set { id, writer, time, tags: tags.cloned().collect(), record: None })
            });
            if *has_data && snapshot.is_record() {
                let bytes =
                    snapshot.tag("record=").and_then(|tag| URL_SAFE_NO_PAD.decode(tag).ok());
                set.record = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            }
        }
        let mut sets: Vec<Set> = sets.into_values().map(|(_, set)| set).collect();
        sets.retain(|set| set.record.is_some() || !is_damaged);
        sets.sort_by_key(|set| set.time);
        Ok((sets, is_damaged))
    }

    /// Writes one file of a set to `to`, or a folder as a tar archive, and returns its size. Like [`Self::restore`], it takes no lock, so it works with
    /// a full or read-only repository, and uses no cache, which could hide damage.
    pub async fn read(
        &self,
        id: &str,
        name: &str,
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64, Error> {
        check_id(id)?;
        let arguments = ["dump", "--no-lock", "--no-cache", id, &format!("/{name}")];
        let call = Call { silence: TRANSFER_SILENCE, ..Call::of(&arguments) };
        self.run_to(call, Some(to)).await.map(|finished| finished.bytes)
    }

    /// Writes all files of a set into a folder. After an error, the caller must discard them.
    pub async fn restore(&self, id: &str, target: &Path) -> Result<(), Error> {
        check_id(id)?;
        fs::create_dir_all(target).await?;
        let arguments = ["restore", "--no-lock", "--no-cache", id, "--target=."];
        let call = Call { folder: Some(target), silence: TRANSFER_SILENCE, ..Call::of(&arguments) };
        self.run(call).await.map(drop).map_err(|error| error.of_target(target))
    }

    /// Removes sets. Their data takes space until [`Self::prune`].
    pub async fn forget(&self, ids: &[String]) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }
        let (snapshots, _) = self.snapshots().await?;
        let doomed = snapshots.iter().filter(|one| ids.iter().any(|id| id == one.set_id()));
        let doomed: Vec<&str> = doomed.map(|snapshot| snapshot.id.as_str()).collect();
        // If this is interrupted, either half that is left counts as an incomplete set.
        for some in doomed.chunks(500) {
            self.run_locking(Call::of(&[&["forget"], some].concat())).await?;
        }
        Ok(())
    }

    /// Frees the space that no set uses. Other writers have to wait meanwhile.
    pub async fn prune(&self) -> Result<(), Error> {
        // Repacking downloads and uploads data, so it is limited for slow links.
        let arguments = ["prune", "--max-unused=20%", "--max-repack-size=256M"];
        match self.run_locking(Call { silence: TRANSFER_SILENCE, ..Call::of(&arguments) }).await {
            // Without repacking, it needs almost no space.
            Err(error) if error.kind == Kind::Full => {
                self.run_locking(Call::of(&["prune", "--max-repack-size=0"])).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Keeps the cache within its limit, and removes old traces of killed processes.
    async fn trim_work_folder(&self) {
        let traces = self.settings.work_folder.join("running");
        let mut bytes = 0;
        for (path, file) in files_below(vec![self.cache(), traces.clone()]).await {
            let age = file.modified().ok().and_then(|at| at.elapsed().ok());
            bytes += file.len();
            if bytes > CACHE_BYTES_MAX || (path.starts_with(&traces) && age > Some(TRACES_KEPT)) {
                drop(fs::remove_file(path).await);
            }
        }
    }

    pub(crate) fn cache(&self) -> PathBuf {
        self.settings.work_folder.join("cache")
    }
}

pub(crate) async fn files_below(mut folders: Vec<PathBuf>) -> Vec<(PathBuf, Metadata)> {
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        let Ok(mut entries) = fs::read_dir(&folder).await else { continue };
        while let Ok(Some(entry)) = entries.next_entry().await {
            match entry.metadata().await {
                Ok(found) if found.is_dir() => folders.push(entry.path()),
                Ok(found) => files.push((entry.path(), found)),
                Err(_) => {}
            }
        }
    }
    files
}
