//! Copies a deployment's data before an update, and restores that copy if the earlier version fails after the update.
//!
//! ```text
//! copy:     Waiting -> Drafting (the jobs run) -> Stopping -> Finishing (the last changes) -> Saving
//! return:   Waiting ->                            Stopping -> Finishing (the exchange)     -> Saving
//! ```
//!
//! A copy is a local set that is never uploaded. Only the journal makes it complete, and only this process keeps jobs
//! down for it. So after a power cut the jobs start, and the work begins anew. `saved` has the rules for keeping copies.

mod deletion;
mod saved;
mod work;

use std::collections::BTreeMap;
use std::time::Duration;

use model::retry::{Backoff, stable_hash};
use model::{
    BackupCause, BackupMethod, BackupMode, BeforeUpdate, CopyEvent, CopyEventKind, JobKey,
    Timestamp, UpdateCopy,
};
use storage::Disk;
use tokio::time::Instant;

pub(super) use self::saved::{Arrival, SavedCopies, SavedCopy};
pub(super) use self::work::CopyWork;
use self::work::{Phase, give_up_at};
use super::journal::{Entry, Key};
use super::{
    BackupError, BackupRunner, CaptureMethod, CapturePass, CaptureRequest, Captured, Finished,
};
use crate::reconcile::{CopyRule, CopyRules, DataUsers};

/// The longest time for which a copy keeps jobs down.
const DOWN_MAX: Duration = Duration::from_secs(300);
/// The longest last pass of a copy that nobody has asked for.
const UNASKED_DOWN_MAX: Duration = Duration::from_secs(60);
/// The most that such a copy writes.
const UNASKED_BYTES_MAX: u64 = 5 << 30;
/// Failed attempts that have stopped jobs, after which only a changed order brings another one.
const STOPS_MAX: u32 = 2;
/// Further attempts after a failure that tends to pass, as while a job restarts.
const QUIET_FAILURES: u32 = 2;
/// An attempt may stop jobs, so they become rare.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3_600));

impl Entry {
    /// The copy from before a failed update satisfies the policy, so that a full disk blocks no correction.
    fn requires_copy(&self) -> bool {
        self.order.update.is_some_and(|terms| terms.mode == BeforeUpdate::Required)
            && !self.update.has_needed_copy()
    }

    /// Whether neither a policy nor the strategy asks for the copy, so that it has to be cheap.
    fn is_unasked(&self) -> bool {
        !self.order.has_repository()
            && self.order.update.is_none_or(|terms| terms.mode != BeforeUpdate::Required)
    }

    /// A copy has no dump, so the files of a database have to be from one instant.
    fn is_live(&self) -> bool {
        self.order.method == BackupMethod::Live
    }
}

impl<D: Disk> BackupRunner<D> {
    /// The copies that updates have to wait for.
    pub(crate) fn copy_rules(&self) -> CopyRules {
        let rule = |(key, entry): (&Key, &Entry)| {
            let terms = entry.order.update.0.filter(|_| entry.is_ordered)?;
            let work = self.copying.get(key).filter(|work| work.due.is_some());
            let failure = entry.update.event.as_ref().and_then(|event| {
                let CopyEventKind::Blocked(failure) = &event.kind else { return None };
                (event.before == terms.revision).then(|| failure.to_string())
            });
            let restore = self.journal.restores.get(key);
            let rule = CopyRule {
                is_off: terms.mode == BeforeUpdate::Never,
                cleared: if work.is_some() { Default::default() } else { entry.update.cleared },
                volumes: entry.order.volumes.clone(),
                good: entry.update.good.clone(),
                failure,
                is_drafted: work.is_some_and(|work| work.phase >= Phase::Drafted),
                left: restore.and_then(|restore| restore.left_versions(terms.revision)),
            };
            Some((key.clone(), rule))
        };
        self.journal.entries.iter().filter_map(rule).collect()
    }

    /// The jobs that have to stay down, each with the reason.
    pub(crate) fn suspended(&self) -> BTreeMap<JobKey, String> {
        let mut all = BTreeMap::new();
        for (key, work) in self.copying.iter().filter(|(_, work)| work.phase >= Phase::Stopping) {
            let why = match work.due {
                Some(_) => "waits for the copy of its data",
                None => "waits until its data from before the update is back",
            };
            let jobs = self.users.get(key).into_iter().flat_map(|users| work.jobs(users));
            all.extend(jobs.map(|job| (job.clone(), why.to_owned())));
        }
        let restored = self.stopped_for_restores().flat_map(|users| &users.jobs);
        all.extend(
            restored.map(|job| (job.clone(), "waits for the restore of its data".to_owned())),
        );
        all
    }

    /// Whether a restore or a copy for an update needs the disk, or a restore has left this deployment's data incomplete.
    pub(crate) fn handles_data(&self, key: &Key) -> bool {
        let mut open = self.journal.restores.iter().filter(|(_, saved)| saved.is_open());
        open.any(|(own, saved)| {
            own == key || !matches!(saved.stage, super::restore::Stage::Broken(_))
        }) || self.copying.values().any(CopyWork::is_running_or_due)
    }

    /// Takes the state of the jobs from the newest plan.
    pub(crate) fn observe(&mut self, users: BTreeMap<Key, DataUsers>) {
        self.users = users;
    }

    /// The jobs that get other data while they keep their orders.
    pub(crate) fn returned_jobs(&self) -> Vec<JobKey> {
        let is_done = |work: &CopyWork| work.due.is_none() && work.phase == Phase::Saving;
        let done = self.copying.iter().filter(|(_, work)| is_done(work));
        let done = done.filter_map(|(key, _)| self.users.get(key));
        let charts =
            self.users.values().filter(|users| users.jobs.iter().any(|job| self.holds_chart(job)));
        done.chain(self.stopped_for_restores())
            .chain(charts)
            .flat_map(|own| own.jobs.clone())
            .collect()
    }

    /// Notes that the disk is short of room, which [`Self::release_copies`] then gives back.
    pub(crate) fn want_room(&mut self) {
        self.lacks_room = true;
    }

    /// Removes the copies that no open failure needs, if the disk lacks room or the policy wants none.
    pub(super) fn release_copies(&mut self) {
        let lacks_room = std::mem::take(&mut self.lacks_room);
        for (key, entry) in &mut self.journal.entries {
            let is_off = entry.order.update.is_some_and(|terms| terms.mode == BeforeUpdate::Never);
            let ordered = self.restores.get(key).map(|open| open.order.backup.as_str());
            // After a restart, only the next orders say which copy an open restore needs.
            let is_unknown = ordered.is_none()
                && self
                    .journal
                    .restores
                    .get(key)
                    .is_some_and(super::restore::SavedRestore::is_open);
            if (lacks_room || is_off) && !is_unknown {
                entry.update.release(ordered.unwrap_or_default());
            }
        }
    }

    /// Makes the changes of the journal that follow from the jobs and the time. Returns whether work was given up.
    pub(super) fn follow_updates(&mut self, now: Timestamp) -> bool {
        let (none, mut has_ended) = (DataUsers::default(), false);
        for (key, entry) in &mut self.journal.entries {
            let terms = entry.order.update.0.filter(|_| entry.is_ordered);
            let users = self.users.get(key).filter(|_| terms.is_some()).unwrap_or(&none);
            let is_restoring =
                self.journal.restores.get(key).is_some_and(super::restore::SavedRestore::is_open);
            if is_restoring {
                entry.update.forgo_return();
            }
            if !entry.is_ordered || entry.order.volumes.is_empty() {
                // Other versions may write the data before it returns, which must not look like an update then.
                entry.update.good.clear();
            }
            entry.update.follow(terms, users, now);
            // A rollback with data sets the present data aside, so its own version needs no copy. A later update gets
            // one of the restored data.
            let restore = self.restores.get(key).filter(|_| is_restoring).map(|open| &open.order);
            let restore = restore.filter(|order| entry.update.find(&order.backup).is_some());
            if let Some((terms, order)) = terms.zip(restore)
                && terms.revision.0 <= order.id
            {
                entry.update.cleared = terms.revision;
            }
            let is_returning = restore.is_some() || entry.update.returning.is_some();
            let due = users.due.as_ref().filter(|_| !is_returning);
            let is_wanted = due.is_some() || entry.update.returning.is_some() && terms.is_some();
            let revision = due.map(|due| due.revision);
            match self.copying.get_mut(key) {
                Some(work) if work.phase == Phase::Saving => {}
                Some(work)
                    if is_wanted && work.due.as_ref().map(|own| own.revision) == revision =>
                {
                    work.due = due.cloned();
                }
                Some(_) => has_ended |= self.copying.remove(key).is_some(),
                None if is_wanted => {
                    // An open restore may be reading that set.
                    let base =
                        due.and_then(|due| entry.update.make_room(due)).filter(|_| !is_restoring);
                    let work = CopyWork::new(due, base, !users.is_shaky, now);
                    self.copying.insert(key.clone(), work);
                }
                None => {}
            }
        }
        let is_required =
            |key: &Key| self.journal.entries.get(key).is_some_and(Entry::requires_copy);
        let late = self.copying.iter().filter(|(key, work)| work.has_expired(is_required(key)));
        let late: Vec<Key> = late.map(|(key, _)| key.clone()).collect();
        for key in late {
            let error = BackupError::new(BackupCause::PauseTooLong, "the copy has taken too long");
            self.take_copy_failure(&key, &error);
            has_ended = true;
        }
        for entry in self.journal.entries.values_mut() {
            entry.report.update.0 = entry.update.summary();
        }
        has_ended
    }

    /// Ends the pause after a failure, because the policy may no longer require the copy.
    pub(super) fn retry_copy(&mut self, key: &Key) {
        if let Some(work) = self.copying.get_mut(key).filter(|work| work.phase == Phase::Waiting) {
            (work.until, work.stops) = (None, work.stops.min(STOPS_MAX - 1));
        }
    }

    /// Takes the steps that may follow the saved journal. Returns when to call it again.
    pub(super) fn advance_copies(&mut self) -> Option<Instant> {
        let (now, mut wake_at) = (Instant::now(), Vec::new());
        for key in Vec::from_iter(self.copying.keys().cloned()) {
            let Some(mut work) = self.copying.remove(&key) else { continue };
            let has_stopped = self
                .users
                .get(&key)
                .is_some_and(|users| work.jobs(users).iter().all(|job| !users.up.contains(job)));
            match work.phase {
                Phase::Saving => {
                    wake_at.push(now);
                    continue;
                }
                Phase::Waiting if work.until.is_some_and(|until| until > now) => {}
                // It may need the room of a rehearsal, or of the sets that are being discarded.
                Phase::Waiting if self.is_crowded => work.until = None,
                Phase::Waiting if !self.discards.is_empty() || work.stops >= STOPS_MAX => {
                    work.until = None;
                }
                Phase::Waiting if work.due.is_none() => {
                    work.enter(Phase::Stopping, Some(now + DOWN_MAX));
                    wake_at.push(now);
                }
                Phase::Waiting => self.begin_copy_step(&key, &mut work, Phase::Drafting),
                Phase::Drafted if !work.awaits_idle() => {
                    work.give_up_at = work.due.as_ref().map(give_up_at);
                    work.enter(Phase::Stopping, Some(now + DOWN_MAX));
                    wake_at.push(now);
                }
                Phase::Stopping if has_stopped => {
                    self.begin_copy_step(&key, &mut work, Phase::Finishing);
                }
                Phase::Drafting | Phase::Drafted | Phase::Stopping | Phase::Finishing => {}
            }
            wake_at.extend(work.until);
            wake_at.extend(work.give_up_at.filter(|at| *at > now));
            self.copying.insert(key, work);
        }
        wake_at.into_iter().min()
    }

    fn begin_copy_step(&mut self, key: &Key, work: &mut CopyWork, phase: Phase) {
        let set = work.set.get_or_insert_with(|| self.new_set().1).clone();
        let Some(entry) = self.journal.entries.get(key) else { return };
        let (host, owner) = (self.host.clone(), self.host.owner(&entry.order));
        (work.phase, work.time) = (phase, host.clock.now());
        if work.due.is_none() {
            let Some((copy, revision)) = entry.update.copy_to_return() else { return };
            let data = (owner, entry.order.volumes.clone());
            let exchange = async move { host.return_copy(data, &copy, set, revision).await };
            // An exchange goes on after its task has ended, so it must not be given up.
            work.until = None;
            work.task = Some(self.spawn(Box::pin(exchange), Finished::Return));
            return;
        }
        if phase == Phase::Drafting {
            work.until = None;
        } else if entry.is_unasked() {
            work.until = work.until.min(Some(Instant::now() + UNASKED_DOWN_MAX));
        }
        let whole_name = |id| format!("{}/{}/{id}", key.0, key.1);
        let request = CaptureRequest {
            set,
            owner,
            method: if entry.is_live() { CaptureMethod::Live } else { CaptureMethod::Pause },
            required: entry.order.volumes.iter().map(whole_name).collect(),
            is_requested: phase != Phase::Drafting || work.stops == 0,
            has_folders: true,
            pass: if phase == Phase::Drafting { CapturePass::First } else { CapturePass::Last },
            base: work.base.clone(),
            bytes_max: entry.is_unasked().then_some(UNASKED_BYTES_MAX),
        };
        let capture = async move { host.parts.local.capture(&request).await };
        work.task = Some(self.spawn(Box::pin(capture), Finished::Copy));
    }

    /// The work to which a task belongs, if it has succeeded.
    fn copy_result<T>(&mut self, number: u64, result: Result<T, BackupError>) -> Option<(Key, T)> {
        let has_task = |work: &CopyWork| work.task.as_ref().is_some_and(|own| own.number == number);
        let key = self.copying.iter().find(|(_, work)| has_task(work))?.0.clone();
        let value = result.inspect_err(|error| self.take_copy_failure(&key, error)).ok()?;
        Some((key, value))
    }

    pub(super) fn take_copy(&mut self, number: u64, result: Result<Captured, BackupError>) {
        let Some((key, captured)) = self.copy_result(number, result) else { return };
        let both = self.copying.get_mut(&key).zip(self.journal.entries.get_mut(&key));
        let Some((work, entry)) = both else { return };
        work.base = None;
        if work.phase == Phase::Drafting && work.awaits_idle() {
            return work.enter(Phase::Drafted, None);
        } else if work.phase == Phase::Drafting {
            return work.enter(Phase::Stopping, Some(Instant::now() + DOWN_MAX));
        }
        work.enter(Phase::Saving, None);
        let (Some(due), Some(set)) = (&work.due, work.set.take()) else { return };
        let hash = stable_hash([self.host.parts.host_key.as_str(), set.as_str()]);
        let summary = UpdateCopy {
            id: format!("{:08x}", hash >> 32),
            time: work.time,
            mode: if entry.is_live() { BackupMode::Live } else { BackupMode::Pause },
            before: due.revision,
            ..UpdateCopy::default()
        };
        tracing::info!(deployment = %key.0, copy = summary.id, "copied the data before an update");
        let record = self.host.local_record(&entry.order, &summary, &captured);
        entry.update.add(summary, (set, record, captured.archives), work.was_well);
    }

    pub(super) fn take_return(&mut self, number: u64, result: Result<String, BackupError>) {
        let Some((key, set)) = self.copy_result(number, result) else { return };
        let both = self.copying.get_mut(&key).zip(self.journal.entries.get_mut(&key));
        let Some((work, entry)) = both else { return };
        work.enter(Phase::Saving, None);
        let Some((SavedCopy { summary, .. }, revision)) = entry.update.copy_to_return() else {
            return;
        };
        tracing::info!(deployment = %key.0, copy = summary.id, "restored the data from before an update");
        let (kind, before, time) =
            (CopyEventKind::Returned(revision), summary.before, summary.time);
        entry.update.event = Some(CopyEvent { kind, before, time });
        entry.update.restored(&summary.id, Some(&set));
        entry.update.returned_id = Some(summary.id);
        entry.restored("", std::iter::empty());
        self.delay_first_backup(&key);
    }

    fn take_copy_failure(&mut self, key: &Key, error: &BackupError) {
        tracing::warn!(deployment = %key.0, error = %error.failure(), "work on the copy before an update failed");
        let both = self.copying.get_mut(key).zip(self.journal.entries.get_mut(key));
        let Some((work, entry)) = both else { return };
        work.stops += u32::from(work.due.is_some() && work.phase >= Phase::Stopping);
        self.lacks_room |= error.cause == BackupCause::NoSpace;
        work.enter(Phase::Waiting, Some(Instant::now() + BACKOFF.pause(work.failures)));
        (work.set, work.base, work.failures) = (None, None, work.failures + 1);
        let is_brief = matches!(
            error.cause,
            BackupCause::Interrupted | BackupCause::InUse | BackupCause::NoSpace
        );
        if is_brief && work.failures <= QUIET_FAILURES && work.stops < STOPS_MAX {
            return;
        }
        let (failure, time) = (error.failure(), self.host.clock.now());
        let Some(before) = work.due.as_ref().map(|due| due.revision) else {
            entry.update.event = entry.update.copy_to_return().map(|(copy, _)| CopyEvent {
                kind: CopyEventKind::NotReturned(failure),
                before: copy.summary.before,
                time: copy.summary.time,
            });
            entry.update.forgo_return();
            return work.enter(Phase::Saving, None);
        };
        let has_data = error.cause != BackupCause::NoVolumes;
        if has_data && entry.requires_copy() {
            let known = entry.update.event.as_ref().filter(|event| event.before == before);
            let (kind, time) =
                (CopyEventKind::Blocked(failure), known.map_or(time, |own| own.time));
            entry.update.event = Some(CopyEvent { kind, before, time });
            return;
        }
        if has_data {
            let kind = CopyEventKind::Skipped(failure);
            entry.update.event = Some(CopyEvent { kind, before, time });
        }
        entry.update.cleared = before;
        work.enter(Phase::Saving, None);
    }
}
