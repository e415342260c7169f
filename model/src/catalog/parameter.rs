//! Parameters: the values that a profile leaves to its deployments.

use crate::{
    Application, DriverKind, Name, SecretKey, Value,
    decide::check,
    limits::{PARAMETER_MAX_BYTES, VALIDATOR_MAX_BYTES},
};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Largest compiled validator, in bytes. With the size of a value it bounds the time of a match.
const COMPILED_MAX_BYTES: usize = 64 << 10;

/// Values of parameters by `NAME`, or by `APPLICATION:NAME`, which wins.
pub type ParameterValues = BTreeMap<String, Value>;

/// The type of a parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ParameterType {
    /// Any string, also one that looks like a number.
    #[default]
    String,
    /// A number as JSON writes it.
    Number,
    /// `true` or `false`.
    Boolean,
}

/// A parameter of a profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Parameter {
    /// A variable, or for a chart the path of a value.
    pub name: String,
    /// The application that gets it; `None`: all.
    pub application: Option<Name>,
    /// Text for people.
    pub description: String,
    /// Its type.
    pub kind: ParameterType,
    /// Its value in a deployment that sets none.
    pub default: Option<String>,
    /// Whether the profile has that value already, so that the default is only shown.
    pub preset: bool,
    /// Values to choose from; others are allowed too.
    pub suggested_values: Vec<String>,
    /// A regular expression that the whole value has to match; may be empty.
    pub validator: String,
    /// Whether a deployment has to set it.
    pub mandatory: bool,
    /// Whether its value has to be a reference to a secret.
    pub secret: bool,
}

impl Parameter {
    /// Whether an application gets it.
    pub fn is_for(&self, application: &Name) -> bool {
        self.application.as_ref().is_none_or(|own| own == application)
    }

    /// Its value for an application among those of a deployment.
    pub(crate) fn value_in<'a>(
        &self,
        values: &'a ParameterValues,
        application: &Name,
    ) -> Option<&'a Value> {
        values.get(&format!("{application}:{}", self.name)).or_else(|| values.get(&self.name))
    }

    /// Its validator, and an upper bound of its compiled size in bytes; `Ok(None)` if it has none.
    pub(crate) fn compiled(&self) -> Result<Option<(Regex, usize)>, String> {
        if self.validator.is_empty() {
            return Ok(None);
        }
        if self.validator.len() > VALIDATOR_MAX_BYTES {
            return Err(format!("it has more than {VALIDATOR_MAX_BYTES} bytes"));
        }
        let build = |text: &str, bytes| RegexBuilder::new(text).size_limit(bytes).build();
        // Alone first: `a)|(b` would be valid in the brackets.
        build(&self.validator, COMPILED_MAX_BYTES).map_err(|error| error.to_string())?;
        // The library does not tell the size, only whether it is within a limit.
        let (whole, mut bytes) = (format!(r"\A(?:{})\z", self.validator), COMPILED_MAX_BYTES >> 7);
        loop {
            match build(&whole, bytes) {
                Ok(regex) => return Ok(Some((regex, bytes))),
                Err(error) if bytes == COMPILED_MAX_BYTES => return Err(error.to_string()),
                Err(_) => bytes *= 2,
            }
        }
    }

    /// A value as applications get it: `true` or `false` for each spelling of a boolean.
    pub fn canonical<'a>(&self, text: &'a str) -> &'a str {
        match parse_boolean(text).filter(|_| self.kind == ParameterType::Boolean) {
            Some(true) => "true",
            Some(false) => "false",
            None => text,
        }
    }

    /// The rule that a string breaks as its value, as the end of a sentence about the parameter.
    pub fn objection(&self, text: &str) -> Option<String> {
        self.objection_by(text, || {
            self.compiled().ok().flatten().is_none_or(|(validator, _)| validator.is_match(text))
        })
    }

    /// [`Parameter::objection`] with a function that says whether the string passes the validator.
    pub(crate) fn objection_by(&self, text: &str, passes: impl FnOnce() -> bool) -> Option<String> {
        let shown = check::shown(text);
        if self.secret {
            return Some("takes only a reference to a secret".to_owned());
        }
        if text.len() > PARAMETER_MAX_BYTES || text.contains('\0') {
            return Some(format!("takes at most {PARAMETER_MAX_BYTES} bytes, and no zero byte"));
        }
        let rule = match self.kind {
            _ if self.mandatory && text.is_empty() => return Some("cannot be empty".to_owned()),
            ParameterType::Number if !is_number(text) => "be a number".to_owned(),
            ParameterType::Boolean if !matches!(text, "true" | "false") => {
                "be true or false".to_owned()
            }
            _ if self.validator.is_empty() || passes() => return None,
            _ => format!("match {}", self.validator),
        };
        Some(format!("must {rule}, not {shown:?}"))
    }

    /// Gives an application this value.
    pub(crate) fn set(&self, application: &mut Application, value: Value) {
        let name = self.name.clone();
        let value = match value {
            Value::Literal(text) => Value::Literal(self.canonical(&text).to_owned()),
            reference => reference,
        };
        if application.driver != DriverKind::Helm {
            application.env.insert(name, value);
            return;
        }
        application.unset_chart_value(&name);
        let chart = &mut application.process.chart;
        match value {
            Value::SecretRef { name: secret, key, .. } => {
                chart.secrets.insert(name, SecretKey { name: secret, key });
            }
            // `decide` rejects it as the value of a parameter.
            Value::DatabaseRef { .. } | Value::Joined(_) => {}
            Value::Literal(text) => {
                let is_string = self.kind == ParameterType::String;
                chart.set.insert(name, if is_string { json_string(&text) } else { text });
            }
        }
    }
}

/// Reads a boolean as YAML and manifests spell it, such as `True` or `off`.
pub fn parse_boolean(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 4]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_true = is_among(["true", "yes", "y", "on"]);
    (is_true || is_among(["false", "no", "n", "off"])).then_some(is_true)
}

/// Whether a string is a finite number in JSON.
fn is_number(text: &str) -> bool {
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|c| c.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (decimal, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, "0"));
    digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && digits(fraction)
        && digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))
        && text.parse().is_ok_and(f64::is_finite)
}

fn json_string(text: &str) -> String {
    let mut json = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => json.extend(['\\', letter]),
            '\0'..='\x1f' => json.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => json.push(letter),
        }
    }
    json + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn strings_reach_a_chart_unchanged(text in "(?s).{0,20}") {
            prop_assert_eq!(serde_json::from_str::<String>(&json_string(&text)).unwrap(), text);
        }

        #[test]
        fn numbers_are_those_of_json(text in "[-+]?[0-9]{0,3}\\.?[0-9]{0,2}([eE][-+]?[0-9]{0,2})?") {
            prop_assert_eq!(is_number(&text), text.parse::<serde_json::Number>().is_ok());
        }
    }

    #[test]
    fn a_validator_matches_the_whole_value() {
        let parameter =
            |validator: &str| Parameter { validator: validator.into(), ..Default::default() };
        assert_eq!(parameter("a|b+").objection("bb"), None);
        for text in ["ab", "a\n", "xa"] {
            assert!(parameter("a|b+").objection(text).is_some(), "{text:?}");
        }
        for bad in ["a)|(b", "[", "(x{1000}){1000}"] {
            assert!(parameter(bad).compiled().is_err(), "{bad}");
        }
    }
}
