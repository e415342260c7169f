//! Secrets that are the values of a chart's numbers and booleans.
//!
//! They reach Helm with the other values on its standard input. `--set` would keep every digit of an integer, but
//! other processes can read a command line. So a number has to fit into the float that Helm makes of it.

use base64::{Engine, engine::general_purpose::STANDARD};
use model::{CHART_SECRET, parse_boolean};
use serde_json::{Number, Value};

use super::{programs::Kubernetes, release::HelmRelease};
use crate::driver::{Cause, DriverError, SecretVariable};

/// Begins the name of a secret whose value is a number or a boolean. The value's path follows.
pub(super) const TYPED_SECRET: &str = "MUSTER_TYPED ";

/// The largest integer up to which a float has them all.
const EXACT_MAX: u64 = 1 << 53;

/// The path of the chart's value that a secret stands for. In the name of a variable `__` separates its parts.
pub(super) fn path_of(name: &str) -> String {
    let path = name.strip_prefix(CHART_SECRET).or_else(|| name.strip_prefix(TYPED_SECRET));
    path.map_or_else(|| name.replace("__", "."), str::to_owned)
}

/// The secret as a value of the type `kind`, or the rule that it breaks. The text never has the value.
pub(crate) fn with_type(secret: SecretVariable, kind: &str) -> Result<SecretVariable, String> {
    // Its stand-in has the type, and a chart prints it as it would from a values file.
    if kind == model::NUMBER_OF_VALUES {
        return Ok(secret);
    }
    // A file ends with a line break.
    let text = str::from_utf8(&secret.value).unwrap_or_default().trim();
    let value = if kind == "boolean" {
        parse_boolean(text).map(Value::from).ok_or("true or false")
    } else {
        number(text).map(Value::from)
    };
    let path = path_of(&secret.name);
    let value = value.map_err(|rule| format!("parameter {path} needs {rule}"))?;
    let (name, value) = (format!("{TYPED_SECRET}{path}"), value.to_string().into_bytes());
    Ok(SecretVariable { name, value, ..secret })
}

/// The value of a secret that [`with_type`] has made.
pub(super) fn typed_value(text: &str) -> Option<Value> {
    parse_boolean(text).map(Value::from).or_else(|| number(text).ok().map(Value::from))
}

/// Rejects a chart that prints a whole secret number with an exponent. `source` has Helm's arguments for the chart and
/// its values.
pub(super) async fn check_printed(
    cluster: &Kubernetes,
    release: &HelmRelease,
    (source, values): (&[&str], &Value),
    secrets: &[SecretVariable],
) -> Result<(), DriverError> {
    let typed = secrets.iter().filter(|secret| secret.name.starts_with(TYPED_SECRET));
    let large: Vec<_> =
        typed.filter_map(|secret| Some((secret, with_exponent(&secret.value)?))).collect();
    if large.is_empty() {
        return Ok(());
    }
    large.iter().for_each(|(_, form)| cluster.hidden.add(form.as_bytes()));
    let arguments =
        [&["template", &release.name, "--namespace", &release.namespace], source].concat();
    // A chart may need its cluster for rendering. The installation reports all other errors.
    let rendered = cluster.read("helm", &arguments, &values.to_string()).await.unwrap_or_default();
    let rendered = String::from_utf8_lossy(&rendered);
    let is_printed =
        |form: &str| rendered.contains(form) || rendered.contains(&STANDARD.encode(form));
    large.iter().find(|(_, form)| is_printed(form)).map_or(Ok(()), |(secret, _)| {
        let message = format!(
            "the chart would print parameter {} with an exponent: add `| int64` to its template, or give it the type string",
            path_of(&secret.name)
        );
        Err(DriverError::transient(Cause::Spec, message))
    })
}

/// A whole number of seven or more digits as Go prints its float: `1.234567e+06`.
fn with_exponent(value: &[u8]) -> Option<String> {
    let whole: i64 = str::from_utf8(value).ok()?.parse().ok()?;
    let text = format!("{:e}", whole as f64);
    let (mantissa, exponent) = text.split_once('e')?;
    (whole.unsigned_abs() >= 1_000_000).then(|| format!("{mantissa}e+{exponent:0>2}"))
}

fn number(text: &str) -> Result<Number, &'static str> {
    const SYNTAX: &str = "a number without leading zeros, or else the type string";
    const SIZE: &str = "a number of at most 15 digits, or else the type string";
    text.parse::<Number>().map_err(|_| SYNTAX)?;
    if !text.contains(['.', 'e', 'E']) {
        let whole = text.parse::<i64>().ok().filter(|whole| whole.unsigned_abs() <= EXACT_MAX);
        return whole.map(Number::from).ok_or(SIZE);
    }
    // Unlike the parser of JSON, that of the standard library always finds the nearest float.
    let float: f64 = text.parse().map_err(|_| SYNTAX)?;
    Number::from_f64(float).filter(|_| digits(text) == digits(&format!("{float:e}"))).ok_or(SIZE)
}

/// The significant digits of a number.
fn digits(text: &str) -> String {
    let all: String =
        text.chars().take_while(|c| !matches!(c, 'e' | 'E')).filter(char::is_ascii_digit).collect();
    all.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drivers::helm::values::{TypedValues, values_of};

    fn typed(kind: &str, text: &str) -> Result<SecretVariable, String> {
        let (name, value) = (format!("{CHART_SECRET}door.pin"), text.as_bytes().to_vec());
        with_type(SecretVariable { name, value, file: false, path: String::new() }, kind)
    }

    #[test]
    fn a_chart_gets_the_type_of_a_secret_and_no_argument_has_its_value() {
        for (kind, text, json) in [
            ("number", "1234", "1234"),
            ("number", "-9007199254740992\n", "-9007199254740992"),
            ("number", "0.10", "0.1"),
            ("number", "3.141592653589793", "3.141592653589793"),
            ("boolean", "false", "false"),
            ("boolean", "True\r\n", "true"),
        ] {
            let secrets = [typed(kind, text).unwrap()];
            let (all, arguments) = values_of(&TypedValues::default(), &[], &secrets).unwrap();
            assert_eq!(all.to_string(), format!(r#"{{"door":{{"pin":{json}}}}}"#));
            assert!(arguments.is_empty(), "{arguments:?}");
        }
    }

    #[test]
    fn a_secret_that_would_arrive_changed_is_rejected_without_its_value() {
        for (kind, text) in [
            ("number", "0417"),
            ("number", "9007199254740993"),
            ("number", "123456789012345678901234"),
            ("number", "0.12345678901234567890123"),
            ("number", "1e-400"),
            ("number", "hunter2"),
            ("boolean", "hunter2"),
        ] {
            let message = typed(kind, text).err().unwrap();
            assert!(message.starts_with("parameter door.pin needs "), "{message}");
            assert!(!message.contains(text), "{message}");
        }
    }
}
