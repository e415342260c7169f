//! The machine's part of backups: sets of local archives, made from volumes or a dump, and put back.
//!
//! `capture` chooses the volumes, `files` copies them, `pause` stops their writers for the last changes, and `survey`
//! describes a folder. `command` runs the programs for dumps, `place` restores, and `export` copies a volume for an export.
//! `claims` has the parts that differ for charts.

mod capture;
mod claims;
mod command;
mod export;
mod files;
mod pause;
mod place;
pub(super) mod survey;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use model::{BackupCause, Digest, VolumeKey};

use crate::backups::{
    BackupError, CaptureMethod, CapturePass, CaptureRequest, Captured, DataOwner, InPlace,
    JobProgram, LocalArchive, LocalBackups, Outcome, PlaceRequest, PutBackRequest,
};
use crate::drivers::guarded::{GuardedConfig, GuardedDriver};
use crate::host_files::blocking;
use crate::volumes::copy::{Stamps, TreeCopy, can_clone};
use crate::volumes::{Temporary, VolumeError, VolumeStore, layout, sync_above};

/// Bytes in one read or write of an archive.
const PART_BYTES: usize = 256 << 10;
/// Most folders of a volume that an upload reads in place. Each takes a mount.
const IN_PLACE_MAX: usize = 4_096;

/// The backups of the volumes in an agent's folder. Clones share their state.
#[derive(Clone)]
pub struct DiskBackups {
    pub(crate) store: Arc<VolumeStore>,
    /// The program to run as `guard --join`.
    program: PathBuf,
    pause_ms_max: u64,
    /// The last pause that was in vain, by the folder of its deployment and cluster, and its number of volumes.
    setbacks: Arc<Mutex<BTreeMap<(PathBuf, usize), pause::Setback>>>,
    /// By the folder of the copy.
    originals: Arc<Mutex<BTreeMap<PathBuf, Arc<Original>>>>,
    /// The copies that a first pass has begun, by their folders.
    drafts: Arc<Mutex<BTreeMap<PathBuf, TreeCopy>>>,
    /// The volumes that a capture copies; `None`: all.
    only: Option<VolumeFilter>,
}

/// Says whether a volume is wanted.
pub(crate) type VolumeFilter = Arc<dyn Fn(&model::VolumeId) -> bool + Send + Sync>;

/// A volume as it was when it was copied.
struct Original {
    volume: PathBuf,
    stamps: Stamps,
}

/// Tells work on another thread whether its result is still awaited.
#[derive(Clone, Default)]
struct Caller(Arc<AtomicBool>);

impl Caller {
    fn check(&self) -> Result<(), BackupError> {
        if self.0.load(Ordering::Relaxed) {
            return Err(BackupError::new(BackupCause::Interrupted, "it was cancelled"));
        }
        Ok(())
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        Self::new(if is_full { BackupCause::NoSpace } else { BackupCause::Disk }, error.to_string())
    }
}

/// The error of work on one volume.
fn of_volume(key: &VolumeKey, error: VolumeError) -> BackupError {
    let message = format!("volume {key}: {error}");
    let cause = match error {
        VolumeError::InUse(_) | VolumeError::Mounted(_) => BackupCause::InUse,
        VolumeError::NoFolder(_) => BackupCause::Other,
        VolumeError::Kubernetes(_) => BackupCause::Interrupted,
        VolumeError::NotEmpty => BackupCause::NotEmpty,
        VolumeError::Missing => BackupCause::VolumeMissing,
        VolumeError::UnknownDriver => BackupCause::Damaged,
        VolumeError::Archive(error) | VolumeError::Disk(error) => BackupError::from(error).cause,
    };
    let is_of_folder = key.id.host_folder().is_some()
        && matches!(cause, BackupCause::Disk | BackupCause::VolumeMissing);
    BackupError::new(if is_of_folder { BackupCause::HostFolder } else { cause }, message)
}

/// The key of one of the owner's volumes.
fn key_of(owner: &DataOwner, name: &str) -> Result<VolumeKey, BackupError> {
    let key = VolumeKey::parse(&owner.tenant, name, &owner.tenant);
    key.filter(|key| key.deployment == owner.deployment && key.cluster == owner.cluster).ok_or_else(
        || {
            let DataOwner { deployment, cluster, .. } = owner;
            let message = format!("{name:?} is not a volume of {deployment}/{cluster}");
            BackupError::new(BackupCause::Damaged, message)
        },
    )
}

/// The size and the digest of a file.
fn measure(path: &Path, caller: &Caller) -> Result<(u64, Digest), BackupError> {
    let (mut file, mut hasher) = (File::open(path)?, artifact::Hasher::new());
    let mut part = vec![0; PART_BYTES];
    while let count @ 1.. = file.read(&mut part)? {
        caller.check()?;
        hasher.update(&part[..count]);
    }
    Ok((hasher.length_bytes(), Digest(*hasher.finish().as_bytes())))
}

impl DiskBackups {
    /// The backups of this driver's volumes.
    pub fn of(driver: &GuardedDriver) -> Self {
        Self::new(driver.volumes.clone(), &driver.config)
    }

    /// The backups of an agent that serves only a Kubernetes cluster.
    pub(crate) fn without_guards(root: &Path) -> Self {
        let store = VolumeStore::new(root.to_owned(), Vec::new());
        Self::new(Arc::new(store), &GuardedConfig::new(root.to_owned()))
    }

    fn new(store: Arc<VolumeStore>, config: &GuardedConfig) -> Self {
        let (program, pause_ms_max) = (config.program.clone(), config.pause_ms_max);
        let (setbacks, originals, drafts) = Default::default();
        Self { store, program, pause_ms_max, setbacks, originals, drafts, only: None }
    }

    /// Runs blocking work on another thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &Caller) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (own, waiting) = (self.clone(), Caller::default());
        let caller = waiting.clone();
        blocking(move || Ok(work(&own, &caller))).await?
    }

    fn cluster(&self, owner: &DataOwner) -> PathBuf {
        layout::cluster(self.store.root(), [&owner.tenant, &owner.deployment, &owner.cluster])
    }

    fn folder_of_set(&self, set: &str) -> Result<PathBuf, BackupError> {
        if set.is_empty() || !set.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(BackupError::new(BackupCause::Other, format!("{set:?} cannot name a set")));
        }
        Ok(layout::backup_sets(self.store.root()).join(set))
    }

    /// An empty set, which is removed again unless it is forgotten.
    fn new_set(&self, set: &str) -> Result<Temporary, BackupError> {
        self.store.check_disks()?;
        let folder = self.folder_of_set(set)?;
        guard::files::remove_tree(&folder)?;
        fs::create_dir_all(self.store.root().join("data"))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        Ok(Temporary(folder))
    }

    /// A new set with the files of `base`, if that exists. The rename is durable before any file changes, so that a
    /// journal from before it cannot take the changed files for that set.
    fn set_from(&self, set: &str, base: Option<&str>) -> Result<Temporary, BackupError> {
        let new = self.new_set(set)?;
        if let Some(base) = base
            && self.store.settle_all()
            && fs::rename(self.folder_of_set(base)?, &new.0).is_ok()
        {
            sync_above(&new.0, self.store.root())?;
        }
        Ok(new)
    }

    /// Fails unless the disk can spare these bytes, in addition to those that were written.
    fn check_space(&self, bytes: u64, written: u64) -> Result<(), BackupError> {
        let spare = self.store.spare_bytes()?;
        if bytes <= spare {
            return Ok(());
        }
        let (needed, spare) = (bytes.saturating_add(written), spare.saturating_add(written));
        let message = format!(
            "it needs at least {} MiB, and {} MiB are free beyond a reserve for the jobs",
            needed.div_ceil(1 << 20),
            spare >> 20
        );
        Err(BackupError::new(BackupCause::NoSpace, message))
    }

    async fn make_set(&self, request: CaptureRequest) -> Result<Captured, BackupError> {
        let name = request.set.clone();
        let set = match request.pass {
            CapturePass::Last => Temporary(self.folder_of_set(&name)?),
            CapturePass::Whole | CapturePass::First => {
                let base = request.base.clone();
                self.run(move |own, _| own.set_from(&name, base.as_deref())).await?
            }
        };
        self.refresh_claims(&request).await?;
        let dump = match &request.method {
            CaptureMethod::Dump(program, _) if self.can_dump(&request.owner, program).await? => {
                Some(self.dump(&request.owner, program, &set.0).await?)
            }
            CaptureMethod::Dump(..) | CaptureMethod::Pause | CaptureMethod::Live => None,
        };
        let copy = move |own: &Self, caller: &Caller| {
            own.complete_set(&request, dump, &set.0, caller).map(|captured| (captured, set))
        };
        let (captured, set) = self.run(copy).await?;
        set.keep();
        Ok(captured)
    }
}

impl LocalBackups for DiskBackups {
    fn capture<'a>(&'a self, request: &'a CaptureRequest) -> Outcome<'a, Captured> {
        self.make_set(request.clone()).boxed()
    }

    fn stage<'a>(&'a self, set: &'a str, bytes: u64) -> Outcome<'a, PathBuf> {
        let set = set.to_owned();
        let stage = move |own: &Self, _: &Caller| {
            let set = own.new_set(&set)?;
            own.check_space(bytes, 0).map(|()| set.keep())
        };
        self.run(stage).boxed()
    }

    fn duplicate<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()> {
        let (from, to, is_claim) = (local.path.clone(), to.to_owned(), local.archive.is_of_chart());
        let copy = move |_: &Self, caller: &Caller| {
            if is_claim {
                fs::copy(survey::Notes::beside(&from), survey::Notes::beside(&to))?;
            }
            let clones = to.parent().is_some_and(can_clone);
            let mut copy = TreeCopy::new(from, to.clone(), clones);
            copy.update(&mut |_| caller.check().map_err(io::Error::other))?;
            Ok(nix::unistd::syncfs(File::open(&to)?).map_err(io::Error::from)?)
        };
        self.run(copy).boxed()
    }

    fn take_in<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()> {
        let (from, to) = (local.path.clone(), to.to_owned());
        let rename = move |backups: &Self, _: &Caller| {
            if !to.exists() {
                fs::rename(from, &to).and_then(|()| sync_above(&to, backups.store.root()))?;
            }
            Ok(())
        };
        self.run(rename).boxed()
    }

    fn is_intact<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, bool> {
        let LocalArchive { archive, path, live } = local.clone();
        let look = move |_: &Self, caller: &Caller| {
            Ok(match live.0 {
                // The retention trusts the size in the record.
                Some((volume, origin)) => {
                    path.exists()
                        && capture::origin_of(&volume)? == origin
                        && survey::Survey::of(&volume)?.bytes >= archive.bytes / 2
                }
                None if *archive.is_folder => survey::Survey::of(&path)?.digest() == archive.digest,
                None => measure(&path, caller)?.1 == archive.digest,
            })
        };
        self.run(look).map(|found| found == Ok(true)).boxed()
    }

    fn in_place<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, Option<InPlace>> {
        let copy = local.path.clone();
        async move {
            if let Some((volume, _)) = local.live.0.clone() {
                return Some(InPlace { volume, copy, folders: vec![PathBuf::new()] });
            }
            let original = storage::lock(&self.originals).get(&copy)?.clone();
            let volume = original.volume.clone();
            let unchanged = blocking(move || original.stamps.unchanged_folders(&original.volume));
            let mut folders = unchanged.await.ok().filter(|folders| !folders.is_empty())?;
            folders.truncate(IN_PLACE_MAX);
            Some(InPlace { volume, copy, folders })
        }
        .boxed()
    }

    fn sets(&self) -> BoxFuture<'_, Vec<String>> {
        let list = |own: &Self, _: &Caller| {
            let all = fs::read_dir(layout::backup_sets(own.store.root()))?.flatten();
            Ok(all.filter_map(|entry| entry.file_name().into_string().ok()).collect())
        };
        self.run(list).map(Result::unwrap_or_default).boxed()
    }

    fn discard<'a>(&'a self, set: &'a str) -> BoxFuture<'a, ()> {
        let name = set.to_owned();
        async move {
            let remove = self.run(move |own, _| {
                let folder = own.folder_of_set(&name)?;
                storage::lock(&own.originals).retain(|copy, _| !copy.starts_with(&folder));
                storage::lock(&own.drafts).retain(|copy, _| !copy.starts_with(&folder));
                if !own.store.settle_all() {
                    return Err(BackupError::new(
                        BackupCause::Disk,
                        "an exchange still needs them",
                    ));
                }
                Ok(guard::files::remove_tree(&folder)?)
            });
            if let Err(error) = remove.await {
                tracing::warn!(set, %error, "could not remove the local archives of a backup");
            }
        }
        .boxed()
    }

    fn remove<'a>(&'a self, local: &'a LocalArchive) -> Outcome<'a, ()> {
        let path = local.path.clone();
        let remove = move |own: &Self, _: &Caller| {
            own.store.check_disks()?;
            guard::files::remove_tree(&path)?;
            guard::files::removed(fs::remove_file(survey::Notes::beside(&path)))?;
            Ok(guard::files::removed(sync_above(&path, own.store.root()))?)
        };
        self.run(remove).boxed()
    }

    fn place<'a>(&'a self, request: &'a PlaceRequest) -> Outcome<'a, ()> {
        let request = request.clone();
        self.run(move |own, caller| own.put_in_place(&request, caller)).boxed()
    }

    fn put_back<'a>(&'a self, request: &'a PutBackRequest) -> Outcome<'a, ()> {
        let request = request.clone();
        self.run(move |own, _| own.put_kept_back(&request)).boxed()
    }

    fn has_files<'a>(&'a self, owner: &'a DataOwner, volumes: &'a [String]) -> Outcome<'a, bool> {
        let keys: Result<Vec<_>, _> = volumes.iter().map(|name| key_of(owner, name)).collect();
        let look = move |own: &Self, _: &Caller| {
            let keys = keys?;
            keys.iter().try_for_each(|key| own.store.check_disk_of(key))?;
            keys.iter().try_fold(false, |has_files, key| {
                Ok(has_files || own.store.has_files(key).map_err(|error| of_volume(key, error))?)
            })
        };
        self.run(look).boxed()
    }

    fn is_ready<'a>(
        &'a self,
        owner: &'a DataOwner,
        program: &'a JobProgram,
    ) -> BoxFuture<'a, bool> {
        async move {
            match (self.chart_of(owner, program).await, self.store.claims()) {
                (Ok(Some(chart)), Ok(claims)) => {
                    let alone = claims.seclude(&chart.job, &program.pod).await;
                    alone.is_ok() && claims.is_ready(&chart.job, &program.pod).await
                }
                _ => self.job_of(owner, program).await.is_ok_and(|job| job.is_ready()),
            }
        }
        .boxed()
    }

    fn load<'a>(
        &'a self,
        owner: &'a DataOwner,
        program: &'a JobProgram,
        dump: &'a Path,
    ) -> Outcome<'a, ()> {
        self.feed(owner, program, dump).boxed()
    }
}

#[cfg(test)]
mod tests;
