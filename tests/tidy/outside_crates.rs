//! An outside crate may be used only in the crates that are listed for it, and every dependency is imported.

use crate::{
    code::{all_files, code_only, is_word_part},
    tree::{LAYERS, compare, manifest},
};
use std::collections::{BTreeMap, BTreeSet};

const TESTING: &[&str] = &["simulation", "tests"];

/// The crates that the design is built on. Each must stay in use.
const REQUIRED: [&str; 10] = [
    "openraft",
    "tokio",
    "tonic",
    "sled",
    "serde",
    "bincode",
    "ractor",
    "tracing",
    "rand",
    "criterion",
];

/// Dependencies that only select features, so that `cargo run` and `cargo test` share one build.
const NOT_IMPORTED: &[&str] = &[
    "simulation: criterion",
    "simulation: goldenscript",
    "tests: criterion",
    "tests: goldenscript",
    "tests: proptest",
];

/// Outside crates, each with the crates whose manifests may name it, besides simulation and tests. Every pair
/// is in use.
const ALLOWED_IN: &[(&str, &[&str])] = &[
    ("openraft", &["consensus"]),
    ("sled", &["storage"]),
    ("bincode", &["storage"]),
    ("mimalloc", &["storage"]),
    ("ractor", &["actors"]),
    // `bench` speaks to etcd with it, and `agent` to log servers.
    ("prost", &["api", "agent", "bench"]),
    ("tonic", &["api", "consensus", "agent", "cli", "node", "bench"]),
    ("rustls", &["identity"]),
    ("rcgen", &["identity"]),
    ("curve25519-dalek", &["identity"]),
    ("tokio-rustls", &["identity"]),
    ("wasmtime", &["guard"]),
    ("wasmtime-wasi", &["guard"]),
    // Control nodes never speak SQL.
    ("tokio-postgres", &["agent"]),
    ("landlock", &["guard", "storage/restic"]),
    // Agent and guard use it, `api` for sockets, and `muster dev` to stop the processes that it started: those are
    // children of the binary, not of an agent. restic reads volumes through mounts.
    ("nix", &["agent", "guard", "api", "bench", "muster", "storage/restic"]),
    // Terminals, at both ends of `muster exec`, the free space of disks, and signals and files in memory for restic.
    ("rustix", &["agent", "guard", "cli", "node", "storage", "storage/restic"]),
    ("criterion", &["bench"]),
    ("clap", &["cli", "muster", "bench"]),
    ("anyhow", &["muster", "bench"]),
    ("rand", &["cli"]),
    ("prometheus-client", &["node"]),
    ("strsim", &["manifest"]),
    ("imbl", &["model"]),
];

#[test]
fn outside_crates_are_used_only_where_allowed() {
    let mut used = BTreeSet::new();
    for (krate, _) in LAYERS {
        if TESTING.contains(krate) {
            continue;
        }
        let names = named(&manifest(krate));
        let krate = if krate.starts_with("node/") { &"node" } else { krate };
        for name in names.into_values() {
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
fn every_dependency_is_imported() {
    let files = all_files();
    let (mut used, mut unused) = (BTreeSet::new(), Vec::new());
    for (krate, _) in LAYERS {
        let own = files.iter().filter(|(path, _)| crate_of(path) == *krate);
        let code: String = own.map(|(_, text)| code_only(text)).collect();
        for (alias, name) in named(&manifest(krate)) {
            if imports(&code, &alias) {
                used.insert(name);
            } else {
                unused.push(format!("{krate}: {alias}"));
            }
        }
    }
    compare("a crate imports each of its dependencies", &unused, NOT_IMPORTED);
    for name in REQUIRED {
        assert!(used.contains(name), "no crate imports {name}");
    }
}

#[test]
fn only_the_start_of_a_path_is_an_import() {
    for code in ["use serde_json::Value;", "f(serde_json::json!(1))", "use ::serde_json::Value;"] {
        assert!(imports(code, "serde-json"), "{code}");
    }
    for code in ["let ring = 1;", "string::new()", "use rustls::crypto::ring::sign;"] {
        assert!(!imports(code, "ring"), "{code}");
    }
}

#[test]
fn dependencies_are_found_in_every_section_and_under_an_alias() {
    let text = "[dependencies]\na = '1'\n[dev-dependencies]\nb = '1'\n[build-dependencies]\nc = '1'\n\
        [target.'cfg(unix)'.dependencies]\nd = '1'\n[target.x.dev-dependencies.e]\nversion = '1'\n\
        [dependencies.alias]\npackage = 'f'\n";
    let found = named(&text.parse().unwrap());
    assert_eq!(
        found.keys().map(String::as_str).collect::<Vec<_>>(),
        ["a", "alias", "b", "c", "d", "e"]
    );
    assert_eq!(found["alias"], "f");
}

/// The crate that compiles a file.
fn crate_of(path: &str) -> &str {
    if path.starts_with("tests/it/") {
        return "muster";
    }
    let owners = LAYERS.iter().map(|(krate, _)| *krate);
    owners.filter(|krate| path.starts_with(&format!("{krate}/"))).max().unwrap_or_default()
}

/// Whether a path in `code` begins with the crate `name`.
fn imports(code: &str, name: &str) -> bool {
    let prefix = format!("{}::", name.replace('-', "_"));
    code.match_indices(&prefix)
        .any(|(at, _)| !code[..at].trim_end_matches("::").ends_with(is_word_part))
}

/// The crates in all dependency sections of a manifest, by the names under which they are imported.
fn named(manifest: &toml::Table) -> BTreeMap<String, String> {
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    let targets =
        targets.into_iter().flat_map(toml::Table::values).filter_map(toml::Value::as_table);
    let mut found = BTreeMap::new();
    for part in targets.chain([manifest]) {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let table = part.get(section).and_then(toml::Value::as_table);
            for (name, wanted) in table.into_iter().flatten() {
                let own = wanted.get("package").and_then(toml::Value::as_str);
                found.insert(name.clone(), own.unwrap_or(name).to_owned());
            }
        }
    }
    found
}
