//! Reads a log from its folder: that of a job without an agent, or the copy of a pod's.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::{BoxFuture, ready};

use super::Part;
use super::lines::search::Search;
use super::lines::{LineReader, LogFiles, LogSelection};
use crate::driver::{DriverError, LogChunk, LogPosition, LogStream, pods::PodLog};

const PART_BYTES: usize = 64 << 10;
const TAIL_BYTES_MAX: u64 = 1 << 30;
const FOLLOW_EVERY: Duration = Duration::from_millis(200);

/// A part of the log of a job on this host.
#[derive(Debug)]
pub struct LocalLog {
    /// The job's folder.
    pub dir: PathBuf,
    /// Only this many of the newest lines.
    pub tail: Option<u64>,
    /// Only lines from this time on, in ms since 1970.
    pub since_ms: Option<u64>,
    /// Whether to continue with new lines until the job is removed.
    pub follow: bool,
    /// Whether each line begins with its time.
    pub timestamps: bool,
}

impl LocalLog {
    /// Writes the job's two streams.
    ///
    /// # Errors
    /// If the log cannot be read or written.
    pub async fn copy(&self, stdout: &mut impl Write, stderr: &mut impl Write) -> io::Result<()> {
        let selection = LogSelection {
            streams: vec![LogStream::Stdout, LogStream::Stderr],
            tail: self.tail,
            tail_bytes_max: TAIL_BYTES_MAX,
            since_ms: self.since_ms,
            follow: self.follow,
        };
        let search = Search::default();
        let lines = Box::pin(LineReader::search(self, &selection, &search)).await;
        let mut lines = lines.map_err(io::Error::other)?;
        loop {
            while let Some(piece) = lines.next(self).await.map_err(io::Error::other)? {
                let mut part = Part::default();
                part.push(&piece, self.timestamps, false);
                match piece.stream {
                    LogStream::Stdout => stdout.write_all(&part.data)?,
                    LogStream::Stderr => stderr.write_all(&part.data)?,
                }
            }
            stdout.flush()?;
            if self.follow {
                tokio::time::sleep(FOLLOW_EVERY).await;
            }
            if !self.follow || !self.dir.exists() {
                return Ok(());
            }
        }
    }
}

impl LogFiles for LocalLog {
    fn ends(&self, stream: LogStream) -> BoxFuture<'_, Result<Vec<LogPosition>, DriverError>> {
        Box::pin(ready(guard::logs::ends(&self.dir, stream).map_err(unreadable)))
    }

    fn read(
        &self,
        stream: LogStream,
        from: LogPosition,
    ) -> BoxFuture<'_, Result<LogChunk, DriverError>> {
        Box::pin(ready(guard::logs::read(&self.dir, stream, from, PART_BYTES).map_err(unreadable)))
    }
}

fn unreadable(error: io::Error) -> DriverError {
    DriverError::disk(String::from("cannot read the log"), error)
}

impl LogFiles for PodLog {
    fn ends(&self, stream: LogStream) -> BoxFuture<'_, Result<Vec<LogPosition>, DriverError>> {
        Box::pin(ready(guard::logs::ends(self.folder(), stream).map_err(unreadable)))
    }

    fn read(
        &self,
        stream: LogStream,
        from: LogPosition,
    ) -> BoxFuture<'_, Result<LogChunk, DriverError>> {
        Box::pin(ready(
            guard::logs::read(self.folder(), stream, from, PART_BYTES).map_err(unreadable),
        ))
    }
}
