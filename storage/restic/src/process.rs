//! Runs one restic process, and ends it when it is silent or repeats a hopeless request.
//!
//! restic itself repeats every failed request for up to 15 minutes, even with a wrong login.

use crate::{
    Error, InPlace, Kind, Repository,
    check::Findings,
    login::{MemoryFile, has_proxy},
    messages::Messages,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeSet,
    io,
    path::Path,
    process::{ExitStatus, Stdio},
    sync::atomic::Ordering,
    time::Duration,
};
use tokio::{
    fs,
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    process::Child,
    time::{Instant, sleep, timeout},
};

const READ_SILENCE: Duration = Duration::from_secs(60);
/// A transfer of hours should outlast a break of the link. A proxy can also take whole packs at once, and then needs this
/// long to pass them on.
pub(crate) const TRANSFER_SILENCE: Duration = Duration::from_secs(20 * 60);
/// Less I/O than this is no progress: restic also writes reports, and renews its lock.
const PROGRESS_BYTES_PER_SECOND: u64 = 250;
/// Time for an interrupted process to remove its lock.
const STOP_WITHIN: Duration = Duration::from_secs(3);
const OUTPUT_BYTES_MAX: usize = 64 << 20;
/// restic itself tries no more keys than this.
const LOST_KEYS_MAX: usize = 20;
/// The exit code of a backup that lacks some files.
const INCOMPLETE: i32 = 3;

pub(crate) type Output<'a> = &'a mut (dyn AsyncWrite + Send + Unpin);

/// One run of restic.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) arguments: &'a [&'a str],
    /// Replaces the repository's password.
    pub(crate) password: Option<&'a str>,
    pub(crate) folder: Option<&'a Path>,
    pub(crate) input: &'a str,
    pub(crate) silence: Duration,
    /// Files of these folders may vanish while they are read.
    pub(crate) in_place: &'a [InPlace],
    /// The folder that a restore writes to.
    pub(crate) target: Option<&'a Path>,
}

impl<'a> Call<'a> {
    pub(crate) fn of(arguments: &'a [&'a str]) -> Self {
        let (password, folder, input, in_place, target) = Default::default();
        Self { arguments, password, folder, input, silence: READ_SILENCE, in_place, target }
    }
}

/// The result of a successful run.
pub(crate) struct Finished {
    /// The output, unless it went elsewhere.
    pub(crate) text: String,
    /// The size of the output that went elsewhere.
    pub(crate) bytes: u64,
    pub(crate) has_skipped_snapshots: bool,
    pub(crate) findings: Findings,
}

/// A process that is interrupted when it is dropped, and killed a little later.
struct Running(Option<Child>);

impl Running {
    fn stop(&mut self) -> Option<tokio::task::JoinHandle<()>> {
        let mut child = self.0.take()?;
        let pid = Pid::from_raw(i32::try_from(child.id()?).ok()?)?;
        kill_process(pid, Signal::INT).ok()?;
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        Some(runtime.spawn(async move { drop(timeout(STOP_WITHIN, child.wait()).await) }))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Copies the output to `to`, or else keeps it without the reports of progress.
async fn read_output(
    from: impl AsyncRead + Unpin,
    to: &mut Option<Output<'_>>,
    kept: &mut Vec<u8>,
) -> io::Result<u64> {
    let mut from = BufReader::with_capacity(64 << 10, from);
    if let Some(to) = to {
        let bytes = tokio::io::copy_buf(&mut from, to).await?;
        return to.flush().await.map(|()| bytes);
    }
    loop {
        let start = kept.len();
        let room = (OUTPUT_BYTES_MAX - start) as u64;
        match (&mut from).take(room).read_until(b'\n', kept).await? {
            0 if room == 0 => return Err(io::Error::other("its output is too long")),
            0 => return Ok(0),
            _ if kept[start..].starts_with(br#"{"message_type":"status""#) => kept.truncate(start),
            _ => {}
        }
    }
}

/// Resolves when the process has read and written almost nothing for this long. restic reports no progress of its
/// requests, so the kernel's counters are used.
async fn silence_of(pid: u32, limit: Duration) {
    let (mut since, mut mark) = (Instant::now(), 0);
    while since.elapsed() < limit {
        sleep(limit / 6).await;
        let counters = fs::read_to_string(format!("/proc/{pid}/io")).await.unwrap_or_default();
        let counts = counters.lines().take(2).filter_map(|line| line.split(' ').nth(1));
        let bytes: u64 = counts.filter_map(|count| count.parse::<u64>().ok()).sum();
        if bytes == 0 || bytes > mark + PROGRESS_BYTES_PER_SECOND * limit.as_secs() / 6 {
            since = Instant::now();
        }
        mark = bytes;
    }
}

fn has_result(status: ExitStatus, call: Call<'_>, messages: &Messages) -> bool {
    match status.code() {
        // restic 0.18 reports success although it could not delete.
        Some(0) => !matches!(messages.cause, Some((Kind::AppendOnly, _))),
        Some(INCOMPLETE) => !call.in_place.is_empty() && !messages.has_unread_files,
        _ => messages.findings.is_verdict(),
    }
}

impl Repository {
    /// Runs restic, and returns its output.
    pub(crate) async fn run(&self, call: Call<'_>) -> Result<String, Error> {
        self.run_to(call, None).await.map(|finished| finished.text)
    }

    /// Tries the proxy first and then a direct connection, because the server may be in the site's own network.
    pub(crate) async fn run_to(
        &self,
        call: Call<'_>,
        mut to: Option<Output<'_>>,
    ) -> Result<Finished, Error> {
        let uses_proxy = has_proxy() && !self.bypasses_proxy.load(Ordering::Relaxed);
        let mut messages = Messages::default();
        let first = self.attempts(call, uses_proxy, &mut to, &mut messages).await;
        let is_blocked =
            |error: &Error| matches!(error.kind, Kind::Unreachable | Kind::Login | Kind::Failed);
        if !(uses_proxy && messages.failed_to_open && first.as_ref().is_err_and(is_blocked)) {
            return first;
        }
        match self.attempts(call, false, &mut to, &mut Messages::default()).await {
            Err(error) if error.kind == Kind::Unreachable => first,
            second => {
                self.bypasses_proxy.store(true, Ordering::Relaxed);
                second
            }
        }
    }

    /// Starts again if another machine removes a key while restic tries the keys, which it does before any work. A key
    /// that is missing twice is damage.
    async fn attempts(
        &self,
        call: Call<'_>,
        uses_proxy: bool,
        to: &mut Option<Output<'_>>,
        messages: &mut Messages,
    ) -> Result<Finished, Error> {
        let mut lost_keys = BTreeSet::new();
        loop {
            let result = Box::pin(self.attempt(call, uses_proxy, to, messages)).await;
            if result.is_ok()
                || !messages.lost_key.take().is_some_and(|key| lost_keys.insert(key))
                || lost_keys.len() > LOST_KEYS_MAX
            {
                return result;
            }
            *messages = Messages::default();
        }
    }

    async fn attempt(
        &self,
        call: Call<'_>,
        uses_proxy: bool,
        to: &mut Option<Output<'_>>,
        messages: &mut Messages,
    ) -> Result<Finished, Error> {
        let work = &self.settings.work_folder;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(work.join("running")).await?;
        let password = call.password.unwrap_or(self.settings.password.expose());
        let mut prepared = self.command(password, uses_proxy)?;
        let command =
            prepared.command.args(call.arguments).current_dir(call.folder.unwrap_or(work));
        command.stdin(MemoryFile::new(call.input)?.0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let started = self.start(command.kill_on_drop(true), call);
        let child = started.map_err(|error| Error::of_start(&self.settings.program, &error))?;
        let (pid, mut running) = (child.id().unwrap_or_default(), Running(None));
        let child = running.0.insert(child);
        // A full disk must not prevent a restore.
        drop(fs::write(self.trace_of(pid), "").await);
        let (Some(stdout), Some(stderr)) = (child.stdout.as_mut(), child.stderr.as_mut()) else {
            return Err(Kind::Failed.because("it has no pipes"));
        };
        let mut kept = Vec::new();
        messages.reads_in_place = !call.in_place.is_empty();
        let both =
            async { tokio::try_join!(read_output(stdout, to, &mut kept), messages.read(stderr)) };
        let read = tokio::select! {
            biased;
            read = both => read,
            () = silence_of(pid, call.silence) => Err(io::ErrorKind::TimedOut.into()),
        };
        let fallback = match read {
            Ok((bytes, ())) => {
                let status = child.wait().await?;
                // A creation that has lost its server leaves a lock, which blocks every other command.
                if status.success() || status.code().is_some() && call.password.is_none() {
                    drop(fs::remove_file(self.trace_of(pid)).await);
                }
                if has_result(status, call, messages) {
                    let text = String::from_utf8_lossy(&kept).into_owned();
                    let Messages { has_skipped_snapshots, findings, .. } = std::mem::take(messages);
                    return Ok(Finished { text, bytes, has_skipped_snapshots, findings });
                }
                (Kind::Failed, status.to_string())
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                let (seconds, last) = (call.silence.as_secs(), &messages.last_retry);
                messages.cause = None;
                (Kind::Unreachable, format!("no progress for {seconds} s. {last}"))
            }
            Err(error) => (Kind::Failed, error.to_string()),
        };
        if let Some(stopping) = running.stop() {
            drop(stopping.await);
        }
        let ssh_log = fs::read_to_string(prepared.ssh_log.path()).await.unwrap_or_default();
        let of_ssh = ssh_log.lines().map(|line| (Kind::of_line(line), line.to_owned()));
        let cause = of_ssh.rev().find(|(kind, _)| *kind != Kind::Failed);
        let (kind, line) = cause.or(messages.cause.take()).unwrap_or(fallback);
        // The disk of this machine is not the repository's.
        let kind = if line.contains(&*work.to_string_lossy()) { Kind::Failed } else { kind };
        let detail = if kind == Kind::WrongPassword { "" } else { &line };
        Err(kind.because(self.without_secrets(detail)))
    }
}
