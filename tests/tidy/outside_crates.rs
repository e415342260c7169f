//! An outside crate may be used only in the crates that are listed for it.

use crate::tree::{LAYERS, manifest};
use std::collections::BTreeSet;

const TESTING: &[&str] = &["simulation", "tests"];

/// Outside crates, each with the crates whose manifests may name it, besides simulation and tests. Every pair
/// is in use.
const ALLOWED_IN: &[(&str, &[&str])] = &[
    ("openraft", &["consensus"]),
    ("sled", &["storage"]),
    ("bincode", &["storage"]),
    ("ractor", &["actors"]),
    // `bench` speaks to etcd with it.
    ("prost", &["api", "bench"]),
    ("tonic", &["api", "consensus", "agent", "cli", "node", "bench"]),
    ("rustls", &["identity"]),
    ("rcgen", &["identity"]),
    ("tokio-rustls", &["identity"]),
    ("wasmtime", &["agent"]),
    ("wasmtime-wasi", &["agent"]),
    // Control nodes never speak SQL.
    ("tokio-postgres", &["agent"]),
    ("landlock", &["agent"]),
    // The agent uses it, `api` for sockets, and `muster dev` to stop the processes that it started: those are
    // children of the binary, not of an agent.
    ("nix", &["agent", "api", "bench", "muster"]),
    // Terminals, at both ends of `muster exec`, and the free space for backups.
    ("rustix", &["agent", "cli", "node"]),
    ("criterion", &["bench"]),
    ("clap", &["cli", "muster", "bench"]),
    ("anyhow", &["muster", "bench"]),
    ("rand", &["node"]),
    ("imbl", &["model"]),
];

#[test]
fn outside_crates_are_used_only_where_allowed() {
    let mut used = BTreeSet::new();
    for (krate, _) in LAYERS {
        if TESTING.contains(krate) {
            continue;
        }
        for name in named(&manifest(krate)) {
            if let Some((outside, crates)) = ALLOWED_IN.iter().find(|(outside, _)| *outside == name)
            {
                assert!(crates.contains(krate), "{name} must not be named in {krate}: {crates:?}");
                used.insert((*outside, *krate));
            }
        }
    }
    for (outside, crates) in ALLOWED_IN {
        for krate in *crates {
            assert!(
                used.contains(&(*outside, *krate)),
                "{krate} no longer names {outside}: take it off"
            );
        }
    }
}

#[test]
fn dependencies_are_found_in_every_section_and_under_an_alias() {
    let text = "[dependencies]\na = '1'\n[dev-dependencies]\nb = '1'\n[build-dependencies]\nc = '1'\n\
        [target.'cfg(unix)'.dependencies]\nd = '1'\n[target.x.dev-dependencies.e]\nversion = '1'\n\
        [dependencies.alias]\npackage = 'f'\n";
    let found = named(&text.parse().unwrap());
    assert_eq!(found.into_iter().collect::<String>(), "abcdef");
}

/// The names of the crates in all dependency sections of a manifest.
fn named(manifest: &toml::Table) -> BTreeSet<String> {
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    let targets = targets.into_iter().flat_map(|it| it.values()).filter_map(toml::Value::as_table);
    let mut found = BTreeSet::new();
    for part in targets.chain([manifest]) {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let table = part.get(section).and_then(toml::Value::as_table);
            for (name, wanted) in table.into_iter().flatten() {
                let own = wanted.get("package").and_then(toml::Value::as_str);
                found.insert(own.unwrap_or(name).to_owned());
            }
        }
    }
    found
}
