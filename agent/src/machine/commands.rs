//! Runs the commands of the host's settings.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

/// A command is not killed afterwards: that could leave packages half installed.
const TIMEOUT: Duration = Duration::from_secs(45 * 60);

/// Names and values of the environment variables that a command gets.
pub(super) type Variables = [(&'static str, OsString)];

/// Output goes to files, so that a command outlives the agent, whose package it may replace.
fn start(command: &str, variables: &Variables, output: File, errors: File) -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).current_dir("/").env_remove("MUSTER_TOKEN").process_group(0);
    shell.envs(variables.iter().cloned());
    shell.stdin(Stdio::null()).stdout(output).stderr(errors).spawn()
}

async fn in_time<T>(work: impl Future<Output = T>, message: &str) -> io::Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, message))
}

/// Process id and start time of a process that runs.
fn mark_of(pid: &str) -> Option<String> {
    let stat = guard::process_stat(pid).ok().filter(|stat| stat.state != 'Z')?;
    Some(format!("{pid} {}", stat.starttime))
}

/// Waits for the last command with this log, which an earlier agent may have started.
pub(super) async fn wait_for_earlier(log: &Path) -> io::Result<()> {
    let before = fs::read_to_string(log.with_extension("pid")).unwrap_or_default();
    let ended = async {
        while before.split(' ').next().and_then(mark_of).is_some_and(|mark| mark == before) {
            sleep(Duration::from_secs(1)).await;
        }
    };
    in_time(ended, "an earlier command is still running").await
}

fn note_start(child: &Child, log: &Path) -> io::Result<()> {
    let mark = child.id().and_then(|pid| mark_of(&pid.to_string()));
    fs::write(log.with_extension("pid"), mark.unwrap_or_default())
}

/// Runs a command, with its output in `log`. It waits for the one before, so no reboot interrupts an update.
pub(super) async fn run(
    command: &str,
    variables: &Variables,
    log: &Path,
) -> io::Result<ExitStatus> {
    wait_for_earlier(log).await?;
    let file = File::create(log)?;
    let mut child = start(command, variables, file.try_clone()?, file)?;
    note_start(&child, log)?;
    in_time(child.wait(), "it did not finish within 45 minutes").await?
}

/// The lines that a command prints into `output`; `None` if it fails. Its errors go to that name with `.log`.
pub(super) async fn lines(command: &str, output: &Path) -> Option<Vec<String>> {
    // An abandoned one may still hold a lock, and would write into the same file.
    wait_for_earlier(output).await.ok()?;
    let errors = File::create(output.with_extension("log")).ok()?;
    let mut child = start(command, &[], File::create(output).ok()?, errors).ok()?;
    note_start(&child, output).ok()?;
    let status = timeout(TIMEOUT, child.wait()).await.ok()?.ok()?;
    let text = fs::read(output).ok().filter(|_| status.success())?;
    Some(
        String::from_utf8_lossy(&text)
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect(),
    )
}

/// The last line of a log, behind a colon.
pub(super) fn last_words(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .map(|line| format!(": {line:.300}"))
        .unwrap_or_default()
}
