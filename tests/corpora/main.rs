//! Runs the fuzzing corpora as plain tests, so that every input that fuzzing found or that was made by hand
//! stays covered.
//!
//! These are no unit tests of the decoders, because those would compile all decoders, and so most of the
//! product, twice.

mod mutate;

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    sync::Once,
};
use tests::decoders::{DECODERS, Decoder, seeds};

/// Limit for all corpora together, in bytes: they are part of the source.
const CORPORA_BYTES_MAX: u64 = 1 << 20;

/// The folder of a corpus.
fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus").join(name)
}

/// The files of a corpus by name.
fn files(name: &str) -> BTreeMap<String, Vec<u8>> {
    let Ok(found) = fs::read_dir(folder(name)) else { return BTreeMap::new() };
    let file = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().expect("names are text");
        (name, fs::read(entry.path()).expect("a file"))
    };
    found.map(|entry| file(entry.expect("an entry"))).collect()
}

thread_local! {
    /// Number of panics on this thread, including panics that only ended a task.
    static PANICS: Cell<u64> = const { Cell::new(0) };
}

/// Feeds a decoder. `None` if it panicked.
fn fed(decoder: Decoder, bytes: &[u8]) -> Option<bool> {
    static COUNTED: Once = Once::new();
    COUNTED.call_once(|| {
        let shown = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.with(|panics| panics.set(panics.get() + 1));
            shown(info);
        }));
    });
    let before = PANICS.with(Cell::get);
    let fed = panic::catch_unwind(AssertUnwindSafe(|| decoder(bytes))).ok();
    fed.filter(|_| PANICS.with(Cell::get) == before)
}

/// Compares the result of a file with its name. Returns the error, if any.
fn misjudged(decoder: Decoder, file: &str, bytes: &[u8]) -> Option<&'static str> {
    match (file.split('-').next(), fed(decoder, bytes)) {
        (_, None) => Some("broke it"),
        (Some("good"), Some(false)) => Some("was rejected"),
        (Some("bad"), Some(true)) => Some("was taken"),
        (Some("good" | "bad" | "found"), _) => None,
        _ => Some("is named neither good-, bad- nor found-"),
    }
}

#[test]
fn every_decoder_has_a_corpus_with_both_kinds_of_examples() {
    let mut bytes = 0;
    for (name, _) in DECODERS {
        let files = files(name);
        for kind in ["good-", "bad-"] {
            assert!(files.keys().any(|file| file.starts_with(kind)), "{name} has no {kind} file");
        }
        bytes += files.values().map(|content| content.len() as u64).sum::<u64>();
    }
    let known = fs::read_dir(folder("")).expect("the corpora").count();
    assert_eq!(known, DECODERS.len(), "a corpus without a decoder");
    assert!(bytes <= CORPORA_BYTES_MAX, "{bytes} bytes are too many");
}

#[test]
fn every_corpus_file_is_accepted_or_rejected_as_its_name_says() {
    let mut wrong = Vec::new();
    for (name, decoder) in DECODERS {
        for (file, bytes) in files(name) {
            wrong.extend(
                misjudged(*decoder, &file, &bytes).map(|how| format!("{name}/{file} {how}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Number of mutants for each decoder.
const MUTANTS: usize = 400;

#[test]
fn no_decoder_panics_on_mutated_corpus_files() {
    let mut broken = Vec::new();
    for (number, (name, decoder)) in DECODERS.iter().enumerate() {
        let files: Vec<_> = files(name).into_values().collect();
        let mut mutants = mutate::Mutants::new(number as u64, files.iter().map(Vec::as_slice));
        let mut row = std::iter::repeat_with(|| mutants.next()).take(MUTANTS);
        let found = row.find(|bytes| fed(*decoder, bytes).is_none());
        broken.extend(found.map(|bytes| format!("{name}: {}", hex::encode(bytes))));
    }
    assert!(broken.is_empty(), "what broke a decoder: {broken:#?}");
}

/// Checks the generated examples. `UPDATE_GOLDENFILES` writes them again.
#[test]
fn generated_examples_match_the_corpora() {
    let update = std::env::var_os("UPDATE_GOLDENFILES").is_some();
    let all = seeds::all();
    for (name, examples) in &all {
        for (file, bytes) in examples {
            let path = folder(name).join(file);
            if update {
                fs::create_dir_all(folder(name)).expect("a folder");
                fs::write(&path, bytes).expect("a file");
            }
            assert!(path.is_file(), "{} is missing: set UPDATE_GOLDENFILES", path.display());
        }
    }
    let mut wrong = Vec::new();
    for (name, examples) in all {
        let (_, decoder) = DECODERS.iter().find(|entry| entry.0 == name).expect("a decoder");
        for (file, bytes) in examples {
            wrong.extend(
                misjudged(*decoder, &file, &bytes).map(|how| format!("{name}/{file} {how}")),
            );
        }
    }
    assert!(wrong.is_empty(), "as it is written now: {wrong:#?}");
}
