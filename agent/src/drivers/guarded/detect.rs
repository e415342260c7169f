//! Finds out in child processes what this host can do.

use std::process::Stdio;
use std::sync::MutexGuard;
use std::time::Duration;

use guard::GUARD;
use guard::files::boottime_ms;
use tokio::process::Command;
use tokio::time::{error::Elapsed, timeout};

use super::recheck::Assets;
use super::{GuardedConfig, GuardedDriver, guard_error};
use crate::driver::{Cause, Containment, DriverError, Isolation};

/// A check may take this many times as long as a start: a host that has just booted may be very busy.
const PATIENCE: u64 = 30;

/// The longest pauses between trials on a host that shows no change, with and without a failed job. A trial writes files.
const URGENT_PAUSE_MS: u64 = 60_000;
const IDLE_PAUSE_MS: u64 = 3_600_000;

/// The result of the last trial.
pub(super) struct Detected {
    pub(super) exec: Isolation,
    /// The isolation that containers lack on this host, beside limits; `None` if it runs none.
    pub(super) containers: Option<Vec<String>>,
    assets: Assets,
    first_boot_ms: u64,
    last_boot_ms: u64,
}

impl Detected {
    pub(super) async fn of(config: &GuardedConfig) -> Result<Self, DriverError> {
        let mut exec = detect_isolation(config).await?;
        let containers = detect_containers(config).await;
        exec.shortfalls.extend(containers.as_ref().err().cloned());
        let (containers, now) = (containers.ok(), boottime_ms());
        Ok(Self { exec, containers, assets: Assets::new(), first_boot_ms: now, last_boot_ms: now })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.abilities() == (true, true)
    }

    /// Whether the host runs containers, and `stop` jobs.
    fn abilities(&self) -> (bool, bool) {
        (self.containers.is_some(), self.exec.containment > Containment::ProcessGroup)
    }

    /// Whether another trial is due. If so, it counts as begun.
    fn begin_trial(&mut self, assets: Assets, pause_ms_max: u64) -> bool {
        let now = boottime_ms();
        let pause_ms = (now.saturating_sub(self.first_boot_ms) / 10).min(pause_ms_max);
        let is_due = !assets.is_subset(&self.assets) || now >= self.last_boot_ms + pause_ms;
        self.assets = assets;
        if is_due {
            self.last_boot_ms = now;
        }
        is_due
    }
}

impl GuardedDriver {
    pub(super) fn detected(&self) -> MutexGuard<'_, Detected> {
        storage::lock(&self.detected)
    }

    /// Repeats a trial that has failed, if that is due. Returns whether the host can do more now.
    pub(super) async fn detect_again(&self, is_urgent: bool) -> bool {
        if self.detected().is_complete() {
            return false;
        }
        let assets = self.assets(None).await;
        let pause_ms_max = if is_urgent { URGENT_PAUSE_MS } else { IDLE_PAUSE_MS };
        if !self.detected().begin_trial(assets, pause_ms_max) {
            return false;
        }
        let Ok(found) = Box::pin(Detected::of(&self.config)).await else { return false };
        let mut known = self.detected();
        let is_better = found.abilities() > known.abilities();
        if is_better {
            *known = found;
        }
        is_better
    }
}

/// Waits for a check, and says so if it takes long.
async fn patiently<T>(
    config: &GuardedConfig,
    check: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    tokio::pin!(check);
    if let Ok(result) = timeout(Duration::from_millis(config.limits.start_ms_max), &mut check).await
    {
        return Ok(result);
    }
    tracing::warn!("the host is busy: still detecting its capabilities");
    timeout(Duration::from_millis(config.limits.start_ms_max.saturating_mul(PATIENCE)), check).await
}

/// Tests the isolation of exec jobs in a child process, which can unshare namespaces.
async fn detect_isolation(config: &GuardedConfig) -> Result<Isolation, DriverError> {
    let output = Command::new(&config.program)
        .args([GUARD, "--isolation", &config.cgroup_parent()])
        .arg(&config.root)
        .stdin(Stdio::null())
        // Not killed with this agent, because it removes its control group at its end.
        .kill_on_drop(false)
        .output();
    let message = "cannot detect which isolation this host supports";
    match patiently(config, output).await {
        Err(_) => {
            Err(DriverError::transient(Cause::Guard, format!("{message}: the host is too busy")))
        }
        Ok(Err(error)) => Err(guard_error(message.to_owned(), error)),
        Ok(Ok(output)) => serde_json::from_slice(&output.stdout)
            .map_err(|error| guard_error(message.to_owned(), error.into())),
    }
}

/// Tries in a child process whether this host runs containers. Returns their shortfalls; an error says why not.
async fn detect_containers(config: &GuardedConfig) -> Result<Vec<String>, String> {
    let output = Command::new(&config.program)
        .args([GUARD, "--containers"])
        .arg(config.root.join("container-trial"))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let failed = |why: String| Err(format!("this host cannot run containers: {why}"));
    match patiently(config, output).await {
        Ok(Ok(output)) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
        }
        Ok(Ok(output)) => failed(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(Err(error)) => failed(error.to_string()),
        Err(_) => failed("the check timed out".to_owned()),
    }
}
