//! A recipe for a plain tar stream, from files that a host has unpacked. The stream is a layer, or has the files that a
//! host lacks of an application image.
//!
//! A delta has the mark of its [`Format`], the size of the stream, and segments. Each segment has the sizes of its two zstd frames, and
//! those frames: a [`Plan`] in JSON, and the new bytes. The new bytes are compressed with the files that they replace as
//! a prefix. Numbers are big-endian. The limits of a segment bound the memory on both ends, whatever the size of a file.
//!
//! In format 2 the new bytes may be a patch of bsdiff against that prefix instead. In a compiled program most addresses
//! shift by a few bytes, which breaks the exact matches that zstd needs.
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
    Duration::from_secs(120 + 3 * (layer_bytes >> 20))
}

/// A format of deltas. Hosts name those that they read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The first one.
    First,
    /// It has larger segments, and patches of bsdiff.
    Second,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 2] = [Self::First, Self::Second];

    /// Its number in requests.
    pub fn number(self) -> u32 {
        match self {
            Self::First => 1,
            Self::Second => 2,
        }
    }

    fn mark(self) -> &'static [u8; 16] {
        match self {
            Self::First => b"muster delta 1\n\0",
            Self::Second => b"muster delta 2\n\0",
        }
    }

    /// Most new bytes of a segment. bsdiff sorts all sources of each one, so larger segments take less time in all.
    fn new_bytes_max(self) -> usize {
        match self {
            Self::First => 8 << 20,
            Self::Second => 20 << 20,
        }
    }

    /// Most bytes of its sources together.
    fn source_bytes_max(self) -> usize {
        match self {
            Self::First => 40 << 20,
            Self::Second => 44 << 20,
        }
    }
}

/// Begins a patch of bsdiff.
const PATCH_MARK: &[u8] = b"BSDIFF40";
/// Most bytes of the plan of a segment.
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
