//! Runs the commands that write and load a dump, in a job as `muster exec` does.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guard::control::{GuardRequest, ask};
use model::{BackupCause, VolumeKey};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::{DiskBackups, PART_BYTES};
use crate::backups::{BackupError, DataOwner, JobProgram};
use crate::driver::{CommandSpec, DriverKind, GuardPhase, JobCommand, JobState};
use crate::drivers::guarded::command::start_command;
use crate::volumes::users::User;

/// A dump that writes nothing for this long hangs. It may have to wait for a lock of its database first.
const SILENCE_MAX: Duration = Duration::from_secs(3_600);
/// Time for a process that the command has left behind to close the standard error.
const LINGER: Duration = Duration::from_secs(1);
/// No job gets a dump earlier. It may have no probe, or one that the temporary server of an initialisation passes.
const SETTLED_MS: u64 = 10_000;
/// Most bytes of the standard error that are kept, and most lines of them in a message.
const ERROR_BYTES_MAX: usize = 4 << 10;
const ERROR_LINES_MAX: usize = 3;

type Input = Box<dyn AsyncWrite + Send + Unpin>;
type Output = Box<dyn AsyncRead + Send + Unpin>;

/// The output of a command that has succeeded.
pub(super) struct Dump {
    pub(super) server: Server,
    pub(super) path: PathBuf,
}

/// The place in which a command runs.
pub(super) enum Server {
    Job(User),
    /// A pod of a chart, with the claims that it mounts.
    Pod(Vec<VolumeKey>),
}

impl Dump {
    /// Its name in a set.
    pub(super) const FILE: &str = "dump";

    /// Whether it has the data of a volume. It lacks the files that another application among `jobs` writes.
    pub(super) fn covers(&self, key: &VolumeKey, jobs: &[User]) -> bool {
        let mut writers = jobs.iter().filter(|job| !job.spec.is_task() && job.writes(&key.id));
        match &self.server {
            Server::Job(job) => {
                job.writes(&key.id) && writers.all(|own| own.key.application == job.key.application)
            }
            Server::Pod(mounted) => mounted.contains(key),
        }
    }

    /// Whether its job can write to a folder of the host that is not within the `saved` ones.
    pub(super) fn may_have_other_data(&self, saved: &[&str]) -> bool {
        let Server::Job(job) = &self.server else { return false };
        let mut folders = job.spec.process.host_folders().into_iter().map(Path::new);
        folders.any(|path| path.is_dir() && !saved.iter().any(|top| path.starts_with(top)))
    }
}

/// A job that can run commands.
pub(super) struct RunningJob {
    user: User,
    state: JobState,
}

impl RunningJob {
    pub(super) fn is_ready(&self) -> bool {
        let up_ms = guard::files::boottime_ms().saturating_sub(self.state.started_at_boot_ms);
        self.state.unready.is_none() && up_ms >= SETTLED_MS
    }
}

fn runs(job: &User, program: &JobProgram) -> bool {
    !job.spec.is_task() && program.application.iter().all(|name| *name == job.key.application)
}

fn failed(message: impl Into<String>) -> BackupError {
    BackupError::new(BackupCause::Command, message)
}

fn not_running(error: &io::Error) -> BackupError {
    BackupError::new(BackupCause::NotRunning, error.to_string())
}

impl DiskBackups {
    /// The first job of the program's application.
    pub(super) async fn job_of(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
    ) -> Result<RunningJob, BackupError> {
        let (cluster, program) = (self.cluster(owner), program.clone());
        self.run(move |own, _| {
            let mut jobs = own.store.users(&cluster)?;
            jobs.retain(|job| runs(job, &program));
            let running = jobs.into_iter().next().and_then(|user| {
                let state: JobState = ask(&user.dir, GuardRequest::Status).ok()?;
                (state.phase == GuardPhase::Running).then_some(RunningJob { user, state })
            });
            running.ok_or_else(|| {
                let of = program
                    .application
                    .map(|name| format!(" of application {name}"))
                    .unwrap_or_default();
                BackupError::new(BackupCause::NotRunning, format!("no job{of} runs on this host"))
            })
        })
        .await
    }

    /// The number of jobs of the program's application on this host. A dump needs exactly one: nothing in it says whose
    /// data it is.
    pub(super) async fn count_jobs(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
    ) -> Result<usize, BackupError> {
        let cluster = self.cluster(owner);
        let jobs = self.run(move |own, _| Ok(own.store.prepared(&cluster)?)).await?;
        let keys = jobs.iter().filter(|job| runs(job, program)).map(|job| &job.key);
        Ok(keys.collect::<BTreeSet<_>>().len())
    }

    /// Writes the output of a command into a set.
    pub(super) async fn dump(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
        set: &Path,
    ) -> Result<Dump, BackupError> {
        let path = set.join(Dump::FILE);
        let mut file = File::create(&path).await?;
        let save = |input: Input, mut output: Output| async move {
            drop(input);
            let (mut part, mut written) = (vec![0; PART_BYTES], 0);
            loop {
                let read = timeout(SILENCE_MAX, output.read(&mut part)).await;
                let count =
                    read.map_err(|_| failed("the dump command wrote nothing for an hour"))??;
                if count == 0 {
                    file.flush().await?;
                    return Ok((written == 0).then_some("wrote nothing to its standard output"));
                }
                self.run(move |own, _| own.check_space(count as u64, written)).await?;
                file.write_all(&part[..count]).await?;
                written += count as u64;
            }
        };
        Ok(Dump { server: self.execute(owner, ("dump", program), save).await?, path })
    }

    /// Gives a dump to a command. That has no time limit, because a database builds its indexes in silence.
    pub(super) async fn feed(
        &self,
        owner: &DataOwner,
        program: &JobProgram,
        dump: &Path,
    ) -> Result<(), BackupError> {
        if self.count_jobs(owner, program).await? > 1 {
            return Err(failed(
                "the dump is of one job, but its application has several on this host",
            ));
        }
        let mut file = BufReader::with_capacity(PART_BYTES, File::open(dump).await?);
        let send = |mut input: Input, mut output: Output| async move {
            let write = async move {
                match tokio::io::copy_buf(&mut file, &mut input).await {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                        Ok(Some("ended before it had read the whole dump"))
                    }
                    copied => copied.map(|_| None),
                }
            };
            let mut nowhere = tokio::io::sink();
            Ok(tokio::try_join!(write, tokio::io::copy(&mut output, &mut nowhere))?.0)
        };
        let (_alone, folders) = match self.chart_of(owner, program).await? {
            Some(chart) => {
                let alone = self.store.claims()?.seclude(&chart.job, &program.pod).await;
                let folders = chart.claims.into_iter().filter_map(|claim| claim.folder);
                (Some(alone.map_err(|error| not_running(&error))?), folders.collect())
            }
            None => {
                // Without a job it may be a chart whose Kubernetes is silent for a moment.
                self.job_of(owner, program).await?;
                (None, vec![self.cluster(owner)])
            }
        };
        self.execute(owner, ("load", program), send).await?;
        // The command may not have synced its files, and the download is deleted next.
        self.run(move |_, _| {
            for folder in folders {
                nix::unistd::syncfs(std::fs::File::open(folder)?).map_err(io::Error::from)?;
            }
            Ok(())
        })
        .await
    }

    async fn start(
        &self,
        owner: &DataOwner,
        (purpose, program): (&str, &JobProgram),
    ) -> Result<(JobCommand, Server), BackupError> {
        let cannot_start = format!("cannot start the {purpose} command");
        if let Some(chart) = self.chart_of(owner, program).await? {
            let claims = self.store.claims()?;
            return match claims.exec(&chart.job, &program.pod, &program.command).await {
                Ok((command, mounted)) if chart.can_empty_any(&mounted) => {
                    Ok((command, Server::Pod(mounted)))
                }
                Ok(_) => Err(failed(
                    "no restore could load a dump, because its pod mounts no claim that backups can have",
                )),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    Err(failed(format!("{cannot_start}: {error}")))
                }
                Err(error) => Err(not_running(&error)),
            };
        }
        let job = self.job_of(owner, program).await?.user;
        if job.spec.driver == DriverKind::Wasm {
            return Err(failed(format!(
                "job {} is a wasm module, which runs no commands",
                job.key
            )));
        }
        let spec = CommandSpec { command: program.command.clone(), user: String::new() };
        let command = start_command(&self.program, &job.dir, &spec, None)
            .map_err(|error| failed(format!("{cannot_start}: {error}")))?;
        Ok((command, Server::Job(job)))
    }

    /// Runs a command. `talk` serves its input and output, and returns a flaw that even the exit code 0 does not mend.
    async fn execute<Talk: Future<Output = Result<Option<&'static str>, BackupError>>>(
        &self,
        owner: &DataOwner,
        (purpose, program): (&str, &JobProgram),
        talk: impl FnOnce(Input, Output) -> Talk,
    ) -> Result<Server, BackupError> {
        let (JobCommand { mut process, input, outputs, .. }, server) =
            self.start(owner, (purpose, program)).await?;
        let Ok([(_, output), (_, errors)]) = <[_; 2]>::try_from(outputs) else {
            return Err(failed(format!("the {purpose} command has no output")));
        };
        let mut said = Vec::new();
        let (flaw, status) = {
            let run =
                async { Ok::<_, BackupError>((talk(input, output).await?, process.wait().await?)) };
            let listen = keep_end(errors, &mut said);
            tokio::pin!(run, listen);
            tokio::select! {
                biased;
                () = &mut listen => run.await?,
                ended = &mut run => {
                    drop(timeout(LINGER, listen).await);
                    ended?
                }
            }
        };
        let what = match (status.code(), flaw) {
            (Some(0), None) => return Ok(server),
            (Some(0), Some(flaw)) => flaw.to_owned(),
            (Some(code), _) => format!("ended with code {code}"),
            (None, _) => "was killed".to_owned(),
        };
        Err(failed(format!("the {purpose} command {what}{}", last_lines(&said))))
    }
}

/// Reads a stream to its end, and keeps its last lines. A part of a line is never kept, because a secret could not be
/// found in it.
async fn keep_end(mut from: Output, kept: &mut Vec<u8>) {
    let (mut part, mut is_cut) = (vec![0; ERROR_BYTES_MAX], false);
    while let Ok(count @ 1..) = from.read(&mut part).await {
        kept.extend_from_slice(&part[..count]);
        while is_cut || kept.len() > ERROR_BYTES_MAX {
            let end = kept.iter().position(|byte| *byte == b'\n');
            is_cut = end.is_none();
            kept.drain(..end.map_or(kept.len(), |end| end + 1));
            if kept.is_empty() {
                break;
            }
        }
    }
}

/// The last lines of a text, to append to a message.
fn last_lines(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join(" ");
    if last.is_empty() { last } else { format!(": {}", last.replace(char::is_control, " ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_has_only_whole_lines_of_the_standard_error() {
        let long = "x".repeat(3 * ERROR_BYTES_MAX);
        for (text, message) in [
            ("", ""),
            ("1\n2\n\n3\n \u{1b}4", ": 2 3  4"),
            (&format!("first\n{long}\nlast\n"), ": last"),
            (&long, ""),
        ] {
            let mut kept = Vec::new();
            keep_end(Box::new(io::Cursor::new(text.to_owned())), &mut kept).await;
            assert_eq!(last_lines(&kept), message);
        }
    }
}
