//! The profiles of a package, and files with values for their parameters.

use super::{deployment::overrides, package::value};
use crate::{
    field::{self, Field, Object},
    text,
    yaml::{Node, SyntaxError},
};
use api::v1;
use std::collections::BTreeMap;

pub(super) fn entry(spec: &Object<'_>) -> Option<v1::CatalogEntry> {
    let entry = v1::CatalogEntry {
        display_name: spec.get("displayName").text(),
        description: spec.get("description").text(),
        icon: spec.get("icon").text(),
        single: spec.get("single").flag(),
        hidden: spec.get("hidden").flag(),
        profiles: spec.get("profiles").list(|item| profile(&item)),
        default_profile: spec.get("defaultProfile").optional_text(),
    };
    Some(entry).filter(|entry| *entry != v1::CatalogEntry::default())
}

fn profile(field: &Field<'_>) -> v1::Profile {
    let fields = field.object(&[
        "name",
        "displayName",
        "description",
        "overrides",
        "parameters",
        "requires",
    ]);
    let requirement = |item: Field<'_>| {
        let fields = item.object(&["package", "version", "profile", "application"]);
        v1::Requirement {
            package: fields.require("package").parse(super::name).unwrap_or_default(),
            version: fields.require("version").text(),
            profile: fields.get("profile").parse(super::name),
            application: fields.get("application").optional_text(),
        }
    };
    v1::Profile {
        name: fields.require("name").parse(super::name).unwrap_or_default(),
        display_name: fields.get("displayName").text(),
        description: fields.get("description").text(),
        overrides: overrides(&fields.get("overrides")),
        parameters: fields.get("parameters").list(|item| parameter(&item)),
        requires: fields.get("requires").list(requirement),
    }
}

fn parameter(field: &Field<'_>) -> v1::Parameter {
    let fields = field.object(&[
        "name",
        "application",
        "description",
        "type",
        "default",
        "preset",
        "suggestedValues",
        "validator",
        "mandatory",
        "secret",
    ]);
    v1::Parameter {
        name: fields.require("name").text(),
        application: fields.get("application").optional_text(),
        description: fields.get("description").text(),
        r#type: fields
            .get("type")
            .parse(parameter_type)
            .unwrap_or(v1::ParameterType::String)
            .into(),
        default: fields.get("default").optional_text(),
        preset: fields.get("preset").flag(),
        suggested_values: fields.get("suggestedValues").texts(),
        validator: fields.get("validator").text(),
        mandatory: fields.get("mandatory").flag(),
        secret: fields.get("secret").flag(),
    }
}

pub(crate) fn parameter_type(word: &str) -> Result<v1::ParameterType, String> {
    match word {
        "string" => Ok(v1::ParameterType::String),
        "number" => Ok(v1::ParameterType::Number),
        "boolean" => Ok(v1::ParameterType::Boolean),
        _ => Err("write string, number or boolean".to_owned()),
    }
}

/// Reads a file with values of parameters: YAML or JSON, whose keys may be nested as in a values file.
///
/// # Errors
/// All errors of the file.
pub fn parameters(text: &str) -> Result<BTreeMap<String, v1::Value>, Vec<SyntaxError>> {
    let mut values = BTreeMap::new();
    for part in text::split(text) {
        let tree = Node::parse(&part).map_err(|error| vec![error])?;
        let error = |problem: field::Problem| SyntaxError {
            position: problem.position,
            message: problem.message,
            remedy: "write one `NAME: VALUE` on each line".to_owned(),
            is_too_large: false,
        };
        field::read(&tree, |root| collect(root, "", &mut values))
            .map_err(|problems| problems.into_iter().map(error).collect::<Vec<_>>())?;
    }
    Ok(values)
}

fn collect(object: &Field<'_>, prefix: &str, values: &mut BTreeMap<String, v1::Value>) {
    for (key, member) in object.members() {
        let (key, secret) = (format!("{prefix}{key}"), member.peek("secret"));
        let is_reference = secret.peek("name").is_set() || secret.peek("key").is_set();
        if member.is_object() && !is_reference {
            collect(&member, &format!("{key}."), values);
        } else if member.is_set() {
            values.insert(key, value(&member));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use v1::value::Value;

    #[test]
    fn a_file_of_parameters_keeps_values_as_they_are_written() {
        let text = "\u{feff}pin: 007\r\nweb:tag: 1.10\r\nopen:\r\nauth:\r\n  user: no\r\n  password: {secret: {name: s, key: k}}\r\n";
        let shown = |(key, value): (String, v1::Value)| match value.value.unwrap() {
            Value::Literal(text) => format!("{key}={text}"),
            Value::SecretRef(secret) => format!("{key}@{}/{}", secret.name, secret.key),
            Value::DatabaseRef(database) => format!("{key}@{}", database.name),
        };
        let read: Vec<_> = parameters(text).unwrap().into_iter().map(shown).collect();
        assert_eq!(read, ["auth.password@s/k", "auth.user=no", "pin=007", "web:tag=1.10"]);
        assert_eq!(parameters("a: 1\nb: [2]\n").unwrap_err()[0].position.line, 2);
        assert!(parameters("A=1\nB=2\n").is_err());
    }
}
