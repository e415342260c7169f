//! The processes of `muster dev`. They start in order and stop in reverse order.

use super::report::say;
use ::cli::{Failure, exit};
use anyhow::{Context, Result};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};
use tokio::time::Instant;

/// Timeout after SIGTERM, before a process is killed.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the jobs of all agents, before their guards are killed.
pub(crate) const STOP_JOBS_TIMEOUT: Duration = Duration::from_secs(15);

/// Longest time to stop one example job: its grace period and the guard's answer.
const STOP_JOB_LONGEST: Duration = Duration::from_secs(8);

/// How often a process is restarted during startup.
pub(crate) const RESTARTS_MAX: u32 = 3;

/// A control node or an agent.
#[derive(Debug)]
pub(crate) struct DevProcess {
    /// The name, such as `node-1`.
    pub(crate) name: String,
    /// The data folder.
    pub(crate) folder: PathBuf,
    log: PathBuf,
    arguments: Vec<String>,
    child: Child,
    /// Restarts during startup.
    restarts: u32,
}

impl DevProcess {
    /// Starts this program with `arguments`. Its output goes to `<folder>.log`.
    pub(crate) fn start(name: &str, folder: &Path, arguments: &[String]) -> Result<Self> {
        fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
        let log = folder.with_extension("log");
        let child = launch(name, &log, arguments)?;
        Ok(Self {
            name: name.to_owned(),
            folder: folder.to_owned(),
            log,
            arguments: arguments.to_vec(),
            child,
            restarts: 0,
        })
    }

    /// Whether a control node has exited because it was removed from the control plane. A restart would
    /// end the same way.
    pub(crate) fn was_removed(&mut self) -> Result<bool> {
        let status = self.child.try_wait().context("check a child process")?;
        Ok(status.and_then(|status| status.code()) == Some(i32::from(exit::FAILED)))
    }

    /// Restarts the process if it has ended, and returns a message with its exit status.
    pub(crate) fn restart_if_ended(&mut self) -> Result<Option<String>> {
        let Some(status) = self.child.try_wait().context("check a child process")? else {
            return Ok(None);
        };
        self.child = launch(&self.name, &self.log, &self.arguments)?;
        Ok(Some(format!(
            "{} ended ({status}) and was restarted as process {}",
            self.name,
            self.pid()
        )))
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Like [`DevProcess::restart_if_ended`], but fails after `RESTARTS_MAX` restarts.
    pub(crate) fn restart_before_running(&mut self) -> Result<Option<String>> {
        if self.restarts >= RESTARTS_MAX {
            return self.check().map(|()| None);
        }
        let restarted = self.restart_if_ended()?;
        self.restarts += u32::from(restarted.is_some());
        Ok(restarted)
    }

    /// Fails with the end of the log if the process has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        if let Some(status) = self.child.try_wait().context("check a child process")? {
            let message =
                format!("{} ended ({status}); end of its log:\n{}", self.name, self.log_end());
            let remedy = "read the end of its log; --data DIR keeps the logs in DIR";
            return Err(Failure::of(exit::ERROR, "PROCESS_ENDED", message, remedy)
                .at(&self.name)
                .into());
        }
        Ok(())
    }

    fn log_end(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    fn signal(&self, signal: Signal) {
        send(self.child.id(), signal);
    }
}

fn send(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        // The process may have ended already.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Starts this program, and appends its output to `log`.
fn launch(name: &str, log: &Path, arguments: &[String]) -> Result<Child> {
    let out = File::options()
        .create(true)
        .append(true)
        .open(log)
        .with_context(|| format!("open {}", log.display()))?;
    let program = std::env::current_exe().context("find this program")?;
    // In its own process group the child does not get Ctrl-C; the parent stops the processes in
    // order.
    Command::new(program)
        .args(arguments)
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .spawn()
        .with_context(|| format!("start {name}"))
}

/// Stops processes in reverse order: with SIGTERM, and with SIGKILL after `STOP_TIMEOUT`.
pub(crate) async fn stop(mut processes: Vec<DevProcess>) {
    processes.reverse();
    for process in &processes {
        process.signal(Signal::SIGTERM);
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    for process in &mut processes {
        while matches!(process.child.try_wait(), Ok(None)) {
            if Instant::now() >= deadline {
                process.signal(Signal::SIGKILL);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Stops the jobs that agents left running. After `STOP_JOBS_TIMEOUT` kills their guards, and with
/// them the jobs.
pub(crate) fn stop_jobs(folders: &[PathBuf]) {
    let deadline = Instant::now() + STOP_JOBS_TIMEOUT;
    for folder in folders {
        let jobs = agent::host::local::guard_pids(folder).unwrap_or_default();
        for (job, pid) in jobs {
            let left = deadline.saturating_duration_since(Instant::now());
            if left < STOP_JOB_LONGEST {
                send(pid, Signal::SIGKILL);
            } else if let Err(error) = agent::host::local::stop(folder, &job) {
                say(&format!("{job} did not stop and is killed: {error}"));
                send(pid, Signal::SIGKILL);
            }
        }
    }
}

/// Returns the resident memory of a process in bytes; `None` if it has ended.
pub(crate) fn resident_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kib| kib * 1_024)
}
