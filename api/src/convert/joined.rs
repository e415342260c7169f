//! Values of several parts, and secrets whose names have placeholders.

use super::field::{self, FieldContext, FieldResult};
use crate::{reason::bad_field, v1};
use model::{Value, ValuePart};

pub(super) fn to_proto(parts: &[ValuePart]) -> v1::value::Value {
    let secret = |name: &str, key: &str| {
        let secret =
            v1::SecretRef { name: name.to_owned(), key: key.to_owned(), ..Default::default() };
        v1::ValuePart { text: String::new(), secret: Some(secret) }
    };
    let part = |part: &ValuePart| match part {
        ValuePart::Text(text) => v1::ValuePart { text: text.clone(), secret: None },
        ValuePart::Secret { name, key } => secret(name.as_str(), key),
        ValuePart::SiteSecret { pattern, key } => secret(pattern, key),
    };
    let parts: Vec<_> = parts.iter().map(part).collect();
    match &parts[..] {
        [v1::ValuePart { secret: Some(only), .. }] => v1::value::Value::SecretRef(only.clone()),
        _ => v1::value::Value::Join(v1::JoinedValue { parts }),
    }
}

pub(super) fn from_proto(joined: v1::JoinedValue) -> FieldResult<Value> {
    if joined.parts.len() < 2 {
        return Err(bad_field("parts", "`join` needs two parts", "write the value without `join`"));
    }
    let part = |(index, part): (usize, v1::ValuePart)| {
        let read = match part.secret {
            None => Ok(ValuePart::Text(part.text)),
            Some(own) if part.text.is_empty() => secret(own).within("secret"),
            Some(_) => Err(bad_field("text", "a part has a text and a secret", "write two parts")),
        };
        read.within(format_args!("parts[{index}]"))
    };
    joined.parts.into_iter().enumerate().map(part).collect::<FieldResult<_>>().map(Value::Joined)
}

pub(super) fn secret(secret: v1::SecretRef) -> FieldResult<ValuePart> {
    let v1::SecretRef { name, key, file, path } = secret;
    if file || !path.is_empty() {
        let message = "a secret cannot be a file in `join`, or with placeholders in its name";
        Err(bad_field("file", message, "remove `file` and `path`"))
    } else if model::is_name_pattern(&name) {
        Ok(ValuePart::SiteSecret { pattern: name, key })
    } else if name.contains('$') {
        let remedy = "write a name with ${cluster.name} or ${cluster.labels.KEY}, such as shop-${cluster.name}";
        Err(bad_field("name", "the name of the secret is not valid", remedy))
    } else {
        Ok(ValuePart::Secret { name: field::name("name", &name)?, key })
    }
}
