//! Chooses the next work on backups, and takes its result. One piece runs at a time, and a verification or a sample beside it.
//!
//! An upload is never interrupted for a newer capture, so a backup completes on a link of any speed.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use model::retry::Backoff;
use model::{
    BackupCause, BackupMethod, BackupOrder, BackupPolicy, BackupVerification, DumpFiles, Revision,
    Timestamp,
};
use storage::Disk;
use tokio::time::Instant;

use super::health::RepositoryHealth;
use super::journal::{BegunCapture, Entry, Key};
use super::retention::Scope;
use super::upload::Upload;
use super::{
    Attempt, BackupError, BackupRunner, CaptureMethod, CapturePass, CaptureRequest, Captured,
    Damage, Depth, Finished, JobProgram, Kind, Task, Uploaded,
};

/// A failed capture may have paused jobs, so the attempts become rare.
const CAPTURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(3_600));
const REPOSITORY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// Each attempt to upload into a damaged repository leaves an incomplete set.
const DAMAGED_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(900), Duration::from_secs(6 * 3_600));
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
    /// An upload has ended, with the knowledge from before it. It may have learned something also if it has failed.
    Tried(Box<(RepositoryHealth, Upload)>, Result<Option<Uploaded>, BackupError>),
    Sampled(Option<Damage>),
    Verified(String),
    Retained {
        has_removed: bool,
        versions: Vec<String>,
    },
    Pruned,
}

type Work = BoxFuture<'static, Result<Progress, BackupError>>;

/// The work that an entry needs, the most urgent first.
fn needs(entry: &Entry, is_restoring: bool, now: Timestamp) -> impl Iterator<Item = Kind> + use<> {
    let is_free = !entry.order.hold && !is_restoring;
    let may_remove = is_free && entry.order.retention.is_some();
    let is_owed = entry.is_due || entry.is_requested() || entry.first_delay().is_some();
    let all = [
        // Without a retention it only lists the backups.
        (Kind::Retention, is_free && entry.needs_retention),
        (Kind::Capture, is_free && is_owed),
        (Kind::Upload, !entry.waiting.is_empty()),
        (Kind::Verify, entry.needs_verification()),
        (Kind::Sample, is_free && entry.health.needs_sample),
        (Kind::Prune, may_remove && entry.is_prune_due(now)),
    ];
    all.into_iter().filter_map(|(kind, is_needed)| is_needed.then_some(kind))
}

impl<D: Disk> BackupRunner<D> {
    /// Ends work that a changed order no longer wants, and the pauses that the change may make needless.
    pub(super) fn follow_changed_order(&mut self, key: &Key) {
        let entry = self.journal.entries.get(key).filter(|entry| entry.is_backed_up());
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
                    Kind::Verify | Kind::Sample | Kind::Prune | Kind::Restore => false,
                })
        };
        // A prune yields to an operator. It would never end on a slow link if it yielded to the schedule too.
        let is_verifying = entry.is_some_and(Entry::needs_verification);
        let yields = |running: &Running| {
            running.kind == Kind::Prune && is_requested
                || running.kind == Kind::Sample && is_verifying
        };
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
        for (key, entry) in self.journal.entries.iter().filter(|(_, entry)| entry.is_backed_up()) {
            let is_restoring = self.journal.restores.get(key).is_some_and(|own| own.is_open());
            needed.extend(needs(entry, is_restoring, time).map(|kind| (key.clone(), kind)));
            let capture = (key.clone(), Kind::Capture);
            if let Some(delay) = entry.first_delay() {
                self.attempts.entry(capture).or_insert(Attempt { at: now + delay, failures: 0 });
            } else if let Some(first @ Attempt { failures: 0, .. }) =
                self.attempts.get_mut(&capture)
            {
                first.at = first.at.min(now);
            }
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
            (
                matches!(kind, Kind::Sample | Kind::Prune),
                *kind != Kind::Upload || attempt.failures > 0,
                attempt.at,
            )
        });
        let Some((_, (key, kind))) = first.cloned() else {
            return queue.iter().map(|(attempt, _)| attempt.at).min();
        };
        let set = matches!(kind, Kind::Capture | Kind::Verify).then(|| self.new_set());
        let entry = self.journal.entries.get(&key)?;
        let work = match set.clone() {
            Some((number, set)) if kind == Kind::Capture => self.capture(entry, number, set, time),
            set => self.repository_work(entry, kind, set.unwrap_or_default().1),
        };
        let (order, set) = (entry.order.clone(), set.map(|(_, set)| set));
        let task = self.spawn(work, Finished::Backup);
        self.running.push(Running { key, kind, order, set, task });
        self.begin_backup()
    }

    /// A verification may take days, so backups go on meanwhile. Its own backup must not be removed, though.
    fn may_begin(&self, key: &Key, kind: Kind) -> bool {
        self.running.iter().all(|running| match (running.kind, kind) {
            (Kind::Verify | Kind::Sample, other) | (other, Kind::Verify | Kind::Sample) => {
                match other {
                    Kind::Capture | Kind::Upload => true,
                    Kind::Retention => running.key != *key,
                    Kind::Verify | Kind::Sample | Kind::Prune | Kind::Restore => false,
                }
            }
            _ => false,
        })
    }

    fn capture(&self, entry: &Entry, number: u64, set: String, time: Timestamp) -> Work {
        let (order, next_time) = (entry.order.clone(), entry.next_time());
        let method = match &order.method {
            BackupMethod::Pause => CaptureMethod::Pause,
            BackupMethod::Live => CaptureMethod::Live,
            BackupMethod::Dump(dump) => {
                let (application, command) = (Some(dump.application.clone()), dump.dump.clone());
                let files = if *order.format == 0 { DumpFiles::Omitted } else { *dump.files };
                CaptureMethod::Dump(
                    JobProgram { application, command, pod: dump.pod.0.clone() },
                    files,
                )
            }
        };
        let whole_name = |id| format!("{}/{}/{id}", order.deployment, order.cluster);
        let required = order.volumes.iter().chain(&*order.host_folders).map(whole_name).collect();
        let (owner, is_requested) = (self.host.owner(&order), entry.is_requested());
        let has_folders = *order.format == BackupPolicy::FOLDERS;
        let pass = CapturePass::Whole;
        let request = CaptureRequest {
            set,
            owner,
            method,
            required,
            is_requested,
            has_folders,
            pass,
            base: None,
            bytes_max: None,
        };
        let (host, host_key) = (self.host.name.clone(), self.host.parts.host_key.clone());
        let begun = Box::new(BegunCapture { order, number, time, next_time, host, host_key });
        let local = self.host.parts.local.clone();
        async move { Ok(Progress::Captured(begun, local.capture(&request).await?)) }.boxed()
    }

    fn repository_work(&self, entry: &Entry, kind: Kind, local_set: String) -> Work {
        let (host, order) = (self.host.clone(), entry.order.clone());
        let newest = entry.report.newest.as_ref().map_or(&entry.restored_id, |own| &own.id).clone();
        let copy = entry.update.find(&order.verify_id).filter(|_| kind == Kind::Verify);
        if let Some(copy) = copy.cloned() {
            return Box::pin(async move {
                host.check_copy(&copy).await?;
                Ok(Progress::Verified(copy.summary.id))
            });
        }
        match (kind, entry.waiting.first().cloned(), order.retention) {
            (Kind::Upload, Some(set), _) => {
                let (mut health, all) = (entry.health.0.clone(), self.journal.entries.values());
                let sharing = all.filter(|other| other.order.repository == order.repository);
                health.corrupt.extend(sharing.flat_map(|other| &other.health.corrupt).cloned());
                let last = entry.report.newest.as_ref().map(|backup| backup.id.clone());
                let mut upload = Upload { order, set, last, health: health.clone(), damage: None };
                Box::pin(async move {
                    let result =
                        host.upload(&mut upload).await.map_err(|error| host.cleaned(&error));
                    Ok(Progress::Tried(Box::new((health, upload)), result))
                })
            }
            (Kind::Sample, ..) => Box::pin(async move {
                let access = host.access(&order).await?;
                host.parts.repositories.check(&access, Depth::Sample).await.map(Progress::Sampled)
            }),
            (Kind::Retention, _, retention) => {
                let (deployment, copies) = (order.deployment.clone(), entry.copies.clone());
                let scope = Scope { deployment, host: host.name.clone(), copies, reported: newest };
                Box::pin(async move {
                    let (has_removed, versions) =
                        host.apply_retention(&order, &scope, retention).await?;
                    Ok(Progress::Retained { has_removed, versions })
                })
            }
            (Kind::Prune, ..) => Box::pin(async move {
                host.parts.repositories.prune(&host.access(&order).await?).await?;
                Ok(Progress::Pruned)
            }),
            _ => Box::pin(async move {
                let id = if order.verify_id.is_empty() { &newest } else { &order.verify_id };
                host.verify(&order, id, &local_set).await.map(Progress::Verified)
            }),
        }
    }

    pub(super) fn take_backup(&mut self, number: u64, result: Result<Progress, BackupError>) {
        let found = self.running.extract_if(.., |running| running.task.number == number).next();
        let Some(running) = found else { return };
        let progress = match result {
            Ok(Progress::Tried(both, result)) => return self.take_upload(&running, *both, result),
            Ok(progress) => progress,
            Err(error) => return self.take_failure(&running, &error),
        };
        let Running { key, kind, order, set, .. } = running;
        self.attempts.remove(&(key.clone(), kind));
        let Some(entry) = self.journal.entries.get_mut(&key) else { return };
        match progress {
            Progress::Captured(begun, captured) => {
                let omission = captured.omission.as_ref();
                self.lacks_room |= omission.is_some_and(|own| own.cause == BackupCause::NoSpace);
                entry.add_set(*begun, set.unwrap_or_default(), captured);
                self.attempts.remove(&(key, Kind::Upload));
            }
            Progress::Tried(..) => {}
            Progress::Sampled(damage) => entry.sampled(damage),
            Progress::Verified(id) => {
                let request = order.verify;
                entry.report.verification = Some(BackupVerification { request, id, failure: None });
            }
            Progress::Retained { has_removed, versions } => {
                entry.report.versions.0 = Some(versions);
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

    fn take_upload(
        &mut self,
        running: &Running,
        (before, upload): (RepositoryHealth, Upload),
        result: Result<Option<Uploaded>, BackupError>,
    ) {
        let Some(entry) = self.journal.entries.get_mut(&running.key) else { return };
        let deployment = &running.key.0;
        entry.checked(&before, upload.health);
        match result {
            Ok(Some(uploaded)) => {
                tracing::info!(%deployment, backup = uploaded.id, "made a backup");
                entry.uploaded(&uploaded);
                entry.report_damage(upload.damage);
                entry.plan_sample(self.host.clock.now());
            }
            Ok(None) => {
                tracing::warn!(%deployment, "a local copy is damaged, and is made again");
                entry.waiting.remove(0);
                entry.is_due = true;
            }
            Err(error) if error.cause == BackupCause::RepositoryFull => {
                (entry.needs_retention, entry.pruned_at) = (true, None);
                if !entry.give_up_files(&error) {
                    return self.take_failure(running, &error);
                }
            }
            Err(error) => return self.take_failure(running, &error),
        }
        self.attempts.remove(&(running.key.clone(), Kind::Upload));
    }

    fn take_failure(&mut self, Running { key, kind, order, .. }: &Running, error: &BackupError) {
        use BackupCause::{CannotPause, Interrupted, Locked, NotRunning, PauseTooLong, Secret};
        use BackupCause::{NoVolumes, VolumeMissing};
        let is_first = self.journal.entries.get(key).and_then(Entry::first_delay).is_some();
        if is_first
            && *kind == Kind::Capture
            && matches!(error.cause, NoVolumes | VolumeMissing | NotRunning)
        {
            // Its jobs have yet to start. The attempt has cost nothing, so the next has the same delay.
            self.attempts.remove(&(key.clone(), *kind));
            return;
        }
        tracing::warn!(deployment = %key.0, work = ?kind, error = %error.failure(), "work on a backup failed");
        let backoff = match (kind, error.cause) {
            (Kind::Capture, _) => CAPTURE_BACKOFF,
            (_, BackupCause::Damaged) => DAMAGED_BACKOFF,
            _ => REPOSITORY_BACKOFF,
        };
        let failures = self.pause(key, *kind, backoff);
        let lacks_room = *kind == Kind::Capture && error.cause == BackupCause::NoSpace;
        self.lacks_room |= lacks_room;
        if lacks_room && self.is_crowded {
            return; // The rehearsal ends, so the next attempt has its room.
        }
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
                return entry.fail(error, entry.waiting.last().map_or(Revision(0), |set| set.run));
            }
            Kind::Sample => entry.sampled(None),
            Kind::Verify => {
                entry.health.is_suspect |= error.cause == BackupCause::Damaged && *order.format > 0;
                let newest = entry.report.newest.as_ref().filter(|_| order.verify_id.is_empty());
                entry.report.verification = Some(BackupVerification {
                    request: order.verify,
                    id: newest.map_or(&order.verify_id, |own| &own.id).clone(),
                    failure: Some(error.failure()),
                });
            }
            // The next backup brings the next attempt.
            Kind::Retention if order.retention.is_none() => entry.needs_retention = false,
            Kind::Retention | Kind::Prune | Kind::Restore => {
                (entry.needs_retention, entry.needs_prune) = (false, false);
                let error = BackupError::new(BackupCause::Retention, error.failure().to_string());
                entry.report.failure.get_or_insert_with(|| error.failure());
            }
        }
        self.attempts.remove(&(key.clone(), *kind));
    }
}
