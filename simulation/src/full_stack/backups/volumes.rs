//! The volumes of a simulated machine, as its jobs, its driver and its agent's inventory use them.

use super::{BackupWorld, archives::ArchiveFile, sites, update_copies::UpdateHistory};
use crate::oracle::{DataSet, JobStart, Write};
use agent::{
    driver::{Cause, DriverError, JobSpec},
    drivers::fake::FakeHost,
    host::naming::key_of_spec,
    volumes::{FolderInfo, VolumeInventory, register::Scan},
};
use model::{DataMark, FoundCopy, JobKey, Name, Revision, VolumeKey};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// One volume.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskVolume {
    pub(super) write: Write,
    pub(super) mark: DataMark,
    /// Differs between all copies that were ever created.
    pub(super) origin: u64,
    /// Whether a restore has filled it, and no job has written since.
    pub(super) is_restored: bool,
}

/// The contents of a machine's disk. All of them survive a power cut.
#[derive(Default)]
pub(super) struct Contents {
    /// By their names, such as `ledger/kiosk/rows`.
    pub(super) volumes: BTreeMap<String, DiskVolume>,
    /// The names that the agent has seen. It keeps them on another disk.
    pub(super) register: BTreeSet<String>,
    /// The sets of local archives, by their folders.
    pub(super) archives: BTreeMap<PathBuf, BTreeMap<PathBuf, ArchiveFile>>,
    /// The last restore of each data set, and the content that it has replaced.
    pub(super) placed: BTreeMap<DataSet, (Revision, Write)>,
    /// Only the oracle reads it.
    pub(super) updates: BTreeMap<DataSet, UpdateHistory>,
    pub(super) full_until: Option<Instant>,
    /// Until then no client can start on this machine, as if another program had its port.
    pub(super) unfit_until: Option<Instant>,
    /// The number of steps before a power cut.
    steps_left: Option<u64>,
    has_lost_power: bool,
}

/// The disk with the volumes of one machine. Clones share it.
#[derive(Clone)]
pub(in crate::full_stack) struct VolumeDisk {
    pub(super) world: BackupWorld,
    pub(super) machine: usize,
    pub(super) host: Name,
    pub(super) jobs: FakeHost,
    contents: Arc<Mutex<Contents>>,
}

/// The names of the volumes of a data set.
pub(super) fn names((deployment, cluster): &DataSet) -> [String; 2] {
    sites::VOLUMES.map(|volume| format!("{deployment}/{cluster}/{volume}"))
}

fn set_of(spec: &JobSpec) -> Option<DataSet> {
    let (job, _) = key_of_spec(spec).filter(|_| !spec.process.volumes.is_empty())?;
    Some((job.deployment, job.cluster))
}

impl VolumeDisk {
    pub(super) fn new(world: BackupWorld, machine: usize, (host, jobs): (Name, FakeHost)) -> Self {
        Self { world, machine, host, jobs, contents: Arc::default() }
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, Contents> {
        storage::lock(&self.contents)
    }

    pub(super) fn note(&self, what: std::fmt::Arguments<'_>) {
        self.world.recorder.line(format_args!("e{} {what}", self.machine));
    }

    /// An empty volume of a new origin.
    pub(super) fn new_volume(&self) -> DiskVolume {
        let mut shared = self.world.lock();
        shared.origins += 1;
        DiskVolume { origin: shared.origins, ..DiskVolume::default() }
    }

    /// The applications of a data set that run.
    pub(super) fn running(&self, set: &DataSet) -> Vec<String> {
        let all = self.jobs.running().into_iter();
        let own = all.filter(|(_, spec)| set_of(spec).as_ref() == Some(set));
        own.map(|(_, spec)| spec.app.clone()).collect()
    }

    /// Creates and marks the volumes of a job, as the real driver does. It refuses if one has vanished.
    pub(in crate::full_stack) fn prepare(&self, spec: &JobSpec) -> Result<(), DriverError> {
        let Some(set) = set_of(spec) else { return Ok(()) };
        if spec.app == sites::CLIENT {
            self.check_fit()?;
        }
        let (new, mut contents) = (self.new_volume(), self.contents());
        let is_gone = |name: &String| {
            contents.register.contains(name) && !contents.volumes.contains_key(name)
        };
        if let Some(name) = names(&set).into_iter().find(is_gone) {
            return Err(DriverError::transient(Cause::Mount, format!("{name} has vanished")));
        }
        for name in names(&set) {
            contents.register.insert(name.clone());
            let mark = &mut contents.volumes.entry(name).or_insert(new).mark;
            mark.revision = mark.revision.max(Revision(spec.assignment));
        }
        Ok(())
    }

    /// Shows the start of a job to the oracle. The server of a dump starts before its data is back.
    pub(in crate::full_stack) fn start(&self, spec: &JobSpec) {
        let Some(set) = set_of(spec) else { return };
        let volumes = names(&set).map(|name| self.contents().volumes.get(&name).copied());
        let (app, assignment) = (&spec.app, Revision(spec.assignment));
        self.note(format_args!("starts {app} of {set:?} under {assignment}, on {volumes:?}"));
        self.judge_writers(&set, assignment);
        if set.0.as_str() == sites::DUMPED && app == sites::SERVER && !self.world.has_updates {
            return;
        }
        let volumes = volumes.map(Option::unwrap_or_default);
        let start = JobStart {
            machine: self.machine,
            host: self.host.clone(),
            assignment,
            writes: volumes.map(|volume| volume.write).into(),
            is_restored: volumes.iter().all(|volume| volume.is_restored),
        };
        let found = self.world.lock().oracle.start(&set, &start);
        self.world.recorder.judge("data", found);
        if self.world.has_updates {
            self.start_release(&set, spec);
        }
    }

    /// Lets each deployment whose applications all run write to its volumes.
    pub(super) fn let_jobs_write(&self) {
        let clients = self.jobs.running().into_iter().filter(|(_, spec)| spec.app == sites::CLIENT);
        for set in clients.filter_map(|(_, spec)| set_of(&spec)) {
            if self.running(&set).iter().any(|app| app == sites::SERVER) {
                self.write_to(&set);
            }
        }
    }

    pub(super) fn write_to(&self, set: &DataSet) {
        let (names, mut contents) = (names(set), self.contents());
        let before = contents.volumes.get(&names[0]).map_or(0, |volume| volume.write);
        let write = self.world.lock().oracle.write(set, self.machine, before);
        for (_, volume) in contents.volumes.iter_mut().filter(|(own, _)| names.contains(own)) {
            (volume.write, volume.is_restored) = (write, false);
        }
    }

    /// Takes the time of one step of a backup or restore. After a power cut it never returns.
    pub(super) async fn step(&self) {
        let ms_max = if self.world.rng().permille(50) { 20_000 } else { 1_000 };
        sleep(Duration::from_millis(self.world.rng().range(1, ms_max))).await;
        let is_cut = {
            let mut contents = self.contents();
            contents.has_lost_power |= contents.steps_left == Some(0);
            contents.steps_left = contents.steps_left.and_then(|left| left.checked_sub(1));
            contents.has_lost_power
        };
        if is_cut {
            std::future::pending::<()>().await;
        }
    }

    /// Cuts the power after this many steps, or never.
    pub(super) fn cut_power_at(&self, steps: Option<u64>) {
        self.contents().steps_left = steps;
    }

    /// Whether the power was cut since the last call.
    pub(super) fn has_lost_power(&self) -> bool {
        std::mem::take(&mut self.contents().has_lost_power)
    }

    pub(super) fn fill_until(&self, until: Instant) {
        self.contents().full_until = Some(until);
    }

    /// Ends the faults.
    pub(super) fn calm(&self) {
        self.cut_power_at(None);
        self.contents().full_until = None;
        self.contents().unfit_until = None;
    }

    /// Fails while the machine cannot start clients.
    pub(in crate::full_stack) fn check_fit(&self) -> Result<(), DriverError> {
        if self.contents().unfit_until.is_some_and(|until| Instant::now() < until) {
            return Err(DriverError::transient(Cause::Port, "simulated: the port is taken"));
        }
        Ok(())
    }

    /// Replaces the disk with an empty one. The agent keeps its key and its orders.
    pub(super) fn wipe(&self) {
        let mut contents = self.contents();
        *contents =
            Contents { register: std::mem::take(&mut contents.register), ..Contents::default() };
    }
}

impl VolumeInventory for VolumeDisk {
    fn may_block(&self) -> bool {
        false
    }

    fn remove_remains(&self) {}

    fn scan(&self, _: &Name, _: &BTreeMap<JobKey, FolderInfo>) -> Scan {
        let mut contents = self.contents();
        let found: BTreeSet<String> = contents.volumes.keys().cloned().collect();
        contents.register.extend(found.iter().cloned());
        Scan {
            missing: contents.register.difference(&found).cloned().collect(),
            found,
            ..Scan::default()
        }
    }

    fn copies(
        &self,
        tenant: &Name,
        _: &BTreeMap<JobKey, FolderInfo>,
    ) -> io::Result<Vec<FoundCopy>> {
        let found = |(name, volume): (&String, &DiskVolume)| {
            let key = VolumeKey::parse(tenant, name, tenant)?;
            Some(FoundCopy { key, mark: volume.mark, is_empty: false })
        };
        Ok(self.contents().volumes.iter().filter_map(found).collect())
    }

    fn give_up(&self, key: &VolumeKey) -> io::Result<()> {
        self.note(format_args!("gives {key} up"));
        let (name, mut contents) = (key.to_string(), self.contents());
        if !contents.volumes.contains_key(&name) {
            contents.register.remove(&name);
        }
        Ok(())
    }

    fn mark_superseded(&self, key: &VolumeKey, at: Revision) -> io::Result<()> {
        if let Some(volume) = self.contents().volumes.get_mut(&key.to_string()) {
            volume.mark.superseded = volume.mark.superseded.max(at);
        }
        Ok(())
    }

    fn delete(&self, key: &VolumeKey) -> io::Result<()> {
        self.note(format_args!("deletes {key}"));
        self.contents().remove(&key.to_string());
        Ok(())
    }
}

impl Contents {
    /// Removes a volume on purpose.
    pub(super) fn remove(&mut self, name: &String) -> Option<DiskVolume> {
        self.register.remove(name);
        self.volumes.remove(name)
    }
}
