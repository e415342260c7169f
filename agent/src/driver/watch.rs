//! Lasting connections on which guards announce that the state of their jobs has changed.

use std::path::{Path, PathBuf};

use guard::control::{WATCH, short_path};
use nix::sys::resource::{Resource, getrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::driver::JobId;

/// Watches get one in this many of the files that the agent may open. The agent does not raise that limit, because its
/// jobs would inherit it, and it needs further files for each job that it has started or is stopping.
const OPEN_FILES_PER_WATCH: u64 = 8;

/// Opens watches on the guards of an agent's folder.
#[derive(Clone, Debug)]
pub struct GuardWatcher {
    jobs: PathBuf,
}

/// The watch on one guard.
#[derive(Debug)]
pub struct GuardWatch(UnixStream);

impl GuardWatcher {
    /// For the job directories in `jobs`.
    pub(crate) fn new(jobs: PathBuf) -> Self {
        Self { jobs }
    }

    /// The number of watches for which this process has files.
    pub(crate) fn watches_max() -> usize {
        let open_files_max = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
        usize::try_from(open_files_max / OPEN_FILES_PER_WATCH).unwrap_or(usize::MAX)
    }

    /// Waits until the guard of a job confirms a watch. Earlier changes are not announced, so probe the job afterwards.
    /// `None` if it has no guard, or one of an earlier release, which closes the connection after five seconds.
    pub async fn open(&self, job: &JobId) -> Option<GuardWatch> {
        let mut stream = connect_to_guard(&self.jobs.join(job.as_str())).await.ok()?;
        stream.write_all(WATCH.as_bytes()).await.ok()?;
        GuardWatch(stream).changed().await
    }
}

impl GuardWatch {
    /// Waits until the job's state has changed. `None` if the guard has ended, or has dropped this watch.
    pub async fn changed(mut self) -> Option<Self> {
        let mut notices = [0_u8; 64];
        let count = self.0.read(&mut notices).await.ok()?;
        (count > 0).then_some(self)
    }
}

/// Connects to the socket in a job's directory.
pub(crate) async fn connect_to_guard(dir: &Path) -> std::io::Result<UnixStream> {
    let open = std::fs::File::open(dir)?;
    UnixStream::connect(short_path(&open)).await
}
