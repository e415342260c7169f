//! Reads a delta as the tar stream that it stands for.

use super::{Format, PATCH_MARK, PLAN_BYTES_MAX, Plan, Range, of_zstd};
use std::{
    collections::VecDeque,
    io::{self, Read, Seek, SeekFrom, Take},
    path::Path,
};
use zstd::zstd_safe::{DCtx, compress_bound};

/// The plain stream of a layer. It ends at the size that its delta names.
pub struct DeltaReader<R, Open, Old> {
    format: Format,
    delta: R,
    open: Open,
    left_bytes: u64,
    /// The new bytes of the present segment, and the number of those that were read.
    new: (Vec<u8>, usize),
    /// Each copy of that segment, with the position in the new bytes at which it belongs.
    copies: VecDeque<(usize, Range)>,
    copying: Option<Take<Old>>,
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the delta {message}"))
}

fn short() -> io::Error {
    invalid("needs more bytes than an old file has")
}

fn array<const BYTES: usize>(from: &mut impl Read) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// Applies a patch of bsdiff.
fn patch(old: &[u8], patch: &[u8], new: &mut Vec<u8>, bytes_max: usize) -> io::Result<()> {
    // The library adds up the sizes in the header without checking them.
    let mut header = &patch[PATCH_MARK.len()..];
    let mut size = || array(&mut header).map(u64::from_le_bytes);
    let sizes = [size()?, size()?, size()?];
    if sizes.iter().any(|size| *size > bytes_max as u64) {
        return Err(invalid("has a patch beyond its limit"));
    }
    new.resize(sizes[2] as usize, 0);
    let written = qbsdiff::Bspatch::new(patch)?.apply(old, &mut new[..])?;
    if written == sizes[2] { Ok(()) } else { Err(invalid("lacks new bytes")) }
}

impl<R, Open, Old> DeltaReader<R, Open, Old>
where
    R: Read,
    Open: FnMut(usize, &Path) -> io::Result<Old>,
    Old: Read + Seek,
{
    /// `open` gets the number of a base layer and a path, which may be any text and has to stay below that layer.
    ///
    /// # Errors
    /// If this is no delta of a known format.
    pub fn new(mut delta: R, open: Open) -> io::Result<Self> {
        let mark = array(&mut delta)?;
        let format = Format::ALL.into_iter().find(|format| *format.mark() == mark);
        let format = format.ok_or_else(|| invalid("has an unknown format"))?;
        let left_bytes = u64::from_be_bytes(array(&mut delta)?);
        let (new, copies) = Default::default();
        Ok(Self { format, delta, open, left_bytes, new, copies, copying: None })
    }

    fn range(&mut self, Range(layer, path, offset, bytes): &Range) -> io::Result<Take<Old>> {
        let mut file = (self.open)(usize::from(*layer), Path::new(path))?;
        file.seek(SeekFrom::Start(*offset))?;
        Ok(file.take(*bytes))
    }

    fn frame(&mut self, bytes: [u8; 4], plain_bytes_max: usize) -> io::Result<Vec<u8>> {
        let (bytes, mut frame) = (u32::from_be_bytes(bytes) as usize, Vec::new());
        if bytes > compress_bound(plain_bytes_max) {
            return Err(invalid("has a frame beyond its limit"));
        }
        if (&mut self.delta).take(bytes as u64).read_to_end(&mut frame)? < bytes {
            return Err(invalid("is truncated"));
        }
        Ok(frame)
    }

    fn next_segment(&mut self) -> io::Result<()> {
        let (plan_bytes, new_bytes) = (array(&mut self.delta)?, array(&mut self.delta)?);
        let text =
            zstd::bulk::decompress(&self.frame(plan_bytes, PLAN_BYTES_MAX)?, PLAN_BYTES_MAX)?;
        let Plan { sources, copies } = serde_json::from_slice(&text)?;
        let source_bytes = sources.iter().fold(0_u64, |sum, range| sum.saturating_add(range.3));
        if source_bytes > self.format.source_bytes_max() as u64 {
            return Err(invalid("has sources beyond their limit"));
        }
        let bytes_max = self.format.new_bytes_max();
        let frame = self.frame(new_bytes, bytes_max)?;
        let mut prefix = Vec::with_capacity(source_bytes as usize + text.len());
        for range in &sources {
            if self.range(range)?.read_to_end(&mut prefix)? as u64 != range.3 {
                return Err(short());
            }
        }
        prefix.extend(text);
        let (new, position) = &mut self.new;
        new.clear();
        new.reserve_exact(bytes_max);
        if self.format == Format::Second && frame.starts_with(PATCH_MARK) {
            patch(&prefix, &frame, new, bytes_max)?;
        } else {
            let mut context = DCtx::create();
            context.ref_prefix(&prefix).map_err(of_zstd)?;
            context.decompress(new, &frame).map_err(of_zstd)?;
        }
        let mut end = 0_usize;
        *position = 0;
        for (taken_bytes, range) in copies {
            end = end.saturating_add(taken_bytes as usize);
            self.copies.push_back((end, range));
        }
        if end > new.len() { Err(invalid("lacks new bytes")) } else { Ok(()) }
    }

    fn read_some(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(file) = self.copying.as_mut().filter(|file| file.limit() > 0) {
                return match file.read(buffer)? {
                    0 => Err(short()),
                    count => Ok(count),
                };
            }
            let (new, position) = &mut self.new;
            let end = self.copies.front().map_or(new.len(), |(end, _)| *end);
            if let Some(mut bytes) = new.get(*position..end).filter(|bytes| !bytes.is_empty()) {
                let count = bytes.read(buffer)?;
                *position += count;
                return Ok(count);
            }
            match self.copies.pop_front() {
                Some((_, range)) => self.copying = Some(self.range(&range)?),
                None => self.next_segment()?,
            }
        }
    }
}

impl<R, Open, Old> Read for DeltaReader<R, Open, Old>
where
    R: Read,
    Open: FnMut(usize, &Path) -> io::Result<Old>,
    Old: Read + Seek,
{
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.left_bytes.min(buffer.len() as u64) as usize;
        let count = if bytes == 0 { 0 } else { self.read_some(&mut buffer[..bytes])? };
        self.left_bytes -= count as u64;
        Ok(count)
    }
}
