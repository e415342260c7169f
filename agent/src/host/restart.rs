//! Requests from the host itself to restart a job. Only the agent can start one, because it has the secrets.
//!
//! A request is an empty file with the job's name, so the permissions of the agent's folder decide who may ask. The
//! agent removes the file to accept, or replaces it with the reason for its refusal.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guard::files;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep};

const FOLDER: &str = "restarts";
const PATIENCE: Duration = Duration::from_secs(10);
const NO_ANSWER: &str = "the agent is not running, is older than this program, or has a full disk";

/// Asks the agent to restart a job, and returns when it has accepted.
///
/// # Errors
/// If the agent refuses or does not answer.
pub async fn request(data: &Path, job: &str) -> io::Result<()> {
    let (path, begun) = (data.join(FOLDER).join(job), Instant::now());
    if !data.join(FOLDER).try_exists()? {
        return Err(io::Error::other(NO_ANSWER));
    }
    files::removed(fs::remove_file(&path))?;
    File::create_new(&path)?;
    while path.try_exists()? {
        let refusal = files::read_json::<String>(&path).ok();
        if refusal.is_some() || begun.elapsed() > PATIENCE {
            files::removed(fs::remove_file(&path))?;
            return Err(io::Error::other(refusal.unwrap_or_else(|| NO_ANSWER.to_owned())));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// The agent's side. By default it gets no requests, as in a simulation.
#[derive(Default)]
pub(crate) struct RestartRequests {
    folder: PathBuf,
    changes: Option<pipe::Receiver>,
}

impl RestartRequests {
    /// Watches for requests. Those to an earlier agent are refused.
    pub(crate) fn watch(data: &Path) -> Self {
        let folder = data.join(FOLDER);
        let open = || -> io::Result<pipe::Receiver> {
            fs::create_dir_all(&folder)?;
            let changes = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
            inotify::add_watch(&changes, folder.as_path(), WatchFlags::CREATE)?;
            pipe::Receiver::from_file_unchecked(File::from(changes))
        };
        let changes =
            open().inspect_err(|error| tracing::warn!(%error, "local restarts are off")).ok();
        let requests = Self { folder, changes };
        for job in requests.waiting() {
            requests.answer(&job, Some("the agent has only just started"));
        }
        requests
    }

    /// Watches again if that has failed, as on a full disk, or if the folder was deleted.
    pub(crate) fn restore(&mut self) {
        let Some(data) = self.folder.parent().map(Path::to_path_buf) else { return };
        if self.changes.is_none() || !self.folder.exists() {
            *self = Self::watch(&data);
        }
    }

    /// Waits for requests, and returns the names of their jobs.
    pub(crate) async fn arrived(&mut self) -> Option<Vec<String>> {
        let mut events = vec![0_u8; 4_096];
        let count = self.changes.as_mut()?.read(&mut events).await.ok()?;
        (count > 0).then(|| self.waiting())
    }

    fn waiting(&self) -> Vec<String> {
        let all = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let open = all.filter(|entry| entry.metadata().is_ok_and(|file| file.len() == 0));
        let names = open.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.starts_with('.')).collect()
    }

    /// Returns whether the answer was given.
    pub(crate) fn answer(&self, job: &str, refusal: Option<&str>) -> bool {
        // After a failure the draft stays: creating it anew would wake the agent again and again.
        let (path, draft) = (self.folder.join(job), self.folder.join(".answer"));
        let Some(refusal) = refusal else { return fs::remove_file(path).is_ok() };
        fs::write(&draft, serde_json::to_vec(refusal).unwrap_or_default()).is_ok()
            && fs::rename(draft, path).is_ok()
    }
}
