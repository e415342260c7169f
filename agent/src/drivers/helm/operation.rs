//! Runs an operation of Helm for a job.

use std::fs;
use std::time::Duration;

use guard::files::{self, removed};
use guard::logs::RotatedLog;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

use super::hooks::{self, HOOK_MAX};
use super::install::Installation;
use super::programs::{cause_of, finish, spawn};
use super::release::HelmRelease;
use super::{HelmDriver, disk, one_line};
use crate::driver::{Cause, DriverError, JobId, JobSpec, LogStream};

/// The file in a job's folder with the process id of Helm, while it works for the job.
const AT_WORK: &str = "helm.pid";
/// Helm's own limit for a hook, at which it may delete the running Job. This driver ends Helm long before.
const NO_LIMIT: Duration = Duration::from_secs(7 * 24 * 3_600);

impl HelmDriver {
    /// Runs Helm for a job, appends its output to the job's log, and returns it.
    pub(super) async fn helm(
        &self,
        (job, spec): (&JobId, &JobSpec),
        arguments: &[&str],
        input: &str,
    ) -> Result<String, DriverError> {
        let (at_work, hook_max) = (self.dir(job).join(AT_WORK), hooks::timeout_of(spec));
        let is_uninstall = arguments.first() == Some(&"uninstall");
        let limit = if is_uninstall { hook_max } else { NO_LIMIT };
        let limit = format!("--timeout={}ms", limit.as_millis());
        let process =
            spawn("helm", self.kubernetes.command("helm", &[arguments, &[&limit]].concat()))?;
        let pid = process.id().unwrap_or_default().to_string();
        fs::write(&at_work, pid).map_err(disk("write Helm's process id"))?;
        // A chart may have several hooks.
        let limit = HOOK_MAX + hook_max * 3;
        let output = tokio::select! {
            output = timeout(limit, finish("helm", process, (input, NO_LIMIT))) => output.unwrap_or_else(|_| {
                let message = format!("helm did not finish within {} s", limit.as_secs());
                Err(DriverError::transient(Cause::Program, message))
            }),
            error = self.overdue_hook(spec), if !is_uninstall => Err(error),
            error = Box::pin(self.superseded_hook(job, spec)), if !is_uninstall => Err(error),
        };
        removed(fs::remove_file(&at_work)).map_err(disk("remove Helm's process id"))?;
        self.forget_answers(job).await;
        let output = output?;
        self.log((job, spec), LogStream::Stdout, &output.stdout);
        let err = self.log((job, spec), LogStream::Stderr, &output.stderr);
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        // Warnings come before the error, and its details in the lines after it.
        let reason = err.split_once("Error:").map_or(&*err, |(_, reason)| reason);
        let pod = self.hook_trouble((job, spec), reason).await;
        let pod = pod.map(|pod| format!("; {pod}")).unwrap_or_default();
        let message = one_line(&format!("helm: {}{pod}", reason.trim()));
        Err(DriverError::transient(cause_of(reason, Cause::Program), message))
    }

    /// Appends text to a job's log. Returns it as the log has it, without secrets.
    pub(super) fn log(
        &self,
        (job, spec): (&JobId, &JobSpec),
        stream: LogStream,
        text: &[u8],
    ) -> String {
        let text = self.kubernetes.hidden.remove(&String::from_utf8_lossy(text));
        if let Ok(mut log) = RotatedLog::open(&self.dir(job), stream, &spec.logs) {
            log.append(text.as_bytes(), files::wall_ms());
        }
        text
    }

    /// How long a Helm of an earlier agent may work. Only one that installs the same version is worth waiting for.
    pub(super) fn patience_with_earlier_helm(&self, wanted: &Installation<'_>) -> Duration {
        let pid = fs::read_to_string(self.dir(wanted.job).join(AT_WORK)).unwrap_or_default();
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let is_same = !wanted.step.is_return && line.contains(&wanted.fingerprint);
        if is_same { hooks::patience_of(wanted.spec) } else { Duration::ZERO }
    }

    /// Helm goes on when its agent is killed. This waits for such a Helm until it has worked for `patience`, and then
    /// kills it. Its hook keeps running.
    pub(super) async fn await_earlier_helm(
        &self,
        job: &JobId,
        release: &HelmRelease,
        patience: Duration,
    ) {
        let at_work = self.dir(job).join(AT_WORK);
        let pid = fs::read_to_string(&at_work).ok().and_then(|pid| pid.parse().ok());
        let Some(pid) = pid.and_then(Pid::from_raw) else { return };
        let is_running = || {
            // A process that has ended has no command line.
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let mut words = line.split('\0');
            words.next().is_some_and(|program| program.ends_with("helm"))
                && words.any(|word| word == release.name)
        };
        while is_running() {
            let began = fs::metadata(&at_work).and_then(|file| file.modified()).ok();
            let age = began.and_then(|began| began.elapsed().ok());
            if (age.is_none_or(|age| age >= patience) || self.is_superseded(job))
                && kill_process(pid, Signal::KILL).is_err()
            {
                return;
            }
            sleep(Duration::from_millis(250)).await;
        }
    }
}
