//! The formats of Helm: values files, `--set`, version constraints, and the index of a repository.

mod fleet;
mod index;
mod resources;
mod set;
mod versions;

pub use fleet::fleet_warning;
pub use index::{About, Listed, about, listed};
pub use resources::resources;
pub use set::{Assignment, SetFlag, assignments, scalar};
pub use versions::{check_constraint, newest};

use crate::{
    text::{self, Part},
    yaml::{self, Position, SyntaxError},
};
use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy};

/// Deepest nesting of values. The parser is recursive.
const DEPTH_MAX: usize = 48;

/// Reads a values file as Helm does: YAML 1.1, where the last of repeated keys counts. Returns the JSON of each document
/// that is not empty.
///
/// # Errors
/// If it is not valid YAML, or not an object.
pub fn values(text: &str) -> Result<Vec<String>, SyntaxError> {
    let mut bytes = 0;
    let mut document = |part: &Part| {
        let options = serde_saphyr::options! {
            with_snippet: false,
            non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
            duplicate_keys: DuplicateKeyPolicy::LastWins,
            legacy_octal_numbers: true,
            budget: serde_saphyr::budget! {
                max_depth: DEPTH_MAX,
                max_nodes: yaml::NODES_MAX,
                max_total_scalar_bytes: yaml::BYTES_MAX,
            },
        };
        let error = |message: String, remedy: &str, is_too_large| SyntaxError {
            position: Position {
                line: u32::try_from(part.lines_before + 1).unwrap_or(1),
                column: 1,
            },
            message,
            remedy: remedy.to_owned(),
            is_too_large,
        };
        let json = match yaml::read(part, options)? {
            Value::Null => return Ok(None),
            object @ Value::Object(_) => object.to_string(),
            _ => {
                let message = "the values are not an object".to_owned();
                return Err(error(message, "write them like `replicas: 2`", false));
            }
        };
        bytes += json.len();
        if bytes > yaml::BYTES_MAX {
            let size = yaml::BYTES_MAX >> 20;
            let message =
                format!("with their aliases expanded, the values have more than {size} MiB");
            return Err(error(message, "use fewer aliases", true));
        }
        Ok(Some(json))
    };
    text::split(text).iter().filter_map(|part| document(part).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_read_as_yaml_1_1() {
        let text = "\u{feff}a: 1\r\na: yes\r\nmode: 0755\r\nbase: &b {x: '1'}\r\nown: {<<: *b, z: ~}\r\n---\r\n# none\r\n";
        let read: Vec<Value> =
            values(text).unwrap().iter().map(|json| json.parse().unwrap()).collect();
        assert_eq!(
            read,
            [json!({"a": true, "mode": 493, "base": {"x": "1"}, "own": {"x": "1", "z": null}})]
        );
        assert_eq!(values("a: 1\n---\n- b\n").unwrap_err().position.line, 2);
    }
}
