//! Reads YAML, and explains errors in the words of users.

use crate::{failure::Failure, suggest};
use serde::de::DeserializeOwned;
use serde_saphyr::{Error, MessageFormatter, NonFiniteFloatPolicy, Spanned, UserMessageFormatter};

/// Reads a document. Errors name line, column and field.
pub(crate) fn read<T: DeserializeOwned>(text: &str) -> Result<T, Failure> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        // Where a text is meant, `1e999` is one.
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
    };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| explain(text, &error))
}

/// A number, `true`, `yes` or such as it is written: `1.10` stays `1.10`. `None` for an empty value.
pub(super) fn plain<'a, T>(value: &Spanned<T>, text: &'a str) -> Option<&'a str> {
    let span = value.defined.span();
    let begin = usize::try_from(span.byte_offset()?).ok()?;
    let end = begin.checked_add(usize::try_from(span.byte_len()?).ok()?)?;
    let written = text.get(begin..end)?.trim();
    (!matches!(written, "" | "~" | "null" | "Null" | "NULL")).then_some(written)
}

fn explain(text: &str, error: &Error) -> Failure {
    let place = error.location();
    let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let (line, column) = place.map_or((0, 0), |it| (number(it.line()), number(it.column())));
    let shown = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let field = field_at(shown, column).unwrap_or_default();
    let subject = if field.is_empty() { "the value".to_owned() } else { format!("`{field}`") };
    let error = match error {
        Error::AliasError { error, .. } => error,
        error => error,
    };
    let (message, remedy) = match error {
        // The rules of `value`.
        Error::Message { msg, .. } => (format!("{subject} is not valid"), msg.clone()),
        Error::DuplicateMappingKey { key, .. } => {
            let key = key.as_deref().unwrap_or(field);
            let remedy = "keep one of them; put `---` between two manifests";
            (format!("`{key}` is there twice"), remedy.to_owned())
        }
        Error::NullIntoString { .. } => {
            (format!("{subject} has no value"), "write one, or \"\" for an empty text".to_owned())
        }
        Error::SerdeMissingField { field, .. } => {
            (format!("the field `{field}` is missing"), format!("add `{field}: VALUE`"))
        }
        Error::SerdeUnknownField { field, expected, .. } => {
            let remedy = match suggest::nearest(field, expected.iter().copied()) {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => format!("write one of {}", expected.join(", ")),
            };
            (format!("unknown field `{field}`"), odd_spaces(text, line).unwrap_or(remedy))
        }
        Error::InvalidScalar { .. } => {
            (format!("{subject} is not a whole number"), "write one without a unit".to_owned())
        }
        Error::Unexpected { expected, .. } => {
            let (what, remedy) = match *expected {
                "sequence start" => ("a list", "write it like [a, b]"),
                "mapping start" => ("fields", "indent them below it, or write {NAME: VALUE}"),
                _ => ("a text", "write one, in quotes if it has special characters"),
            };
            let remedy = odd_spaces(text, line).unwrap_or_else(|| remedy.to_owned());
            (format!("{subject} needs {what}"), remedy)
        }
        other => {
            let message = UserMessageFormatter.format_message(other).into_owned();
            let remedy = match message.as_str() {
                it if it.contains("document start") => "put `---` between two manifests",
                it if it.contains("mapping") => {
                    "align the fields of one object, and put a text with `: ` in quotes"
                }
                _ => "correct the manifest at that line",
            };
            (message, odd_spaces(text, line).unwrap_or_else(|| remedy.to_owned()))
        }
    };
    let place = place.map(|_| format!("line {line} column {column}: ")).unwrap_or_default();
    Failure::usage(format!("{place}{message}"), &remedy).at(field)
}

/// The remedy for a line with no-break spaces, or with tabs at its start. Some errors are found a line before it.
fn odd_spaces(text: &str, line: usize) -> Option<String> {
    let is_odd =
        |text: &str| text.contains('\u{a0}') || text.trim_start_matches(' ').starts_with('\t');
    let mut near = text.lines().enumerate().skip(line.saturating_sub(1)).take(2);
    let (index, _) = near.find(|(_, text)| is_odd(text))?;
    Some(format!("write line {} with ordinary spaces, not tabs or no-break spaces", index + 1))
}

/// The field that begins at a column, or else the one whose value does.
fn field_at(line: &str, column: usize) -> Option<&str> {
    const QUOTES: [char; 2] = ['"', '\''];
    let is_name = |it: char| it.is_alphanumeric() || "_-./".contains(it);
    let at = line.char_indices().nth(column.checked_sub(1)?).map_or(line.len(), |(at, _)| at);
    let (before, after) = line.split_at(at);
    let begins = after.split_once(':').filter(|(key, rest)| {
        let quoted = key.ends_with(QUOTES);
        !key.is_empty()
            && key.trim_matches(QUOTES).chars().all(is_name)
            && (quoted || rest.is_empty() || rest.starts_with(' '))
    });
    if let Some((key, _)) = begins {
        return Some(key.trim_matches(QUOTES));
    }
    let before = match after.starts_with(':') {
        true => before,
        false => before.trim_end().strip_suffix(':')?,
    };
    let name = before.trim_end().trim_end_matches(QUOTES).rsplit(|it| !is_name(it)).next()?;
    Some(name).filter(|name| !name.is_empty())
}
