//! Copies the log of a container into files like those of a job, so that it is searched and sent in the same way.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::v1;
use guard::logs::RotatedLog;
use guard::spec::LogLimits;
use jiff::Timestamp;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::{sleep, timeout};

use super::container_of;
use crate::driver::pods::PodLog;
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

static COPIES: AtomicU64 = AtomicU64::new(0);

struct LogCopy {
    cluster: Kubernetes,
    /// The arguments that name the pod, and the container.
    pod: Vec<String>,
    container: String,
    file: RotatedLog,
    /// The time of the newest line.
    last: Timestamp,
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
        };
        let stored =
            timeout(STORED_MAX, copy.append(&[&format!("--previous={}", place.previous)])).await;
        stored.map_err(|_| {
            DriverError::transient(Cause::NoAnswer, "kubectl did not send the log in time")
        })??;
        if follow && !place.previous {
            log.follower = Some(tokio::spawn(copy.follow(text(&pod, "/metadata/uid").to_owned())));
        }
        Ok(log)
    }
}

impl LogCopy {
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
            let mut line = &piece[..];
            if !is_in_line && let Some((own, rest)) = split_time(line) {
                (time, line) = (own, rest);
            }
            if time > known || known == Timestamp::UNIX_EPOCH {
                self.file.append(line, time.as_millisecond().unsigned_abs());
                self.last = self.last.max(time);
            }
            is_in_line = !piece.ends_with(b"\n");
            piece.clear();
            // The lease is renewed on the same thread.
            tokio::task::coop::consume_budget().await;
        }
        let ended = programs::finish("kubectl", process, ("", STORED_MAX)).await?;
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

fn split_time(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    Some((str::from_utf8(&line[..end]).ok()?.parse().ok()?, &line[end + 1..]))
}
