//! Copies the output of the pods of releases into log files, which the sinks read like those of guards.
//!
//! Each release that a sink wants has a task. It lists the containers when a pod changes, and keeps a folder for each.
//! The folder of a pod that is gone moves to the former logs, where it stays until the sinks have it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use futures::stream::{FuturesUnordered, StreamExt};
use model::{JobKey, Timestamp, Version};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::label::LogLabel;
use super::positions::Positions;
use crate::driver::pods::{ContainerOutput, Pods, StartedContainer};
use crate::driver::{Cause, Driver, DriverError, JobId};
use crate::drivers::guarded::former::prune;
use crate::host::naming::{self, FORMER_POD_LOGS, POD_LOGS};

/// Containers that are followed at once, each by a process. Further ones are read in turns.
const FOLLOWED_MAX: usize = 24;
/// Containers whose stored lines are read at once.
const READ_MAX: usize = 2;
/// Shortest time between two reads of one container.
const READ_EVERY: Duration = Duration::from_secs(15);
/// Shortest time between two lists, and between two attempts to follow a container.
const PAUSE: Duration = Duration::from_secs(2);
/// Longest time between two lists.
const LIST_EVERY: Duration = Duration::from_secs(300);

/// A release whose output some sink wants.
#[derive(Clone, Debug)]
pub(crate) struct WantedRelease {
    pub(crate) key: JobKey,
    pub(crate) version: Version,
    /// No sink needs older lines.
    pub(crate) since: Timestamp,
}

/// The limits of all releases.
struct Turns {
    following: Semaphore,
    reading: Semaphore,
}

impl Default for Turns {
    fn default() -> Self {
        Self { following: Semaphore::new(FOLLOWED_MAX), reading: Semaphore::new(READ_MAX) }
    }
}

struct ReleaseTask {
    wanted: watch::Sender<WantedRelease>,
    has_listed: Arc<AtomicBool>,
    /// Dropping the set ends the task and its processes.
    _task: JoinSet<()>,
}

/// The releases whose output is being copied.
#[derive(Default)]
pub(crate) struct PodCollectors {
    releases: BTreeMap<JobId, ReleaseTask>,
    turns: Arc<Turns>,
    /// Whether only these releases have open logs. An earlier agent may have left others.
    is_tidy: bool,
}

impl PodCollectors {
    pub(crate) fn has(&self, job: &JobId) -> bool {
        self.releases.contains_key(job)
    }

    /// Whether the former logs of a job are known to be of pods that are gone.
    pub(crate) fn has_listed(&self, job: &JobId) -> bool {
        self.releases.get(job).is_some_and(|task| task.has_listed.load(Ordering::Relaxed))
    }

    /// Starts and ends tasks until they match the releases.
    pub(crate) fn follow(
        &mut self,
        wanted: BTreeMap<JobId, WantedRelease>,
        driver: &Arc<dyn Driver>,
        data: &Path,
    ) {
        if !self.is_tidy || self.releases.keys().any(|job| !wanted.contains_key(job)) {
            self.releases.retain(|job, _| wanted.contains_key(job));
            retire(data, |folder| !wanted.keys().any(|job| is_of(folder, job)));
            self.is_tidy = true;
        }
        for (job, release) in wanted {
            if let Some(known) = self.releases.get(&job) {
                known.wanted.send_replace(release);
                continue;
            }
            let (sender, receiver) = watch::channel(release);
            let (data, turns) = (data.to_owned(), self.turns.clone());
            let has_listed = Arc::<AtomicBool>::default();
            let collector = Collector {
                data,
                job: job.clone(),
                wanted: receiver,
                turns,
                is_stale: false.into(),
            };
            let mut task = JoinSet::new();
            task.spawn(Box::pin(collector.run(driver.clone(), has_listed.clone())));
            self.releases.insert(job, ReleaseTask { wanted: sender, has_listed, _task: task });
        }
    }
}

/// How far the log of a container is complete. Runs are numbered by the restarts before them.
#[derive(Clone, Copy, Default)]
struct Progress {
    is_busy: bool,
    /// The runs before this one are copied, or gone.
    run: i64,
    /// Whether this run has ended, and is copied too.
    has_all: bool,
}

struct Collector {
    data: PathBuf,
    job: JobId,
    wanted: watch::Receiver<WantedRelease>,
    turns: Arc<Turns>,
    /// Whether a copy has ended since the last list. The next one needs a new list: the name may be another pod's by now.
    is_stale: AtomicBool,
}

impl Collector {
    async fn run(self, driver: Arc<dyn Driver>, has_listed: Arc<AtomicBool>) {
        let Some(pods) = driver.pods() else { return };
        let (mut known, mut copies) =
            (BTreeMap::<String, Progress>::new(), FuturesUnordered::new());
        let mut lists = FuturesUnordered::new();
        lists.push(self.list(pods, None));
        loop {
            tokio::select! {
                Some((folder, progress)) = copies.next() => {
                    known.insert(folder, progress);
                    self.is_stale.store(true, Ordering::Relaxed);
                }
                Some((listed_at, containers)) = lists.next() => {
                    for (container, progress) in self.due(containers, &mut known) {
                        copies.push(self.copy(pods, container, progress));
                    }
                    has_listed.store(true, Ordering::Relaxed);
                    lists.push(self.list(pods, Some(listed_at)));
                }
            }
        }
    }

    /// Lists the containers as soon as they may differ from those of the last list. Returns them with their time.
    async fn list(
        &self,
        pods: &dyn Pods,
        last: Option<Instant>,
    ) -> (Instant, Vec<StartedContainer>) {
        if let Some(last) = last {
            // A slow cluster gets a longer rest.
            sleep(PAUSE.max(last.elapsed().min(READ_EVERY))).await;
            while !self.is_stale.load(Ordering::Relaxed)
                && last.elapsed() < LIST_EVERY
                && pods.changed_at(&self.job).await.is_some_and(|change| change < last)
            {
                sleep(PAUSE).await;
            }
        }
        loop {
            self.is_stale.store(false, Ordering::Relaxed);
            let began = Instant::now();
            match pods.containers(&self.job).await {
                Ok(containers) => return (began, containers),
                Err(error) => tracing::debug!(job = %self.job, %error, "could not list the pods"),
            }
            sleep(PAUSE * 2).await;
        }
    }

    /// Closes the logs of the containers that are gone, and marks those that need a copy as busy.
    fn due(
        &self,
        containers: Vec<StartedContainer>,
        known: &mut BTreeMap<String, Progress>,
    ) -> Vec<(StartedContainer, Progress)> {
        let present = BTreeSet::from_iter(containers.iter().map(|listed| self.folder_of(listed)));
        known.retain(|folder, progress| progress.is_busy || present.contains(folder));
        let is_gone = |folder: &str| !present.contains(folder) && !known.contains_key(folder);
        retire(&self.data, |folder| is_of(folder, &self.job) && is_gone(folder));
        let mut due = Vec::new();
        for container in containers {
            let progress = known.entry(self.folder_of(&container)).or_default();
            let is_complete =
                progress.has_all && progress.run == container.restarts && !container.is_running;
            if !progress.is_busy && !is_complete {
                progress.is_busy = true;
                due.push((container, *progress));
            }
        }
        due
    }

    fn folder_of(&self, container: &StartedContainer) -> String {
        format!("{}@{}.{}", self.job, container.pod_uid, container.name.name).replace('/', "")
    }

    /// Copies new lines. Returns the name of the folder, when the container is due again.
    async fn copy(
        &self,
        pods: &dyn Pods,
        container: StartedContainer,
        mut progress: Progress,
    ) -> (String, Progress) {
        let began = Instant::now();
        let pause = match self.append(pods, &container, &mut progress).await {
            Ok(ContainerOutput::Stored) if container.is_running => READ_EVERY,
            Ok(_) => PAUSE,
            Err(error) => {
                let (job, pod) = (&self.job, &container.name.pod);
                tracing::warn!(%job, %pod, %error, "could not read a pod's log for the log sinks");
                PAUSE * 4
            }
        };
        sleep_until(began + pause).await;
        (self.folder_of(&container), Progress { is_busy: false, ..progress })
    }

    async fn append(
        &self,
        pods: &dyn Pods,
        container: &StartedContainer,
        progress: &mut Progress,
    ) -> Result<ContainerOutput, DriverError> {
        progress.has_all = false;
        let wanted = self.wanted.borrow().clone();
        let folder = self.open(container, &wanted);
        let folder =
            folder.map_err(|error| DriverError::disk("cannot create its folder", error))?;
        let append = |output| pods.append_log(&container.name, output, &folder, wanted.since);
        let following = self.turns.following.try_acquire().ok().filter(|_| container.is_running);
        let (output, _turn) = match following {
            Some(turn) => (ContainerOutput::Followed, Some(turn)),
            None => (ContainerOutput::Stored, self.turns.reading.acquire().await.ok()),
        };
        if progress.run != container.restarts {
            // The kubelet may have deleted that run, which must not hold up the present one.
            let previous = append(ContainerOutput::Previous).await;
            if let Some(error) = previous.err().filter(|error| error.cause() == Cause::NoAnswer) {
                return Err(error);
            }
        }
        append(output).await?;
        (progress.run, progress.has_all) = (container.restarts, !container.is_running);
        Ok(output)
    }

    /// The folder of a container, with its label.
    fn open(&self, container: &StartedContainer, wanted: &WantedRelease) -> io::Result<PathBuf> {
        let name = self.folder_of(container);
        let folder = self.data.join(POD_LOGS).join(&name);
        fs::create_dir_all(&folder)?;
        // It replaces only an empty folder. The label comes along, so the sinks keep their positions.
        drop(fs::rename(self.data.join(FORMER_POD_LOGS).join(&name), &folder));
        LogLabel::write_for_pod(&folder, &wanted.key, &wanted.version, &container.name)?;
        Ok(folder)
    }
}

fn is_of(folder: &str, job: &JobId) -> bool {
    folder.strip_prefix(job.as_str()).is_some_and(|rest| rest.starts_with('@'))
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Whether the disk has output of a job's pods.
pub(crate) fn has_logs(data: &Path, job: &JobId) -> bool {
    let folders = [POD_LOGS, FORMER_POD_LOGS].into_iter();
    folders.flat_map(|folder| names_in(&data.join(folder))).any(|name| is_of(&name, job))
}

/// Deletes all output of a job's pods.
pub(crate) fn delete_logs(data: &Path, job: &JobId) {
    for folder in [POD_LOGS, FORMER_POD_LOGS].map(|folder| data.join(folder)) {
        for name in names_in(&folder).into_iter().filter(|name| is_of(name, job)) {
            drop(fs::remove_dir_all(folder.join(name)));
        }
    }
}

/// Deletes the former logs that no sink waits for. The `resuming` jobs keep theirs, or their pods' lines would be sent again.
pub(super) fn delete_sent(data: &Path, sinks: &[Positions], resuming: &[JobId]) -> io::Result<()> {
    let former = data.join(FORMER_POD_LOGS);
    for folder in names_in(&former).into_iter().map(|name| former.join(name)) {
        let is_needed = LogLabel::read(&folder)?.is_some_and(|label| {
            naming::job_id(&label.key).is_some_and(|job| resuming.contains(&job))
                || sinks.iter().any(|sink| sink.awaits(&label))
        });
        if !is_needed {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(())
}

/// Moves the chosen logs to the former ones.
fn retire(data: &Path, is_chosen: impl Fn(&str) -> bool) {
    let (open, former) = (data.join(POD_LOGS), data.join(FORMER_POD_LOGS));
    for name in names_in(&open).into_iter().filter(|name| is_chosen(name)) {
        let moved = fs::create_dir_all(&former)
            .and_then(|()| fs::rename(open.join(&name), former.join(&name)))
            .and_then(|()| prune(&former));
        if let Err(error) = moved {
            tracing::debug!(%error, "could not close the log of a pod");
        }
    }
}
