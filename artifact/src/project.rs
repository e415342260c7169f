//! The folder of a Compose project in memory, as a control node gets it in a request or in an archive.

use crate::{
    archive::{is_archive, is_gzip},
    content::ContentEntry,
    read_budget::too_large,
    tar_file,
};
use flate2::read::MultiGzDecoder;
use std::{
    collections::BTreeMap,
    io::{self, Read},
};
use tar::EntryType;

/// Most files, folders and links of a project.
pub const ENTRIES_MAX: usize = 50_000;
/// Most bytes of an archive when it is unpacked.
const UNPACKED_MAX: u64 = 256 << 20;
/// Most bytes that are kept of all paths and contents, and of one file. Of further files only the size is kept.
const KEPT_MAX: u64 = 32 << 20;
const FILE_MAX: u64 = 8 << 20;
const PATHS_BYTES_MAX: usize = 8 << 20;
/// Most links on the way to a file.
const LINKS_MAX: usize = 16;
/// The bits of a mode that give the type of a file, and their value for a link.
const TYPE_BITS: u32 = 0o170_000;
const LINK_TYPE: u32 = 0o120_000;

/// A file, folder or link of a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProjectEntry {
    /// It is there with its content.
    Kept(ContentEntry),
    /// A file of which only the size is known.
    Withheld(u64),
}

impl ProjectEntry {
    /// A file. Without a mode, as from a browser or from Windows, a script is executable.
    pub fn file(mode: Option<u32>, bytes: Vec<u8>) -> Self {
        let mode = mode.unwrap_or(if bytes.starts_with(b"#!") { 0o755 } else { 0o644 });
        Self::Kept(ContentEntry::File { mode, bytes })
    }

    /// The size of a file, and 0 for the others.
    pub fn size(&self) -> u64 {
        match self {
            Self::Kept(ContentEntry::File { bytes, .. }) => bytes.len() as u64,
            Self::Kept(_) => 0,
            Self::Withheld(size) => *size,
        }
    }

    /// Whether it is a folder.
    pub fn is_folder(&self) -> bool {
        matches!(self, Self::Kept(ContentEntry::Folder(_)))
    }
}

/// The entries of a project by path. A folder with entries needs none of its own.
#[derive(Default)]
pub struct ProjectFolder {
    entries: BTreeMap<String, ProjectEntry>,
    kept_bytes: u64,
    path_bytes: usize,
}

/// Whether these bytes are a zip file or a tar archive.
pub fn is_packed(bytes: &[u8]) -> bool {
    is_zip(bytes) || is_archive(bytes)
}

fn is_zip(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PK\x03\x04")
}

/// A path without `.` and empty parts.
fn cleaned(path: &str) -> String {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>().join("/")
}

impl ProjectFolder {
    /// Unpacks an archive. If all of it is in one folder, returns the entries of that folder, and its name.
    ///
    /// # Errors
    /// If it is damaged, or has a path with `..`. The kind is `FileTooLarge` beyond a limit.
    pub fn unpack(archive: &[u8]) -> io::Result<(Self, Option<String>)> {
        let mut folder = Self::default();
        if is_zip(archive) { folder.read_zip(archive) } else { folder.read_tar(archive) }?;
        let first = folder.entries.keys().next().and_then(|path| path.split('/').next());
        let top = first.unwrap_or_default().to_owned();
        let prefix = format!("{top}/");
        let is_inside = |(path, entry): (&String, &ProjectEntry)| {
            path.starts_with(&prefix) || *path == top && entry.is_folder()
        };
        if top.is_empty() || !folder.entries.iter().all(is_inside) {
            return Ok((folder, None));
        }
        let inner =
            |(path, entry): (String, _)| Some((path.strip_prefix(&prefix)?.to_owned(), entry));
        let entries = folder.entries.into_iter().filter_map(inner).collect();
        Ok((Self { entries, ..folder }, Some(top)))
    }

    /// Adds an entry, or replaces one.
    ///
    /// # Errors
    /// `FileTooLarge` if there are too many.
    pub fn insert(&mut self, path: String, entry: ProjectEntry) -> io::Result<()> {
        self.path_bytes += path.len();
        if let ProjectEntry::Kept(ContentEntry::Link(target)) = &entry {
            self.path_bytes += target.len();
        }
        if self.entries.len() >= ENTRIES_MAX || self.path_bytes > PATHS_BYTES_MAX {
            let size = PATHS_BYTES_MAX >> 20;
            let message =
                format!("it has more than {ENTRIES_MAX} files, or {size} MiB of their names");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        self.entries.insert(path, entry);
        Ok(())
    }

    /// The entry at a path that has no links.
    pub fn get(&self, path: &str) -> Option<&ProjectEntry> {
        self.entries.get(path)
    }

    /// The entries at any depth of a folder, by their paths in it. The empty path is the project's folder.
    pub fn below(&self, folder: &str) -> impl Iterator<Item = (&str, &ProjectEntry)> + use<'_> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let entries = self.entries.range(prefix.clone()..);
        let inner =
            entries.map_while(move |(path, entry)| Some((path.strip_prefix(&prefix)?, entry)));
        // A request may also have files from the folders around the project.
        inner.filter(|(path, _)| !path.starts_with("../"))
    }

    /// The path to which links lead. `None` if one leaves the project, or if they form a circle.
    pub fn resolve(&self, path: &str) -> Option<String> {
        if path.starts_with('/') || path.starts_with("..") {
            // A request may have such a file under this name.
            return Some(path.to_owned());
        }
        let (mut done, mut links) = (Vec::new(), 0);
        let mut open: Vec<&str> = path.rsplit('/').collect();
        while let Some(part) = open.pop() {
            match part {
                "" | "." => continue,
                ".." => _ = done.pop()?,
                name => done.push(name),
            }
            if let Some(ProjectEntry::Kept(ContentEntry::Link(target))) = self.get(&done.join("/"))
            {
                links += 1;
                if links > LINKS_MAX || target.starts_with('/') {
                    return None;
                }
                done.pop();
                open.extend(target.rsplit('/'));
            }
        }
        Some(done.join("/"))
    }

    /// Adds an entry of an archive, unless macOS has added it there.
    fn add(&mut self, path: &str, entry: ProjectEntry) -> io::Result<()> {
        let path = cleaned(path);
        if path.split('/').any(|part| part == "..") {
            return Err(io::Error::other(format!("{path:?} leaves the folder")));
        }
        let is_added = |part: &str| part == "__MACOSX" || part.starts_with("._");
        if path.is_empty() || path.split('/').any(is_added) {
            Ok(())
        } else {
            self.insert(path, entry)
        }
    }

    /// Whether the content of a file is kept, which then counts. That of Git would take the room of the others.
    fn reserve(&mut self, path: &str, size: u64) -> bool {
        let fits = size <= FILE_MAX && self.kept_bytes + size <= KEPT_MAX;
        let is_kept = fits && !path.split('/').any(|part| part == ".git");
        self.kept_bytes += if is_kept { size } else { 0 };
        is_kept
    }

    fn read_tar(&mut self, archive: &[u8]) -> io::Result<()> {
        let mut plain: Box<dyn Read + '_> = if is_gzip(archive) {
            Box::new(MultiGzDecoder::new(archive))
        } else {
            Box::new(archive)
        };
        tar_file::each(&mut plain, UNPACKED_MAX, |entry| {
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let target = entry.link_name_bytes().unwrap_or_default();
            let target = String::from_utf8_lossy(&target).into_owned();
            let (mode, size) = (entry.header().mode()?, entry.size());
            let found = match entry.header().entry_type() {
                EntryType::Directory => ProjectEntry::Kept(ContentEntry::Folder(mode)),
                EntryType::Symlink => ProjectEntry::Kept(ContentEntry::Link(target)),
                EntryType::Link => self.copy_of(&path, &cleaned(&target))?,
                EntryType::Regular if self.reserve(&path, size) => {
                    ProjectEntry::file(Some(mode), tar_file::content(entry, FILE_MAX)?)
                }
                _ => ProjectEntry::Withheld(size),
            };
            self.add(&path, found)
        })?;
        // The checksum of gzip is at its end.
        if io::copy(&mut plain.take(KEPT_MAX), &mut io::sink())? == KEPT_MAX {
            return Err(too_large("after its end it has", KEPT_MAX));
        }
        Ok(())
    }

    /// The entry for a hard link.
    fn copy_of(&mut self, path: &str, target: &str) -> io::Result<ProjectEntry> {
        let missing = || io::Error::other(format!("{path:?} is a link to a file that it lacks"));
        let size = self.get(target).ok_or_else(missing)?.size();
        if !self.reserve(path, size) {
            return Ok(ProjectEntry::Withheld(size));
        }
        self.get(target).cloned().ok_or_else(missing)
    }

    fn read_zip(&mut self, archive: &[u8]) -> io::Result<()> {
        let mut zip = zip::ZipArchive::new(io::Cursor::new(archive)).map_err(io::Error::other)?;
        for index in 0..zip.len() {
            let file = zip.by_index(index).map_err(io::Error::other)?;
            // Some programs for Windows write its separator.
            let path = String::from_utf8_lossy(file.name_raw()).replace('\\', "/");
            let (mode, size) = (file.unix_mode(), file.size());
            let found = if path.ends_with('/') {
                ProjectEntry::Kept(ContentEntry::Folder(mode.unwrap_or(0o755)))
            } else if self.reserve(&path, size) {
                let mut bytes = Vec::new();
                if file.take(size + 1).read_to_end(&mut bytes)? as u64 != size {
                    return Err(io::Error::other(format!(
                        "{path:?} does not have its stated size"
                    )));
                }
                if mode.is_some_and(|mode| mode & TYPE_BITS == LINK_TYPE) {
                    ProjectEntry::Kept(ContentEntry::Link(String::from_utf8_lossy(&bytes).into()))
                } else {
                    ProjectEntry::file(mode, bytes)
                }
            } else {
                ProjectEntry::Withheld(size)
            };
            self.add(&path, found)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn tar(files: &[(&str, &[u8])], links: &[(&str, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        let header = |kind, size| {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(size);
            header.set_mode(0o640);
            header
        };
        for (path, bytes) in files {
            let mut header = header(EntryType::Regular, bytes.len() as u64);
            archive.append_data(&mut header, path, *bytes).unwrap();
        }
        for (path, target) in links {
            archive.append_link(&mut header(EntryType::Symlink, 0), path, target).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn tar_and_zip_give_the_entries_of_their_only_folder() {
        let files: [(&str, &[u8]); 3] =
            [("shop/.env", b"A=1"), ("shop/conf/a", b"a"), ("__MACOSX/shop/._a", b"x")];
        let mut zip = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
        for (path, bytes) in files {
            let options = zip::write::SimpleFileOptions::default().unix_permissions(0o640);
            zip.start_file(path, options).unwrap();
            zip.write_all(bytes).unwrap();
        }
        for archive in [tar(&files, &[]), zip.finish().unwrap().into_inner()] {
            assert!(is_packed(&archive));
            let (folder, name) = ProjectFolder::unpack(&archive).unwrap();
            let sizes: Vec<_> =
                folder.below("").map(|(path, entry)| (path, entry.size())).collect();
            assert_eq!((name.as_deref(), sizes), (Some("shop"), vec![(".env", 3), ("conf/a", 1)]));
            assert!(ProjectFolder::unpack(&archive[..archive.len().min(1_026) / 2]).is_err());
        }
    }

    #[test]
    fn links_are_followed_only_inside_the_project() {
        let links = [("a/in", "../conf"), ("out", "../etc"), ("root", "/etc"), ("loop", "loop")];
        let (folder, _) = ProjectFolder::unpack(&tar(&[("conf/x", b"x")], &links)).unwrap();
        assert_eq!(folder.resolve("a/in/x").as_deref(), Some("conf/x"));
        assert_eq!(folder.resolve(".").as_deref(), Some(""));
        for path in ["out", "root/passwd", "loop"] {
            assert_eq!(folder.resolve(path), None, "{path}");
        }
    }

    #[test]
    fn large_files_take_no_memory() {
        let large = vec![0; FILE_MAX as usize + 1];
        let archive = tar(&[("compose.yaml", b""), ("data/db", &large), (".git/HEAD", b"x")], &[]);
        let (folder, _) = ProjectFolder::unpack(&archive).unwrap();
        assert_eq!(folder.get("data/db"), Some(&ProjectEntry::Withheld(FILE_MAX + 1)));
        assert_eq!(
            (folder.get(".git/HEAD"), folder.kept_bytes),
            (Some(&ProjectEntry::Withheld(1)), 0)
        );
    }
}
