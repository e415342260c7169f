//! A recipe for a plain tar stream, from files that a host has unpacked. The stream is a layer, or has the files that a
//! host lacks of an application image.
//!
//! A delta has [`MAGIC`], the size of the stream, and segments. Each segment has the sizes of its two zstd frames, and
//! those frames: a [`Plan`] in JSON, and the new bytes. The new bytes are compressed with the files that they replace as
//! a prefix. Numbers are big-endian. The limits of a segment bound the memory on both ends, whatever the size of a file.
//!
//! Nothing in a delta is trusted: the host compares the stream with the digests that the image names.

mod make;
mod matches;
mod read;
mod sources;
#[cfg(test)]
mod tests;

pub use make::make;
pub use read::DeltaReader;
pub use sources::Source;

use serde::{Deserialize, Serialize};
use std::{io, time::Duration};

/// Most layers that a delta may draw on.
pub const BASES_MAX: usize = 8;

/// The time that a node may take to make the delta of a packed layer, and that a host waits for it.
pub fn time_limit(layer_bytes: u64) -> Duration {
    Duration::from_secs(120 + (layer_bytes >> 20))
}

const MAGIC: &[u8; 16] = b"muster delta 1\n\0";
/// Most new bytes of a segment.
const NEW_BYTES_MAX: usize = 8 << 20;
/// Most bytes of its sources together.
const SOURCE_BYTES_MAX: usize = 40 << 20;
/// Most bytes of its plan.
const PLAN_BYTES_MAX: usize = 2 << 20;

/// A part of a file on the host: the number of its base layer, its path, an offset and a length.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Range(u8, String, u64, u64);

/// The instructions of a segment.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Plan {
    /// The prefix of the new bytes. The text of the plan follows it, because tar headers repeat its paths.
    sources: Vec<Range>,
    /// Each takes a number of new bytes, and then a range. The remaining new bytes follow the last one.
    copies: Vec<(u32, Range)>,
}

fn of_zstd(code: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, zstd::zstd_safe::get_error_name(code))
}
