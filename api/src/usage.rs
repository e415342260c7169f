//! The rules for summaries of usage that agents and control nodes share.

use model::JobKey;

/// Most jobs in a summary.
pub const SUMMARY_JOBS_MAX: usize = 16;

/// The unit of a job's memory in a summary.
pub const JOB_MEMORY_UNIT_BYTES: u64 = 16 * 1024;

/// Names a job in a summary, where its key would be too long: the FNV-1a hash of its text.
pub fn job_id(key: &JobKey) -> u32 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    key.to_string().bytes().fold(0x811c_9dc5, mix)
}
