//! Values of manifests: each is read by its rule. An invalid one is an error with its line, and with the rule
//! as its remedy.

use super::{spec, yaml};
use crate::parse;
use api::v1;
use serde::{Deserialize, Deserializer, de::Error};
use serde_json::Value;
use serde_saphyr::Spanned;
use std::collections::BTreeMap;

fn read<'de, D: Deserializer<'de>, T>(
    from: D,
    rule: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    text.map(|text| rule(&text)).transpose().map_err(D::Error::custom)
}

/// The name of a resource.
pub(super) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    match api::resource::parse("name", &format!("tenants/{name}")) {
        Ok(_) => Ok(name),
        Err(rejected) => Err(D::Error::custom(rejected.remedy)),
    }
}

/// Texts by name, such as labels. One without a value is empty, as for kubectl.
pub(super) fn texts<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let texts = BTreeMap::<String, Option<String>>::deserialize(from)?;
    Ok(texts.into_iter().map(|(name, text)| (name, text.unwrap_or_default())).collect())
}

/// An amount of CPU in thousandths of a core.
pub(super) fn cpu<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    read(from, parse::cpu_millis)
}

/// A size of memory in bytes.
pub(super) fn memory<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let memory = match Option::<Value>::deserialize(from)? {
        None => return Ok(None),
        // `muster get -o yaml` prints any number of bytes, as a text.
        Some(Value::String(text)) => parse::bytes(&text),
        Some(number) => parse::memory(&number.to_string()),
    };
    memory.map(Some).map_err(D::Error::custom)
}

/// A duration in milliseconds.
pub(super) fn span<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    read(from, |text| parse::span(text).map(parse::ms))
}

pub(super) fn driver<'de, D: Deserializer<'de>>(from: D) -> Result<v1::DriverKind, D::Error> {
    spec::driver(&String::deserialize(from)?).map_err(|it| D::Error::custom(it.remedy))
}

pub(super) fn on_disconnect<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<v1::OnDisconnect>, D::Error> {
    read(from, |text| spec::on_disconnect(text).map_err(|it| it.remedy))
}

pub(super) fn on_failure<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<v1::OnFailure>, D::Error> {
    read(from, |text| match text {
        "rollback" => Ok(v1::OnFailure::Rollback),
        "pause" => Ok(v1::OnFailure::Pause),
        _ => Err("write rollback or pause".to_owned()),
    })
}

pub(super) fn role<'de, D: Deserializer<'de>>(from: D) -> Result<v1::Role, D::Error> {
    spec::role(&String::deserialize(from)?).map_err(|it| D::Error::custom(it.remedy))
}

pub(super) fn roles<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<v1::Role>, D::Error> {
    let words = Vec::<String>::deserialize(from)?;
    let roles = words.iter().map(|word| spec::role(word)).collect::<Result<_, _>>();
    roles.map_err(|it| D::Error::custom(it.remedy))
}

/// The value of an environment variable.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) enum EnvValue {
    Text(String),
    /// A number, `true`, `yes` or nothing: its text is in the manifest.
    Plain,
    Secret(SecretKey),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretValue {
    secret: SecretKey,
}

/// A key of a secret.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecretKey {
    name: String,
    key: String,
    /// Whether the variable names a file with the value.
    #[serde(default)]
    file: bool,
}

impl TryFrom<Value> for EnvValue {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        const RULE: &str =
            "write a text, or {secret: {name: NAME, key: KEY}}, perhaps with file: true";
        match value {
            Value::String(text) => Ok(Self::Text(text)),
            Value::Bool(_) | Value::Number(_) | Value::Null => Ok(Self::Plain),
            Value::Array(_) | Value::Object(_) => {
                let value: SecretValue = serde_json::from_value(value).map_err(|_| RULE)?;
                Ok(Self::Secret(value.secret))
            }
        }
    }
}

/// Environment variables as the manifest `text` has them.
pub(super) type Env = BTreeMap<String, Spanned<EnvValue>>;

/// Converts environment variables to the API.
pub(super) fn env(values: Env, text: &str) -> BTreeMap<String, v1::Value> {
    use v1::value::Value;
    let convert = |(name, value): (String, Spanned<EnvValue>)| {
        let plain = || yaml::plain(&value, text).unwrap_or_default().to_owned();
        let value = match &value.value {
            EnvValue::Text(text) => Value::Literal(text.clone()),
            EnvValue::Plain => Value::Literal(plain()),
            EnvValue::Secret(SecretKey { name, key, file }) => {
                let (name, key) = (name.clone(), key.clone());
                Value::SecretRef(v1::SecretRef { name, key, file: *file })
            }
        };
        (name, v1::Value { value: Some(value) })
    };
    values.into_iter().map(convert).collect()
}
