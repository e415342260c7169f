//! The release build has no features that only tests need, and overrides no functions of the C library.

use crate::tree::{LAYERS, compare, manifest, root, sources};

const FEATURES: [&str; 3] = ["planted-bugs", "fault-points", "testing"];
/// These crates enable the features for a build of the whole workspace, so that one build serves all tests.
const TESTING: [&str; 3] = ["simulation", "tests", "bench"];

#[test]
fn build_of_muster_alone_has_no_test_features() {
    let text = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let workspace: toml::Table = text.parse().unwrap();
    for wanted in FEATURES {
        assert!(!names(&workspace["workspace"], wanted), "the workspace names {wanted}");
        for (krate, _) in LAYERS.iter().filter(|(krate, _)| !TESTING.contains(krate)) {
            let manifest = manifest(krate);
            for (section, value) in &manifest {
                let is_named = !matches!(section.as_str(), "features" | "dev-dependencies")
                    && names(value, wanted);
                assert!(!is_named, "[{section}] of {krate}/Cargo.toml names {wanted}");
                let depends = |section: &&str| {
                    value.as_table().is_some_and(|table| table.contains_key(*section))
                };
                let is_testing = section == "dependencies" && TESTING.iter().any(depends);
                assert!(!is_testing, "{krate} depends on a crate that is only for tests");
            }
            let features = manifest.get("features").and_then(|features| features.as_table());
            for (feature, value) in features.into_iter().flatten() {
                let brings = feature != wanted && names(value, wanted);
                assert!(!brings, "{feature} of {krate} brings {wanted}");
            }
        }
    }
}

#[test]
fn only_the_simulation_overrides_libc_functions() {
    // Written in two halves, so that this file does not match.
    let word = concat!("no_", "mangle");
    let found = sources().into_iter().filter(|(_, text)| text.contains(word)).map(|(name, _)| name);
    let found: Vec<_> = found.collect();
    compare("a function is exported", &found, &["simulation/src/cli/libc_overrides.rs"]);
}

fn names(value: &toml::Value, wanted: &str) -> bool {
    match value {
        toml::Value::String(text) => text.contains(wanted),
        toml::Value::Array(values) => values.iter().any(|value| names(value, wanted)),
        toml::Value::Table(values) => {
            values.iter().any(|(key, value)| key == wanted || names(value, wanted))
        }
        _ => false,
    }
}
