//! Reads the checkout: its crates, their files and manifests.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The root of the checkout.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// The crates with their layers, lowest first (ARCHITECTURE.md).
pub(crate) const LAYERS: &[(&str, u32)] = &[
    ("model", 0),
    ("planner", 1),
    ("api", 1),
    ("storage", 1),
    ("artifact", 2),
    ("identity", 2),
    ("manifest", 2),
    ("tests/tidy", 2),
    ("consensus", 3),
    ("guard", 3),
    ("api/outbound", 3),
    ("storage/restic", 3),
    ("cli", 4),
    ("agent", 4),
    ("actors", 4),
    ("what_if", 5),
    ("node/core", 5),
    ("node/fleet", 6),
    ("node/registry", 6),
    ("node/sessions", 6),
    ("node", 7),
    ("simulation", 8),
    ("bench", 8),
    ("tests", 8),
    ("muster", 9),
];

/// The layer of a crate, by its folder or its name.
pub(crate) fn layer(krate: &str) -> Option<u32> {
    let is_named = |name: &str| {
        name == krate || name.replace('/', "_") == krate || name.ends_with(&format!("/{krate}"))
    };
    LAYERS.iter().find(|(name, _)| is_named(name)).map(|(_, layer)| *layer)
}

/// A crate's manifest.
pub(crate) fn manifest(krate: &str) -> toml::Table {
    let path = root().join(krate).join("Cargo.toml");
    fs::read_to_string(path).unwrap().parse().unwrap()
}

/// Every `.rs` file of the crates, as (path from the root, text), sorted.
pub(crate) fn sources() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (krate, _) in LAYERS {
        collect(&root().join(krate), &mut found);
    }
    found.sort();
    // A nested crate is also found below its owner.
    found.dedup();
    assert!(found.len() > 50, "the walk must find the code");
    found
}

fn collect(folder: &Path, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|end| end == "rs") {
            let name = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
            found.push((name, fs::read_to_string(&path).unwrap()));
        }
    }
}

/// Compares the exceptions that were found with the known ones, in both directions.
pub(crate) fn compare(rule: &str, found: &[String], known: &[&str]) {
    let fresh: Vec<_> = found.iter().filter(|name| !known.contains(&name.as_str())).collect();
    let stale: Vec<_> =
        known.iter().filter(|name| !found.iter().any(|other| other == *name)).collect();
    assert!(fresh.is_empty(), "{rule}: {fresh:#?}");
    assert!(stale.is_empty(), "{rule}: remove these outdated exceptions from the list: {stale:#?}");
}
