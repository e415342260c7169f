//! Generates the tables of `docs/settings.md` from the default settings and their doc comments.
//!
//! The comments are read from the source as rustfmt formats it. The first sentence on a field that holds a
//! section is the section's title, and the rest is its introduction.

use crate::agent_verb::settings::AgentSettings;
use serde_json::{Value, json};
use std::{env, fs, mem, path::Path};

const GENERATED: &str = "<!-- The rest of this page is generated from the comments on the settings: docs/testing.md. -->\n";

/// The crates that define settings.
const CRATES: [&str; 9] = [
    "actors",
    "agent",
    "api",
    "artifact",
    "consensus",
    "identity",
    "muster",
    "node/core",
    "storage",
];

/// A comment, and a paragraph each for control nodes and agents.
const SHOWN: &str = include_str!("settings_reference.txt");
const SHOWN_MAX: usize = 155;

const TIME_UNITS: &[(u64, &str)] = &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min")];
const SIZE_UNITS: &[(u64, &str)] = &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];

/// A setting or a section.
struct Field {
    key: String,
    type_name: String,
    description: String,
    /// Null for a setting without a default.
    default: Value,
}

/// The text of all Rust files below a folder.
fn read_sources(folder: &Path) -> String {
    let mut sources = String::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources += &read_sources(&path);
        } else if path.extension().is_some_and(|end| end == "rs") {
            sources += &fs::read_to_string(&path).unwrap();
        }
    }
    sources
}

/// The lines between the braces of the only struct with this name.
fn struct_body<'a>(sources: &'a str, type_name: &str) -> &'a str {
    let opening = format!("struct {} {{\n", type_name.rsplit("::").next().unwrap());
    let rests: Vec<_> = sources.split(opening.as_str()).skip(1).collect();
    assert_eq!(rests.len(), 1, "exactly one struct in {CRATES:?} must be named {type_name}");
    rests[0].split_once("\n}\n").unwrap().0
}

/// The fields of a struct, without those that serde skips or that only some builds have.
fn read_fields(sources: &str, type_name: &str, defaults: &Value) -> Vec<Field> {
    let mut fields = Vec::new();
    let (mut comment, mut attributes) = (Vec::<&str>::new(), String::new());
    for line in struct_body(sources, type_name).lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.extend(text.split_whitespace());
        } else if line.starts_with("#[") {
            attributes += line;
        } else if !line.is_empty() && !line.starts_with("//") {
            let parts = line.strip_suffix(',').and_then(|line| line.split_once(": "));
            let (name, of) = parts.unwrap_or_else(|| panic!("{type_name}: cannot read `{line}`"));
            let description = markdown(&mem::take(&mut comment));
            let own = mem::take(&mut attributes);
            if ["(skip)", "(skip,", "#[cfg("].iter().any(|mark| own.contains(mark)) {
                continue;
            }
            let key = match own.split_once("rename = \"") {
                Some((_, rest)) => rest.split_once('"').unwrap().0,
                None => name.rsplit(' ').next().unwrap(),
            };
            assert!(description.ends_with('.'), "{type_name}.{key} needs a doc comment");
            let default = defaults[key].clone();
            fields.push(Field {
                key: key.to_owned(),
                type_name: of.to_owned(),
                description,
                default,
            });
        }
    }
    for key in defaults.as_object().unwrap().keys() {
        assert!(fields.iter().any(|field| field.key == *key), "{type_name} has no field {key}");
    }
    fields
}

/// The words of a comment in Markdown, where the name of a page at the end of a sentence is a link.
fn markdown(words: &[&str]) -> String {
    let link = |word: &str| match word.strip_prefix("docs/").and_then(|end| end.strip_suffix('.')) {
        Some(target) => format!("[{}]({target}).", target.split('#').next().unwrap()),
        None => word.to_owned(),
    };
    words.iter().copied().map(link).collect::<Vec<_>>().join(" ")
}

/// A long time or a large size in the largest unit that divides it, such as ` (5 min)`.
fn in_larger_unit(field: &Field) -> Option<String> {
    let number = field.default.as_u64().filter(|number| *number > 0)?;
    let units = field.key.split('_').find_map(|word| match word {
        "ms" => Some(TIME_UNITS),
        "bytes" => Some(SIZE_UNITS),
        _ => None,
    })?;
    let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size))?;
    Some(format!(" ({} {unit})", number / size))
}

fn row(field: &Field) -> String {
    let default = if field.default.is_null() {
        "unset".to_owned()
    } else {
        format!("`{}`{}", field.default, in_larger_unit(field).unwrap_or_default())
    };
    format!("| `{}` | {default} | {} |\n", field.key, field.description.replace('|', "\\|"))
}

/// The setting or section with a path such as `host.kubernetes`.
fn find(sources: &str, type_name: &str, defaults: &Value, path: &str) -> Field {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    let field =
        read_fields(sources, type_name, defaults).into_iter().find(|field| field.key == key);
    let field = field.unwrap_or_else(|| panic!("{type_name} has no setting {key}"));
    if rest.is_empty() { field } else { find(sources, &field.type_name, &field.default, rest) }
}

/// The tables for one paragraph of [`SHOWN`].
fn tables(sources: &str, type_name: &str, defaults: &Value, shown: &str) -> String {
    let (role, sections) = shown.split_once('\n').unwrap();
    let mut text = format!("\n## {role}\n");
    for (name, keys) in sections.lines().map(|line| line.split_once(": ").unwrap()) {
        let section = find(sources, type_name, defaults, name);
        let head = match section.description.split_once(". ") {
            Some((title, introduction)) => format!("{title}\n\n{introduction}"),
            None => section.description.trim_end_matches('.').to_owned(),
        };
        text += &format!(
            "\n### `[{name}]`: {head}\n\n| setting | default | description |\n|---|---|---|\n"
        );
        let setting = |key| row(&find(sources, &section.type_name, &section.default, key));
        text.extend(keys.split(' ').map(setting));
    }
    text
}

#[test]
fn settings_in_the_manual_are_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = CRATES.map(|name| read_sources(&root.join(name).join("src"))).concat();
    let shown: Vec<_> = SHOWN.split("\n\n").collect();
    let all = tables(&sources, "Config", &json!(node::Config::default()), shown[1])
        + &tables(&sources, "AgentSettings", &json!(AgentSettings::default()), shown[2]);
    assert!(all.matches("\n| `").count() <= SHOWN_MAX, "prefer a good default to a setting");

    let path = root.join("docs/settings.md");
    let present = fs::read_to_string(&path).unwrap();
    let (head, _) = present.split_once(GENERATED).unwrap();
    let page = format!("{head}{GENERATED}{all}");
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, page).unwrap();
    } else {
        assert!(
            page == present,
            "docs/settings.md is outdated: run this test with UPDATE_GOLDENFILES=1"
        );
    }
}
