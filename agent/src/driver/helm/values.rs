//! The name of a release, and the values of its chart.

use std::fs;
use std::io;
use std::path::Path;

use serde_json::{Map, Value};

use crate::driver::{Cause, DriverError, JobSpec, SecretVariable};
use crate::guard::files::removed;

/// Longest name of a release.
const RELEASE_BYTES_MAX: usize = 53;

/// Name and namespace of a job's release.
pub(super) fn release_of(spec: &JobSpec) -> (String, String) {
    let mut name = match spec.deployment == spec.app {
        true => spec.app.clone(),
        false => format!("{}-{}", spec.deployment, spec.app),
    };
    name.truncate(RELEASE_BYTES_MAX);
    let namespace = spec.process.namespace.as_str();
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    (name.trim_end_matches('-').to_owned(), namespace.to_owned())
}

/// Writes the values of the specification, and returns the paths in their order.
pub(super) fn write_values(folder: &Path, spec: &JobSpec) -> io::Result<Vec<String>> {
    removed(fs::remove_dir_all(folder))?;
    fs::create_dir_all(folder)?;
    let files = spec.process.files.values().enumerate().map(|(at, text)| {
        let path = folder.join(format!("{at}.yaml"));
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    });
    files.collect()
}

/// Single values: those of the environment, where `__` separates the parts of a path. Texts are one object. The others
/// are arguments for `--set`, which tells numbers from texts, and keeps large ones whole.
pub(super) fn values_of(
    env: &[(String, String)],
    secrets: &[SecretVariable],
) -> Result<(Value, Vec<String>), DriverError> {
    let (mut texts, mut others) = (Value::Object(Map::new()), Vec::new());
    for (name, text) in env.iter().filter(|(name, _)| !name.starts_with("MUSTER_")) {
        let plain = serde_json::from_str(text);
        match plain.is_ok_and(|it: Value| it.is_boolean() || it.is_i64() || it.is_null()) {
            true => others.push(format!("{}={}", name.replace("__", "."), text.trim())),
            false => set(&mut texts, name, text.clone().into()),
        }
    }
    for secret in secrets {
        let text = String::from_utf8(secret.value.clone()).map_err(|_| {
            let message = format!("the secret for {} is not valid UTF-8", secret.name);
            DriverError::transient(Cause::Spec, message)
        })?;
        set(&mut texts, &secret.name, text.into());
    }
    Ok((texts, others))
}

fn set(all: &mut Value, name: &str, value: Value) {
    let mut at = all;
    for part in name.split("__") {
        if !at.is_object() {
            *at = Value::Object(Map::new());
        }
        at = &mut at[part];
    }
    *at = value;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_nested_and_typed() {
        let env =
            [("image__tag", "1.0"), ("replicas", "3"), ("tls__on", "true"), ("MUSTER_APP", "x")];
        let env = env.map(|(name, text)| (name.to_owned(), text.to_owned()));
        let secret = SecretVariable {
            name: "auth__password".into(),
            value: b"123".to_vec(),
            file: false,
            path: String::new(),
        };
        let texts = serde_json::json!({"image": {"tag": "1.0"}, "auth": {"password": "123"}});
        let others = ["replicas=3", "tls.on=true"].map(str::to_owned).to_vec();
        assert_eq!(values_of(&env, &[secret]).unwrap(), (texts, others));
    }
}
