//! Copies the log of a container into files like those of a job, so that it is searched and sent in the same way.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::v1;
use guard::logs::RotatedLog;
use guard::spec::LogLimits;
use jiff::Timestamp;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::{sleep, timeout};

use super::container_of;
use crate::driver::pods::{ContainerName, ContainerOutput, PodLog};
use crate::driver::{Cause, DriverError, JobId, LogStream};
use crate::drivers::helm::workloads::{identity, text};
use crate::drivers::helm::{HelmDriver, Kubernetes, disk, programs};

/// More than the kubelet hands out by default.
const LIMITS: LogLimits = LogLimits { file_bytes_max: 16 << 20, files_max: 3 };
/// Most bytes of a line that are in memory.
const PIECE_BYTES: u64 = 64 << 10;
/// Longest time for the stored lines.
const STORED_MAX: Duration = Duration::from_secs(60);
/// Pause before a container that has ended is asked for the lines of its next run.
const PAUSE: Duration = Duration::from_secs(3);
/// A log is followed anew after this time, because some kubelets go silent when they rotate it.
const FOLLOW_MAX: Duration = Duration::from_secs(600);
/// The file beside a lasting copy with the time of its newest line, in nanoseconds.
const NEWEST: &str = "newest";

static COPIES: AtomicU64 = AtomicU64::new(0);

struct LogCopy {
    cluster: Kubernetes,
    /// The arguments that name the pod, and the container.
    pod: Vec<String>,
    container: String,
    file: RotatedLog,
    /// The time of the newest line.
    last: Timestamp,
    /// Keeps that time for the next copy.
    newest: Option<File>,
}

impl HelmDriver {
    pub(super) async fn copy_log(
        &self,
        job: &JobId,
        place: &v1::PodContainer,
        follow: bool,
    ) -> Result<PodLog, DriverError> {
        let pod = self.pod_of(job, &place.pod).await?;
        let container = container_of(&pod, place)?.to_owned();
        let folder = self.scratch.join(format!("log.{}", COPIES.fetch_add(1, Ordering::Relaxed)));
        let mut log = PodLog { folder, follower: None };
        let file = std::fs::create_dir_all(log.folder())
            .and_then(|()| RotatedLog::open(log.folder(), LogStream::Stdout, &LIMITS));
        let mut copy = LogCopy {
            cluster: self.kubernetes.clone(),
            pod: [&place.pod, "-n", identity(&pod).1].map(str::to_owned).into(),
            container,
            file: file.map_err(disk("copy the pod's log"))?,
            last: Timestamp::UNIX_EPOCH,
            newest: None,
        };
        let stored =
            timeout(STORED_MAX, copy.append(&[&format!("--previous={}", place.previous)])).await;
        stored.map_err(|_| too_slow())??;
        if follow && !place.previous {
            log.follower = Some(tokio::spawn(copy.follow(text(&pod, "/metadata/uid").to_owned())));
        }
        Ok(log)
    }

    pub(super) async fn continue_log(
        &self,
        container: &ContainerName,
        output: ContainerOutput,
        folder: &Path,
        since: model::Timestamp,
    ) -> Result<(), DriverError> {
        let mut copy = LogCopy::resume(&self.kubernetes, container, folder, since)
            .map_err(disk("copy the pod's log"))?;
        let (part, limit) = match output {
            ContainerOutput::Previous => ("--previous", STORED_MAX),
            ContainerOutput::Stored => ("--previous=false", STORED_MAX),
            ContainerOutput::Followed => ("--follow", FOLLOW_MAX),
        };
        let since = format!("--since-time={:.0}", copy.last);
        // Ends a process that a killed agent has left behind.
        let end = format!("--request-timeout={}s", 2 * limit.as_secs());
        let flags = [part, since.as_str(), end.as_str()];
        match timeout(limit, copy.append(&flags)).await {
            Ok(appended) => appended,
            Err(_) if output == ContainerOutput::Followed => Ok(()),
            Err(_) => Err(too_slow()),
        }
    }
}

fn too_slow() -> DriverError {
    DriverError::transient(Cause::NoAnswer, "kubectl did not send the log in time")
}

impl LogCopy {
    /// Opens the lasting copy in a folder.
    fn resume(
        cluster: &Kubernetes,
        ContainerName { namespace, pod, name }: &ContainerName,
        folder: &Path,
        since: model::Timestamp,
    ) -> std::io::Result<Self> {
        let (limits, path) = (LogLimits::default(), folder.join(NEWEST));
        let newest =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0_u8; 16];
        let kept = newest.read_exact_at(&mut bytes, 0).map_or(0, |()| i128::from_le_bytes(bytes));
        let last = kept.max(i128::from(since.0) * 1_000_000);
        newest.write_all_at(&last.to_le_bytes(), 0)?;
        let last = Timestamp::from_nanosecond(last).unwrap_or_default();
        let last_ms = last.as_millisecond().unsigned_abs();
        guard::logs::end_line(folder, LogStream::Stdout, &limits, last_ms)?;
        Ok(Self {
            cluster: cluster.clone(),
            pod: vec![pod.clone(), "-n".to_owned(), namespace.clone()],
            container: name.clone(),
            file: RotatedLog::open(folder, LogStream::Stdout, &limits)?,
            last,
            newest: Some(newest),
        })
    }

    /// Appends a piece of a line, unless that is no newer than `known`.
    fn add(&mut self, piece: &[u8], time: Timestamp, known: Timestamp) {
        if time <= known && known != Timestamp::UNIX_EPOCH {
            return;
        }
        self.file.append(piece, time.as_millisecond().unsigned_abs());
        if piece.ends_with(b"\n") && time > self.last {
            self.last = time;
            if let Some(newest) = &self.newest {
                // Without it some lines are copied twice.
                drop(newest.write_all_at(&time.as_nanosecond().to_le_bytes(), 0));
            }
        }
    }

    /// Appends the lines that are newer than those that it has.
    async fn append(&mut self, flags: &[&str]) -> Result<(), DriverError> {
        let mut command =
            self.cluster.command("kubectl", &["logs", "--timestamps", "-c", &self.container]);
        command.args(&self.pod).args(flags);
        let mut process = programs::spawn("kubectl", command)?;
        let Some(mut output) = process.stdout.take().map(BufReader::new) else { return Ok(()) };
        let (known, mut piece, mut is_in_line, mut time) =
            (self.last, Vec::new(), false, self.last);
        while let Ok(1..) = (&mut output).take(PIECE_BYTES).read_until(b'\n', &mut piece).await {
            let is_full = piece.len() as u64 == PIECE_BYTES;
            if !is_in_line && let Some((own, length)) = leading_time(&piece) {
                time = own;
                piece.drain(..length);
            }
            is_in_line = !piece.ends_with(b"\n");
            if is_in_line && !is_full {
                break;
            }
            self.add(&piece, time, known);
            piece.clear();
            // The lease is renewed on the same thread.
            tokio::task::coop::consume_budget().await;
        }
        let ended = programs::finish("kubectl", process, ("", STORED_MAX)).await?;
        // The line of a broken stream comes again as a whole. A part of it could show a part of a secret.
        if ended.status.success() && is_in_line {
            piece.push(b'\n');
            self.add(&piece, time, known);
        }
        let said = String::from_utf8_lossy(&ended.stderr);
        let why = said.trim().rsplit_once("): ").map_or(said.trim(), |(_, why)| why);
        if ended.status.success() { Ok(()) } else { Err(DriverError::transient(Cause::Spec, why)) }
    }

    /// Ends with the pod: a later one of its name may belong to somebody else.
    async fn follow(mut self, uid: String) {
        loop {
            let since = format!("--since-time={:.0}", self.last);
            // A container that waits for its restart has no log.
            drop(self.append(&["--follow", &since]).await);
            sleep(PAUSE).await;
            let mut arguments =
                vec!["get", "pod", "--ignore-not-found", "-o", "jsonpath={.metadata.uid}"];
            arguments.extend(self.pod.iter().map(String::as_str));
            if self
                .cluster
                .read("kubectl", &arguments, "")
                .await
                .is_ok_and(|now| now != uid.as_bytes())
            {
                return;
            }
        }
    }
}

/// The time at the beginning of a line, and the bytes that it takes.
fn leading_time(line: &[u8]) -> Option<(Timestamp, usize)> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    Some((str::from_utf8(&line[..end]).ok()?.parse().ok()?, end + 1))
}
