//! Writes a delta.

use super::{
    Format, PLAN_BYTES_MAX, Plan, Range, Source,
    matches::{Match, Matches, OldFile, Plain},
    of_zstd,
};
use qbsdiff::{Bsdiff, ParallelScheme};
use std::{
    fs::File,
    io::{self, Read, Write},
    os::unix::fs::FileExt,
};
use zstd::zstd_safe::{CCtx, CParameter, compress_bound};

const LEVEL: i32 = 7;
/// The window covers the prefix and the new bytes.
const WINDOW_LOG: u32 = 26;
/// The beginnings of compiled programs: ELF and WebAssembly.
const PROGRAM_MARKS: [&[u8; 4]; 2] = [b"\x7fELF", b"\0asm"];
/// A smaller frame is not worth the seconds that bsdiff takes.
const PATCHED_BYTES_MIN: usize = 64 << 10;

/// Bytes of a delta from which its final size is estimated.
const SAMPLE_BYTES: u64 = 64 << 20;

/// Writes the delta for a layer or for files. `bases` are those that the host has, as far as they are here, and
/// `spool` is an empty file for temporary data. `check` is called often, and its error ends the work. Format 2 makes
/// its slow patches only while `has_time`.
///
/// Returns `false` if the delta would save less than a fifth. With enough time, the same layers give the same bytes.
///
/// # Errors
/// If a layer is no tar archive, or a file cannot be read or written.
pub fn make(
    (layer, bases): (&Source, &[Option<Source>]),
    (format, has_time): (Format, &dyn Fn() -> bool),
    spool: &File,
    mut out: impl Write,
    check: &dyn Fn() -> io::Result<()>,
) -> io::Result<bool> {
    let all = Matches::find(layer, bases, spool, check)?;
    let matched = || all.new.iter().filter_map(|file| Some((file, all.of(file)?)));
    if matched().map(|(file, _)| file.size).sum::<u64>() < all.plain_bytes / 10 {
        return Ok(false);
    }
    out.write_all(format.mark())?;
    out.write_all(&all.plain_bytes.to_be_bytes())?;
    let (plain, bytes_max) = (Plain::open(layer, check)?, layer.packed_bytes()? / 5 * 4);
    let equal = matched().filter(|(_, old)| matches!(old, Match::Equal(_)));
    // With few equal files, the beginning tells enough about a large layer, such as a model that was trained anew.
    let is_uniform = equal.map(|(file, _)| file.size).sum::<u64>() < all.plain_bytes / 5;
    let ratio_max = is_uniform.then(|| bytes_max as f64 / all.plain_bytes as f64);
    let (written_bytes, segment) = Default::default();
    let mut writer = Writer {
        format,
        has_time,
        plain,
        spool,
        out,
        written_bytes,
        bytes_max,
        ratio_max,
        segment,
    };
    match writer.add_all(&all) {
        Err(error) if error.get_ref().is_some_and(|cause| cause.is::<TooLarge>()) => Ok(false),
        written => written.map(|()| true),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the delta saves too little")]
struct TooLarge;

#[derive(Default)]
struct Segment {
    plan: Plan,
    /// At least the size of the plan's text.
    plan_bytes: usize,
    prefix: Vec<u8>,
    new: Vec<u8>,
    /// The new bytes before the last copy.
    taken_bytes: usize,
    /// The new bytes that belong to changed programs.
    program_bytes: usize,
}

struct Writer<'a, W> {
    format: Format,
    has_time: &'a dyn Fn() -> bool,
    plain: Plain<'a>,
    spool: &'a File,
    out: W,
    written_bytes: u64,
    bytes_max: u64,
    /// The most that it may write for each byte of the stream, after [`SAMPLE_BYTES`].
    ratio_max: Option<f64>,
    segment: Segment,
}

impl<W: Write> Writer<'_, W> {
    fn add_all(&mut self, all: &Matches) -> io::Result<()> {
        for file in &all.new {
            self.add_new(file.position)?;
            match all.of(file) {
                Some(Match::Equal(old)) => self.add_copy(old)?,
                Some(Match::Similar(old)) => self.add_patched(file.size, old)?,
                None => {}
            }
        }
        self.add_new(all.plain_bytes)?;
        self.end_segment()
    }

    /// Adds the stream up to a position as new bytes.
    fn add_new(&mut self, end: u64) -> io::Result<()> {
        let bytes_max = self.format.new_bytes_max();
        while self.plain.position < end {
            if self.segment.new.len() == bytes_max {
                self.end_segment()?;
            }
            let new = &mut self.segment.new;
            let bytes = (end - self.plain.position).min((bytes_max - new.len()) as u64);
            if (&mut self.plain).take(bytes).read_to_end(new)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Makes room for a range in the plan, and for this many bytes beside it.
    fn make_room(&mut self, range: &Range, (source, new): (u64, u64)) -> io::Result<()> {
        let (text_bytes, own) = (serde_json::to_vec(range)?.len() + 16, &self.segment);
        if own.plan_bytes + text_bytes > PLAN_BYTES_MAX / 2
            || own.prefix.len() as u64 + source > self.format.source_bytes_max() as u64
            || own.new.len() as u64 + new > self.format.new_bytes_max() as u64
        {
            self.end_segment()?;
        }
        self.segment.plan_bytes += text_bytes;
        Ok(())
    }

    fn add_copy(&mut self, old: &OldFile) -> io::Result<()> {
        let range = Range(old.layer, old.path.clone(), 0, old.size);
        self.make_room(&range, (0, 0))?;
        let own = &mut self.segment;
        own.plan.copies.push(((own.new.len() - own.taken_bytes) as u32, range));
        own.taken_bytes = own.new.len();
        io::copy(&mut (&mut self.plain).take(old.size), &mut io::sink()).map(drop)
    }

    /// Adds a file piece by piece, each with the part of the old file in which its content is most likely.
    fn add_patched(&mut self, size: u64, old: &OldFile) -> io::Result<()> {
        let (bytes_max, mut mark) = (self.format.new_bytes_max(), [0; 4]);
        self.spool.read_exact_at(&mut mark, old.spooled_at)?;
        // This much of the old file is searched before and after the place of a piece.
        let margin_max = (self.format.source_bytes_max() - bytes_max) as u64 / 2;
        let margin = size.saturating_mul(2).min(margin_max);
        for offset in (0..size).step_by(bytes_max) {
            let bytes = (size - offset).min(bytes_max as u64);
            let place = u128::from(offset) * u128::from(old.size) / u128::from(size);
            let length = old.size.min(bytes + 2 * margin);
            let start = (place as u64).saturating_sub(margin).min(old.size - length);
            let range = Range(old.layer, old.path.clone(), start, length);
            self.make_room(&range, (length, bytes))?;
            let (prefix, before) = (self.segment.prefix.len(), self.plain.position);
            self.segment.prefix.resize(prefix + length as usize, 0);
            self.spool.read_exact_at(&mut self.segment.prefix[prefix..], old.spooled_at + start)?;
            self.segment.plan.sources.push(range);
            if PROGRAM_MARKS.contains(&&mark) {
                self.segment.program_bytes += bytes as usize;
            }
            self.add_new(before + bytes)?;
        }
        Ok(())
    }

    fn end_segment(&mut self) -> io::Result<()> {
        let Segment { plan, mut prefix, new, program_bytes, .. } =
            std::mem::take(&mut self.segment);
        let text = serde_json::to_vec(&plan)?;
        let packed_plan = zstd::bulk::compress(&text, 12)?;
        prefix.reserve_exact(text.len());
        prefix.extend(text);
        let (mut context, mut frame) =
            (CCtx::create(), Vec::with_capacity(compress_bound(new.len())));
        for parameter in [
            CParameter::CompressionLevel(LEVEL),
            CParameter::WindowLog(WINDOW_LOG),
            CParameter::EnableLongDistanceMatching(true),
        ] {
            context.set_parameter(parameter).map_err(of_zstd)?;
        }
        context.ref_prefix(&prefix).map_err(of_zstd)?;
        context.compress2(&mut frame, &new).map_err(of_zstd)?;
        drop(context);
        if self.format == Format::Second
            // Compressed content, such as debug information, takes bsdiff long and gains nothing.
            && (PATCHED_BYTES_MIN..new.len() / 4 * 3).contains(&frame.len())
            && program_bytes >= new.len() / 3
            && (self.has_time)()
        {
            let mut patch = Vec::new();
            let search = Bsdiff::new(&prefix, &new).parallel_scheme(ParallelScheme::Never);
            search.compression_level(9).compare(&mut patch)?;
            if patch.len() < frame.len() {
                frame = patch;
            }
        }
        let sizes = [packed_plan.len(), frame.len()].map(|size| (size as u32).to_be_bytes());
        for part in [sizes.as_flattened(), &packed_plan, &frame] {
            self.out.write_all(part)?;
            self.written_bytes += part.len() as u64;
        }
        let ratio = self.written_bytes as f64 / self.plain.position as f64;
        let is_hopeless =
            self.written_bytes > SAMPLE_BYTES && self.ratio_max.is_some_and(|max| ratio > max);
        if is_hopeless || self.written_bytes > self.bytes_max {
            return Err(io::Error::other(TooLarge));
        }
        Ok(())
    }
}
