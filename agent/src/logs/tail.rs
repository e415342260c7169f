//! Reads the end of a job's output, for the result of a task.

use std::sync::Arc;

use identity::Mask;

use super::lines::{DriverLog, LineReader, LogSelection};
use super::masked::StreamMasks;
use crate::driver::{Driver, JobId, LogStream};

/// About the last `bytes_max` bytes of both streams, masked and merged by time, and whether there were more. A log that
/// cannot be read gives what was read so far.
pub(crate) async fn last_output(
    driver: &Arc<dyn Driver>,
    job: &JobId,
    mask: Mask,
    bytes_max: usize,
) -> (Vec<u8>, bool) {
    let log = DriverLog { driver: driver.clone(), job: job.clone(), part_bytes: bytes_max };
    let (streams, most) = (vec![LogStream::Stdout, LogStream::Stderr], bytes_max as u64);
    let selection = LogSelection {
        streams,
        tail: Some(most),
        tail_bytes_max: most,
        since_ms: None,
        follow: false,
    };
    let (mut output, mut masked) = (Vec::new(), StreamMasks::by(mask));
    let Ok(mut lines) = LineReader::open(&log, &selection).await else { return (output, false) };
    while let Ok(Some(piece)) = lines.next(&log).await {
        output.extend_from_slice(&masked.pass(piece).bytes);
        if output.len() > 2 * bytes_max {
            output.drain(..output.len() - bytes_max);
        }
    }
    output.extend(masked.finish().flat_map(|piece| piece.bytes));
    // The search for the last lines leaves out the one that it begins in.
    let mut stored = 0;
    for stream in selection.streams {
        let ends = driver.log_ends(job, stream).await.unwrap_or_default();
        stored += ends.iter().map(|end| end.offset).sum::<u64>();
    }
    (output, stored > most)
}
