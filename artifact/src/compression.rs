//! Recognises the compression of an archive by its first bytes.

use std::io::{self, BufReader, Read};

const GZIP: [u8; 2] = [0x1f, 0x8b];
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Bytes 1 to 3 of a frame that zstd skips. Chunked layers have their index in such frames.
const ZSTD_SKIPPABLE: [u8; 3] = [0x2a, 0x4d, 0x18];

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// The plain bytes of an archive that may be compressed.
///
/// # Errors
/// If it cannot be read, or has another compression than gzip or zstd.
pub fn decompressed<'a>(mut archive: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut begin = Vec::new();
    archive.by_ref().take(4).read_to_end(&mut begin)?;
    if begin == *b"\xfd7zX"
        || begin.starts_with(b"BZh") && begin.last().is_some_and(u8::is_ascii_digit)
    {
        return Err(invalid(
            "it is compressed with xz or bzip2, but only gzip and zstd are supported",
        ));
    }
    let is_gzip = begin.starts_with(&GZIP);
    let is_zstd = begin == ZSTD || begin.ends_with(&ZSTD_SKIPPABLE) && begin[0] >> 4 == 5;
    let packed = BufReader::with_capacity(1 << 18, io::Cursor::new(begin).chain(archive));
    Ok(match (is_gzip, is_zstd) {
        (true, _) => Box::new(flate2::bufread::MultiGzDecoder::new(packed)),
        (_, true) => Box::new(Zstd(zstd::Decoder::with_buffer(packed)?)),
        _ => Box::new(packed),
    })
}

/// A decoder whose error names the library's limit for the window, which is all the memory that it takes.
struct Zstd<R>(R);

impl<R: Read> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            if error.to_string().contains("too much memory") {
                invalid("its zstd window exceeds 128 MiB: compress it with at most --long=27")
            } else {
                error
            }
        })
    }
}
