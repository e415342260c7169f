//! Finds for each file of a new layer an old one: with its content, with its path, or with its path but another version.

use super::Source;
use crate::{
    Digest, Hasher,
    tar_file::{self, TarEntry},
};
use model::retry::stable_hash;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Component, PathBuf},
};

/// A smaller file costs less than its name in a plan.
const FILE_BYTES_MIN: u64 = 64;
/// Files of each side that are compared, and the bytes of the old ones' paths. Further files are sent as they are.
const FILES_MAX: usize = 250_000;
const PATH_BYTES_MAX: usize = 24 << 20;
const CHECK_EVERY_BYTES: u64 = 4 << 20;

/// Fails if the work has to end.
pub(super) type Check<'a> = &'a dyn Fn() -> io::Result<()>;

/// The plain bytes of a layer.
pub(super) struct Plain<'a> {
    bytes: Box<dyn Read + 'a>,
    pub(super) position: u64,
    check: Check<'a>,
}

impl<'a> Plain<'a> {
    pub(super) fn open(layer: &'a Source, check: Check<'a>) -> io::Result<Self> {
        Ok(Self { bytes: layer.open()?, position: 0, check })
    }
}

impl Read for Plain<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (count, before) = (self.bytes.read(buffer)?, self.position);
        self.position += count as u64;
        if before.div_ceil(CHECK_EVERY_BYTES) < self.position.div_ceil(CHECK_EVERY_BYTES) {
            (self.check)()?;
        }
        Ok(count)
    }
}

pub(super) struct NewFile {
    /// The position of its content in the stream.
    pub(super) position: u64,
    pub(super) size: u64,
    digest: Digest,
    names: [u64; 2],
}

pub(super) struct OldFile {
    pub(super) layer: u8,
    pub(super) path: String,
    pub(super) size: u64,
    /// The position of its content in the spool, if it was found by its name.
    pub(super) spooled_at: u64,
}

/// The use that a new file can make of an old one.
pub(super) enum Match<'a> {
    Equal(&'a OldFile),
    Similar(&'a OldFile),
}

#[derive(Default)]
pub(super) struct Matches {
    pub(super) new: Vec<NewFile>,
    pub(super) plain_bytes: u64,
    old: Vec<OldFile>,
    by_content: BTreeMap<Digest, Option<u32>>,
    by_name: BTreeMap<u64, Option<u32>>,
}

/// The path at which a host has an entry, if it is a file that is worth a comparison.
fn path_of(entry: &TarEntry<'_, '_>) -> Option<String> {
    let is_worth = entry.header().entry_type().is_file() && entry.size() >= FILE_BYTES_MIN;
    let path = entry.path().ok().filter(|_| is_worth)?;
    let parts = path.components().filter(|part| matches!(part, Component::Normal(_)));
    parts.collect::<PathBuf>().into_os_string().into_string().ok()
}

/// A path without the versions and hashes in it, as in `libssl-3.1.so` and `main.3fa9c1.js`.
pub(super) fn without_versions(path: &str) -> String {
    let words = path.split_inclusive(|c: char| !c.is_ascii_alphanumeric()).map(|word| {
        let stem = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_number = stem.bytes().all(|byte| byte.is_ascii_hexdigit())
            && stem.bytes().any(|byte| byte.is_ascii_digit());
        if is_number { &word[stem.len()..] } else { word }
    });
    words.flat_map(str::chars).filter(|c| !c.is_ascii_digit()).collect()
}

fn names_of(path: &str) -> [u64; 2] {
    [stable_hash(["path", path]), stable_hash(["stem", &without_versions(path)])]
}

/// Hashes an entry, and also writes it into a file at a position.
fn digest_of(
    entry: &mut TarEntry<'_, '_>,
    buffer: &mut [u8],
    copy: Option<(&File, u64)>,
) -> io::Result<Digest> {
    let mut hasher = Hasher::new();
    while let count @ 1.. = entry.read(buffer)? {
        if let Some((file, start)) = copy {
            file.write_all_at(&buffer[..count], start + hasher.length_bytes())?;
        }
        hasher.update(&buffer[..count]);
    }
    Ok(hasher.finish())
}

impl Matches {
    /// Reads each layer once. `spool` gets the old files that new ones have replaced.
    pub(super) fn find(
        layer: &Source,
        bases: &[Option<Source>],
        spool: &File,
        check: Check<'_>,
    ) -> io::Result<Self> {
        let (mut all, mut buffer) = (Self::default(), vec![0; 128 << 10]);
        all.list_new(Plain::open(layer, check)?, &mut buffer)?;
        let sizes: BTreeSet<u64> = all.new.iter().map(|file| file.size).collect();
        let (mut spooled_at, mut path_bytes) = (0, 0);
        for (layer, base) in (0..).zip(bases) {
            let Some(base) = base else { continue };
            tar_file::each(Plain::open(base, check)?, u64::MAX, |entry| {
                let has_room = all.old.len() < FILES_MAX && path_bytes < PATH_BYTES_MAX;
                let Some(path) = path_of(entry).filter(|_| has_room) else { return Ok(()) };
                let (names, size) = (names_of(&path), entry.size());
                let is_named = names.iter().any(|name| all.by_name.get(name) == Some(&None));
                if !is_named && !sizes.contains(&size) {
                    return Ok(());
                }
                let digest =
                    digest_of(entry, &mut buffer, is_named.then_some((spool, spooled_at)))?;
                let (number, start) = (Some(all.old.len() as u32), spooled_at);
                match all.by_content.get_mut(&digest) {
                    Some(found @ None) => *found = number,
                    None if is_named => {
                        for name in names {
                            all.by_name.entry(name).and_modify(|found| *found = found.or(number));
                        }
                        spooled_at += size;
                    }
                    _ => return Ok(()),
                }
                path_bytes += path.len();
                all.old.push(OldFile { layer, path, size, spooled_at: start });
                Ok(())
            })?;
        }
        Ok(all)
    }

    fn list_new(&mut self, mut plain: Plain<'_>, buffer: &mut [u8]) -> io::Result<()> {
        tar_file::each(&mut plain, u64::MAX, |entry| {
            if let Some(path) = path_of(entry).filter(|_| self.new.len() < FILES_MAX) {
                let (position, size) = (entry.raw_file_position(), entry.size());
                let (digest, names) = (digest_of(entry, buffer, None)?, names_of(&path));
                self.by_content.insert(digest, None);
                self.by_name.extend(names.map(|name| (name, None)));
                self.new.push(NewFile { position, size, digest, names });
            }
            Ok(())
        })?;
        io::copy(&mut plain, &mut io::sink())?;
        self.plain_bytes = plain.position;
        Ok(())
    }

    pub(super) fn of(&self, file: &NewFile) -> Option<Match<'_>> {
        let old = |number: Option<&Option<u32>>| self.old.get((*number?)? as usize);
        let similar = || file.names.iter().find_map(|name| old(self.by_name.get(name)));
        let equal = old(self.by_content.get(&file.digest));
        equal.map(Match::Equal).or_else(|| similar().map(Match::Similar))
    }
}
