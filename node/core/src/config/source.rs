//! Reads settings from a TOML file, the environment and flags; later sources win. Any type that
//! deserializes from TOML can hold settings, and rejects keys that it does not know.

use super::{AGENT_ENV_PREFIX, ConfigError};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::Path,
};

/// Largest file read, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A comment, and a paragraph each for control nodes and agents.
const REMOVED: &str = include_str!("removed.txt");

/// The full names of the removed settings of the program whose variables have this prefix.
pub fn removed_settings(env_prefix: &str) -> BTreeSet<String> {
    let paragraph = REMOVED.split("\n\n").nth(if env_prefix == AGENT_ENV_PREFIX { 2 } else { 1 });
    let sections = paragraph.unwrap_or_default().lines().filter_map(|line| line.split_once(": "));
    sections
        .flat_map(|(section, keys)| keys.split(' ').map(move |key| format!("{section}.{key}")))
        .collect()
}

/// Reads the file, if given, the environment (`<prefix><SECTION>__<KEY>`; other variables are
/// ignored) and the flags `(section.key, value)`; later sources win. A value in a table inside a
/// section is named `section.table.key`. Removed settings are ignored, with a warning on standard
/// error, because logging has not begun yet.
///
/// # Errors
/// [`ConfigError::Read`] and [`ConfigError::Malformed`].
pub fn load<C: DeserializeOwned>(
    env_prefix: &str,
    file: Option<&Path>,
    env: impl IntoIterator<Item = (String, String)>,
    flags: impl IntoIterator<Item = (String, String)>,
) -> Result<C, ConfigError> {
    let (mut table, mut ignored) = (toml::Table::new(), BTreeSet::new());
    let removed = removed_settings(env_prefix);
    if let Some(path) = file {
        table = read(path)?;
        ignored.extend(removed.iter().filter(|name| remove(&mut table, name)).cloned());
        check::<C>(&table, &path.display().to_string())?;
    }
    let variables = env.into_iter().filter_map(|(name, value)| {
        let key = name.strip_prefix(env_prefix).filter(|key| key.contains("__"))?;
        Some((key.to_lowercase().replace("__", "."), value, name))
    });
    let flags = flags.into_iter().map(|(key, value)| (key.clone(), value, format!("flag {key}")));
    for (key, value, place) in variables.chain(flags) {
        if removed.contains(&key) {
            ignored.insert(key);
        } else {
            set::<C>(&mut table, &key, &value, &place)?;
        }
    }
    if !ignored.is_empty() {
        let names = Vec::from_iter(ignored).join(", ");
        _ = writeln!(
            io::stderr(),
            "warning: these settings no longer exist, and are ignored: {names}"
        );
    }
    check(&table, "the configuration")
}

/// Removes a setting, and its sections if they are then empty. Returns whether it was set.
fn remove(table: &mut toml::Table, name: &str) -> bool {
    let Some((section, rest)) = name.split_once('.') else { return table.remove(name).is_some() };
    let Some(toml::Value::Table(inner)) = table.get_mut(section) else { return false };
    let was_set = remove(inner, rest);
    if inner.is_empty() {
        table.remove(section);
    }
    was_set
}

/// Settings as a TOML file for [`load`].
pub fn to_toml<C: Serialize>(config: &C) -> String {
    toml::to_string_pretty(config).unwrap_or_default()
}

fn read(path: &Path) -> Result<toml::Table, ConfigError> {
    use io::Read as _;
    let failed = |source| ConfigError::Read { path: path.to_owned(), source };
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(failed)?;
    file.take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
    text.parse::<toml::Table>().map_err(|bad| ConfigError::Malformed {
        place: match bad.span().and_then(|span| text.get(..span.start)) {
            Some(before) => {
                format!("{}, line {}", path.display(), before.matches('\n').count() + 1)
            }
            None => path.display().to_string(),
        },
        problem: bad.message().to_owned(),
    })
}

fn check<C: DeserializeOwned>(table: &toml::Table, place: &str) -> Result<C, ConfigError> {
    C::deserialize(table.clone()).map_err(|bad| ConfigError::Malformed {
        place: place.to_owned(),
        // The second line names the key.
        problem: bad.to_string().lines().collect::<Vec<_>>().join(", "),
    })
}

/// Sets `section.key`. The value is parsed as TOML. It is a plain string if that fails or if the
/// setting needs a string.
fn set<C: DeserializeOwned>(
    table: &mut toml::Table,
    key: &str,
    value: &str,
    place: &str,
) -> Result<(), ConfigError> {
    let malformed = |problem: String| ConfigError::Malformed { place: place.to_owned(), problem };
    let (path, key) = key
        .rsplit_once('.')
        .ok_or_else(|| malformed("a setting's name must have the form section.key".to_owned()))?;
    let text = toml::Value::String(value.to_owned());
    let parsed = format!("value = {value}").parse::<toml::Table>();
    let parsed = parsed.ok().and_then(|mut one| one.remove("value")).unwrap_or(text.clone());
    let not_section = || malformed(format!("{path} is not a section"));
    section(table, path).ok_or_else(not_section)?.insert(key.to_owned(), parsed);
    let Err(problem) = check::<C>(table, place) else { return Ok(()) };
    section(table, path).ok_or_else(not_section)?.insert(key.to_owned(), text);
    check::<C>(table, place).map(|_| ()).map_err(|_| problem)
}

/// The table `a.b`, created if missing; `None` if a value has that name.
fn section<'a>(table: &'a mut toml::Table, path: &str) -> Option<&'a mut toml::Table> {
    let mut held = table;
    for part in path.split('.') {
        let next = held.entry(part).or_insert_with(|| toml::Table::new().into());
        held = next.as_table_mut()?;
    }
    Some(held)
}
