//! Waits for the locks of other writers, and removes abandoned ones.

use crate::{
    Error, Kind, Repository,
    process::{Call, Finished},
};
use model::retry::Backoff;
use std::{path::PathBuf, time::Duration};
use tokio::{fs, time::sleep};

const TRIES_MAX: u32 = 6;
/// restic renews a lock every five minutes, and counts it as stale after this time.
const STALE_SECONDS: i64 = 30 * 60;

#[derive(serde::Deserialize)]
struct Lock {
    time: String,
    pid: u32,
}

impl Repository {
    /// A file that exists while a process runs, and stays if it is killed.
    pub(crate) fn trace_of(&self, pid: u32) -> PathBuf {
        self.settings.work_folder.join(format!("running/{pid}"))
    }

    /// Runs a command that takes a lock.
    pub(crate) async fn run_locking(&self, call: Call<'_>) -> Result<Finished, Error> {
        let pauses = Backoff::new(Duration::from_secs(2), Duration::from_secs(30));
        for earlier in 0..TRIES_MAX - 1 {
            match self.run_to(call, None).await {
                Err(error) if error.kind == Kind::Locked => {}
                result => return result,
            }
            // A repository whose creation was interrupted still has its first password.
            let password = call.password;
            if self.has_only_abandoned_locks(password).await == Some(true) {
                self.run(Call { password, ..Call::of(&["unlock"]) }).await?;
            }
            sleep(pauses.pause(earlier)).await;
        }
        self.run_to(call, None).await
    }

    /// `restic unlock` also removes the live lock of another machine with the same hostname, which cloned machines have.
    /// So it may run only if each lock is old or from a process of this machine.
    async fn has_only_abandoned_locks(&self, password: Option<&str>) -> Option<bool> {
        let ids =
            self.run(Call { password, ..Call::of(&["list", "locks", "--no-lock"]) }).await.ok()?;
        for id in ids.split_whitespace() {
            let read = ["cat", "--no-lock", "--", "lock", id];
            let text = self.run(Call { password, ..Call::of(&read) }).await.ok()?;
            let lock: Lock = serde_json::from_str(&text).ok()?;
            let renewed = lock.time.parse::<jiff::Timestamp>().ok()?.as_second();
            let is_old = jiff::Timestamp::now().as_second() - renewed > STALE_SECONDS;
            if !is_old && !fs::try_exists(self.trace_of(lock.pid)).await.ok()? {
                return Some(false);
            }
        }
        Some(true)
    }
}
