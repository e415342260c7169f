//! Takes the layers of container images from an archive, for a host whose link is too slow for them.
//!
//! The agent uses a layer only when control orders an image that has it, and checks it then like a download.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use artifact::Digest;
use artifact::compression::decompressed;
use artifact::container::{DOCUMENT_BYTES_MAX, ImageConfig};
use artifact::tar_file::{self, TarEntry};
use guard::files::{remove_tree, removed};

use super::layer::HashingReader;
use crate::downloads::local::LocalContent;
use crate::downloads::room::{ROOM_BYTES, Room};

/// Most files of an archive.
const FILES_MAX: usize = 10_000;

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Imported {
    /// The IDs of the images for this host's architecture, which are the digests of their configurations.
    pub images: Vec<Digest>,
    /// Their layers.
    pub layers: usize,
    /// The size of those.
    pub bytes: u64,
}

/// The files of an archive, in a temporary folder.
#[derive(Default)]
struct Unpacked {
    folder: PathBuf,
    files: usize,
    configs: BTreeMap<Digest, ImageConfig>,
    /// The digest and the size of each possible layer, by its digest before compression.
    layers: BTreeMap<Digest, (Digest, u64)>,
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

pub(super) fn digest_of(content: impl Read) -> io::Result<Digest> {
    let mut hashed = HashingReader::new(content);
    io::copy(&mut io::BufReader::with_capacity(1 << 18, &mut hashed), &mut io::sink())?;
    Ok(hashed.finish())
}

impl Unpacked {
    fn add(&mut self, entry: &mut TarEntry<'_, '_>) -> io::Result<()> {
        let (kind, size_bytes) = (entry.header().entry_type(), entry.size());
        if !kind.is_file() && !kind.is_gnu_sparse() {
            return Ok(());
        }
        self.files += 1;
        if self.files > FILES_MAX {
            return Err(invalid(format!("it has more than {FILES_MAX} files")));
        }
        let room = Room::of(&self.folder);
        let needed = size_bytes.saturating_add(ROOM_BYTES.min(room.size_bytes / 10));
        if let Some(shortage) = room.shortage(needed, self.folder.parent().unwrap_or(&self.folder))
        {
            return Err(io::Error::new(io::ErrorKind::StorageFull, shortage));
        }
        let (name, next) = (entry.path()?.into_owned(), self.folder.join("next"));
        let mut hashed = HashingReader::new(entry);
        let mut content = io::BufReader::with_capacity(1 << 18, &mut hashed);
        if io::copy(&mut content, &mut File::create(&next)?)? < size_bytes {
            return Err(invalid("it is truncated".to_owned()));
        }
        let digest = hashed.finish();
        let named = name.file_name().and_then(|name| Digest::from_hex(name.to_str()?).ok());
        if named.is_some_and(|named| named != digest) {
            return Err(invalid(format!("its file {name:?} is damaged")));
        }
        let text = (size_bytes <= DOCUMENT_BYTES_MAX).then(|| fs::read(&next)).transpose()?;
        if let Some(config) = text.and_then(|text| ImageConfig::read(&text).ok()) {
            self.configs.insert(digest, config);
        } else if let Ok(diff_id) = decompressed(File::open(&next)?).and_then(digest_of) {
            self.layers.insert(diff_id, (digest, size_bytes));
            fs::rename(next, self.folder.join(digest.to_hex()))?;
        }
        Ok(())
    }

    /// Moves the layers of the images for this host to their places.
    fn keep(&self, content: &LocalContent) -> io::Result<Imported> {
        let here = std::env::consts::ARCH;
        let own = self.configs.iter().filter(|(_, own)| own.platform.architecture() == Some(here));
        let (mut images, mut layers) = (Vec::new(), BTreeMap::new());
        for (id, config) in own {
            images.push(*id);
            for diff_id in &config.rootfs.diff_ids {
                let lacks = || invalid(format!("its layer {diff_id} is missing or damaged"));
                layers.insert(diff_id, self.layers.get(diff_id).ok_or_else(lacks)?);
            }
        }
        if self.configs.is_empty() {
            return Err(invalid("it has no container image".to_owned()));
        }
        if images.is_empty() {
            return Err(invalid(format!("it has no container image for {here}")));
        }
        for (diff_id, (digest, _)) in &layers {
            let (file, layer) = (self.folder.join(digest.to_hex()), content.layer(diff_id));
            File::open(&file)?.sync_all()?;
            removed(fs::remove_file(&layer))?;
            fs::hard_link(&file, layer)?;
            fs::rename(file, content.imported.join(digest.to_hex()))?;
        }
        fs::write(content.import_mark(), images.len().to_string())?;
        File::open(&content.imported)?.sync_all()?;
        let bytes = layers.values().map(|(_, bytes)| bytes).sum();
        Ok(Imported { images, layers: layers.len(), bytes })
    }
}

/// Reads an OCI archive or one of `docker save`, which may be compressed, into an agent's folder.
///
/// # Errors
/// If the archive is damaged, has no image for this host or does not fit. Nothing is kept then.
pub fn import(data: &Path, archive: impl Read) -> io::Result<Imported> {
    let content = LocalContent::new(&data.join("images"));
    fs::create_dir_all(&content.imported)?;
    let turn = File::open(&content.imported)?;
    turn.lock()?;
    let mut unpacked = Unpacked { folder: content.imported.join(PARTIAL), ..Default::default() };
    remove_tree(&unpacked.folder)?;
    fs::create_dir(&unpacked.folder)?;
    let read = decompressed(archive).and_then(|plain| {
        tar_file::each(plain, u64::MAX, |entry| unpacked.add(entry)).map_err(|error| {
            match error.kind() {
                io::ErrorKind::UnexpectedEof => invalid("it is truncated".to_owned()),
                // The library's message would quote the bytes.
                _ if unpacked.files == 0 => invalid("it is not a tar file".to_owned()),
                _ => error,
            }
        })
    });
    let imported = read.and_then(|()| unpacked.keep(&content));
    remove_tree(&unpacked.folder)?;
    imported
}

/// The folder of an import that has not ended.
const PARTIAL: &str = "partial";

/// Removes the files of an import that was interrupted.
pub(super) fn remove_remains(content: &LocalContent) {
    if let Ok(turn) = File::open(&content.imported)
        && turn.try_lock().is_ok()
    {
        drop(remove_tree(&content.imported.join(PARTIAL)));
    }
}
