//! Runs the commands of the host's settings.

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::Path,
    pin::pin,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

/// The longest time without progress. A command is not killed afterwards: that could leave packages half installed.
const STALL: Duration = Duration::from_mins(45);
const LOOK_EVERY: Duration = Duration::from_mins(1);
/// apt prints nothing while it downloads a file into one of these folders.
const DOWNLOADS: [&str; 2] = ["/var/cache/apt/archives/partial", "/var/lib/apt/lists/partial"];

/// Names and values of the environment variables that a command gets.
pub(super) type Variables = [(&'static str, OsString)];

/// Output goes to files, so that a command outlives the agent, whose package it may replace.
fn start(command: &str, variables: &Variables, output: File, errors: File) -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).current_dir("/").env_remove("MUSTER_TOKEN").process_group(0);
    shell.envs(variables.iter().cloned());
    shell.stdin(Stdio::null()).stdout(output).stderr(errors).spawn()
}

/// A number that changes while a command prints or downloads.
fn progress(output: &Path) -> u64 {
    let downloads = DOWNLOADS.into_iter().flat_map(fs::read_dir).flatten().flatten();
    let files = downloads.map(|entry| entry.path()).chain([output.to_owned()]);
    files.flat_map(fs::metadata).map(|file| file.len()).sum()
}

/// Waits for as long as `progress` keeps changing.
async fn unless_stalled<T>(
    work: impl Future<Output = T>,
    progress: impl Fn() -> u64,
    subject: &str,
) -> io::Result<T> {
    let mut work = pin!(work);
    let (mut seen, mut since) = (progress(), Instant::now());
    while since.elapsed() < STALL {
        if let Ok(result) = timeout(LOOK_EVERY, &mut work).await {
            return Ok(result);
        }
        let now = progress();
        if now != seen {
            (seen, since) = (now, Instant::now());
        }
    }
    let message = format!("{subject} has made no progress for 45 minutes");
    Err(io::Error::new(io::ErrorKind::TimedOut, message))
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
    unless_stalled(ended, || progress(log), "an earlier command is still running, and").await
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
    unless_stalled(child.wait(), || progress(log), "it").await?
}

/// Kills the last command with this log, with its process group, if it still runs.
fn kill_earlier(log: &Path) {
    let before = fs::read_to_string(log.with_extension("pid")).unwrap_or_default();
    let pid = before.split(' ').next().unwrap_or_default();
    if mark_of(pid).is_some_and(|mark| mark == before)
        && let Ok(pid) = pid.parse()
    {
        _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

/// Runs a command in place of the one before, and kills it at the limit. Its status is `None` then.
pub(super) async fn run_within(
    command: &str,
    log: &Path,
    limit: Duration,
) -> io::Result<Option<ExitStatus>> {
    kill_earlier(log);
    // A revert has to work on a full disk.
    let file = File::create(log).or_else(|_| File::create("/dev/null"))?;
    let mut child = start(command, &[], file.try_clone()?, file)?;
    drop(note_start(&child, log));
    let status = timeout(limit, child.wait()).await.ok();
    if let Some(pid) = child.id().filter(|_| status.is_none()) {
        _ = killpg(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
    }
    status.transpose()
}

/// The lines that a command prints into `output`; `None` if it fails. Its errors go to that name with `.log`.
pub(super) async fn lines(command: &str, output: &Path) -> Option<Vec<String>> {
    // An abandoned one may still hold a lock, and would write into the same file.
    wait_for_earlier(output).await.ok()?;
    let errors = File::create(output.with_extension("log")).ok()?;
    let mut child = start(command, &[], File::create(output).ok()?, errors).ok()?;
    note_start(&child, output).ok()?;
    let status = unless_stalled(child.wait(), || progress(output), "it").await.ok()?.ok()?;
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

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, sleep, unless_stalled};

    #[tokio::test(start_paused = true)]
    async fn command_may_take_as_long_as_it_makes_progress() {
        for (active_minutes, ends) in [(600, true), (500, false)] {
            let begun = Instant::now();
            let progress = || (begun.elapsed().as_secs() / 60).min(active_minutes);
            let result = unless_stalled(sleep(Duration::from_hours(10)), progress, "it").await;
            assert_eq!(result.is_ok(), ends);
        }
    }
}
