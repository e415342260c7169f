//! The notations of single values, each with its way into the JSON of the API and back.

use crate::{
    field::Field,
    read, units,
    yaml::{Content, Node},
};
use api::v1::Unit;
use serde_json::Value;

/// The notation of a value.
pub(crate) struct Scalar {
    /// Its name in the manual.
    pub(crate) name: &'static str,
    /// A value that shows the notation, if its name does not.
    pub(crate) example: Option<&'static str>,
    /// The types that the JSON Schema allows, and its pattern for strings, if any.
    pub(crate) types: &'static [&'static str],
    pub(crate) pattern: &'static str,
    pub(crate) read: fn(&Field<'_>) -> Value,
    pub(crate) write: fn(&Value) -> Value,
}

pub(super) fn of_unit(unit: Unit) -> Option<&'static Scalar> {
    Some(match unit {
        Unit::Unspecified => return None,
        Unit::Name => &NAME,
        Unit::Size => &SIZE,
        Unit::Cpu => &CPU,
        Unit::Duration => &DURATION,
        Unit::Timeout => &TIMEOUT,
        Unit::Port => &PORT,
        Unit::Follow => &FOLLOW,
        Unit::Values => &VALUES,
    })
}

/// Numbers and booleans are read as they are written.
pub(crate) const STRING: Scalar = Scalar {
    name: "string",
    example: None,
    types: &["string", "number", "boolean"],
    pattern: "",
    read: |field| field.text().into(),
    write: Value::clone,
};

pub(super) const NAME: Scalar = Scalar {
    name: "name",
    pattern: "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
    read: |field| field.parse(read::name).into(),
    ..STRING
};

pub(super) const PATHS: Scalar = Scalar {
    name: "path, list of paths or object",
    types: &["string", "array", "object"],
    ..STRING
};

pub(super) const BOOLEAN: Scalar = Scalar {
    name: "boolean",
    types: &["boolean", "string"],
    pattern: "^([Tt]rue|TRUE|[Ff]alse|FALSE|[Yy](es)?|YES|[Nn]o?|NO|[Oo](n|ff)|ON|OFF)$",
    read: |field| field.flag().into(),
    ..STRING
};

pub(super) const NUMBER: Scalar = Scalar {
    name: "number",
    types: &["integer", "string"],
    pattern: "^[0-9]+$",
    read: |field| field.number::<u32>().into(),
    ..STRING
};

pub(super) const SIGNED: Scalar = Scalar {
    pattern: "^-?[0-9]+$",
    read: |field| {
        let number =
            |text: &str| text.parse::<i64>().map_err(|_| "write a whole number".to_owned());
        field.parse(number).into()
    },
    ..NUMBER
};

pub(super) const REVISION: Scalar = Scalar { read: |field| field.number::<u64>().into(), ..NUMBER };

pub(super) const SIZE: Scalar = Scalar {
    name: "size",
    example: Some("64MiB"),
    pattern: "^[0-9]+[KkMmGg]?i?B?$",
    read: |field| {
        // An export has any number of bytes as a string.
        let is_string = field.node().is_some_and(|node| matches!(node.content, Content::Text(_)));
        field.parse(if is_string { units::bytes } else { units::memory }).into()
    },
    write: |bytes| largest(bytes, &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)], ""),
    ..NUMBER
};

const CPU: Scalar = Scalar {
    name: "CPU",
    example: Some("250m or 2"),
    types: &["number", "string"],
    pattern: r"^[0-9]+(m|\.[0-9]{1,3})?$",
    read: |field| field.parse(units::cpu_millis).into(),
    write: |millis| largest(millis, &[], "m"),
};

const DURATION: Scalar = Scalar {
    name: "duration",
    example: Some("90s or 2h"),
    pattern: "^([+]?[0-9]+|([+]?[0-9]+(ms|s|m|h|d))+)$",
    read: |field| field.parse(|text| api::duration::span(text).map(units::ms)).into(),
    write: |ms| largest(ms, &[], "ms"),
    ..NUMBER
};

const TIMEOUT: Scalar = Scalar {
    read: |field| {
        let ms = (DURATION.read)(field);
        if ms == 0 {
            field.must("must be longer than 0", "write a duration such as 90s, 10m or 2h");
        }
        ms
    },
    write: |ms| largest(ms, &[("h", 3_600_000), ("m", 60_000), ("s", 1_000)], "ms"),
    ..DURATION
};

const PORT: Scalar = Scalar {
    name: "port",
    pattern: "^(auto|[0-9]+)$",
    read: |field| {
        let port = field.parse(|text| match (text, text.parse::<u16>()) {
            ("auto", _) => Ok(0),
            (_, Ok(number @ 1..)) => Ok(number),
            _ => Err("write auto, or a number from 1 to 65535".to_owned()),
        });
        port.into()
    },
    write: |port| if port == 0 { "auto".into() } else { port.clone() },
    ..NUMBER
};

const FOLLOW: Scalar = Scalar {
    name: "`certified` or `none`",
    example: None,
    types: &["string"],
    pattern: "^(certified|none)$",
    read: |field| field.parse(read::follow).into(),
    write: |_| "certified".into(),
};

/// Any value, which the API has as JSON in a string.
pub(super) const ANY: Scalar = Scalar {
    name: "value",
    example: None,
    types: &["string", "number", "boolean", "object", "array"],
    pattern: "",
    read: |field| field.node().map_or(Value::Null, as_helm_reads).to_string().into(),
    // The digest of stored values is not JSON.
    write: |text| text.as_str().and_then(|json| json.parse().ok()).unwrap_or_else(|| text.clone()),
};

/// The digest of stored values of a chart.
pub(super) const DIGEST: Scalar = Scalar {
    name: "digest",
    types: &["string"],
    pattern: "^sha256:[0-9a-f]{64}$",
    read: |field| {
        let text = field.node().and_then(Node::text).unwrap_or_default();
        if text.parse::<model::Digest>().is_err() {
            let rule = "must be an object of values, or the digest of stored ones";
            field.must(rule, "write it like {replicas: 2}");
        }
        text.into()
    },
    ..STRING
};

/// The values of a chart: an object or a digest, or a list of them.
const VALUES: Scalar = Scalar {
    name: "object, or list of objects",
    types: &["object", "array", "string"],
    read: |field| {
        let read = |item: Field<'_>| (if item.is_object() { ANY.read } else { DIGEST.read })(&item);
        let is_list = field.node().is_some_and(|node| matches!(node.content, Content::List(_)));
        let documents = if is_list { field.list(read) } else { vec![read(field.clone())] };
        documents.into_iter().filter(|text| text != "{}").collect()
    },
    write: |texts| match texts.as_array().map_or(&[][..], Vec::as_slice) {
        [text] => (ANY.write)(text),
        texts => texts.iter().map(ANY.write).collect(),
    },
    ..DIGEST
};

/// A number in the first of `units` that leaves no remainder, or else in the `smallest`.
fn largest(number: &Value, units: &[(&str, u64)], smallest: &str) -> Value {
    let number = number.as_u64().unwrap_or_default();
    let whole = units.iter().find(|(_, factor)| number > 0 && number.is_multiple_of(*factor));
    let (unit, factor) = whole.copied().unwrap_or((smallest, 1));
    format!("{}{unit}", number / factor).into()
}

/// For Helm a number with a leading 0 is octal.
fn as_helm_reads(node: &Node) -> Value {
    match &node.content {
        Content::Plain(Value::Number(_), text) if text.starts_with('0') => {
            u64::from_str_radix(text, 8).map_or_else(|_| node.to_json(), Value::from)
        }
        Content::List(items) => items.iter().map(as_helm_reads).collect(),
        Content::Map(entries) => {
            entries.iter().map(|(key, node)| (key.clone(), as_helm_reads(node))).collect()
        }
        _ => node.to_json(),
    }
}
