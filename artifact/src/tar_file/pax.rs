//! Reads PAX records by their lengths.
//!
//! The library splits them at line breaks, which names and binary attributes may contain. It would miss the records after
//! such a value, or take a part of the value for a record. So it gets only the numbers that it needs.

use super::BLOCK_BYTES;
use std::{
    cell::{Cell, RefCell},
    io::{self, Cursor, Read},
};
use tar::Header;

/// One record: `LENGTH KEY=VALUE` and a line break.
pub struct PaxRecord<'a> {
    /// The text before the first `=`.
    pub key: &'a [u8],
    /// Any bytes.
    pub value: &'a [u8],
    whole: &'a [u8],
}

impl<'a> PaxRecord<'a> {
    fn first_of(bytes: &'a [u8]) -> Option<Self> {
        let space = bytes.iter().position(|byte| *byte == b' ')?;
        let length: usize = std::str::from_utf8(&bytes[..space]).ok()?.parse().ok()?;
        let whole = bytes.get(..length)?;
        let pair = whole.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        Some(Self { key: &pair[..equals], value: &pair[equals + 1..], whole })
    }

    pub(super) fn number(&self) -> Option<u64> {
        std::str::from_utf8(self.value).ok()?.parse().ok()
    }
}

/// The facts about an entry in the headers before it.
#[derive(Default)]
pub(super) struct Extensions {
    pax: Vec<u8>,
    pub(super) has_long_name: bool,
    pub(super) has_long_link: bool,
}

impl Extensions {
    pub(super) fn records(&self) -> impl Iterator<Item = PaxRecord<'_>> {
        let mut rest = self.pax.as_slice();
        std::iter::from_fn(move || {
            let record = PaxRecord::first_of(rest)?;
            rest = &rest[record.whole.len()..];
            Some(record)
        })
    }

    /// The last record of a key counts, and an empty one leaves the field to the entry's header.
    pub(super) fn field(&self, key: &str) -> Option<PaxRecord<'_>> {
        let last = self.records().filter(|record| record.key == key.as_bytes()).last();
        last.filter(|record| !record.value.is_empty())
    }

    /// The records for the library. Line breaks fill the room of the others, so that all positions stay.
    fn numbers(&self) -> io::Result<Vec<u8>> {
        let parsed: usize = self.records().map(|record| record.whole.len()).sum();
        if self.pax[parsed..].iter().any(|byte| !matches!(byte, 0 | b'\n')) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it has a damaged PAX header"));
        }
        let mut numbers = Vec::new();
        for key in ["size", "uid", "gid"] {
            if let Some(record) = self.field(key).filter(|record| record.number().is_some()) {
                numbers.extend_from_slice(record.whole);
            }
        }
        numbers.resize(self.pax.len(), b'\n');
        Ok(numbers)
    }
}

/// The state that a [`PaxFilter`] shares with the reader of the entries.
#[derive(Default)]
pub(super) struct Headers {
    /// The position of the next header.
    next: Cell<u64>,
    pub(super) extensions: RefCell<Extensions>,
}

impl Headers {
    /// Notes that the next header follows `bytes` of content at `position`.
    pub(super) fn expect_after(&self, position: u64, bytes: u64) {
        let next = position.saturating_add(bytes).checked_next_multiple_of(BLOCK_BYTES);
        self.next.set(next.unwrap_or(u64::MAX));
    }

    pub(super) fn filter<R>(&self, inner: R) -> PaxFilter<'_, R> {
        PaxFilter { inner, headers: self, position: 0, pending: Cursor::default() }
    }
}

/// Takes the PAX records out of an archive. The library reads each header from its first byte, and never ahead.
pub(super) struct PaxFilter<'a, R> {
    inner: R,
    headers: &'a Headers,
    /// The bytes that the library has read.
    position: u64,
    pending: Cursor<Vec<u8>>,
}

impl<R: Read> PaxFilter<'_, R> {
    fn read_up_to(&mut self, count: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.inner.by_ref().take(count).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a header, and its records if it has some. The library reports a damaged or incomplete header.
    fn read_header(&mut self) -> io::Result<Vec<u8>> {
        let mut block = self.read_up_to(BLOCK_BYTES)?;
        if block.len() as u64 != BLOCK_BYTES {
            return Ok(block);
        }
        let (header, headers) = (Header::from_byte_slice(&block), self.headers);
        let has_extensions = header.as_gnu().is_some() || header.as_ustar().is_some();
        let size = header.entry_size().ok().filter(|_| has_extensions);
        let Some(size) = size else { return Ok(block) };
        let (kind, mut extensions) = (header.entry_type(), headers.extensions.borrow_mut());
        if kind.is_pax_local_extensions() {
            extensions.pax = self.read_up_to(size)?;
            block.extend(extensions.numbers()?);
        } else if kind.is_gnu_longname() {
            extensions.has_long_name = true;
        } else if kind.is_gnu_longlink() {
            extensions.has_long_link = true;
        } else {
            return Ok(block);
        }
        headers.expect_after(self.position + BLOCK_BYTES, size);
        Ok(block)
    }
}

impl<R: Read> Read for PaxFilter<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position == self.headers.next.get() && !buffer.is_empty() {
            self.pending = Cursor::new(self.read_header()?);
        }
        let count = match self.pending.read(buffer)? {
            0 => self.inner.read(buffer)?,
            count => count,
        };
        self.position += count as u64;
        Ok(count)
    }
}
