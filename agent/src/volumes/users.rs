//! The jobs that use the volumes of a deployment, and the lock that keeps others from starting.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use guard::layout::{folder_of_path, unnamed_volumes};
use guard::{files, is_up};
use model::{DriverKind, JobKey, Process, VolumeId, VolumeKey};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::{VolumeError, VolumeStore, layout};
use crate::driver::JobSpec;
use crate::host::mounts::real_path;
use crate::host::naming::{self, DataFolder};
use crate::host_files::blocking;

/// Held for reading while a job starts, and for writing while volumes are copied, replaced or removed. It counts the
/// starts.
pub(crate) type StartLock = RwLock<AtomicU64>;

/// The share of one start in a [`StartLock`].
pub(crate) type StartHold = OwnedRwLockReadGuard<AtomicU64>;

/// A job or task that is prepared on this host.
pub(crate) struct User {
    pub(crate) dir: PathBuf,
    /// The job whose data folder it has. A task may share that of an application.
    pub(crate) key: JobKey,
    pub(crate) spec: Box<JobSpec>,
}

fn real_folder(path: &str) -> PathBuf {
    real_path(Path::new(path)).unwrap_or_else(|_| path.into())
}

fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Whether a job of the volume's deployment and cluster mounts it. For a host folder: whether any job can write there.
pub(super) fn uses(job: &JobKey, spec: &JobSpec, id: &VolumeId) -> bool {
    if let Some(path) = id.host_folder() {
        let (folder, mut mounted) = (real_folder(path), spec.process.host_folders().into_iter());
        return mounted.any(|other| overlap(&real_folder(other), &folder));
    }
    match id {
        VolumeId::Named(name) => {
            spec.process.volumes.iter().any(|volume| volume.name.as_ref() == Some(name))
        }
        VolumeId::OfJob { path, .. } if *id != VolumeId::of_job(job, path) => false,
        VolumeId::OfJob { path, .. } if path.is_empty() => true,
        VolumeId::OfJob { path, .. } => unnamed_volumes(spec).map_or(true, |mounted| {
            mounted.iter().any(|own| folder_of_path(own) == folder_of_path(path))
        }),
    }
}

impl User {
    /// Whether it may change a volume of its deployment and cluster.
    pub(crate) fn writes(&self, id: &VolumeId) -> bool {
        let VolumeId::Named(name) = id else { return uses(&self.key, &self.spec, id) };
        let mut mounts = self.spec.process.volumes.iter();
        mounts.any(|volume| volume.name.as_ref() == Some(name) && !volume.read_only)
    }
}

fn running(all: Vec<User>) -> io::Result<Vec<User>> {
    let all = all.into_iter();
    all.filter_map(|user| is_up(&user.dir).map(|up| up.then_some(user)).transpose()).collect()
}

impl VolumeStore {
    /// The lock of the folder of one deployment on one cluster.
    pub(crate) fn start_lock(&self, cluster: &Path) -> Arc<StartLock> {
        let mut all = storage::lock(&self.start_locks);
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        all.entry(cluster.to_owned()).or_default().clone()
    }

    /// The locks of these host folders, and those above and below them that are in use. Other deployments share them.
    /// Take them in this order, and after the lock of the deployment.
    fn folder_locks<'a>(&self, paths: impl IntoIterator<Item = &'a str>) -> Vec<Arc<StartLock>> {
        let folders = Vec::from_iter(paths.into_iter().map(real_folder));
        let mut all = storage::lock(&self.folder_locks);
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        for folder in &folders {
            all.entry(folder.clone()).or_default();
        }
        let near =
            all.iter().filter(|(path, _)| folders.iter().any(|folder| overlap(path, folder)));
        near.map(|(_, lock)| lock.clone()).collect()
    }

    /// The locks that keep all writers of these volumes and host folders from starting, in the order of taking them.
    pub(crate) fn start_locks_of(&self, cluster: &Path, ids: &[&VolumeId]) -> Vec<Arc<StartLock>> {
        let mut all = self.folder_locks(ids.iter().filter_map(|id| id.host_folder()));
        all.insert(0, self.start_lock(cluster));
        all
    }

    /// Like [`Self::hold`], for the host folders of a job.
    pub(crate) async fn hold_folders(
        self: &Arc<Self>,
        process: &Process,
    ) -> io::Result<Vec<StartHold>> {
        let paths = Vec::from_iter(process.host_folders().into_iter().map(str::to_owned));
        let (store, mut all) = (self.clone(), Vec::new());
        if !paths.is_empty() {
            let locks = move || Ok(store.folder_locks(paths.iter().map(String::as_str)));
            for lock in blocking(locks).await? {
                let held = lock.read_owned().await;
                held.fetch_add(1, Ordering::Relaxed);
                all.push(held);
            }
        }
        Ok(all)
    }

    /// Waits until the job with this data folder may start, and keeps its volumes in place while the result lives.
    ///
    /// # Errors
    /// If an interrupted exchange of its volumes cannot be completed.
    pub(crate) async fn hold(self: &Arc<Self>, data_dir: &Path) -> io::Result<StartHold> {
        let (store, cluster) = (self.clone(), layout::cluster_above(data_dir).to_owned());
        let held = self.start_lock(&cluster).read_owned().await;
        held.fetch_add(1, Ordering::Relaxed);
        blocking(move || store.settle(&cluster)).await?;
        Ok(held)
    }

    /// Those of [`Self::prepared`] that may have processes.
    pub(crate) fn users(&self, cluster: &Path) -> io::Result<Vec<User>> {
        running(self.prepared(cluster)?)
    }

    /// The running jobs and tasks that may change these volumes of a deployment. Any deployment may mount a host folder.
    pub(crate) fn writers(&self, cluster: &Path, ids: &[&VolumeId]) -> io::Result<Vec<User>> {
        let mut all = self.prepared_in(None)?;
        all.retain(|user| {
            let is_member = layout::cluster_above(&user.spec.data_dir) == cluster;
            ids.iter().any(|id| (is_member || id.host_folder().is_some()) && user.writes(id))
        });
        running(all)
    }

    /// The jobs and tasks on the data in the folder of one deployment on one cluster.
    pub(crate) fn prepared(&self, cluster: &Path) -> io::Result<Vec<User>> {
        self.prepared_in(Some(cluster))
    }

    /// `None` stands for all deployments.
    fn prepared_in(&self, cluster: Option<&Path>) -> io::Result<Vec<User>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(self.root.join(naming::JOBS))? {
            let dir = entry?.path();
            let spec = match files::read_json::<Box<JobSpec>>(&dir.join(files::SPEC)) {
                Ok(spec) => spec,
                Err(error) if dir.is_dir() && is_up(&dir)? => {
                    let message = format!("cannot tell the volumes of {}: {error}", dir.display());
                    return Err(io::Error::other(message));
                }
                Err(_) => continue,
            };
            // An agent without guards keeps its charts there.
            if spec.driver != DriverKind::Helm
                && cluster.is_none_or(|cluster| layout::cluster_above(&spec.data_dir) == cluster)
                && let Some(folder) = DataFolder::of_path(&self.root, &spec.data_dir)
            {
                all.push(User { dir, key: folder.key, spec });
            }
        }
        all.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(all)
    }

    /// Fails while a process of a job may use the volume.
    pub(super) fn check_unused(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        if key.id.claim().is_some() {
            let pod = self.ask_claims(|claims| claims.user(key))?;
            return pod.map_or(Ok(()), |pod| Err(VolumeError::Mounted(pod)));
        }
        // Other deployments may mount a host folder too.
        let cluster = key.id.host_folder().is_none().then(|| layout::cluster_of(&self.root, key));
        let users = running(self.prepared_in(cluster.as_deref())?)?;
        let user = users.into_iter().find(|user| uses(&user.key, &user.spec, &key.id));
        user.map_or(Ok(()), |user| Err(VolumeError::InUse(user.key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::{Host, key};

    #[tokio::test]
    async fn start_excludes_the_work_on_host_folders_above_and_below_its_own() {
        let host = Host::with(&[]);
        let (cluster, store) = (host.root.path().join("data/acme/db/north"), Arc::new(host.store));
        let folder = key("db/north/pg/0:/srv/shop").id;
        for (path, is_shared) in [("/srv", true), ("/srv/shop/a", true), ("/srv/shopping", false)] {
            let mut process = Process::default();
            process.volumes.push(model::Volume { host_path: path.into(), ..Default::default() });
            let earlier = store.start_locks_of(&cluster, &[&folder]);
            let _start = store.hold_folders(&process).await.unwrap();
            let is_held = |all: &[Arc<StartLock>]| all.iter().any(|lock| lock.try_write().is_err());
            assert_eq!(is_held(&earlier), is_shared, "{path}");
            let later = key("db/north/pg/0:/srv/shop/a/b").id;
            assert_eq!(is_held(&store.start_locks_of(&cluster, &[&later])), is_shared, "{path}");
        }
    }
}
