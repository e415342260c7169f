//! Files with values for the parameters of a profile.

use crate::{
    field::{self, Field},
    read::read_value,
    shape::{self, Type},
    text,
    yaml::{Node, SyntaxError},
};
use api::{json::Schema, v1};
use std::collections::BTreeMap;

/// Reads a file with values of parameters: YAML or JSON, whose keys may be nested as in a values file.
///
/// # Errors
/// All errors of the file.
pub fn parameters(
    schema: &Schema,
    text: &str,
) -> Result<BTreeMap<String, v1::Value>, Vec<SyntaxError>> {
    let (variable, mut values) = (shape::variable(schema), BTreeMap::new());
    for part in text::split(text) {
        let tree = Node::parse(&part).map_err(|error| vec![error])?;
        let error = |problem: field::Problem| SyntaxError {
            position: problem.position,
            message: problem.message,
            remedy: "write one `NAME: VALUE` on each line".to_owned(),
            is_too_large: false,
        };
        field::read(&tree, |root| collect(schema, &variable, root, "", &mut values))
            .map_err(|problems| problems.into_iter().map(error).collect::<Vec<_>>())?;
    }
    Ok(values)
}

fn collect(
    schema: &Schema,
    variable: &Type,
    object: &Field<'_>,
    prefix: &str,
    values: &mut BTreeMap<String, v1::Value>,
) {
    for (key, member) in object.members() {
        let (key, secret) = (format!("{prefix}{key}"), member.peek("secret"));
        let is_reference = secret.peek("name").is_set() || secret.peek("key").is_set();
        if member.is_object() && !is_reference {
            collect(schema, variable, &member, &format!("{key}."), values);
        } else if member.is_set() {
            // Only a value with a noted error cannot be converted.
            values.insert(key, schema.read(&read_value(variable, &member)).unwrap_or_default());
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
            Value::Join(_) => key,
        };
        let parameters = |text| parameters(&crate::tests::SCHEMA, text);
        let read: Vec<_> = parameters(text).unwrap().into_iter().map(shown).collect();
        assert_eq!(read, ["auth.password@s/k", "auth.user=no", "pin=007", "web:tag=1.10"]);
        assert_eq!(parameters("a: 1\nb: [2]\n").unwrap_err()[0].position.line, 2);
        assert!(parameters("A=1\nB=2\n").is_err());
    }
}
