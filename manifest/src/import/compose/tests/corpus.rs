//! Compares real projects with the output of Docker Compose. They are not in the repository.

use super::*;
use std::{
    fmt::Write,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// A project's folder, and a shell that has only `HOME` and `PWD`.
struct Disk(PathBuf);

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().map(Result::unwrap);
    let files = |entry: fs::DirEntry| {
        if entry.file_type().unwrap().is_dir() {
            files_below(&entry.path())
        } else {
            vec![entry.path()]
        }
    };
    let mut all: Vec<PathBuf> = entries.flat_map(files).collect();
    all.sort();
    all
}

impl ProjectFiles for Disk {
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        match fs::read(self.0.join(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| error.to_string()),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "HOME" => Some("/home/user".to_owned()),
            "PWD" => Some(self.0.display().to_string()),
            _ => None,
        }
    }

    fn inspect(&self, path: &str) -> PathKind {
        let path = self.0.join(path);
        let size = |path: &Path| fs::metadata(path).map_or(0, |metadata| metadata.len());
        if path.is_file() {
            return PathKind::File { bytes: size(&path) };
        }
        let files = files_below(&path);
        let named = files
            .iter()
            .map(|file| (file.strip_prefix(&path).unwrap().to_str().unwrap(), size(file)));
        folder(&named.collect::<Vec<_>>())
    }
}

/// The project of a file. `compose.yaml` is found without `-f`, so its override file counts.
fn project(file: &Path) -> (Disk, Options) {
    let (folder, name) = (file.parent().unwrap(), file.file_name().unwrap().to_str().unwrap());
    let files = if name == "compose.yaml" { Vec::new() } else { vec![name.to_owned()] };
    (
        Disk(folder.to_owned()),
        Options { folder: folder.display().to_string(), files, ..Options::default() },
    )
}

/// The first difference of two values.
fn difference(own: &Value, expected: &Value, path: &str) -> Option<String> {
    match (own, expected) {
        (Value::Object(own), Value::Object(expected)) => {
            own.keys().chain(expected.keys()).find_map(|key| {
                let missing = json!("(missing)");
                difference(
                    own.get(key).unwrap_or(&missing),
                    expected.get(key).unwrap_or(&missing),
                    &format!("{path}.{key}"),
                )
            })
        }
        _ => (own != expected).then(|| format!("{path} is {own}, not {expected}")),
    }
}

#[test]
fn a_corpus_is_read_as_docker_compose_reads_it() {
    let corpus = PathBuf::from(std::env::var_os("MUSTER_COMPOSE_CORPUS").unwrap_or_default());
    let needs = "name a folder of Compose projects in MUSTER_COMPOSE_CORPUS";
    if !prerequisites::require(corpus.is_dir(), needs) {
        return;
    }
    let compared = compare_portable_answers(&corpus) + compare_local_answers(&corpus);
    assert!(compared > 0, "the corpus has no answers of Docker Compose");
}

/// Compares and counts the projects that have `expected.json`, from `config --format json --no-path-resolution`, and
/// a README with its `-f`.
fn compare_portable_answers(corpus: &Path) -> usize {
    let mut all = files_below(&corpus.canonicalize().unwrap());
    all.retain(|file| file.ends_with("expected.json"));
    for file in &all {
        let readme = fs::read_to_string(file.with_file_name("README.md")).unwrap();
        let name = readme.split_once("`-f ").unwrap().1.split(' ').next().unwrap();
        let (disk, options) = project(&file.with_file_name(name));
        let mut expected: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        resolve(&mut expected, &options.folder);
        let config = load(&disk, &options).map(|project| project.config()).unwrap();
        assert_eq!(difference(&config, &expected, ""), None, "{}", file.display());
    }
    all.len()
}

fn resolve(value: &mut Value, folder: &str) {
    let is_bind = value.get("type").is_some_and(|kind| kind == "bind");
    for (key, inner) in value.as_object_mut().into_iter().flatten() {
        match inner.as_str() {
            Some(path)
                if ["context", "file"].contains(&key.as_str()) || is_bind && key == "source" =>
            {
                *inner = crate::import::compose::paths::join(folder, path).into();
            }
            _ => resolve(inner, folder),
        }
    }
    value.as_array_mut().into_iter().flatten().for_each(|item| resolve(item, folder));
}

/// Compares and counts the files `F` that have the answer of Docker Compose beside them: `F.config.json`, or
/// `F.config.error` if it rejects the file. The outcomes are written to `report.tsv` in the corpus.
fn compare_local_answers(corpus: &Path) -> usize {
    let (mut report, mut differences) = (String::new(), 0);
    for answer in files_below(corpus) {
        let Some((file, ending @ ("json" | "error"))) =
            answer.to_str().and_then(|name| name.rsplit_once(".config."))
        else {
            continue;
        };
        let expected: Option<Value> = (ending == "json")
            .then(|| serde_json::from_slice(&fs::read(&answer).unwrap()).unwrap());
        let (disk, options) = project(Path::new(file));
        let loaded = load(&disk, &options);
        let (reading, detail) = match (&loaded, &expected) {
            (Ok(project), Some(expected)) => difference(&project.config(), expected, "")
                .map_or(("equal", String::new()), |text| ("differs", text)),
            (Err(errors), Some(_)) => ("differs", line(&errors[0])),
            (Ok(_), None) => ("lenient", String::new()),
            (Err(errors), None) => ("invalid", line(&errors[0])),
        };
        differences += usize::from(reading == "differs");
        let translation = loaded.and_then(|project| translate(&project, &disk, &options));
        let outcome = match translation.and_then(|translation| apply(&translation)) {
            Ok(()) => "accepted".to_owned(),
            Err(errors) => errors.iter().map(line).collect::<Vec<_>>().join("\t"),
        };
        writeln!(report, "{file}\t{reading}\t{detail}\t{outcome}").unwrap();
    }
    if !report.is_empty() {
        fs::write(corpus.join("report.tsv"), &report).unwrap();
    }
    assert_eq!(differences, 0, "see report.tsv in the corpus");
    report.lines().count()
}
