//! A selection of files on the wire: one bit for each file of the list, and chunks that are compressed one by one.

use std::io::{self, Read, Write};

use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};

/// A control node compresses a chunk for each host, so speed counts more than size.
const LEVEL: u32 = 2;

/// The bits that select these numbers from a list of `count` files.
#[must_use]
pub fn of(numbers: &[usize], count: usize) -> Vec<u8> {
    let mut bits = vec![0; count.div_ceil(8)];
    for number in numbers.iter().filter(|number| **number < count) {
        bits[number / 8] |= 1_u8 << (number % 8);
    }
    bits
}

/// Whether the bits select the file with this number.
#[must_use]
pub fn contains(bits: &[u8], number: usize) -> bool {
    bits.get(number / 8).is_some_and(|byte| *byte & (1_u8 << (number % 8)) != 0)
}

/// Compresses a chunk. Returns `None` unless that saves a sixteenth.
#[must_use]
pub fn deflate(plain: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(LEVEL));
    encoder.write_all(plain).ok()?;
    encoder.finish().ok().filter(|packed| packed.len() < plain.len() - plain.len() / 16)
}

/// Restores a compressed chunk.
///
/// # Errors
/// The chunk is malformed, or has more than `bytes_max` bytes.
pub fn inflate(packed: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    DeflateDecoder::new(packed).take(bytes_max as u64 + 1).read_to_end(&mut plain)?;
    if plain.len() > bytes_max {
        return Err(io::Error::other(format!("a chunk has more than {bytes_max} bytes")));
    }
    Ok(plain)
}
