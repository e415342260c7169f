//! The folder in which rehearsals run, and the room that the host has for them.
//!
//! It is the root of a second driver. Guards find routes, keys, networks and volumes below their root, so these have
//! none of the host's. No tenant can have the folder's name, so the scans of the volumes pass it by.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::time::Duration;

use guard::cgroup::Cgroups;
use guard::layout::{LAYERS, UNPACKED};
use model::RehearsedJob;
use model::retry::Backoff;
use storage::with_causes;
use tokio::time::sleep;

use crate::backups::DiskBackups;
use crate::drivers::guarded::{GuardedConfig, GuardedDriver};
use crate::host::naming::job_id;
use crate::host_files::blocking;

/// The file that names the order, in one line for each attempt.
const MARK: &str = "attempts";
/// The least room beyond the reserve of the live jobs.
const DISK_BYTES_MIN: u64 = 32 << 20;
/// Time for cancelled work on other threads to end, and for a guard that was just started to appear.
const SETTLE: Duration = Duration::from_secs(2);
const CLEARS_MAX: u32 = 12;
const BACKOFF: Backoff = Backoff::from_millis(50, 10_000);

/// The bytes that the host has left.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) memory: u64,
    pub(super) all_memory: u64,
    /// Beyond the reserve of the live jobs.
    pub(super) disk: u64,
}

impl Room {
    /// Fails without room for jobs that begin with this need of memory, or for those that run.
    pub(super) fn check(self, need: Option<u64>) -> Result<(), String> {
        let margin = (self.all_memory / 20).clamp(64 << 20, 512 << 20);
        let wanted = need.map_or(margin, |need| need.saturating_add(2 * margin));
        let (lack, free, wanted) = if self.memory < wanted {
            ("memory", self.memory, wanted)
        } else if self.disk < DISK_BYTES_MIN {
            ("disk space", self.disk, DISK_BYTES_MIN)
        } else {
            return Ok(());
        };
        let (free, wanted) = (free >> 20, wanted >> 20);
        Err(format!("the host lacks {lack}: it can spare {free} MiB, and needs {wanted} MiB"))
    }
}

/// The scratch folder of an agent.
pub(crate) struct Scratch {
    /// The volumes of the live jobs.
    pub(super) live: DiskBackups,
    live_guards: GuardedConfig,
    guards: GuardedConfig,
}

impl Scratch {
    pub(crate) fn new(live_guards: GuardedConfig, live: DiskBackups) -> Self {
        let mut guards = live_guards.clone();
        // Copies get there by a rename.
        guards.root.push("data/+rehearsal");
        guards.containers.host_paths.clear();
        Self { live, live_guards, guards }
    }

    pub(super) fn mark(&self) -> String {
        fs::read_to_string(self.guards.root.join(MARK)).unwrap_or_default()
    }

    pub(super) fn exists(&self) -> bool {
        self.guards.root.exists()
    }

    /// Creates the folder, which shares only the images, and opens its driver.
    pub(super) async fn open(&self, mark: String) -> Result<GuardedDriver, String> {
        let (store, root) = (self.live.store.clone(), self.guards.root.clone());
        let create = move || {
            store.check_disks()?;
            fs::create_dir_all(store.root().join("data"))?;
            DirBuilder::new().mode(0o700).create(&root)?;
            fs::write(root.join(MARK), mark)?;
            fs::File::open(root.join(MARK))?.sync_all()?;
            crate::volumes::sync_above(&root.join(MARK), store.root())?;
            let link = |name: &str| symlink(store.root().join(name), root.join(name));
            link(LAYERS).and_then(|()| link(UNPACKED))
        };
        let created = blocking(create).await;
        created
            .map_err(|error| format!("cannot create {}: {error}", self.guards.root.display()))?;
        let driver = Box::pin(GuardedDriver::open(self.guards.clone())).await;
        driver.map_err(|error| with_causes(&error))
    }

    /// Ends all jobs in the folder and deletes it. Work that `was_cut_off` may still create files.
    pub(super) async fn clear(&self, was_cut_off: bool) {
        self.remove().await;
        if was_cut_off {
            sleep(SETTLE).await;
            self.remove().await;
        }
    }

    async fn remove(&self) {
        for attempt in 1..=CLEARS_MAX {
            let guards = self.guards.clone();
            let Err(error) = blocking(move || guards.remove_all()).await else { break };
            if attempt == CLEARS_MAX {
                tracing::warn!(%error, "could not remove the files of a rehearsal");
            }
            sleep(BACKOFF.pause(attempt)).await;
        }
    }

    /// The memory that these jobs use live, or else reserve.
    pub(super) fn memory_need(&self, jobs: &[RehearsedJob]) -> u64 {
        let (cgroups, guards) = (Cgroups::detect(), &self.live_guards);
        let used = |job: &RehearsedJob| {
            let id = job_id(&job.key)?;
            let parent = guards.cgroup_parent_of(&guards.jobs().join(id.as_str()));
            cgroups.counters(&parent, id.as_str()).memory_bytes()
        };
        let needs =
            jobs.iter().map(|job| used(job).unwrap_or(job.workload.reserved().memory_bytes));
        needs.fold(0, u64::saturating_add)
    }

    /// See [`Room::check`].
    pub(super) async fn check_room(&self, need: Option<u64>) -> Result<(), String> {
        let store = self.live.store.clone();
        let measure = move || {
            let (memory, all_memory) = crate::usage::memory().ok_or(io::ErrorKind::NotFound)?;
            Ok(Room { memory, all_memory, disk: store.spare_bytes()? })
        };
        let room = blocking(measure).await;
        room.map_err(|error| format!("cannot measure the host's room: {error}"))?.check(need)
    }
}
