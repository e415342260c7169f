//! Makes and restores the backups of this host's volumes. Scheduled backups need no link to control.
//!
//! ```text
//! capture -> local set -> upload, check, closing record -> retention -> prune    one piece of work at a time
//! download, check -> exchange the volumes -> load a dump, or undo all that       for each restore
//! ```
//!
//! This file saves the `journal`, and only then deletes local sets and tells control. `backing_up` and `restoring`
//! choose the next work and take its result. `upload`, `operations` and `restore` do that work through the traits of `parts`,
//! which `local` and `repositories` implement. `before_update` makes the copies that updates wait for.

mod backing_up;
mod before_update;
mod health;
mod history;
mod journal;
mod local;
mod operations;
mod parts;
mod record;
mod repositories;
mod restore;
mod restoring;
mod retention;
#[cfg(test)]
mod tests;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::v1::{self, agent_message::Message};
use futures::future::BoxFuture;
pub use model::BackupCause;
use model::retry::Backoff;
use model::{BackupOrder, BackupReport, Name};
use storage::{Disk, Fault};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

pub(crate) use self::history::HistoryReader;
use self::journal::{BackupJournal, Key, Stored};
pub use self::local::DiskBackups;
pub(crate) use self::local::VolumeFilter;
pub(crate) use self::operations::{BackupHost, BackupSecrets};
pub use self::parts::*;
pub use self::record::ClosingRecord;
pub use self::repositories::find_restic;
pub(crate) use self::restore::Drill;
use crate::control::{OutboundQueues, message};
use crate::host_files::{read_checked, write_checked};
use crate::reconcile::DataUsers;

/// The journal's name in the agent's folder. It exists once the host has had an order.
pub const JOURNAL_FILE: &str = "backup-state";
/// Pause before the journal is written again after a failure.
const SAVE_AGAIN: Duration = Duration::from_secs(10);

/// The kinds of work that pause after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Capture,
    Upload,
    Verify,
    Sample,
    Retention,
    Prune,
    Restore,
}

/// The next attempt of a piece of work.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    at: Instant,
    failures: u32,
}

impl Attempt {
    fn end_pause(&mut self) {
        self.at = self.at.min(Instant::now());
    }
}

/// Work in the background. It ends with this value.
struct Task {
    number: u64,
    handle: AbortHandle,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// The result of work in the background.
pub(crate) struct BackupWorkResult(Finished);

/// A result, with the number of its task.
enum Finished {
    Backup(u64, Result<backing_up::Progress, BackupError>),
    Restore(u64, Result<restoring::Progress, BackupError>),
    Copy(u64, Result<Captured, BackupError>),
    Return(u64, Result<String, BackupError>),
    /// These archives of copies before updates are gone.
    Removed(Vec<PathBuf>),
    Nothing,
}

/// Carries out the orders for backups and restores.
pub(crate) struct BackupRunner<D: Disk> {
    host: Arc<BackupHost>,
    disk: D,
    path: PathBuf,
    journal: BackupJournal,
    saved: BackupJournal,
    save_at: Instant,
    history: HistoryReader,
    /// The local sets that may exist.
    sets: BTreeSet<String>,
    attempts: BTreeMap<(Key, Kind), Attempt>,
    /// The work on backups: at most one verification or sample, and one piece of another kind.
    running: Vec<backing_up::Running>,
    restores: BTreeMap<Key, restoring::OpenRestore>,
    copying: BTreeMap<Key, before_update::CopyWork>,
    /// Whether copies from before updates have to give their room back.
    lacks_room: bool,
    /// Whether a rehearsal has files on the disk.
    is_crowded: bool,
    /// The jobs as of the last plan.
    users: BTreeMap<Key, DataUsers>,
    tasks: JoinSet<Finished>,
    /// The number of the last task.
    task_number: u64,
    discards: JoinSet<Finished>,
    /// The reports that control got in this session; `None` until the session has brought orders.
    told: Option<BTreeMap<Key, BackupReport>>,
}

impl<D: Disk> BackupRunner<D> {
    /// Reads the journal.
    pub(crate) async fn open(host: BackupHost, disk: D, data: &Path) -> Result<Self, Fault> {
        let path = data.join(JOURNAL_FILE);
        let saved = read_checked::<Stored, D>(&disk, &path).await?;
        let mut journal = saved.clone();
        for own in journal.restores.values_mut().filter(|own| own.stage == restore::Stage::Loading)
        {
            own.break_off("the agent ended while it loaded the dump");
        }
        let sets: BTreeSet<String> = host.parts.local.sets().await.into_iter().collect();
        let host = Arc::new(host);
        let runner = Self {
            history: HistoryReader::new(host.clone()),
            host,
            disk,
            path,
            journal,
            saved,
            save_at: Instant::now(),
            sets,
            attempts: BTreeMap::new(),
            running: Vec::new(),
            restores: BTreeMap::new(),
            copying: BTreeMap::new(),
            lacks_room: false,
            is_crowded: false,
            users: BTreeMap::new(),
            tasks: JoinSet::new(),
            task_number: 0,
            discards: JoinSet::new(),
            told: None,
        };
        runner.history.follow(runner.orders());
        Ok(runner)
    }

    fn orders(&self) -> impl Iterator<Item = &BackupOrder> {
        self.journal.entries.values().filter(|entry| entry.is_backed_up()).map(|entry| &entry.order)
    }

    /// Answers requests for the list of a repository.
    pub(crate) fn history(&self) -> HistoryReader {
        self.history.clone()
    }

    /// The secrets and keys that have to stay.
    pub(crate) fn secret_keys(&self) -> Vec<(Name, String)> {
        let mut all = Vec::new();
        for order in self.orders() {
            let each = order.for_each_repository();
            all.extend(each.map(|one| (order.password.clone(), one.password_key())));
            if let Some(name) = &order.credentials {
                all.extend(order.login_keys.iter().map(|key| (name.clone(), key.clone())));
            }
        }
        all
    }

    /// Starts anew with the reports, because a session began or ended.
    pub(crate) fn reset(&mut self) {
        self.told = None;
        self.restores.values_mut().for_each(|open| open.told = None);
    }

    /// Takes all orders of the host. Without `backups`, those are unchanged.
    pub(crate) fn order(
        &mut self,
        backups: Option<&[BackupOrder]>,
        restores: Vec<v1::RestoreOrder>,
    ) {
        if let Some(orders) = backups {
            for key in self.journal.accept(orders, &self.host.name) {
                self.follow_changed_order(&key);
                self.retry_copy(&key);
            }
            self.history.follow(self.orders());
        }
        self.accept_restores(restores);
        if self.told.is_none() {
            self.told = Some(BTreeMap::new());
            self.retry_repositories();
        }
    }

    /// Ends the pauses of failed uploads and downloads, because the link is back or a secret has changed.
    pub(crate) fn retry_repositories(&mut self) {
        for ((key, kind), attempt) in &mut self.attempts {
            let failure = self.restores.get(key).and_then(|open| open.failure.as_ref());
            let is_damaged = failure.is_some_and(|error| error.cause == BackupCause::Damaged);
            if *kind == Kind::Upload || *kind == Kind::Restore && !is_damaged {
                attempt.end_pause();
            }
        }
    }

    /// Begins all due work. Returns when there is more.
    pub(crate) async fn advance(&mut self) -> Option<Instant> {
        let now = self.host.clock.now();
        for (key, entry) in self.journal.entries.iter_mut().filter(|(_, entry)| entry.is_ordered) {
            if entry.follow_schedule(now) {
                self.attempts.entry((key.clone(), Kind::Capture)).and_modify(Attempt::end_pause);
            }
        }
        let ordered = self.journal.entries.values().filter(|entry| entry.is_ordered);
        let planned = ordered.filter_map(journal::Entry::next_time).min();
        let planned = planned.map(|at| Instant::now() + Duration::from_millis(at.since_ms(now)));
        self.release_copies();
        // Jobs that were down for that work have to start again.
        let given_up = self.follow_updates(now).then(Instant::now);
        self.save().await;
        self.discard_unused_sets();
        let unsaved = (self.journal != self.saved).then_some(self.save_at);
        let mut wake_at = [planned, unsaved, None, None, given_up, self.advance_copies()];
        // New work may need the room of those sets.
        if self.discards.is_empty() {
            (wake_at[2], wake_at[3]) = (self.begin_restores(), self.begin_backup());
        }
        wake_at.into_iter().flatten().min()
    }

    /// A journal that cannot be written stops only the load of a dump. A full disk is a good time for an upload.
    async fn save(&mut self) {
        if self.journal == self.saved || Instant::now() < self.save_at {
            return;
        }
        match write_checked(&self.disk, &self.path, &Stored::V1(self.journal.clone())).await {
            Ok(()) => self.saved = self.journal.clone(),
            Err(error) => {
                tracing::warn!(%error, "could not save the state of backups");
                self.save_at = Instant::now() + SAVE_AGAIN;
            }
        }
    }

    fn discard_unused_sets(&mut self) {
        let being_written =
            self.restores.values().filter_map(|open| open.running.as_ref()?.set.as_ref());
        let being_written =
            being_written.chain(self.running.iter().flat_map(|running| &running.set));
        let being_written = being_written
            .chain(self.copying.values().flat_map(|work| work.set.iter().chain(&work.base)));
        let needed: BTreeSet<&String> = self.journal.sets().chain(being_written).collect();
        for set in self.sets.extract_if(.., |set| !needed.contains(set)) {
            let local = self.host.parts.local.clone();
            self.discards.spawn(async move {
                local.discard(&set).await;
                Finished::Nothing
            });
        }
    }

    /// The number and the name of a new local set.
    fn new_set(&mut self) -> (u64, String) {
        loop {
            let number = self.journal.number(self.host.clock.now());
            if self.sets.insert(number.to_string()) {
                return (number, number.to_string());
            }
        }
    }

    fn spawn<T: Send + 'static>(
        &mut self,
        work: BoxFuture<'static, Result<T, BackupError>>,
        finished: fn(u64, Result<T, BackupError>) -> Finished,
    ) -> Task {
        self.task_number += 1;
        let (number, host) = (self.task_number, self.host.clone());
        let work =
            async move { finished(number, work.await.map_err(|error| host.cleaned(&error))) };
        Task { number, handle: self.tasks.spawn(work) }
    }

    /// Counts a failure, and sets the time of the next attempt. Returns the failures in a row.
    fn pause(&mut self, key: &Key, kind: Kind, backoff: Backoff) -> u32 {
        let new = Attempt { at: Instant::now(), failures: 0 };
        let attempt = self.attempts.entry((key.clone(), kind)).or_insert(new);
        attempt.at = Instant::now() + backoff.pause(attempt.failures);
        attempt.failures += 1;
        attempt.failures
    }

    /// Waits for work in the background, if there is any.
    pub(crate) async fn finished(&mut self) -> Option<BackupWorkResult> {
        let done = tokio::select! {
            biased;
            Some(done) = self.discards.join_next() => done,
            Some(done) = self.tasks.join_next() => done,
            else => return None,
        };
        Some(BackupWorkResult(done.unwrap_or(Finished::Nothing)))
    }

    /// Takes a result.
    pub(crate) fn take(&mut self, BackupWorkResult(finished): BackupWorkResult) {
        match finished {
            Finished::Backup(number, result) => self.take_backup(number, result),
            Finished::Restore(number, result) => self.take_restore(number, result),
            Finished::Copy(number, result) => self.take_copy(number, result),
            Finished::Return(number, result) => self.take_return(number, result),
            Finished::Removed(paths) => {
                self.journal.entries.values_mut().for_each(|entry| entry.update.forget(&paths));
                self.journal.arrivals.0.values_mut().for_each(|arrival| arrival.forget(&paths));
            }
            Finished::Nothing => {}
        }
    }

    /// Sends the reports that control lacks, as far as the queue has room.
    pub(crate) fn report(&mut self, out: &OutboundQueues) {
        let Some(told) = &mut self.told else { return };
        for (key, entry) in self.journal.entries.iter().filter(|(_, entry)| entry.is_ordered) {
            if told.get(key) != Some(&entry.report) {
                let Ok(place) = out.urgent.try_reserve() else { return };
                let report = api::convert::backup::report_to_proto(&key.0, &key.1, &entry.report);
                place.send(message(Message::BackupReport(Box::new(report))));
                told.insert(key.clone(), entry.report.clone());
            }
        }
        self.report_restores(out);
    }
}

/// Succeeds if this program can read the state of backups in an agent's folder.
pub(crate) async fn check_journal<D: Disk>(disk: &D, data: &Path) -> Result<(), Fault> {
    read_checked::<Stored, D>(disk, &data.join(JOURNAL_FILE)).await.map(drop)
}
