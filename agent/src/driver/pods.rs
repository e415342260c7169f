//! The part of the contract that only the driver of charts has: the pods of its releases.

use std::path::{Path, PathBuf};

use api::v1;
use futures::future::BoxFuture;
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::task::JoinHandle;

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

    /// The pods by name.
    fn list<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<v1::PodList, DriverError>>;

    /// Copies the log of a container. With `follow` it goes on doing so, also after a restart of the container.
    fn log<'a>(
        &'a self,
        job: &'a JobId,
        place: &'a v1::PodContainer,
        follow: bool,
    ) -> BoxFuture<'a, Result<PodLog, DriverError>>;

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
