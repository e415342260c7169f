//! The part of the contract that only the driver of charts has: the pods of its releases.

use std::path::{Path, PathBuf};

use api::v1;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{DriverError, JobCommand, JobId, JobSpec, SecretVariable, Winsize};

/// A copy of a container's log in the files of a job's log. Dropping it deletes them.
pub struct PodLog {
    pub(crate) folder: PathBuf,
    /// Appends new lines.
    pub(crate) follower: Option<JoinHandle<()>>,
}

impl PodLog {
    /// The folder with the files.
    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

impl Drop for PodLog {
    fn drop(&mut self) {
        self.follower.iter().for_each(JoinHandle::abort);
        // The driver deletes remains when it is opened.
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

/// The place of a container in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContainerName {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) name: String,
}

/// A container that has run, and so has a log.
#[derive(Clone, Debug)]
pub struct StartedContainer {
    pub(crate) name: ContainerName,
    /// Tells its pod from a later one of the same name.
    pub(crate) pod_uid: String,
    pub(crate) restarts: i64,
    pub(crate) is_running: bool,
}

/// A part of a container's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerOutput {
    /// That of the run before the last restart.
    Previous,
    /// That of the last run until now.
    Stored,
    /// That of the last run until it ends, or for some minutes.
    Followed,
}

/// Reaches the pods of a job's release, and no others. Errors: `Spec` for another pod.
pub trait Pods: Send + Sync {
    /// Lets the cluster pull the new images of a version, and changes nothing else. It waits as long as they are being
    /// pulled. Errors: `Image`, permanent for one that does not exist.
    fn pull<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<(), DriverError>>;

    /// Lets the start that is under way fail rather than wait for a hook, because another version has been ordered.
    fn supersede(&self, job: &JobId);

    /// The hook that the start under way waits for, and how to end it.
    fn wait_of(&self, job: &JobId) -> Option<String>;

    /// The pods by name.
    fn list<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<v1::PodList, DriverError>>;

    /// Copies the log of a container. With `follow` it goes on doing so, also after a restart of the container.
    fn log<'a>(
        &'a self,
        job: &'a JobId,
        place: &'a v1::PodContainer,
        follow: bool,
    ) -> BoxFuture<'a, Result<PodLog, DriverError>>;

    /// The containers that have a log.
    fn containers<'a>(
        &'a self,
        job: &'a JobId,
    ) -> BoxFuture<'a, Result<Vec<StartedContainer>, DriverError>>;

    /// When one of the pods may have changed last; `None` if that is unknown. It does not ask the cluster.
    fn changed_at<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Option<Instant>>;

    /// Appends the lines after `since` that the log in a folder lacks. The container is one that
    /// [`containers`](Self::containers) has just returned.
    fn append_log<'a>(
        &'a self,
        container: &'a ContainerName,
        output: ContainerOutput,
        folder: &'a Path,
        since: model::Timestamp,
    ) -> BoxFuture<'a, Result<(), DriverError>>;

    /// Runs a command in a container, with a terminal of this size if one is given.
    fn run<'a>(
        &'a self,
        job: &'a JobId,
        place: &'a v1::PodContainer,
        command: &'a [String],
        terminal: Option<Winsize>,
    ) -> BoxFuture<'a, Result<JobCommand, DriverError>>;

    /// Connects to a port of a pod. The connection needs the process.
    fn forward<'a>(
        &'a self,
        job: &'a JobId,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<(TcpStream, Child), DriverError>>;
}

impl dyn super::Driver {
    /// [`super::Driver::pods`], for a request that names a pod.
    pub(crate) fn pods_or_error(&self) -> Result<&dyn Pods, DriverError> {
        let missing = || DriverError::permanent(super::Cause::NoDriver, "this host runs no charts");
        self.pods().ok_or_else(missing)
    }
}
