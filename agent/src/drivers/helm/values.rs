//! The values of a chart, as Helm gets them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use guard::files::{read_json, removed, write_json};
use model::{
    CHART_SECRET, FILE_PASSWORD_VARIABLE, PathStep, merge_values, stand_ins, stands_for_number,
    value_path,
};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::typed_secret::{TYPED_SECRET, path_of, typed_value};
use crate::driver::{Cause, DriverError, JobSpec, SecretVariable};

/// The file with the typed values.
const TYPED: &str = "typed.json";

/// The typed values of a chart, as JSON.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct TypedValues {
    values: Vec<String>,
    set: std::collections::BTreeMap<String, String>,
    /// The paths at which a secret wins over all values.
    #[serde(default)]
    secrets: Vec<String>,
}

/// Moves the values of a specification into files: it is read often, and kept in a small Secret.
pub(super) fn write_values(folder: &Path, spec: &mut JobSpec) -> io::Result<()> {
    removed(fs::remove_dir_all(folder))?;
    fs::create_dir_all(folder)?;
    for (at, text) in std::mem::take(&mut spec.process.files).values().enumerate() {
        fs::write(folder.join(format!("{at}.yaml")), text)?;
    }
    let chart = &mut spec.process.chart;
    write_json(
        &folder.join(TYPED),
        &TypedValues {
            values: std::mem::take(&mut chart.values),
            set: std::mem::take(&mut chart.set),
            secrets: chart.secrets.keys().cloned().collect(),
        },
    )
}

/// The paths of the values files in their order, and the typed values.
pub(super) fn read_values(folder: &Path) -> io::Result<(Vec<String>, TypedValues)> {
    let files = (0..).map(|at| folder.join(format!("{at}.yaml"))).take_while(|path| path.exists());
    Ok((files.map(|path| path.display().to_string()).collect(), read_json(&folder.join(TYPED))?))
}

/// Replaces the paths of values files with passwords by those of filled copies in memory, which last as long as the result.
pub(super) fn fill_files(
    paths: &mut [String],
    secrets: &[SecretVariable],
) -> io::Result<Vec<File>> {
    let mut copies = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&*path)?;
        let filled = guard::filled_file(&text, secrets);
        if filled != text {
            // Helm opens it through this process, so that no job inherits it.
            let mut copy = File::from(memfd_create("values", MFdFlags::MFD_CLOEXEC)?);
            copy.write_all(filled.as_bytes())?;
            *path =
                format!("/proc/{}/fd/{}", fs::read_link("/proc/self")?.display(), copy.as_raw_fd());
            copies.push(copy);
        }
    }
    Ok(copies)
}

/// All values as one object, and arguments for `--set`: only that gives templates an integer instead of a float.
/// In the name of a variable `__` separates the parts of a path.
pub(super) fn values_of(
    typed: &TypedValues,
    env: &[(String, String)],
    secrets: &[SecretVariable],
) -> Result<(Value, Vec<String>), DriverError> {
    let invalid = |message: String| DriverError::transient(Cause::Spec, message);
    let parsed = |text: &str| {
        text.parse::<Value>().map_err(|_| invalid("a value is not valid JSON".to_owned()))
    };
    let (mut all, mut single) = (Value::Object(Map::new()), Vec::new());
    let documents: Vec<Value> =
        typed.values.iter().map(|text| parsed(text)).collect::<Result<_, _>>()?;
    for document in &documents {
        merge_values(&mut all, document.clone());
    }
    for (path, text) in &typed.set {
        single.push((path.clone(), parsed(text)?));
    }
    for (name, text) in env.iter().filter(|(name, _)| !name.starts_with("MUSTER_")) {
        let plain = text
            .parse()
            .ok()
            .filter(|parsed: &Value| parsed.is_boolean() || parsed.is_i64() || parsed.is_null());
        single.push((name.replace("__", "."), plain.unwrap_or_else(|| text.as_str().into())));
    }
    let mut integers = Vec::new();
    for (path, value) in single {
        let items = value
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
            .map(|(at, item)| (format!("{path}[{at}]"), item));
        let own = items.chain([(path.clone(), &value)]).filter(|(_, value)| value.is_i64());
        integers.extend(own.map(|(path, value)| (path, value.clone())));
        *place(&mut all, &steps(&path)) = value;
    }
    // After the integers, so that no secret becomes an argument.
    for SecretVariable { name, value, .. } in secrets {
        if name.starts_with(FILE_PASSWORD_VARIABLE) {
            continue;
        }
        let path = path_of(name);
        let text = str::from_utf8(value)
            .map_err(|_| invalid(format!("the secret for {path} is not valid UTF-8")))?;
        let is_of_values = name.starts_with(CHART_SECRET)
            && !typed.secrets.contains(&path)
            && documents.iter().any(|document| stand_in_at(document, &path).is_some());
        let stand_in = stand_in_at(&all, &path).filter(|_| is_of_values);
        // Control does not read stored values, which may have replaced the stand-in.
        if is_of_values && stand_in.is_none() {
            continue;
        }
        let is_typed = name.starts_with(TYPED_SECRET) || stand_in.is_some_and(stands_for_number);
        let value = is_typed.then(|| typed_value(text)).flatten();
        *place(&mut all, &steps(&path)) = value.unwrap_or_else(|| text.into());
    }
    integers.retain(|(path, value)| {
        value_path(path).is_some_and(|steps| find(&all, &steps) == Some(value))
    });
    Ok((all, integers.into_iter().map(|(path, value)| format!("{path}={value}")).collect()))
}

fn steps(path: &str) -> Vec<PathStep> {
    // The name of a variable may have empty parts.
    value_path(path)
        .unwrap_or_else(|| path.split('.').map(|key| PathStep::Key(key.to_owned())).collect())
}

fn stand_in_at<'a>(all: &'a Value, path: &str) -> Option<&'a str> {
    find(all, &steps(path))?.as_str().filter(|text| stand_ins(text).next().is_some())
}

fn find<'a>(all: &'a Value, steps: &[PathStep]) -> Option<&'a Value> {
    steps.iter().try_fold(all, |at, step| match step {
        PathStep::Key(key) => at.get(key),
        PathStep::Index(index) => at.get(index),
    })
}

/// The place of a value. Objects and lists above it are created.
fn place<'a>(all: &'a mut Value, steps: &[PathStep]) -> &'a mut Value {
    steps.iter().fold(all, |at, step| match step {
        PathStep::Key(key) => {
            if !at.is_object() {
                *at = Value::Null;
            }
            &mut at[key]
        }
        PathStep::Index(index) => {
            let mut items = if let Value::Array(items) = at.take() { items } else { Vec::new() };
            items.resize(items.len().max(index + 1), Value::Null);
            *at = items.into();
            &mut at[index]
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn stand_in_gets_its_type_back_unless_a_later_value_replaces_it() {
        let [text, number] = [false, true].map(|kind| model::stand_in("db", "flag.a", kind));
        let first = json!({"text": text, "number": number, "gone": text}).to_string();
        let values = vec![first, r#"{"gone":""}"#.to_owned()];
        let secrets = ["text", "number", "gone"].map(|path| SecretVariable {
            name: format!("{CHART_SECRET}{path}"),
            value: b"123".to_vec(),
            file: false,
            path: String::new(),
        });
        let typed = TypedValues { values, ..TypedValues::default() };
        let (all, _) = values_of(&typed, &[], &secrets).unwrap();
        assert_eq!(all, json!({"text": "123", "number": 123, "gone": ""}));
    }

    #[test]
    fn password_of_a_values_file_reaches_neither_the_disk_nor_other_values() {
        let (folder, name) = (tempfile::tempdir().unwrap(), format!("{FILE_PASSWORD_VARIABLE}A_1"));
        let (path, text) = (folder.path().join("0.yaml"), format!("a: 1\n${{env.{name}}}\n"));
        fs::write(&path, &text).unwrap();
        let value = b"password: b".to_vec();
        let secrets = [SecretVariable { name, value, file: false, path: String::new() }];
        let mut paths = [path.display().to_string()];
        let _copies = fill_files(&mut paths, &secrets).unwrap();
        assert_eq!(fs::read_to_string(&paths[0]).unwrap(), "a: 1\npassword: b\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        assert_eq!(values_of(&TypedValues::default(), &[], &secrets).unwrap().0, json!({}));
    }

    #[test]
    fn variables_and_secrets_win_over_typed_values() {
        let owned = |(name, text): (&str, &str)| (name.to_owned(), text.to_owned());
        let typed = TypedValues {
            values: vec![
                r#"{"hosts":[{"a":1}],"tls":{"key":"x"}}"#.into(),
                r#"{"tls":{"ca":null}}"#.into(),
            ],
            set: [("hosts[0].b", "2"), ("auth.pin", "4"), ("replicas", "1")].map(owned).into(),
            secrets: Vec::new(),
        };
        let env =
            [("image__tag", "1.0"), ("replicas", "3"), ("tls__on", "true"), ("MUSTER_APP", "x")]
                .map(owned);
        let secret = |name: String| SecretVariable {
            name,
            value: b"123".to_vec(),
            file: false,
            path: String::new(),
        };
        let secrets = [secret("auth__password".into()), secret(format!("{CHART_SECRET}auth.pin"))];
        let all = json!({
            "hosts": [{"a": 1, "b": 2}], "tls": {"key": "x", "ca": null, "on": true}, "image": {"tag": "1.0"},
            "replicas": 3, "auth": {"password": "123", "pin": "123"},
        });
        let integers = ["hosts[0].b=2", "replicas=3"].map(str::to_owned).to_vec();
        assert_eq!(values_of(&typed, &env, &secrets).unwrap(), (all, integers));
    }
}
