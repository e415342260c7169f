//! Reads the paths of `-f` as the files of one request.

use super::{export::Export, import};
use crate::{
    failure::Failure,
    manifest_files::{
        check_one_input, no_manifest, read_bytes, read_files, read_text, without_repeats,
    },
    render::EMPTY_LIST,
};
use api::v1::ManifestFile;
use artifact::archive::{self, IndexEntry};
use manifest::{
    Recogniser,
    import::{among, compose::is_compose, is_foreign, is_yaml},
    text,
};
use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

/// The content of all paths.
pub(super) enum Sources {
    /// Only empty lists of `muster get -o yaml`.
    Nothing,
    /// One archive without images, which the control node unpacks.
    Archive(Vec<u8>),
    /// The files of an import.
    Foreign(Vec<ManifestFile>),
    /// Manifests.
    Manifests {
        files: Vec<ManifestFile>,
        /// The names of the files that come from archives.
        packed: BTreeSet<String>,
        /// The exports among them, with their images.
        exports: Vec<(Export, Vec<IndexEntry>)>,
    },
}

/// The content of one path.
#[derive(Default)]
struct Source {
    /// Its manifests.
    files: Vec<ManifestFile>,
    /// The files in their place in an import, which may come from subfolders and have any name.
    for_import: Option<Vec<ManifestFile>>,
    is_packed: bool,
    has_only_lists: bool,
}

impl Source {
    fn of_path(path: &Path) -> Result<Self, Failure> {
        let mut files = read_files(path)?;
        let mut has_only_lists = !files.is_empty();
        for file in &mut files {
            has_only_lists &=
                remove_empty_lists(&mut file.text) && text::split(&file.text).is_empty();
        }
        let searches = path.is_dir() && !has_only_lists;
        let for_import = if searches { import::files_below(path, &files)? } else { None };
        Ok(Self { files, for_import, is_packed: false, has_only_lists })
    }

    /// An archive beside other paths. A request has room for one only, so it is unpacked here.
    fn of_archive(path: &Path) -> Result<Self, Failure> {
        let unreadable = |why: String| {
            let message = format!("{} cannot be read: {why}", path.display());
            Failure::usage(message, "unpack it, and name its folder").at("file")
        };
        let entries = archive::files(&read_bytes(path)?);
        let mut all = Vec::new();
        for (name, bytes) in entries.map_err(|error| unreadable(error.to_string()))? {
            match text::decode(&bytes) {
                Ok(text) => {
                    all.push(ManifestFile { name: format!("{}/{name}", path.display()), text })
                }
                Err(line) if is_yaml(&name) => {
                    return Err(unreadable(format!("line {line} of {name} is not valid UTF-8")));
                }
                Err(_) => {}
            }
        }
        let files = all.iter().filter(|file| is_yaml(&file.name)).cloned().collect();
        Ok(Self { files, for_import: Some(all), is_packed: true, has_only_lists: false })
    }

    fn is_foreign(&self) -> bool {
        match &self.for_import {
            Some(files) => import::has_foreign(files),
            None => self.files.iter().any(|file| is_foreign(&file.text)),
        }
    }
}

/// The first bytes of a path that is an archive. A pipe can be read only once, so it is none.
fn archive_head(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    File::open(Some(path).filter(|path| path.is_file())?)
        .ok()?
        .take(512)
        .read_to_end(&mut head)
        .ok()?;
    archive::is_archive(&head).then_some(head)
}

/// Reads the paths in their order. A file that several of them name counts once.
pub(super) fn read(paths: &[PathBuf]) -> Result<Sources, Failure> {
    check_one_input(paths)?;
    let (mut sources, mut exports) = (Vec::new(), Vec::new());
    for path in paths {
        let Some(head) = archive_head(path) else {
            sources.push(Source::of_path(path)?);
            continue;
        };
        sources.push(match Export::open(path, archive::is_gzip(&head))? {
            Some(export) => {
                let (files, images) = (vec![export.manifests()?], export.images()?);
                exports.push((export, images));
                Source { files, is_packed: true, ..Source::default() }
            }
            None if paths.len() == 1 => return read_bytes(path).map(Sources::Archive),
            None => Source::of_archive(path)?,
        });
    }
    if sources.iter().all(|source| source.has_only_lists) {
        return Ok(Sources::Nothing);
    }
    if sources.iter().any(Source::is_foreign) {
        if !exports.is_empty() {
            let message = "an export cannot be applied with files of Open Edge Platform".to_owned();
            return Err(Failure::usage(message, "apply one after the other").at("file"));
        }
        return Ok(Sources::Foreign(for_import(sources)));
    }
    // After the import, whose files of values may have `services` too.
    for (path, source) in paths.iter().zip(&sources) {
        check_manifests(path, source)?;
    }
    let packed = sources.iter().filter(|source| source.is_packed).flat_map(|source| &source.files);
    let packed = packed.map(|file| file.name.clone()).collect();
    let files = without_repeats(sources.into_iter().flat_map(|source| source.files).collect());
    Ok(Sources::Manifests { files, packed, exports })
}

/// A warning for each folder among the paths whose subfolders have manifests that no path names.
pub(super) fn skipped(paths: &[PathBuf]) -> Vec<String> {
    let named: BTreeSet<_> = paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let is_named = |path: &Path| path.canonicalize().is_ok_and(|real| named.contains(&real));
    let mut recogniser = Recogniser::default();
    let mut warnings = Vec::new();
    for folder in paths.iter().filter(|path| path.is_dir()) {
        // The subfolders are not applied, so their errors do not count.
        let mut files = import::walk(folder).unwrap_or_default();
        files.retain(|file| {
            is_yaml(&file.to_string_lossy())
                && !is_named(file)
                && !file.parent().is_some_and(is_named)
                && read_text(file).is_ok_and(|text| recogniser.has_manifest(&text))
        });
        let Some(first) = files.first() else { continue };
        let more =
            if files.len() > 1 { format!(" and {} more", files.len() - 1) } else { String::new() };
        warnings.push(format!(
            "warning: manifests in subfolders are skipped: {}{more}; name their folders with -f too",
            first.display()
        ));
    }
    warnings
}

/// The files of an import. A document of one path may name a values file of another.
fn for_import(sources: Vec<Source>) -> Vec<ManifestFile> {
    let named = sources.iter().filter(|source| source.for_import.is_none());
    let mut kept: BTreeSet<String> =
        named.flat_map(|source| &source.files).map(|file| file.name.clone()).collect();
    let all = sources.into_iter().flat_map(|source| source.for_import.unwrap_or(source.files));
    let mut all = without_repeats(all.collect());
    kept.extend(among(all.clone()).into_iter().map(|file| file.name));
    all.retain(|file| kept.contains(&file.name));
    all
}

/// Rejects a Compose file, and a path without manifests: the program that writes it may have failed.
fn check_manifests(path: &Path, source: &Source) -> Result<(), Failure> {
    let mut files = source.files.iter();
    if let Some(file) = files.find(|file| file.text.contains("services") && is_compose(&file.text))
    {
        let remedy =
            format!("use `muster deploy {0}`, or `muster convert {0}` to get manifests", file.name);
        let message = format!("{} is a Compose file, not a manifest", file.name);
        return Err(Failure::usage(message, &remedy).at("file"));
    }
    match no_manifest(path, &source.files) {
        Some(failure) if !source.has_only_lists => Err(failure),
        _ => Ok(()),
    }
}

/// Returns whether there were any. Their lines stay, so that errors name the right ones.
fn remove_empty_lists(text: &mut String) -> bool {
    let is_list = |line: &str| line.trim_end() == EMPTY_LIST;
    let found = text.lines().any(is_list);
    if found {
        *text = text
            .split_inclusive('\n')
            .map(|line| if is_list(line) { "\n" } else { line })
            .collect();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const CLUSTER: &str = "apiVersion: muster/v1\nkind: Cluster\nmetadata: {name: north}\n";
    const APPLICATION: &str =
        "specSchema: Application\nprofiles:\n- valuesFileName: ../common/values.txt\n";

    /// The kind of request for these paths and the names of its files, or the message of its error.
    fn read_among(paths: &[&str]) -> Result<String, String> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("a.yaml", CLUSTER),
            ("site/b.yaml", CLUSTER),
            ("site/c.yaml", CLUSTER),
            ("list.yaml", "items: []\n"),
            ("empty.yaml", ""),
            ("web/app.yaml", APPLICATION),
            ("common/values.txt", "a: 1\n"),
            ("common/notes.md", "unused\n"),
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let (before, after) = archive::frame("d.yaml", CLUSTER.len() as u64).unwrap();
        let packed = [&before[..], CLUSTER.as_bytes(), &after[..], &archive::END[..]].concat();
        fs::write(root.path().join("more.tar"), packed).unwrap();
        let paths: Vec<_> = paths.iter().map(|path| root.path().join(path)).collect();
        let short = |text: &str| text.replace(&format!("{}/", root.path().display()), "");
        let (kind, files) = match read(&paths).map_err(|failure| short(&failure.message))? {
            Sources::Nothing => ("nothing", Vec::new()),
            Sources::Archive(_) => ("archive", Vec::new()),
            Sources::Foreign(files) => ("import", files),
            Sources::Manifests { files, .. } => ("manifests", files),
        };
        Ok(files.iter().fold(kind.to_owned(), |all, file| format!("{all} {}", short(&file.name))))
    }

    #[test]
    fn several_paths_make_one_request() {
        for (paths, request) in [
            (&["site/c.yaml", "a.yaml", "site"][..], "manifests site/c.yaml a.yaml site/b.yaml"),
            (&["more.tar", "a.yaml"], "manifests more.tar/d.yaml a.yaml"),
            (&["more.tar"], "archive"),
            (&["web", "common"], "import web/app.yaml common/values.txt"),
            (&["list.yaml", "list.yaml"], "nothing"),
            (&["list.yaml", "a.yaml"], "manifests list.yaml a.yaml"),
        ] {
            assert_eq!(read_among(paths).unwrap(), request);
        }
    }

    #[test]
    fn manifests_in_subfolders_get_a_warning_unless_a_path_names_them() {
        let root = tempfile::tempdir().unwrap();
        let (top, inner) = (root.path().to_owned(), root.path().join("inner"));
        fs::create_dir(&inner).unwrap();
        for (path, text) in
            [("a.yaml", CLUSTER), ("inner/a.yaml", "a: 1"), ("inner/b.yaml", CLUSTER)]
        {
            fs::write(top.join(path), text).unwrap();
        }
        let warnings = skipped(std::slice::from_ref(&top));
        assert!(warnings[0].contains("inner/b.yaml; "), "{warnings:?}");
        assert!(skipped(&[top, inner]).is_empty());
    }

    #[test]
    fn a_path_without_manifests_fails_beside_others_too() {
        let message = read_among(&["a.yaml", "empty.yaml"]).unwrap_err();
        assert_eq!(message, "empty.yaml: there is no manifest");
        let twice = read(&["-", "-"].map(PathBuf::from)).err().unwrap();
        assert_eq!(twice.message, "standard input can be read only once");
    }
}
