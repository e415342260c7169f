//! A crate depends only on lower layers, also in dev-dependencies, and inherits the lints.

use crate::{
    code::{code_only, is_word_part},
    tree::{LAYERS, compare, layer, manifest, sources},
};
use std::collections::BTreeSet;

#[test]
fn crates_depend_only_on_lower_layers() {
    for (krate, own) in LAYERS {
        let manifest = manifest(krate);
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let Some(table) = manifest.get(section).and_then(|section| section.as_table()) else {
                continue;
            };
            for name in table.keys() {
                if let Some(other) = layer(name) {
                    assert!(
                        other < *own,
                        "{krate} (layer {own}) must not depend on {name} (layer {other}) in {section}"
                    );
                }
            }
        }
    }
}

#[test]
fn every_crate_inherits_the_lints() {
    for (krate, _) in LAYERS {
        let manifest = manifest(krate);
        let inherits = manifest
            .get("lints")
            .and_then(|lints| lints.get("workspace"))
            .and_then(toml::Value::as_bool);
        assert_eq!(inherits, Some(true), "{krate}/Cargo.toml needs [lints] workspace = true");
    }
}

#[test]
fn every_workspace_member_has_a_layer() {
    let text = std::fs::read_to_string(crate::tree::root().join("Cargo.toml")).unwrap();
    let root: toml::Table = text.parse().unwrap();
    for member in root["workspace"]["members"].as_array().unwrap() {
        let member = member.as_str().unwrap();
        // It has no dependencies, and the tests of every layer use it.
        let is_helper = member == "tests/prerequisites";
        assert!(
            is_helper || layer(member).is_some(),
            "{member} has no layer in tests/tidy/tree.rs"
        );
    }
}

#[test]
fn node_has_no_type_parameter_for_the_ledger() {
    let is_generic = |code: String| {
        let words: Vec<_> = code
            .replace("consensus::", "")
            .split([' ', ',', '>', ')', '\n'])
            .map(str::to_owned)
            .collect();
        words.windows(2).any(|pair| {
            pair[1] == "Ledger" && (pair[0].ends_with([':', '+']) || pair[0].ends_with("impl"))
        })
    };
    assert!(is_generic("fn f<L: consensus::Ledger>()".to_owned()));
    let found = sources()
        .into_iter()
        .filter(|(name, text)| name.starts_with("node/") && is_generic(code_only(text)));
    compare("use consensus::AnyLedger", &found.map(|(name, _)| name).collect::<Vec<_>>(), &[]);
}

#[test]
fn top_level_modules_form_no_cycle() {
    for folder in ["node/src/", "node/core/src/", "agent/src/"] {
        let mut edges = imports_between_modules(folder);
        assert!(edges.len() > 20, "the imports of {folder} must be found");
        for _ in 0..edges.len() {
            let (users, used): (BTreeSet<_>, BTreeSet<_>) = edges.iter().cloned().unzip();
            edges.retain(|(from, to)| used.contains(from) && users.contains(to));
        }
        assert!(edges.is_empty(), "move shared code down, to break this cycle: {edges:?}");
    }
}

/// The pairs of top-level modules of which the first imports the second, outside of tests.
fn imports_between_modules(folder: &str) -> BTreeSet<(String, String)> {
    let root = std::fs::read_to_string(crate::tree::root().join(folder).join("lib.rs")).unwrap();
    let exporter = |name: &str| {
        let mut exports = root.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next());
        let export =
            exports.find(|export| export.split(|c| !is_word_part(c)).any(|word| word == name));
        export?.split("::").find(|module| !matches!(*module, "self" | "crate"))
    };
    let mut edges = BTreeSet::new();
    for (path, text) in sources() {
        let Some(path) = path.strip_prefix(folder).filter(|path| !path.contains("tests")) else {
            continue;
        };
        let from = path.split(['/', '.']).next().unwrap();
        let code = code_only(text.split("\nmod tests {").next().unwrap());
        let code = code.replace(&"super::".repeat(path.split('/').count()), "crate::");
        for name in code.split("crate::").skip(1).flat_map(first_segments) {
            let to =
                if root.contains(&format!("mod {name};")) { Some(name) } else { exporter(name) };
            edges.extend(to.filter(|to| *to != from).map(|to| (from.to_owned(), to.to_owned())));
        }
    }
    edges
}

/// Returns `a` and `d` for a string that starts with `{a::{b, c}, d}`.
fn first_segments(text: &str) -> Vec<&str> {
    let (mut starts, mut depth) = (vec![text], 0);
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (0, _) => break,
            (1, '{' | ',') => starts.push(text[at + 1..].trim_start()),
            _ => {}
        }
    }
    starts
        .iter()
        .filter_map(|rest| rest.split(|c| !is_word_part(c)).next())
        .filter(|name| !name.is_empty())
        .collect()
}
