//! The durable state of this host's backups, and its changes. Nothing here does I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use api::schedule::CronSchedule;
use model::retry::stable_hash;
use model::{
    Added, BackupCause, BackupMethod, BackupMode, BackupOrder, BackupPolicy, BackupReport,
    DumpFiles, Name, Revision, Timestamp,
};
use serde::{Deserialize, Serialize};
use storage::codec::Versioned;

use super::before_update::{Arrival, SavedCopies};
use super::health::RepositoryHealth;
use super::restore::SavedRestore;
use super::{BackupError, Captured, ClosingRecord, LocalArchive, Uploaded};
use crate::tasks::schedule::PlannedTimes;

/// The longest delay of a host after a scheduled time. It is also at most a tenth of the interval.
const SPREAD_MS_MAX: u64 = 30 * 60_000;
/// The first backup begins after this time, and before twice that.
const FIRST_DELAY_MS: u64 = 2 * 60_000;
/// A prune reads and writes much, so it waits this long after the last one, unless the repository is full.
const PRUNE_EVERY_MS: u64 = 7 * 86_400_000;
/// Copies that a host remembers. The retention leaves the backups of still earlier ones alone.
const COPIES_MAX: usize = 32;
/// Deployments without an order whose copies stay known, for the case that the order returns.
const UNORDERED_MAX: usize = 256;

/// A deployment and its cluster.
pub(super) type Key = (Name, Name);

/// Format of the file, after its checksum. Append versions, never change one.
#[derive(Serialize, Deserialize)]
pub(super) enum Stored {
    V1(BackupJournal),
}

impl Versioned for Stored {
    type Latest = BackupJournal;

    fn upgrade(self) -> BackupJournal {
        let Self::V1(journal) = self;
        journal
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BackupJournal {
    /// The last number that a set got.
    numbers: u64,
    pub(super) entries: BTreeMap<Key, Entry>,
    /// The last restore of each deployment.
    pub(super) restores: BTreeMap<Key, SavedRestore>,
    /// The copies from before updates that have come with volumes, by the id of their move.
    pub(super) arrivals: Added<1840, BTreeMap<u64, Arrival>>,
}

/// The backups of one deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The last order.
    pub(super) order: BackupOrder,
    /// Whether that order stands.
    pub(super) is_ordered: bool,
    times: PlannedTimes,
    spread_ms: u64,
    /// Whether a capture is owed. Missed times add up to one.
    pub(super) is_due: bool,
    /// The present copy, and then the earlier ones.
    pub(super) copies: Vec<String>,
    /// See [`Captured::origins`]. Empty while the present copy has no name.
    origins: BTreeMap<String, String>,
    /// The sets that wait for their upload, oldest first.
    pub(super) waiting: Vec<WaitingSet>,
    pub(super) report: BackupReport,
    /// The backup that was restored last. Control names it as the newest while the report has none.
    pub(super) restored_id: String,
    pub(super) needs_retention: bool,
    /// Whether sets were removed since the last prune.
    pub(super) needs_prune: bool,
    pub(super) pruned_at: Option<Timestamp>,
    pub(super) health: Added<1744, RepositoryHealth>,
    /// The copies from before updates.
    pub(super) update: Added<1760, SavedCopies>,
}

/// A complete set on this machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct WaitingSet {
    pub(super) name: String,
    pub(super) record: ClosingRecord,
    pub(super) archives: Vec<LocalArchive>,
    /// The request that it answers.
    pub(super) run: Revision,
    /// Whether a restore has replaced its data since, so that control must not take it for the newest.
    is_superseded: bool,
}

/// The facts of a capture that hold at its beginning.
#[derive(Clone, Debug)]
pub(super) struct BegunCapture {
    pub(super) order: BackupOrder,
    pub(super) number: u64,
    pub(super) time: Timestamp,
    /// See [`Entry::next_time`].
    pub(super) next_time: Option<Timestamp>,
    pub(super) host: Name,
    pub(super) host_key: String,
}

impl BackupJournal {
    /// A new number. It follows the clock, so that it also rises after a machine was reset to a snapshot.
    pub(super) fn number(&mut self, now: Timestamp) -> u64 {
        self.numbers = self.numbers.saturating_add(1).max(now.0);
        self.numbers
    }

    /// The names of the local sets that are still needed.
    pub(super) fn sets(&self) -> impl Iterator<Item = &String> {
        let waiting = self.entries.values().flat_map(|entry| &entry.waiting).map(|set| &set.name);
        let copies = self.entries.values().flat_map(|entry| entry.update.sets());
        let copies = copies.chain(self.arrivals.values().flat_map(Arrival::sets));
        waiting.chain(copies).chain(self.restores.values().filter_map(SavedRestore::set))
    }

    /// Takes all orders of the host. Returns the deployments whose order has changed.
    pub(super) fn accept(&mut self, orders: &[BackupOrder], host: &Name) -> Vec<Key> {
        let key_of = |order: &BackupOrder| (order.deployment.clone(), order.cluster.clone());
        let mut orders: BTreeMap<Key, _> = orders.iter().map(|own| (key_of(own), own)).collect();
        let mut changed = Vec::new();
        for (key, entry) in &mut self.entries {
            let order = orders.remove(key);
            if order != entry.is_ordered.then_some(&entry.order) {
                changed.push(key.clone());
                entry.follow(order, host);
            }
        }
        for (key, order) in orders {
            let mut entry = Entry::new(order.clone());
            entry.follow(Some(order), host);
            self.entries.insert(key, entry);
        }
        let mut unordered = 0;
        self.entries.retain(|_, entry| {
            unordered += usize::from(!entry.is_ordered);
            entry.is_ordered || unordered <= UNORDERED_MAX
        });
        changed
    }
}

impl Entry {
    fn new(order: BackupOrder) -> Self {
        Self {
            order,
            is_ordered: false,
            times: PlannedTimes::default(),
            spread_ms: 0,
            is_due: false,
            copies: Vec::new(),
            origins: BTreeMap::new(),
            waiting: Vec::new(),
            report: BackupReport::default(),
            restored_id: String::new(),
            needs_retention: false,
            needs_prune: false,
            pruned_at: None,
            health: Added::default(),
            update: Added::default(),
        }
    }

    /// Whether its order asks for backups, and not only for copies before updates.
    pub(super) fn is_backed_up(&self) -> bool {
        self.is_ordered && self.order.has_repository()
    }

    fn follow(&mut self, order: Option<&BackupOrder>, host: &Name) {
        let was_ordered = self.is_backed_up();
        self.is_ordered = order.is_some();
        if !order.is_some_and(BackupOrder::has_repository) {
            (self.is_due, self.report.failure) = (false, None);
            self.waiting.clear();
        }
        let Some(order) = order else { return };
        if !was_ordered || order.schedule != self.order.schedule {
            let times = CronSchedule::of(&order.schedule).ok();
            let interval = times.as_ref().and_then(|times| {
                let first = times.after(order.since)?;
                Some(times.after(first)?.since_ms(first))
            });
            let hash = stable_hash([host.as_str(), order.cluster.as_str()]);
            self.spread_ms = hash % (interval.unwrap_or(0) / 10).clamp(1, SPREAD_MS_MAX);
            self.times.begin_at(times, order.since);
        }
        if order.has_repository() && order.repository != self.order.repository {
            let elsewhere = self.report.newest.take_if(|last| last.repository != order.repository);
            self.is_due |= elsewhere.is_some();
            (self.needs_retention, self.needs_prune) = (false, false);
            (self.health, self.report.damage) = Default::default();
        }
        let is_new = !was_ordered && order.has_repository();
        if let Some(last) = self.report.newest.take_if(|_| is_new) {
            // A new policy, or a new deployment of this name, gets a first backup. The retention spares the last one.
            self.restored_id = last.id;
        }
        if order.retention != self.order.retention {
            self.clear_retention_failure();
        }
        self.order = order.clone();
    }

    /// Notes a scheduled time that has come. Returns whether there was one.
    pub(super) fn follow_schedule(&mut self, now: Timestamp) -> bool {
        let times = || CronSchedule::of(&self.order.schedule).ok();
        let now = Timestamp(now.0.saturating_sub(self.spread_ms));
        // Unlike tasks, backups go on by a clock that is obviously wrong.
        let has_come = self.times.take_due(times, now, Timestamp(0)).is_some();
        self.is_due |= has_come;
        has_come
    }

    /// The next scheduled time of this host.
    pub(super) fn next_time(&self) -> Option<Timestamp> {
        self.times.next().map(|next| next.plus_ms(self.spread_ms))
    }

    pub(super) fn is_prune_due(&self, now: Timestamp) -> bool {
        self.needs_prune && self.pruned_at.is_none_or(|at| at.0.abs_diff(now.0) >= PRUNE_EVERY_MS)
    }

    pub(super) fn clear_retention_failure(&mut self) {
        self.report.failure.take_if(|failure| failure.cause == BackupCause::Retention);
    }

    /// The delay of the first capture, if only that is owed. It lets new jobs start, and spreads the hosts of a fleet.
    pub(super) fn first_delay(&self) -> Option<Duration> {
        let has_tried = self.report.newest.is_some() || self.report.failure.is_some();
        let is_first =
            !has_tried && self.waiting.is_empty() && !self.is_due && !self.is_requested();
        is_first.then(|| Duration::from_millis(FIRST_DELAY_MS + self.spread_ms % FIRST_DELAY_MS))
    }

    /// Whether an operator has asked for a backup, and no set answers that.
    pub(super) fn is_requested(&self) -> bool {
        let answered = self.waiting.iter().map(|set| set.run).fold(self.report.ran, Revision::max);
        self.order.run > answered
    }

    pub(super) fn needs_verification(&self) -> bool {
        let last = self.report.verification.as_ref();
        self.order.verify > last.map_or(Revision(0), |last| last.request)
    }

    /// Takes a new set. It replaces the waiting ones, except those with data that it lacks.
    pub(super) fn add_set(&mut self, begun: BegunCapture, name: String, captured: Captured) {
        let BegunCapture { order, number, time, next_time, host, host_key } = begun;
        let Captured { archives, origins, paused_ms, dumped, needs_dump, omission } = captured;
        let is_other = |(volume, origin)| self.origins.get(volume).is_some_and(|own| own != origin);
        if self.copies.is_empty()
            || self.origins.is_empty() && !origins.is_empty()
            || origins.iter().any(is_other)
        {
            let copy = stable_hash([&*host_key, host.as_str(), &*number.to_string()]);
            self.copies.insert(0, format!("{copy:016x}"));
            self.copies.truncate(COPIES_MAX);
            self.origins.clear();
        }
        let has_dump = archives.iter().any(|local| local.archive.volume.is_none());
        let (mode, mut dump) = match &order.method {
            BackupMethod::Dump(dump) if has_dump => {
                (BackupMode::Dump, Some((dump.application.clone(), dumped)))
            }
            BackupMethod::Dump(dump) if *dump.files == DumpFiles::Live => (BackupMode::Live, None),
            BackupMethod::Dump(_) | BackupMethod::Pause => (BackupMode::Pause, None),
            BackupMethod::Live => (BackupMode::Live, None),
        };
        let (dump_application, dumped_volumes) = dump.take_if(|_| needs_dump).unzip();
        let files = archives.iter().map(|local| {
            let file = local.path.file_name().unwrap_or_default().to_string_lossy();
            (file.into_owned(), local.archive.clone())
        });
        let record = ClosingRecord {
            format: BackupPolicy::TAR.max(*order.format),
            mode,
            deployment: order.deployment,
            cluster: order.cluster,
            host,
            host_key,
            copy: self.copies[0].clone(),
            earlier_copies: self.copies[1..].to_vec(),
            number,
            time,
            version: order.version,
            pause_ms: paused_ms,
            files: files.collect(),
            dumped_volumes: dumped_volumes.unwrap_or_default(),
            spare_dump: dump.into(),
            omission: omission.as_ref().map(BackupError::failure).into(),
            dump_application,
        };
        self.origins.extend(origins);
        self.waiting
            .retain(|old| old.record.copy != record.copy || old.record.outweighs(&[&record]));
        self.waiting.push(WaitingSet {
            name,
            record,
            archives,
            run: order.run,
            is_superseded: false,
        });
        // The set is older than a scheduled time that came during the capture.
        self.is_due &= self.next_time() != next_time;
    }

    /// Takes the files that its dump stands for out of the oldest waiting set. Returns whether it had any.
    pub(super) fn give_up_files(&mut self, why: &BackupError) -> bool {
        let Some(set) = self.waiting.first_mut() else { return false };
        let mut record = set.record.clone().for_restore(true);
        if record.dump_application.is_none() || record.files.len() == set.record.files.len() {
            return false;
        }
        set.archives.retain(|local| record.files.values().any(|kept| *kept == local.archive));
        record.omission.0 = Some(why.failure());
        set.record = record;
        true
    }

    /// Takes the result of the upload of the oldest waiting set.
    pub(super) fn uploaded(&mut self, uploaded: &Uploaded) {
        let WaitingSet { record, run, is_superseded, .. } = self.waiting.remove(0);
        let backup = record.backup(&uploaded.id, &self.order.repository, uploaded.added_bytes);
        if let Some(versions) = &mut self.report.versions.0 {
            model::Backup::add_version(versions, &backup.version);
        }
        if !is_superseded {
            self.report.newest = Some(backup);
        }
        self.report.ran = self.report.ran.max(run);
        self.report.failure.take_if(|failure| failure.cause != BackupCause::Retention);
        self.needs_retention = true;
    }

    /// Reports a failed attempt, which answers the requests up to `run`.
    pub(super) fn fail(&mut self, error: &BackupError, run: Revision) {
        self.report.failure = Some(error.failure());
        self.report.ran = self.report.ran.max(run);
    }

    /// Notes that the data was restored. `inherited` are the copies of a machine whose place this host has taken.
    pub(super) fn restored(&mut self, id: &str, inherited: impl Iterator<Item = String>) {
        for copy in inherited {
            if !self.copies.contains(&copy) {
                self.copies.push(copy);
            }
        }
        self.copies.truncate(COPIES_MAX);
        self.origins.clear();
        // A return to data that was set aside has no id, and control goes on naming the last backup.
        let last = self.report.newest.take().map(|backup| backup.id);
        if let Some(id) = Some(id.to_owned()).filter(|id| !id.is_empty()).or(last) {
            self.restored_id = id;
        }
        self.waiting.iter_mut().for_each(|set| set.is_superseded = true);
        // Until the next backup, another restore would begin from the data that this one has replaced.
        self.is_due = true;
    }
}
