//! The list of an image's files, and its checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::{Deserialize, Serialize};

use crate::{
    ImageLimits,
    app_image::{File, Manifest, Payload, path},
};

/// Largest encoded list, in bytes. An image with a larger one is transferred as a zip.
pub const LIST_BYTES_MAX: u64 = 4 << 20;
/// Largest list as JSON, in bytes.
const TEXT_BYTES_MAX: u64 = 16 << 20;

/// The description and the files of a valid image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileList {
    /// The size of the zip.
    pub zip_bytes: u64,
    /// The result of its validation.
    pub manifest: Manifest,
    /// All files in the order of the zip's directory, so each has the same number on every node.
    pub files: Vec<ListedFile>,
}

/// A file, and the form in which the zip stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedFile {
    /// Its path, size and digest.
    pub file: File,
    /// Its size in the zip.
    pub stored_bytes: u64,
    /// Whether the zip compresses it.
    pub is_deflated: bool,
}

impl FileList {
    /// The list as JSON in gzip; `None` if it is too large.
    pub(super) fn encode(&self) -> io::Result<Option<Vec<u8>>> {
        let text = serde_json::to_vec(self)?;
        if text.len() as u64 > TEXT_BYTES_MAX {
            return Ok(None);
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&text)?;
        Ok(Some(encoder.finish()?).filter(|bytes| bytes.len() as u64 <= LIST_BYTES_MAX))
    }

    /// Reads and checks a list as a control node sends it.
    ///
    /// # Errors
    /// The reason why the list is unusable.
    pub fn decode(bytes: &[u8], limits: &ImageLimits) -> Result<Self, String> {
        let mut text = Vec::new();
        let read = GzDecoder::new(bytes).take(TEXT_BYTES_MAX + 1).read_to_end(&mut text);
        if read.map_err(|error| error.to_string())? as u64 > TEXT_BYTES_MAX {
            return Err(format!("the list has more than {TEXT_BYTES_MAX} bytes"));
        }
        Self::parse(&text, limits)
    }

    /// Reads and checks the JSON of a list.
    ///
    /// # Errors
    /// The reason why the list is unusable.
    pub fn parse(text: &[u8], limits: &ImageLimits) -> Result<Self, String> {
        let list: Self = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        // The image must not run without a setting that only a later release understands.
        if serde_json::to_vec(&list).map_err(|error| error.to_string())? != text {
            return Err("the list has the format of another release".to_owned());
        }
        list.check_files(limits)?;
        list.check_manifest(limits)?;
        Ok(list)
    }

    /// Applies the rules for the entries of a zip. A list has only plain files, so it cannot describe a link.
    fn check_files(&self, limits: &ImageLimits) -> Result<(), String> {
        if self.zip_bytes > limits.image_bytes_max || self.files.len() > limits.entries_max {
            return Err("the image is too large, or has too many files".to_owned());
        }
        let (mut paths, mut total, mut stored) = (path::PathSet::default(), 0_u64, 0_u64);
        for ListedFile { file, stored_bytes, is_deflated } in &self.files {
            let name = &file.path;
            let broken = path::broken_rule(name, limits.path_bytes_max);
            if let Some((_, detail)) = broken.or_else(|| paths.insert(name)) {
                return Err(format!("{name:?}: {detail}"));
            }
            let fits = if *is_deflated {
                *stored_bytes > 0 || file.size_bytes == 0
            } else {
                *stored_bytes == file.size_bytes
            };
            if name.ends_with('/') || !fits {
                return Err(format!("{name:?}: no zip has such a file"));
            }
            total = total.saturating_add(file.size_bytes);
            stored = stored.saturating_add(*stored_bytes);
            let by_ratio =
                limits.ratio_max.saturating_mul(*stored_bytes).max(limits.ratio_free_bytes);
            if file.size_bytes > by_ratio.min(limits.entry_bytes_max)
                || total > limits.total_bytes_max
                || stored > self.zip_bytes
            {
                return Err(format!("{name:?}: the file is too large"));
            }
        }
        Ok(())
    }

    /// Checks the paths that a driver takes from the manifest.
    fn check_manifest(&self, limits: &ImageLimits) -> Result<(), String> {
        let files: BTreeMap<&str, &File> =
            self.files.iter().map(|listed| (listed.file.path.as_str(), &listed.file)).collect();
        let mut programs = self.manifest.modules.iter().flat_map(|module| match &module.payload {
            Payload::Wasm(file) | Payload::Interpreted(_, file) => vec![file],
            Payload::Exec(by_architecture) => by_architecture.values().collect(),
        });
        if let Some(file) = programs.find(|file| files.get(file.path.as_str()) != Some(file)) {
            return Err(format!("{:?}: the program is not among the files", file.path));
        }
        let statics = self.manifest.statics.iter().map(|found| &found.folder);
        for folder in self.manifest.templates.iter().map(|found| &found.folder).chain(statics) {
            if let Some((_, detail)) = path::broken_rule(folder, limits.path_bytes_max) {
                return Err(format!("{folder:?}: {detail}"));
            }
        }
        Ok(())
    }

    /// The numbers of the files that a host of this architecture needs: all but the executables for others, and the
    /// archives of containers, which run from images of their own.
    #[must_use]
    pub fn needed(&self, architecture: &str) -> Vec<usize> {
        let mut unused: BTreeSet<&str> =
            self.manifest.containers.iter().map(|container| container.file.path.as_str()).collect();
        for module in &self.manifest.modules {
            if let Payload::Exec(files) = &module.payload {
                let others = files.iter().filter(|(built, _)| built.name() != architecture);
                unused.extend(others.map(|(_, file)| file.path.as_str()));
            }
        }
        let is_needed = |number: &usize| !unused.contains(self.files[*number].file.path.as_str());
        (0..self.files.len()).filter(is_needed).collect()
    }
}
