//! The files, variables and paths of this machine. Only those that a project asks for are recorded, and sent.

use super::{dotted, invalid};
use crate::failure::Failure;
use api::v1;
use artifact::content::{ContentEntry, PackedContent, folder_entries};
use manifest::{
    deploy::compose::check_link,
    import::compose::{
        FILE_MAX_BYTES, HasPassword, Options, PathKind, ProjectFiles, SHIPPED_FILES_MAX,
        SHIPPED_MAX_BYTES, Shipped, Translation, looks_like_data, normalise,
    },
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
};

pub(super) struct LocalFiles {
    /// The absolute path of the project's folder.
    folder: String,
    environment: fn(&str) -> Option<String>,
    files: RefCell<BTreeMap<String, Vec<u8>>>,
    variables: RefCell<BTreeMap<String, String>>,
    paths: RefCell<BTreeMap<String, v1::MountedPath>>,
}

impl LocalFiles {
    pub(super) fn new(folder: String, environment: fn(&str) -> Option<String>) -> Self {
        let (files, variables, paths) = Default::default();
        Self { folder, environment, files, variables, paths }
    }

    /// Adds a file that is not on the disk.
    pub(super) fn provide(&self, path: &str, bytes: Vec<u8>) {
        self.files.borrow_mut().insert(path.to_owned(), bytes);
    }

    /// The place of a path of the project on this machine.
    pub(super) fn place(&self, path: &str) -> PathBuf {
        normalise(&Path::new(&self.folder).join(path).to_string_lossy()).into()
    }

    /// Adds the recording to the options of a project.
    pub(super) fn into_project(self, mut project: v1::ComposeProject) -> v1::ComposeProject {
        for (path, bytes) in self.files.into_inner() {
            match String::from_utf8(bytes) {
                Ok(text) => _ = project.files.insert(path, text),
                Err(other) => _ = project.binary_files.insert(path, other.into_bytes().into()),
            }
        }
        v1::ComposeProject {
            variables: self.variables.into_inner(),
            paths: self.paths.into_inner(),
            ..project
        }
    }

    /// Packs the shipped paths and records their digests. Also returns the warnings about their files.
    pub(super) fn pack(
        &self,
        translation: &Translation,
        options: &Options,
    ) -> Result<(Vec<PackedContent>, Vec<v1::Warning>), Failure> {
        let (mut contents, mut warnings, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for shipped in &translation.shipped {
            let path = &shipped.path;
            let packed = match self.target_outside(path).filter(|_| !options.is_asked(path)) {
                Some(target) => Err(io::Error::other(format!(
                    "it is a link to {}, outside the project, which only --ship {} uploads",
                    target.display(),
                    dotted(path)
                ))),
                None => self.pack_one(shipped, &mut warnings),
            };
            match packed {
                Ok(content) => {
                    let mut paths = self.paths.borrow_mut();
                    let facts = paths.entry(path.clone()).or_default();
                    facts.digest = content.digest.to_string();
                    facts.archive_bytes = content.manifest.len() as u64;
                    facts.secret_files = shipped.secret_files.iter().cloned().collect();
                    contents.push(content);
                }
                Err(error) => errors.push(shipped.place.error(
                    format!("{} cannot be shipped: {error}", dotted(path)),
                    format!("correct that, or make it a volume with --volume {}", dotted(path)),
                )),
            }
        }
        if errors.is_empty() { Ok((contents, warnings)) } else { Err(invalid(errors)) }
    }

    /// The real place of a path that only seems to be in the project's folder.
    fn target_outside(&self, path: &str) -> Option<PathBuf> {
        let (real, folder) =
            (self.place(path).canonicalize().ok()?, fs::canonicalize(&self.folder).ok()?);
        (self.place(path).starts_with(&self.folder) && !real.starts_with(folder)).then_some(real)
    }

    /// The entries of an archive, with all passwords.
    fn entries(&self, shipped: &Shipped) -> io::Result<BTreeMap<String, ContentEntry>> {
        let mut entries = folder_entries(&self.place(&shipped.path), &shipped.excluded)?;
        if shipped.is_file {
            let file = entries.remove("").map(|file| (shipped.name().to_owned(), file));
            entries.extend(file);
        }
        Ok(entries)
    }

    fn pack_one(
        &self,
        shipped: &Shipped,
        warnings: &mut Vec<v1::Warning>,
    ) -> io::Result<PackedContent> {
        let mut entries = self.entries(shipped)?;
        warnings.extend(entries.iter_mut().filter_map(|(inner, entry)| match entry {
            ContentEntry::File { bytes, .. } => shipped.prepare(inner, bytes),
            ContentEntry::Link(target) => check_link(shipped, inner, target),
            ContentEntry::Folder(_) => None,
        }));
        PackedContent::of_entries(entries)
    }
}

/// The facts about a folder. Links are not followed, and counting ends when the folder is too large or has data.
fn measure(root: &Path) -> v1::MountedPath {
    let mut facts = v1::MountedPath { is_folder: true, ..Default::default() };
    let mut open = vec![PathBuf::from(".")];
    while let Some(folder) = open.pop() {
        let with_data = |facts, inner: &Path| v1::MountedPath {
            data_file: normalise(&inner.to_string_lossy()),
            ..facts
        };
        // A container that runs as another user leaves files that this one cannot read.
        let Ok(entries) = fs::read_dir(root.join(&folder)) else {
            return with_data(facts, &folder);
        };
        for entry in entries {
            let Ok((found, entry)) = entry.and_then(|entry| Ok((entry.metadata()?, entry))) else {
                return with_data(facts, &folder);
            };
            let inner = folder.join(entry.file_name());
            let is_plain = found.is_dir()
                || found.is_symlink()
                || found.is_file() && fs::File::open(entry.path()).is_ok();
            facts.files += u64::from(!found.is_dir());
            facts.size_bytes += if found.is_file() { found.len() } else { 0 };
            if !is_plain || looks_like_data(&entry.file_name().to_string_lossy()) {
                return with_data(facts, &inner);
            }
            if facts.files > SHIPPED_FILES_MAX || facts.size_bytes > SHIPPED_MAX_BYTES {
                return facts;
            }
            open.extend(found.is_dir().then_some(inner));
        }
    }
    facts
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

impl ProjectFiles for LocalFiles {
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        if let Some(known) = self.files.borrow().get(path) {
            return Ok(Some(known.clone()));
        }
        let mut bytes = Vec::new();
        let file = fs::File::open(self.place(path));
        match file.and_then(|file| file.take(FILE_MAX_BYTES as u64 + 1).read_to_end(&mut bytes)) {
            Ok(_) => self.provide(path, bytes.clone()),
            Err(error) if is_missing(&error) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        }
        Ok(Some(bytes))
    }

    fn variable(&self, name: &str) -> Option<String> {
        let value = (self.environment)(name)?;
        self.variables.borrow_mut().insert(name.to_owned(), value.clone());
        Some(value)
    }

    fn secret_files(&self, shipped: &Shipped, has_password: HasPassword<'_>) -> BTreeSet<String> {
        // Packing reports the error.
        let entries = self.entries(shipped).unwrap_or_default().into_iter();
        let found = entries.filter(|(inner, entry)| {
            matches!(entry, ContentEntry::File { bytes, .. } if has_password(inner, bytes))
        });
        found.map(|(inner, _)| inner).collect()
    }

    fn inspect(&self, path: &str) -> PathKind {
        let mut paths = self.paths.borrow_mut();
        if let Some(known) = paths.get(path) {
            return known.into();
        }
        let facts = match fs::metadata(self.place(path)) {
            Ok(found) if !found.is_dir() => {
                v1::MountedPath { size_bytes: found.len(), ..Default::default() }
            }
            Err(error) if is_missing(&error) => return PathKind::Missing,
            _ => measure(&self.place(path)),
        };
        PathKind::from(&*paths.entry(path.to_owned()).or_insert(facts))
    }
}
