//! Follows the orders for restores: begins their steps, takes the results, and tells control.

mod charts;

use std::time::Duration;

use api::v1::{self, agent_message::Message};
use futures::future::BoxFuture;
use model::retry::Backoff;
use model::{BackupCause, BackupOrder, JobKey, Name};
use storage::Disk;
use tokio::time::Instant;

use super::journal::Key;
use super::restore::{Chosen, Downloads, SavedRestore, Stage, Step};
use super::{Attempt, BackupError, BackupRunner, Finished, Kind, LocalArchive, Task};
use crate::control::{OutboundQueues, message};
use crate::reconcile::DataUsers;

pub(super) const BACKOFF: Backoff = Backoff::from_millis(5_000, 300_000);
/// Each attempt downloads the backup again, most likely in vain.
const DAMAGED_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(30), Duration::from_secs(6 * 3_600));
/// Time for the jobs to start on the restored data, before a backup pauses them.
const FIRST_BACKUP_AFTER: Duration = Duration::from_secs(15);

/// A restore that control has ordered from this process.
pub(super) struct OpenRestore {
    pub(super) order: v1::RestoreOrder,
    pub(super) running: Option<Running>,
    /// Whether the job is ready for the dump, whose load begins once the disk has the journal.
    awaits_journal: bool,
    pub(super) failure: Option<BackupError>,
    /// Whether only a complete download shows that the failure has passed.
    is_failure_of_data: bool,
    pub(super) told: Option<v1::RestoreReport>,
}

impl OpenRestore {
    fn stops_jobs(&self) -> bool {
        // The load of a dump needs its server.
        let step = self.order.step();
        self.order.keeps_jobs && !matches!(step, v1::RestoreStep::Fetch | v1::RestoreStep::Load)
    }
}

/// A step in progress.
pub(super) struct Running {
    step: Step,
    /// The local set that it writes.
    pub(super) set: Option<String>,
    task: Task,
}

/// The success of a step.
pub(super) enum Progress {
    Chosen(Box<(Chosen, Downloads)>),
    /// Without an archive, a part of one.
    Downloaded(Option<LocalArchive>),
    Placed,
    Undone,
    Reconnected,
    JobIsReady,
    Loaded,
}

/// The failures in a row that control does not hear of, because their cause tends to pass. A reported one may end the
/// restore, so a download outlasts about half an hour without a link.
pub(super) fn quiet_failures(error: &BackupError, is_downloading: bool) -> u32 {
    match error.cause {
        BackupCause::Secret
        | BackupCause::NotRunning
        | BackupCause::InUse
        | BackupCause::Interrupted => 4,
        BackupCause::Unreachable if is_downloading => 11,
        BackupCause::Unreachable | BackupCause::NoRestic => 1,
        _ => 0,
    }
}

impl<D: Disk> BackupRunner<D> {
    pub(super) fn accept_restores(&mut self, orders: Vec<v1::RestoreOrder>) {
        let mut before = std::mem::take(&mut self.restores);
        for order in orders {
            let (Ok(deployment), Ok(cluster)) =
                (Name::new(&order.deployment), Name::new(&order.cluster))
            else {
                continue;
            };
            let key = (deployment, cluster);
            let saved = self.journal.restores.entry(key.clone()).or_default();
            saved.follow(&order);
            // Control gave this order without knowing that the copy is back. A second exchange would set good data aside.
            let entry = self.journal.entries.get(&key);
            let returned = entry.and_then(|entry| entry.update.returned_id.as_ref());
            if saved.is_open() && returned == Some(&order.backup) {
                saved.finish();
            }
            self.hold_charts(&key, &order);
            let known = before.remove(&key).filter(|open| open.order.id == order.id);
            let open = match known {
                Some(open) if open.order == order => open,
                known => {
                    self.attempts.remove(&(key.clone(), Kind::Restore));
                    let (mut running, mut awaits_journal) =
                        known.map_or((None, false), |open| (open.running, open.awaits_journal));
                    if order.step() == v1::RestoreStep::Undo {
                        // An exchange goes on after its task has ended, so it has to come first.
                        running
                            .take_if(|running| !matches!(running.step, Step::Place | Step::Undo));
                        awaits_journal = false;
                    }
                    OpenRestore {
                        order,
                        running,
                        awaits_journal,
                        failure: None,
                        is_failure_of_data: false,
                        told: None,
                    }
                }
            };
            self.restores.insert(key, open);
        }
        for entry in self.journal.entries.values_mut() {
            entry.update.returned_id = None;
        }
        for (key, saved) in &mut self.journal.restores {
            if saved.is_ordered && !self.restores.contains_key(key) {
                saved.cancel();
            }
        }
    }

    /// Begins the next step of each restore. Returns when a pause ends.
    pub(super) fn begin_restores(&mut self) -> Option<Instant> {
        let mut wake_at = Vec::new();
        for key in self.restores.keys().cloned().collect::<Vec<_>>() {
            let Some(step) = self.next_step(&key) else { continue };
            match self.attempts.get(&(key.clone(), Kind::Restore)) {
                Some(attempt) if attempt.at > Instant::now() => wake_at.push(attempt.at),
                _ => self.begin_step(&key, step),
            }
        }
        wake_at.into_iter().min()
    }

    /// The jobs that control leaves to this host to stop for an exchange.
    pub(super) fn stopped_for_restores(&self) -> impl Iterator<Item = &DataUsers> {
        let all = self.restores.iter().filter(|(_, open)| open.stops_jobs());
        all.filter_map(|(key, _)| self.users.get(key))
    }

    /// Whether the application `lead` of a job's deployment lacks all or a part of its dump. The journal says so, because
    /// an agent that starts without its uplink has no orders for restores.
    pub(crate) fn awaits_dump(&self, job: &JobKey, lead: &Name) -> bool {
        let saved = self.journal.restores.get(&(job.deployment.clone(), job.cluster.clone()));
        saved.is_some_and(|saved| saved.awaits_dump(lead))
    }

    fn next_step(&self, key: &Key) -> Option<Step> {
        let open = self.restores.get(key).filter(|open| open.running.is_none())?;
        if open.awaits_journal {
            return (self.saved.restores.get(key) == self.journal.restores.get(key))
                .then_some(Step::Load);
        }
        let mut running = self.restores.values().filter_map(|open| open.running.as_ref());
        // One download at a time, so that each check of the free space sees the earlier ones. A rehearsal ends first.
        let fetches = |step| matches!(step, Step::Choose | Step::Download);
        let is_fetching = self.is_crowded || running.any(|running| fetches(running.step));
        let saved = self.journal.restores.get(key)?;
        let step = saved.next_step(&open.order)?;
        let step = if step == Step::Download && open.failure.is_some() && !open.is_failure_of_data {
            Step::Reconnect
        } else {
            step
        };
        let awaits_pods = *saved.holds_charts && matches!(step, Step::Place | Step::Undo);
        let has_users = self.users.get(key).is_some_and(|users| {
            open.stops_jobs() && !users.up.is_empty()
                || awaits_pods && users.charts.is_some_and(|charts| charts.has_pods)
        });
        (!has_users && (!fetches(step) || !is_fetching)).then_some(step)
    }

    fn begin_step(&mut self, key: &Key, step: Step) {
        let set = (step == Step::Choose).then(|| self.new_set().1);
        let (Some(open), Some(saved)) = (self.restores.get(key), self.journal.restores.get(key))
        else {
            return;
        };
        let policy = self.journal.entries.get(key).filter(|entry| {
            entry.is_backed_up()
                || entry.is_ordered && entry.update.find(&open.order.backup).is_some()
        });
        let is_plain = open.order.from.is_empty() && !open.order.dump;
        let copy = policy.and_then(|entry| entry.update.find(&open.order.backup));
        let copy = copy.filter(|_| is_plain && step == Step::Choose).cloned();
        let policy: Option<BackupOrder> = policy.map(|entry| entry.order.clone());
        let (host, order, name) = (self.host.clone(), open.order.clone(), set.clone());
        let SavedRestore { chosen, downloads, .. } = saved.clone();
        let kept = saved.kept_data(&order, step).map(|data| (key.clone(), data));
        let work: BoxFuture<'static, Result<Progress, BackupError>> = Box::pin(async move {
            if let Some((key, data)) = kept {
                host.put_back(key, &order, data).await?;
                return Ok(if step == Step::Undo { Progress::Undone } else { Progress::Placed });
            }
            let policy = policy.ok_or_else(|| {
                BackupError::new(BackupCause::NoRepository, "no backup policy names the deployment")
            })?;
            let (Some(backup), Some(downloads)) = (&chosen, &downloads) else {
                let set = name.unwrap_or_default();
                let both = match &copy {
                    Some(copy) => host.fetch_copy(copy, set).await?,
                    None => host.prepare(&policy, &order, chosen, set).await?,
                };
                return Ok(Progress::Chosen(Box::new(both)));
            };
            let (record, archives) = (&backup.record, &downloads.archives);
            match step {
                Step::Choose | Step::Download => {
                    host.download_next(&policy, backup, downloads).await.map(Progress::Downloaded)
                }
                Step::Reconnect => host.backups(&policy).await.map(|_| Progress::Reconnected),
                Step::Place | Step::Undo => {
                    host.place(&policy, &order, record, archives).await.map(|()| Progress::Placed)
                }
                Step::AwaitJob => {
                    host.await_job(&policy, record, archives).await.map(|()| Progress::JobIsReady)
                }
                Step::Load => host.load(&policy, record, archives).await.map(|()| Progress::Loaded),
            }
        });
        let task = self.spawn(work, Finished::Restore);
        if let Some(open) = self.restores.get_mut(key) {
            (open.running, open.awaits_journal) = (Some(Running { step, set, task }), false);
        }
    }

    pub(super) fn take_restore(&mut self, number: u64, result: Result<Progress, BackupError>) {
        let found = self.restores.iter_mut().find_map(|(key, open)| {
            Some((
                key.clone(),
                open.running.take_if(|running| running.task.number == number)?,
                open,
            ))
        });
        let Some((key, running, open)) = found else { return };
        let Some(saved) = self.journal.restores.get_mut(&key) else { return };
        match &result {
            Err(error) => {
                open.is_failure_of_data = !matches!(running.step, Step::Choose | Step::Reconnect)
                    && quiet_failures(error, false) == 0;
                open.failure = Some(error.clone());
            }
            Ok(Progress::Chosen(_)) if open.is_failure_of_data => {}
            Ok(_) => open.failure = None,
        }
        let is_dump =
            saved.chosen.as_ref().is_some_and(|own| own.record.dump_application.is_some());
        match (running.step, result) {
            (step, Err(error)) => return self.take_restore_failure(&key, step, &error),
            (_, Ok(Progress::Chosen(both))) => {
                (saved.chosen, saved.downloads) = (Some(both.0), Some(both.1))
            }
            (_, Ok(Progress::Reconnected)) => {}
            (_, Ok(Progress::Undone)) => saved.undo(),
            // Any number of breaks may follow while each attempt gets further.
            (_, Ok(Progress::Downloaded(None))) => {
                _ = self.attempts.remove(&(key.clone(), Kind::Restore))
            }
            (_, Ok(Progress::Downloaded(Some(archive)))) => {
                if let Some(downloads) = &mut saved.downloads {
                    downloads.archives.push(archive);
                }
            }
            (_, Ok(Progress::Placed)) if is_dump => saved.stage = Stage::Emptied,
            (_, Ok(Progress::JobIsReady)) => {
                (saved.stage, open.awaits_journal) = (Stage::Loading, true)
            }
            (_, Ok(Progress::Placed | Progress::Loaded)) => {
                let is_replacement = !open.order.copy.is_empty();
                self.finish_restore(&key, is_replacement);
            }
        }
        // A download that keeps being rejected by the next step has to slow down too.
        if !matches!(running.step, Step::Choose | Step::Reconnect | Step::Download) {
            self.attempts.remove(&(key, Kind::Restore));
        }
    }

    fn finish_restore(&mut self, key: &Key, is_replacement: bool) {
        let Some(saved) = self.journal.restores.get_mut(key) else { return };
        let set = saved.set().cloned();
        saved.finish();
        let backup = saved.chosen.as_ref().map_or("", |chosen| &chosen.id);
        tracing::info!(deployment = %key.0, backup, "restored a backup");
        // Only a replaced machine has ended. The backups of any other host stay its own.
        let replaced = saved.chosen.iter().filter(|_| is_replacement);
        if let Some(entry) = self.journal.entries.get_mut(key) {
            let copies = replaced.flat_map(|Chosen { record, .. }| {
                [&record.copy].into_iter().chain(&record.earlier_copies).cloned()
            });
            let is_local = saved.chosen.as_ref().is_some_and(|chosen| chosen.record.is_local());
            entry.update.restored(backup, set.as_ref());
            entry.restored(if is_local { "" } else { backup }, copies);
        }
        self.delay_first_backup(key);
    }

    pub(super) fn delay_first_backup(&mut self, key: &Key) {
        let first = Attempt { at: Instant::now() + FIRST_BACKUP_AFTER, failures: 0 };
        self.attempts.insert((key.clone(), Kind::Capture), first);
    }

    fn take_restore_failure(&mut self, key: &Key, step: Step, error: &BackupError) {
        tracing::warn!(deployment = %key.0, ?step, error = %error.failure(), "a restore failed");
        let is_damaged = error.cause == BackupCause::Damaged;
        self.lacks_room |= error.cause == BackupCause::NoSpace;
        self.pause(key, Kind::Restore, if is_damaged { DAMAGED_BACKOFF } else { BACKOFF });
        let Some(saved) = self.journal.restores.get_mut(key) else { return };
        match step {
            Step::Undo => {}
            Step::Load if error.cause == BackupCause::NotRunning => saved.stage = Stage::Emptied,
            Step::Load => saved.break_off(&error.failure().to_string()),
            Step::Download if error.cause == BackupCause::NotFound => {
                (saved.chosen, saved.downloads) = (None, None);
            }
            Step::Download if error.cause == BackupCause::NoSpace => saved.downloads = None,
            _ if is_damaged || error.cause == BackupCause::Disk => saved.downloads = None,
            _ => {}
        }
        if let Some(order) = self.restores.get(key).map(|open| open.order.clone()) {
            self.hold_charts(key, &order);
        }
    }

    pub(super) fn report_restores(&mut self, out: &OutboundQueues) {
        for (key, open) in &mut self.restores {
            let attempt = self.attempts.get(&(key.clone(), Kind::Restore));
            let failures = attempt.map_or(0, |attempt| attempt.failures);
            let saved = self.journal.restores.get(key);
            let is_downloading = saved.is_some_and(|own| own.set().is_some());
            let is_loud = |error: &&BackupError| failures > quiet_failures(error, is_downloading);
            let failure = open.failure.as_ref().filter(is_loud);
            let report = saved.and_then(|own| own.report(&self.host, &open.order, failure));
            if let Some(report) = report.filter(|report| open.told.as_ref() != Some(report)) {
                let Ok(place) = out.urgent.try_reserve() else { return };
                place.send(message(Message::RestoreReport(report.clone())));
                open.told = Some(report);
            }
        }
    }
}
