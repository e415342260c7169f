//! Carries out one order: puts the data into the scratch folder, runs a version on it, and gives the verdict.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use guard::layout::{NAMED, notes_beside};
use model::retry::Backoff;
use model::{
    BackupCause, RehearsalKind, RehearsalOrder, RehearsalOutcome, RehearsalResult,
    RehearsedVersion, Revision, VolumeId,
};
use storage::{Disk, with_causes};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::scratch::Scratch;
use super::stack::{Flaw, Launch, Stack};
use super::units::{self, Unit};
use crate::backups::{
    BackupError, CaptureMethod, CapturePass, CaptureRequest, DataOwner, DiskBackups, Drill,
    LocalBackups, PlaceRequest, VolumeFilter,
};
use crate::driver::{Driver, ExitReason};
use crate::drivers::guarded::GuardedDriver;
use crate::executor::{Executor, id_of};
use crate::host_files::blocking;
use crate::volumes::layout;

/// The jobs end this long after their agent.
const LEASE_MS: u64 = 30_000;
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The limit for downloads and the load of a dump, which have none of their own.
const ROUND_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The pause after an agent has ended during a rehearsal, which may have been the cause.
const AFTER_CRASH: Duration = Duration::from_secs(15);
const ATTEMPTS_MAX: usize = 3;
/// Further attempts at a download or a copy.
const RETRIES_MAX: u32 = 4;
const BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);

/// The things that a round has seen.
#[derive(Default)]
struct Seen {
    checked: Vec<String>,
    restore_ms: u64,
    /// Whether the backup has a dump that this round did not need.
    has_spare_dump: bool,
}

pub(super) struct Trial<D: Disk> {
    pub(super) executor: Arc<Executor<D>>,
    pub(super) scratch: Arc<Scratch>,
    pub(super) order: Arc<RehearsalOrder>,
    /// `None` without a backup policy.
    pub(super) drill: Option<Drill>,
    pub(super) mark: String,
    /// The live agent's local set for a copy. Each trial has its own, because a cancelled copy may end late.
    pub(super) set: String,
}

pub(super) fn result_of(order: &RehearsalOrder, flaw: Option<Flaw>) -> RehearsalResult {
    let outcome = match &flaw {
        None => RehearsalOutcome::Passed,
        Some(flaw) if flaw.is_of_host => RehearsalOutcome::Inconclusive,
        Some(_) => RehearsalOutcome::Failed,
    };
    let (message, output) = flaw.map(|flaw| (flaw.message, flaw.output)).unwrap_or_default();
    RehearsalResult {
        kind: order.kind,
        id: order.id,
        outcome,
        message: crate::host::cut(&message.replace(char::is_control, " ")),
        version: order.subject.version.clone(),
        backup: String::new(),
        restore_ms: 0,
        checked: Vec::new(),
        left_out: order.subject.left_out.clone(),
        output,
    }
}

/// The failure of a new version counts only if the earlier one passes.
pub(super) fn compared(new: Flaw, earlier: Result<(), Flaw>) -> Flaw {
    let Err(earlier) = earlier else { return new };
    let how = if earlier.is_of_host { "could not be tried" } else { "fails too" };
    let message = format!("{}; the earlier version {how}: {}", new.message, earlier.message);
    Flaw { is_of_host: true, message, ..new }
}

fn of_backup(BackupError { cause, message }: BackupError) -> Flaw {
    use BackupCause::{Command, Damaged, NoRepository, NotFound, WrongPassword};
    let is_of_host = !matches!(cause, Command | Damaged | NoRepository | NotFound | WrongPassword);
    Flaw { is_of_host, ..Flaw::of_host(format!("{}: {message}", cause.as_str())) }
}

impl<D: Disk> Trial<D> {
    /// Ends without a result when it is `unwanted`. It leaves nothing behind.
    pub(super) async fn run(mut self, unwanted: oneshot::Receiver<()>) -> Option<RehearsalResult> {
        let result = tokio::select! {
            biased;
            _ = unwanted => None,
            result = Box::pin(self.judge()) => Some(result),
        };
        let outcome = result.as_ref().map(|result| result.outcome);
        self.scratch.clear(outcome.is_none_or(|own| own == RehearsalOutcome::Inconclusive)).await;
        self.scratch.live.discard(&self.set).await;
        tracing::info!(deployment = %self.order.deployment, ?outcome, "a rehearsal has ended");
        result
    }

    async fn judge(&mut self) -> RehearsalResult {
        if self.mark.lines().count() > ATTEMPTS_MAX {
            let why = "the agent or the host has ended three times during it; see the host's log";
            return result_of(&self.order, Some(Flaw::of_host(why)));
        } else if self.mark.lines().count() > 1 {
            sleep(AFTER_CRASH).await;
        }
        let (order, mut seen, mut second) = (self.order.clone(), Seen::default(), Seen::default());
        let flaw = match self.round(&order.subject, false, &mut seen).await {
            // A restore may use the files or the dump, so both have to work.
            Ok(()) if seen.has_spare_dump => {
                let ended = self.round(&order.subject, true, &mut second).await;
                seen.checked
                    .extend(second.checked.iter().map(|own| format!("with the dump: {own}")));
                ended
                    .err()
                    .map(|own| Flaw { message: format!("with the dump: {}", own.message), ..own })
            }
            Err(flaw) if !flaw.is_of_host && order.kind != RehearsalKind::Restore => {
                Some(compared(flaw, self.round(&order.earlier, false, &mut second).await))
            }
            ended => ended.err(),
        };
        let backup = self.drill.as_ref().map(Drill::backup).unwrap_or_default();
        let Seen { checked, restore_ms, .. } = seen;
        RehearsalResult { backup, checked, restore_ms, ..result_of(&order, flaw) }
    }

    /// Runs a version in a new scratch folder, for as long as the host has room.
    async fn round(
        &mut self,
        version: &RehearsedVersion,
        uses_dump: bool,
        seen: &mut Seen,
    ) -> Result<(), Flaw> {
        let none = version.jobs.is_empty().then_some("it has no job on this host");
        if let Some(why) =
            none.or(units::workloads(version).find_map(|own| own.rehearsal_obstacle()))
        {
            return Err(Flaw::of_host(format!("it cannot be rehearsed: {why}")));
        }
        let scratch = self.scratch.clone();
        scratch.clear(false).await;
        scratch
            .check_room(Some(scratch.memory_need(&version.jobs)))
            .await
            .map_err(Flaw::of_host)?;
        let driver = Arc::new(scratch.open(self.mark.clone()).await.map_err(Flaw::of_host)?);
        let ended = tokio::select! {
            biased;
            why = Box::pin(watch(&scratch, &driver)) => return Err(Flaw::of_host(why)),
            ended = Box::pin(self.start((version, uses_dump), &driver, seen)) => ended,
        };
        if ended.is_err() {
            // A job may have filled the disk since the last look.
            scratch.check_room(None).await.map_err(Flaw::of_host)?;
        }
        ended
    }

    async fn start(
        &mut self,
        (version, uses_dump): (&RehearsedVersion, bool),
        driver: &Arc<GuardedDriver>,
        seen: &mut Seen,
    ) -> Result<(), Flaw> {
        let mut units = units::units_of(version, Duration::from_millis(self.order.deadline_ms));
        let mut launches = Vec::new();
        for unit in &mut units {
            if let Some(id) = id_of(&unit.key).ok().filter(|_| unit.may_be_one_shot()) {
                let live = self.executor.driver.probe(&id).await.ok().and_then(|own| own.exit);
                unit.must_complete |= live.is_some_and(|exit| exit.reason == ExitReason::Completed);
            }
            launches.push(Box::pin(self.launch_of(unit, driver)).await?);
        }
        let mut stack = Stack { driver: driver.clone(), units, launches };
        stack.announce().await.map_err(|error| Flaw::of_host(with_causes(&error)))?;
        let (began, local) = (Instant::now(), DiskBackups::of(driver));
        let (deployment, cluster) = (self.order.deployment.clone(), self.order.cluster.clone());
        let owner = DataOwner { tenant: version.jobs[0].key.tenant.clone(), deployment, cluster };
        let wanted = version.clone();
        let is_wanted: VolumeFilter = Arc::new(move |id: &VolumeId| units::mounts(&wanted, id));
        if self.order.kind == RehearsalKind::Restore {
            let drill =
                self.drill.as_mut().ok_or_else(|| Flaw::of_host("it has no backup policy"))?;
            let restore = drill.restore(Arc::new(local.clone()), uses_dump, is_wanted);
            let restored = Box::pin(restore).await.map_err(of_backup)?;
            if restored.volumes > 0 {
                seen.checked.push(format!("volumes restored: {}", restored.volumes));
            }
            seen.has_spare_dump =
                restored.spare_dump.and_then(|own| stack.position(&own)).is_some();
            if let Some((server, program, file)) = &restored.dump {
                Box::pin(stack.load(server, local.load(&owner, program, file))).await?;
                seen.checked.push(format!("{server}: dump loaded"));
            }
        } else {
            let live = self.scratch.live.limited_to(is_wanted);
            let copied = copy(&live, &local, owner, self.set.clone()).await;
            let copied = copied.map_err(|error| Flaw::of_host(of_backup(error).message))?;
            seen.checked.push(format!("volumes copied from the live data: {copied}"));
        }
        seen.restore_ms = began.elapsed().as_millis() as u64;
        let all = Vec::from_iter(0..stack.units.len());
        let settled = Box::pin(stack.settle(&all)).await;
        for unit in stack.units.iter().filter(|unit| unit.is_settled(Instant::now())) {
            seen.checked.push(unit.checked());
        }
        seen.checked.dedup();
        settled?;
        seen.checked.push(Box::pin(stack.check(self.order.check.as_ref())).await?);
        Ok(())
    }

    /// Links break, and a secret may arrive after its order.
    async fn launch_of(&self, unit: &Unit, driver: &GuardedDriver) -> Result<Launch, Flaw> {
        let mut failures = 0;
        loop {
            match Box::pin(Launch::of(&self.executor, unit, &driver.config.root)).await {
                Err(_) if failures < RETRIES_MAX => sleep(BACKOFF.pause(failures)).await,
                ended => {
                    return ended.map_err(|why| Flaw::of_host(format!("{}: {why}", unit.name)));
                }
            }
            failures += 1;
        }
    }
}

/// Renews the lease of the jobs. Returns the reason why they have to end.
async fn watch(scratch: &Scratch, driver: &GuardedDriver) -> String {
    let began = Instant::now();
    while began.elapsed() < ROUND_MAX {
        // After a failure the jobs end, and that is reported.
        drop(driver.renew(driver.boottime_ms() + LEASE_MS).await);
        if let Err(why) = scratch.check_room(None).await {
            return why;
        }
        sleep(WATCH_EVERY).await;
    }
    "it has not ended within a day".to_owned()
}

/// Copies the live volumes as of one instant. Returns their number.
async fn copy(
    live: &DiskBackups,
    to: &DiskBackups,
    owner: DataOwner,
    set: String,
) -> Result<usize, BackupError> {
    let request = CaptureRequest {
        set,
        owner: owner.clone(),
        method: CaptureMethod::Pause,
        required: Vec::new(),
        is_requested: true,
        has_folders: true,
        pass: CapturePass::Whole,
        base: None,
        bytes_max: None,
    };
    let mut failures = 0;
    let archives = loop {
        match live.capture(&request).await {
            Err(error) if error.cause == BackupCause::NoVolumes => return Ok(0),
            Err(error) if error.cause == BackupCause::Interrupted && failures < RETRIES_MAX => {
                sleep(BACKOFF.pause(failures)).await;
            }
            captured => break captured?.archives,
        }
        failures += 1;
    };
    let (revision, emptied) = (Revision(1), Vec::new());
    let request = PlaceRequest { owner, revision, archives, emptied, overwrite: false };
    to.place(&request).await?;
    let DataOwner { tenant, deployment, cluster } = &request.owner;
    let [from, to] = [live, to]
        .map(|own| layout::cluster(own.store.root(), [tenant, deployment, cluster]).join(NAMED));
    blocking(move || copy_notes(&from, &to)).await?;
    Ok(request.archives.len())
}

/// Gives named volumes their records of shipped files. Without one, the files that a version drops would stay.
fn copy_notes(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(to).into_iter().flatten().flatten();
    for volume in Vec::from_iter(entries.filter(|own| own.path().is_dir())) {
        let [old, new] = [from, to].map(|all| notes_beside(&all.join(volume.file_name())));
        let notes = fs::read_dir(old).into_iter().flatten().flatten();
        for note in notes.filter(|note| note.path().extension().is_some_and(|end| end == "json")) {
            fs::create_dir_all(&new)?;
            fs::copy(note.path(), new.join(note.file_name()))?;
        }
    }
    Ok(())
}
