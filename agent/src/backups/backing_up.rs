//! Chooses the next work on backups, and takes its result. One piece runs at a time, and a verification beside it.
//!
//! An upload is never interrupted for a newer capture, so a backup completes on a link of any speed.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use model::retry::Backoff;
use model::{BackupCause, BackupMethod, BackupOrder, BackupVerification, Revision, Timestamp};
use storage::Disk;
use tokio::time::Instant;

use super::journal::{BegunCapture, Entry, Key};
use super::retention::Scope;
use super::{
    Attempt, BackupError, BackupRunner, CaptureMethod, CaptureRequest, Captured, Finished,
    JobProgram, Kind, Task, Uploaded,
};

/// A failed capture may have paused jobs, so the attempts become rare.
const CAPTURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(3_600));
const REPOSITORY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// Failures that are not reported if their cause tends to pass, as while a job starts.
const QUIET_FAILURES: u32 = 2;
/// Attempts to remove old backups while other hosts use the repository: about an hour.
const LOCKED_ATTEMPTS: u32 = 10;

/// The work in progress.
pub(super) struct Running {
    key: Key,
    kind: Kind,
    /// The order with which it began.
    order: BackupOrder,
    /// The local set that it writes.
    pub(super) set: Option<String>,
    task: Task,
}

/// The success of a piece of work.
pub(super) enum Progress {
    Captured(Box<BegunCapture>, Captured),
    Uploaded(Uploaded),
    /// The set to upload no longer has its digests.
    Spoiled,
    Verified(String),
    Retained {
        has_removed: bool,
    },
    Pruned,
}

type Work = BoxFuture<'static, Result<Progress, BackupError>>;

/// The work that an entry needs, the most urgent first.
fn needs(entry: &Entry, is_restoring: bool, now: Timestamp) -> impl Iterator<Item = Kind> + use<> {
    let is_free = !entry.order.hold && !is_restoring;
    let may_remove = is_free && entry.order.retention.is_some();
    let all = [
        (Kind::Retention, may_remove && entry.needs_retention),
        (Kind::Capture, is_free && (entry.is_due || entry.is_requested())),
        (Kind::Upload, !entry.waiting.is_empty()),
        (Kind::Verify, entry.needs_verification()),
        (Kind::Prune, may_remove && entry.is_prune_due(now)),
    ];
    all.into_iter().filter_map(|(kind, is_needed)| is_needed.then_some(kind))
}

impl<D: Disk> BackupRunner<D> {
    /// Ends work that a changed order no longer wants, and the pauses that the change may make needless.
    pub(super) fn follow_changed_order(&mut self, key: &Key) {
        let entry = self.journal.entries.get(key).filter(|entry| entry.is_ordered);
        let (order, is_requested) =
            (entry.map(|own| &own.order), entry.is_some_and(Entry::is_requested));
        let is_outdated = |running: &Running| {
            let Running { kind, order: begun, .. } = running;
            running.key == *key
                && order.is_none_or(|order| match kind {
                    Kind::Capture => false,
                    _ if order.repository != begun.repository => true,
                    Kind::Upload => order.bytes_per_second != begun.bytes_per_second,
                    Kind::Retention => order.hold || order.retention != begun.retention,
                    Kind::Verify | Kind::Prune | Kind::Restore => false,
                })
        };
        // A prune yields to an operator. It would never end on a slow link if it yielded to the schedule too.
        let yields = |running: &Running| running.kind == Kind::Prune && is_requested;
        self.running.retain(|running| !is_outdated(running) && !yields(running));
        for (_, attempt) in self.attempts.iter_mut().filter(|((own, _), _)| own == key) {
            if attempt.failures > 0 || is_requested {
                attempt.end_pause();
            }
        }
        // Control ignores reports while it holds the backups.
        if let Some(told) = &mut self.told {
            told.remove(key);
        }
    }

    /// Begins the work that has waited longest. Returns when a pause ends.
    pub(super) fn begin_backup(&mut self) -> Option<Instant> {
        let (now, time) = (Instant::now(), self.host.clock.now());
        let mut needed = Vec::new();
        for (key, entry) in self.journal.entries.iter().filter(|(_, entry)| entry.is_ordered) {
            let is_restoring = self.journal.restores.get(key).is_some_and(|own| own.is_open());
            needed.extend(needs(entry, is_restoring, time).map(|kind| (key.clone(), kind)));
        }
        let new = Attempt { at: now, failures: 0 };
        let mut queue = Vec::new();
        for work in needed {
            queue.push((*self.attempts.entry(work.clone()).or_insert(new), work));
        }
        queue.retain(|(_, (key, kind))| self.may_begin(key, *kind));
        // The first attempt to upload a set comes before other captures, which may need its room.
        let due = queue.iter().filter(|(attempt, _)| attempt.at <= now);
        let first = due.min_by_key(|(attempt, (_, kind))| {
            (*kind == Kind::Prune, *kind != Kind::Upload || attempt.failures > 0, attempt.at)
        });
        let Some((_, (key, kind))) = first.cloned() else {
            return queue.iter().map(|(attempt, _)| attempt.at).min();
        };
        let set = (kind == Kind::Capture).then(|| self.new_set());
        let entry = self.journal.entries.get(&key)?;
        let work = match set.clone() {
            Some((number, set)) => self.capture(entry, number, set, time),
            None => self.repository_work(entry, kind),
        };
        let (order, set) = (entry.order.clone(), set.map(|(_, set)| set));
        let task = self.spawn(work, Finished::Backup);
        self.running.push(Running { key, kind, order, set, task });
        self.begin_backup()
    }

    /// A verification may take days, so backups go on meanwhile. Its own backup must not be removed, though.
    fn may_begin(&self, key: &Key, kind: Kind) -> bool {
        self.running.iter().all(|running| match (running.kind, kind) {
            (Kind::Verify, other) | (other, Kind::Verify) => match other {
                Kind::Capture | Kind::Upload => true,
                Kind::Retention => running.key != *key,
                Kind::Verify | Kind::Prune | Kind::Restore => false,
            },
            _ => false,
        })
    }

    fn capture(&self, entry: &Entry, number: u64, set: String, time: Timestamp) -> Work {
        let (order, next_time) = (entry.order.clone(), entry.next_time());
        let method = match &order.method {
            BackupMethod::Pause => CaptureMethod::Pause,
            BackupMethod::Live => CaptureMethod::Live,
            BackupMethod::Dump(dump) => CaptureMethod::Dump(JobProgram {
                application: Some(dump.application.clone()),
                command: dump.dump.clone(),
            }),
        };
        let whole_name = |id| format!("{}/{}/{id}", order.deployment, order.cluster);
        let required = order.volumes.iter().map(whole_name).collect();
        let (owner, is_requested) = (self.host.owner(&order), entry.is_requested());
        let request = CaptureRequest { set, owner, method, required, is_requested };
        let (host, host_key) = (self.host.name.clone(), self.host.parts.host_key.clone());
        let begun = Box::new(BegunCapture { order, number, time, next_time, host, host_key });
        let local = self.host.parts.local.clone();
        async move { Ok(Progress::Captured(begun, local.capture(&request).await?)) }.boxed()
    }

    fn repository_work(&self, entry: &Entry, kind: Kind) -> Work {
        let (host, order) = (self.host.clone(), entry.order.clone());
        let newest = entry.report.newest.as_ref().map_or(&entry.restored_id, |own| &own.id).clone();
        match (kind, entry.waiting.first().cloned(), order.retention) {
            (Kind::Upload, Some(set), _) => Box::pin(async move {
                if !host.are_intact(&set.archives).await {
                    return Ok(Progress::Spoiled);
                }
                host.upload(&order, &set).await.map(Progress::Uploaded)
            }),
            (Kind::Retention, _, Some(retention)) => {
                let (deployment, copies) = (order.deployment.clone(), entry.copies.clone());
                let scope = Scope { deployment, host: host.name.clone(), copies, reported: newest };
                Box::pin(async move {
                    let has_removed = host.apply_retention(&order, &scope, retention).await?;
                    Ok(Progress::Retained { has_removed })
                })
            }
            (Kind::Prune, ..) => Box::pin(async move {
                host.parts.repositories.prune(&host.access(&order).await?).await?;
                Ok(Progress::Pruned)
            }),
            _ => Box::pin(async move {
                let id = if order.verify_id.is_empty() { &newest } else { &order.verify_id };
                host.verify(&order, id).await.map(Progress::Verified)
            }),
        }
    }

    pub(super) fn take_backup(&mut self, number: u64, result: Result<Progress, BackupError>) {
        let found = self.running.extract_if(.., |running| running.task.number == number).next();
        let Some(running) = found else { return };
        let progress = match result {
            Ok(progress) => progress,
            Err(error) => return self.take_failure(&running, &error),
        };
        let Running { key, kind, order, set, .. } = running;
        self.attempts.remove(&(key.clone(), kind));
        let Some(entry) = self.journal.entries.get_mut(&key) else { return };
        match progress {
            Progress::Captured(begun, captured) => {
                entry.add_set(*begun, set.unwrap_or_default(), captured);
                self.attempts.remove(&(key, Kind::Upload));
            }
            Progress::Uploaded(uploaded) => {
                tracing::info!(deployment = %key.0, backup = uploaded.id, "made a backup");
                entry.uploaded(&uploaded);
            }
            Progress::Spoiled => {
                tracing::warn!(deployment = %key.0, "a local copy is damaged, and is made again");
                entry.waiting.remove(0);
                entry.is_due = true;
            }
            Progress::Verified(id) => {
                let request = order.verify;
                entry.report.verification = Some(BackupVerification { request, id, failure: None });
            }
            Progress::Retained { has_removed } => {
                entry.needs_retention = false;
                entry.needs_prune |= has_removed;
                if !entry.is_prune_due(self.host.clock.now()) {
                    entry.clear_retention_failure();
                }
            }
            Progress::Pruned => {
                let all = self.journal.entries.values_mut();
                for entry in all.filter(|entry| entry.order.repository == order.repository) {
                    (entry.needs_prune, entry.pruned_at) = (false, Some(self.host.clock.now()));
                    entry.clear_retention_failure();
                }
                self.retry_repositories();
            }
        }
    }

    fn take_failure(&mut self, Running { key, kind, order, .. }: &Running, error: &BackupError) {
        use BackupCause::{
            CannotPause, Interrupted, Locked, NotRunning, PauseTooLong, RepositoryFull, Secret,
        };
        tracing::warn!(deployment = %key.0, work = ?kind, error = %error.failure(), "work on a backup failed");
        let backoff = if *kind == Kind::Capture { CAPTURE_BACKOFF } else { REPOSITORY_BACKOFF };
        let failures = self.pause(key, *kind, backoff);
        let Some(entry) = self.journal.entries.get_mut(key) else { return };
        let quiet = if *kind < Kind::Retention { QUIET_FAILURES } else { LOCKED_ATTEMPTS };
        if failures <= quiet && matches!(error.cause, Interrupted | NotRunning | Locked | Secret) {
            return;
        }
        match kind {
            Kind::Capture => {
                entry.fail(error, order.run);
                if !matches!(error.cause, PauseTooLong | CannotPause) {
                    // Only a success clears the failure, so a requested backup is repeated too.
                    entry.is_due = true;
                    return;
                }
                entry.is_due = false;
            }
            Kind::Upload => {
                entry.fail(error, entry.waiting.last().map_or(Revision(0), |set| set.run));
                if error.cause == RepositoryFull {
                    (entry.needs_retention, entry.pruned_at) = (true, None);
                }
                return;
            }
            Kind::Verify => {
                let newest = entry.report.newest.as_ref().filter(|_| order.verify_id.is_empty());
                entry.report.verification = Some(BackupVerification {
                    request: order.verify,
                    id: newest.map_or(&order.verify_id, |own| &own.id).clone(),
                    failure: Some(error.failure()),
                });
            }
            // The next backup brings the next attempt.
            Kind::Retention | Kind::Prune | Kind::Restore => {
                (entry.needs_retention, entry.needs_prune) = (false, false);
                let error = BackupError::new(BackupCause::Retention, error.failure().to_string());
                entry.report.failure.get_or_insert_with(|| error.failure());
            }
        }
        self.attempts.remove(&(key.clone(), *kind));
    }
}
