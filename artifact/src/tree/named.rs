//! Selects the files at a path that a manifest names, as the command line does on a disk, and identifies them by a digest.
//!
//! That digest is not the one of the packed files. It needs no packing, and depends on no compressor. Content versions
//! and the fingerprints of Git sources follow from it, so it must stay the same in all releases.

use super::{Entry, Place, Reader, TreeError, Visit, file_name, join};
use crate::{
    Digest, Hasher,
    chart::IgnoreRules,
    content::{ContentEntry, ENTRIES_MAX, PackedContent},
};
use bytes::Bytes;
use std::{collections::BTreeMap, io};

/// The kind of thing that files are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A packed application image.
    Zip,
    /// A folder with `application.json`.
    ImageFolder,
    /// A packaged chart.
    ChartArchive,
    /// A folder with `Chart.yaml`, without the files that its `.helmignore` names.
    ChartFolder,
    /// Files of Kubernetes resources.
    Resources,
    /// One file, such as an icon or the content of a volume.
    File,
    /// A folder as the content of a volume. Its links stay links.
    Folder,
}

/// The files at a path.
#[derive(Debug)]
pub struct NamedFiles {
    form: Form,
    /// By their paths in the folder, or by the name of the one file.
    entries: Vec<(String, Entry)>,
    sources: Vec<String>,
    size: u64,
    hasher: Hasher,
}

fn has_ending(path: &str, endings: &[&str]) -> bool {
    let parts = file_name(path).rsplit_once('.');
    parts.is_some_and(|(stem, ending)| !stem.is_empty() && endings.contains(&ending))
}

fn is_yaml(path: &str) -> bool {
    has_ending(path, &["yaml", "yml", "json"])
}

impl NamedFiles {
    /// The application image, chart or Kubernetes resources at a path.
    ///
    /// # Errors
    /// If one of its files cannot be read, or is a link in an application image.
    pub fn image(reader: &Reader<'_>, path: &str) -> Result<Self, TreeError> {
        let top = reader.find(path)?;
        let has = |names: &[&str]| names.iter().any(|name| reader.has(&top, name));
        if !top.is_folder() {
            let form = match path {
                _ if has_ending(path, &["tgz"]) => Form::ChartArchive,
                _ if is_yaml(path) => Form::Resources,
                _ => Form::Zip,
            };
            Self::of_file(form, &top, path)
        } else if has(&["Chart.yaml"]) {
            Self::chart(reader, &top)
        } else if has(&["application.json", "applicaton.json"]) {
            Self::of_folder(Form::ImageFolder, reader, &top, |files, visit| {
                if visit.link.is_some() {
                    let message = format!("{:?} is a link in an application image", visit.path);
                    return Err(TreeError::Invalid(message, "replace it by a copy of its target"));
                }
                files.add(visit)
            })
        } else {
            Self::resources(reader, &top)
        }
    }

    /// The file or folder at a path, as the content of a volume.
    ///
    /// # Errors
    /// If one of its files cannot be read.
    pub fn content(reader: &Reader<'_>, path: &str) -> Result<Self, TreeError> {
        let top = reader.find(path)?;
        if !top.is_folder() {
            return Self::of_file(Form::File, &top, path);
        }
        Self::of_folder(Form::Folder, reader, &top, |files, visit| match visit.link {
            Some(target) => {
                let digest = Digest::of(target.as_bytes());
                files.push(visit.inner, Entry::Link(target.to_owned()), digest).map(|()| false)
            }
            None => files.add(visit),
        })
    }

    /// The file at a path.
    ///
    /// # Errors
    /// If it cannot be read, or is a folder.
    pub fn file(reader: &Reader<'_>, path: &str) -> Result<Self, TreeError> {
        Self::of_file(Form::File, &reader.find(path)?, path)
    }

    fn chart(reader: &Reader<'_>, top: &Place<'_>) -> Result<Self, TreeError> {
        let rules = match reader.find(&join(&top.path, ".helmignore")) {
            Err(TreeError::NotFound(_)) => IgnoreRules::read(b"")?,
            found => IgnoreRules::read(found?.bytes()?)?,
        };
        Self::of_folder(Form::ChartFolder, reader, top, |files, visit| {
            reader.spend(rules.size() * visit.inner.len() / 1_024)?;
            let is_ignored = |is_folder| rules.ignores(&visit.inner, is_folder);
            let is_left_out = match &visit.found {
                Ok(place) => is_ignored(place.is_folder()),
                Err(TreeError::Submodule(_)) => is_ignored(true),
                Err(_) => is_ignored(true) && is_ignored(false),
            };
            if is_left_out { Ok(false) } else { files.add(visit) }
        })
    }

    fn resources(reader: &Reader<'_>, top: &Place<'_>) -> Result<Self, TreeError> {
        Self::of_folder(Form::Resources, reader, top, |files, visit| {
            let name = file_name(&visit.path);
            if ["kustomization.yaml", "kustomization.yml", "Kustomization"].contains(&name) {
                let message = format!("{:?} needs Kustomize, which is not run here", visit.path);
                let remedy = "save the output of `kubectl kustomize` as a file, and name that";
                return Err(TreeError::Invalid(message, remedy));
            }
            let is_used = match &visit.found {
                Ok(place) if place.is_folder() => visit.link.is_none() && !name.starts_with('.'),
                Err(_) if visit.link.is_none() => !name.starts_with('.'),
                _ => is_yaml(name),
            };
            if is_used { files.add(visit) } else { Ok(false) }
        })
    }

    fn new(form: Form, top: &Place<'_>) -> Self {
        let mut hasher = Hasher::new();
        hasher.update(match form {
            Form::Zip => b"z",
            Form::ImageFolder => b"i",
            Form::ChartArchive => b"a",
            Form::ChartFolder => b"c",
            Form::Resources => b"r",
            Form::File => b"f",
            Form::Folder => b"d",
        });
        Self { form, entries: Vec::new(), sources: vec![top.path.clone()], size: 0, hasher }
    }

    fn of_file(form: Form, file: &Place<'_>, path: &str) -> Result<Self, TreeError> {
        let mut files = Self::new(form, file);
        files.add_file(file_name(path).to_owned(), file)?;
        Ok(files)
    }

    /// Asks for all links that are not loaded at once, so that they take one round.
    fn of_folder<'a>(
        form: Form,
        reader: &Reader<'a>,
        top: &Place<'_>,
        mut select: impl FnMut(&mut Self, Visit<'a>) -> Result<bool, TreeError>,
    ) -> Result<Self, TreeError> {
        let (mut files, mut missing) = (Self::new(form, top), Vec::new());
        reader.walk(top, |visit| match select(&mut files, visit) {
            Err(TreeError::NotLoaded(paths)) => {
                missing.extend(paths);
                Ok(false)
            }
            selected => selected,
        })?;
        if missing.is_empty() { Ok(files) } else { Err(TreeError::NotLoaded(missing)) }
    }

    /// Adds a file, or returns `true` for a folder.
    fn add(&mut self, visit: Visit<'_>) -> Result<bool, TreeError> {
        let place = visit.found?;
        self.sources.extend(visit.link.map(|_| place.path.clone()));
        if !place.is_folder() {
            self.add_file(visit.inner, &place)?;
        }
        Ok(place.is_folder())
    }

    fn add_file(&mut self, name: String, file: &Place<'_>) -> Result<(), TreeError> {
        // Only the content of a volume keeps modes.
        let executable = file.is_executable() && matches!(self.form, Form::File | Form::Folder);
        self.push(name, Entry::File { bytes: file.bytes()?.clone(), executable }, file.digest()?)
    }

    fn push(&mut self, name: String, entry: Entry, digest: Digest) -> Result<(), TreeError> {
        if self.entries.len().max(self.sources.len()) >= ENTRIES_MAX {
            return Err(TreeError::TooMany);
        }
        if !matches!(self.form, Form::Zip | Form::ChartArchive | Form::Resources) {
            self.hasher.update(name.as_bytes());
        }
        self.hasher.update(match entry {
            Entry::File { executable: true, .. } => b"\0x",
            Entry::File { .. } => b"\0f",
            _ => b"\0l",
        });
        self.hasher.update(digest.as_bytes());
        self.size += entry.size();
        self.entries.push((name, entry));
        Ok(())
    }

    /// The kind of thing that they are.
    pub fn form(&self) -> Form {
        self.form
    }

    /// Identifies the files, wherever they are.
    pub fn digest(&self) -> Digest {
        self.hasher.clone().finish()
    }

    /// Their bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The paths without links from which they come. The first is the file or folder that was named.
    pub fn sources(&self) -> &[String] {
        &self.sources
    }

    /// The files with their paths in the folder. Those of a folder come before those of its subfolders.
    pub fn files(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.entries.iter().filter_map(|(name, entry)| match entry {
            Entry::File { bytes, .. } => Some((name.as_str(), bytes)),
            _ => None,
        })
    }

    /// The files and links by their paths, with the modes that Git gives files.
    pub fn content_entries(&self) -> BTreeMap<String, ContentEntry> {
        let converted = self.entries.iter().filter_map(|(name, entry)| {
            let entry = match entry {
                Entry::File { bytes, executable } => {
                    let mode = if *executable { 0o755 } else { 0o644 };
                    ContentEntry::File { mode, bytes: bytes.to_vec() }
                }
                Entry::Link(target) => ContentEntry::Link(target.clone()),
                Entry::Submodule => return None,
            };
            Some((name.clone(), entry))
        });
        converted.collect()
    }

    /// Packs them as the content of a volume.
    ///
    /// # Errors
    /// Like [`PackedContent::of_entries`].
    pub fn pack_content(&self) -> io::Result<PackedContent> {
        let single = self.entries.first().filter(|_| self.form == Form::File);
        let file = single.map(|(name, _)| name.clone());
        Ok(PackedContent { file, ..PackedContent::of_entries(self.content_entries())? })
    }
}
