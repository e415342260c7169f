//! Reads the end of a job's output, for the result of a task.

use std::sync::Arc;

use super::lines::{DriverLog, LineReader, Selection};
use crate::driver::{Driver, JobId, LogStream};

/// The last `bytes_max` bytes of both streams, merged by time. A log that cannot be read gives what was read so far.
pub(crate) async fn last_output(
    driver: &Arc<dyn Driver>,
    job: &JobId,
    bytes_max: usize,
) -> Vec<u8> {
    let log = DriverLog { driver: driver.clone(), job: job.clone(), part_bytes: bytes_max };
    let (streams, most) = (vec![LogStream::Stdout, LogStream::Stderr], bytes_max as u64);
    let selection = Selection {
        streams,
        tail: Some(most),
        tail_bytes_max: most,
        since_ms: None,
        follow: false,
    };
    let mut output = Vec::new();
    let Ok(mut lines) = LineReader::open(&log, &selection).await else { return output };
    while let Ok(Some(piece)) = lines.next(&log).await {
        output.extend_from_slice(&piece.bytes);
        if output.len() > 2 * bytes_max {
            output.drain(..output.len() - bytes_max);
        }
    }
    output.split_off(output.len().saturating_sub(bytes_max))
}
