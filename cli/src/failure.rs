//! The error of a verb, in one shape for people and programs.

mod remedies;

use crate::{
    global::Output,
    render::{plain, short},
};
use api::{
    reason::{COMMAND_TOO_LARGE, INVALID_MANIFEST, INVALID_OPTION},
    rest::code_word,
    status::manifest_errors,
};
use manifest::catalog::PARAMETER_DETAIL;
use serde_json::json;
use std::{collections::BTreeMap, fmt, io::Write, process::ExitCode};

/// Exit codes. 0 means success.
pub mod exit {
    /// The command failed.
    pub const ERROR: u8 = 1;
    /// The flags, files or settings are invalid.
    pub const USAGE: u8 = 2;
    /// A wait ended before its condition was reached.
    pub const NOT_REACHED: u8 = 3;
    /// A wait ended because its condition cannot be reached without a change.
    pub const FAILED: u8 = 4;
}

const UPGRADE_REMEDY: &str = "upgrade the control nodes first, or use the CLI of their release";

/// The error of a verb.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// gRPC code in words, such as `FAILED_PRECONDITION`; `USAGE` for errors found before any call.
    pub(crate) code: String,
    /// Stable reason, such as `PARTITIONS_CHANGED`.
    pub(crate) reason: String,
    /// Path of the offending field; empty if none.
    pub(crate) field: String,
    /// The message.
    pub(crate) message: String,
    /// The message for people, if programs know another one.
    pub(crate) plain_message: Option<String>,
    /// How to solve it; empty if unknown.
    pub(crate) remedy: String,
    /// Further facts, by name.
    pub(crate) metadata: BTreeMap<String, String>,
    /// All violations, if there are several: the field or path, and the rule it breaks.
    pub(crate) violations: Vec<(String, String)>,
    /// All errors of manifests.
    pub(crate) errors: Option<api::v1::ManifestErrors>,
    /// Exit code.
    pub(crate) exit: u8,
}

impl Failure {
    /// An error found before any call: bad flags, files or settings.
    pub fn usage(message: String, remedy: &str) -> Self {
        Self {
            code: "USAGE".into(),
            reason: "USAGE".into(),
            field: String::new(),
            message,
            plain_message: None,
            remedy: remedy.into(),
            metadata: BTreeMap::new(),
            violations: Vec::new(),
            errors: None,
            exit: exit::USAGE,
        }
    }

    /// Converts the error of a control node.
    pub fn from_status(status: &tonic::Status) -> Self {
        if let Some(older) = outbound::find_cause::<crate::node_channel::OlderNode>(status) {
            return Self::of(exit::ERROR, "NODE_TOO_OLD", older.to_string(), UPGRADE_REMEDY);
        }
        if let Some(unknown) = crate::retry::unknown_token(status) {
            let failure =
                Self::of(exit::ERROR, "TOKEN", unknown.to_string(), unknown.step.remedy());
            return Self { code: code_word(tonic::Code::Unauthenticated).into(), ..failure };
        }
        let error = api::status::ClientError::from(status.clone());
        // gRPC itself rejects these, so they have no reason.
        let own = |reason, message: &str, remedy| Self {
            code: code_word(error.code).into(),
            ..Self::of(exit::ERROR, reason, message.to_owned(), remedy)
        };
        match (error.code, error.reason.as_str()) {
            (tonic::Code::OutOfRange, "") => {
                let remedy = "apply fewer manifests at a time, or shorten their values";
                return own(COMMAND_TOO_LARGE, &error.message, remedy).at("request");
            }
            (tonic::Code::Unimplemented, "") => {
                return own("", "the control nodes do not support this command", UPGRADE_REMEDY);
            }
            _ => {}
        }
        let violations = error
            .violations
            .iter()
            .map(|violation| (violation.field.clone(), violation.description.clone()));
        let is_usage = [INVALID_MANIFEST, INVALID_OPTION].contains(&error.reason.as_str());
        let failure = Self {
            code: code_word(error.code).into(),
            reason: error.reason,
            field: error.field,
            message: error.message,
            plain_message: None,
            remedy: error.remedy,
            metadata: error.metadata,
            violations: violations.collect(),
            errors: manifest_errors::read(status),
            exit: exit::ERROR,
        };
        if !is_usage {
            return failure;
        }
        let location = match (failure.metadata.get("document"), failure.metadata.get("line")) {
            (Some(document), Some(line)) if line == "0" => format!("{document}: "),
            (Some(document), Some(line)) => format!("{document}: line {line}: "),
            _ => String::new(),
        };
        let message = format!("{location}{}", failure.message);
        Self { code: "USAGE".into(), reason: "USAGE".into(), message, exit: exit::USAGE, ..failure }
    }

    /// Converts the error of a stream that has begun. One without a reason is an error of a connection on its way.
    pub(crate) fn from_stream(status: &tonic::Status) -> Self {
        let mut failure = Self::from_status(status);
        if failure.reason.is_empty() {
            failure.message = format!("the connection was lost: {}", failure.message);
            failure.remedy = "run the command again".to_owned();
        }
        failure
    }

    /// An error with this exit code and reason.
    pub fn of(exit: u8, reason: &str, message: String, remedy: &str) -> Self {
        Self { reason: reason.into(), code: reason.into(), exit, ..Self::usage(message, remedy) }
    }

    /// Sets the field.
    #[must_use]
    pub fn at(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }

    /// Words the message differently for people. JSON keeps the original.
    #[must_use]
    pub(crate) fn for_people(self, message: String) -> Self {
        Self { plain_message: Some(message), ..self }
    }

    /// Removes file and line from the error of a manifest that the user did not write.
    pub(crate) fn without_location(mut self) -> Self {
        let errors = self.errors.take().map(|list| list.errors).unwrap_or_default();
        if let Some(shown) = errors.into_iter().find(|error| error.field == self.field) {
            self.message = shown.message;
        }
        self.metadata.retain(|name, _| name != "document" && name != "line");
        self
    }

    /// Puts the attempted action before the message.
    #[must_use]
    pub fn with_context(mut self, attempt: &str) -> Self {
        self.message = format!("{attempt}: {}", self.message);
        self
    }

    /// How to solve it; empty if unknown.
    pub fn remedy(&self) -> &str {
        &self.remedy
    }

    /// Replaces the remedy.
    #[must_use]
    pub fn with_remedy(mut self, remedy: &str) -> Self {
        self.remedy = remedy.to_owned();
        self
    }

    /// Prints the error to standard error, and returns the exit code.
    pub fn show(&self, output: Output) -> ExitCode {
        let mut err = std::io::stderr().lock();
        // If standard error is closed, the exit code still reports the failure.
        let _ = if output.is_structured() {
            writeln!(err, "{}", self.to_json())
        } else {
            write!(err, "{}", crate::render::visible(&self.to_text()))
        };
        ExitCode::from(self.exit)
    }

    /// Returns the error as JSON, as `-o json` prints it.
    pub fn to_json(&self) -> serde_json::Value {
        let mut error = json!({
            "code": self.code,
            "exit_code": self.exit,
            "reason": self.reason,
            "field": self.field,
            "message": self.message,
            "remedy": self.remedy,
            "metadata": self.metadata,
            "violations": self.violations.iter().map(|(field, description)| {
                json!({ "field": field, "description": description })
            }).collect::<Vec<_>>(),
        });
        if let Some(list) = &self.errors {
            manifest_errors::add_to_json(&mut error, list);
        }
        json!({ "error": error })
    }

    /// The parameters that a rejection names: the key, the word for its problem, and the rest of a sentence about it.
    pub(crate) fn parameter_problems(&self) -> Vec<(&str, &str, &str)> {
        let all = self.metadata.iter().filter_map(|(name, detail)| {
            Some((name.strip_prefix(PARAMETER_DETAIL)?, detail.split_once(": ")?))
        });
        all.map(|(key, (problem, text))| (key, problem, text)).collect()
    }

    fn to_text(&self) -> String {
        if let Some(list) = self.errors.as_ref().filter(|list| list.total > 1) {
            return list_text(list);
        }
        let parameters = self.parameter_problems();
        if parameters.len() > 1 && self.errors.is_none() {
            let subject = self.message.split(": ").next().unwrap_or_default();
            let lines: String =
                parameters.iter().map(|(key, _, text)| format!("  {key} {text}\n")).collect();
            return format!(
                "error: {}: {subject}:\n{lines}  remedy: {}\n",
                self.reason, self.remedy
            );
        }
        // People know resources by kind and name.
        let message = plain(self.plain_message.as_ref().unwrap_or(&self.message));
        let message = match self.metadata.get("resource") {
            Some(resource) => message.replace(resource, &short(resource)),
            None => message,
        };
        let mut text = match (self.reason.as_str(), &self.code) {
            // These reasons would only repeat the exit code, or the next line.
            ("USAGE" | "FAILED" | "NOT_REACHED" | "FIELD", _) => format!("error: {message}\n"),
            ("", code) => format!("error: {code}: {message}\n"),
            (reason, _) => format!("error: {reason}: {message}\n"),
        };
        if self.violations.len() > 1 {
            for (field, description) in &self.violations {
                text.push_str(&format!("  {field}: {description}\n"));
            }
        } else if !["", "resource"].contains(&self.field.as_str()) {
            text.push_str(&format!("  field: {}\n", self.field));
        }
        // A short value, such as a number, may be in the message by chance.
        let is_said = |name: &str, value: &str| {
            (name == "reasons" || value.len() > 8)
                && (self.message.contains(value) || message.contains(&short(value)))
        };
        // The message already has the name of a chart, and the location in an invalid manifest.
        for (name, value) in self.metadata.iter().filter(|(name, value)| {
            !name.starts_with(PARAMETER_DETAIL)
                && (*name != "line" || *value != "0")
                && *name != "chart"
                && !is_said(name, value)
                && (self.errors.is_none() || self.exit != exit::USAGE)
        }) {
            text.push_str(&format!("  {name}: {value}\n"));
        }
        if !self.remedy.is_empty() {
            text.push_str(&format!("  remedy: {}\n", remedies::for_people(self)));
        }
        text
    }
}

/// Several errors of manifests, each with its location.
fn list_text(list: &api::v1::ManifestErrors) -> String {
    let mut text = format!("error: the manifests have {} errors\n", list.total);
    for error in &list.errors {
        let reason = if error.reason == INVALID_MANIFEST {
            String::new()
        } else {
            format!("{}: ", error.reason)
        };
        // An error about a whole file has no line.
        let line = if error.line == 0 { String::new() } else { format!("line {}: ", error.line) };
        text += &format!("{}: {line}{reason}{}\n", manifest_errors::place(error), error.message);
        if !error.field.is_empty() {
            text += &format!("  field: {}\n", error.field);
        }
        text += &format!("  remedy: {}\n", error.remedy);
    }
    match (list.total as usize).saturating_sub(list.errors.len()) {
        0 => text,
        more => text + &format!("and {more} more\n"),
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_about_a_whole_file_has_no_line() {
        let (file, message) = (".env".to_owned(), "no".to_owned());
        let reason = INVALID_MANIFEST.to_owned();
        let error = api::v1::ManifestError { file, reason, message, ..Default::default() };
        let text = list_text(&api::v1::ManifestErrors { errors: vec![error], total: 2 });
        assert!(text.contains("\n.env: no\n"), "{text}");
    }

    #[test]
    fn failure_text_has_reason_field_and_remedy() {
        let failure = Failure {
            metadata: BTreeMap::from([("was".into(), "3".into())]),
            ..Failure::of(exit::ERROR, "PARTITIONS_CHANGED", "no".into(), "do").at("spec.x")
        };
        let expected = "error: PARTITIONS_CHANGED: no\n  field: spec.x\n  was: 3\n  remedy: do\n";
        assert_eq!(failure.to_text(), expected);
        let json = failure.to_json();
        assert_eq!(
            (&json["error"]["field"], &json["error"]["exit_code"]),
            (&"spec.x".into(), &1.into())
        );
    }

    #[test]
    fn people_get_each_fact_once_and_a_command_while_json_stays() {
        let (resource, remedy) =
            ("tenants/acme/deployments/nope", "list the existing resources, or correct the name");
        let missing = Failure {
            metadata: BTreeMap::from([("resource".into(), resource.into())]),
            ..Failure::of(
                exit::ERROR,
                "UNKNOWN_DEPLOYMENT",
                format!("{resource} does not exist"),
                remedy,
            )
            .at("resource")
        };
        let expected = "error: UNKNOWN_DEPLOYMENT: deployment/nope does not exist\n  \
            remedy: `muster deployment list` shows the names that exist\n";
        assert_eq!(missing.to_text(), expected);
        assert_eq!(missing.to_json()["error"]["remedy"], remedy);
        let taken = Failure::from_status(&api::status::rejected(
            &model::rejection::Code::HostTaken.reject("taken"),
        ));
        assert!(taken.to_text().contains("`muster cluster remove-host"), "{}", taken.to_text());
    }

    #[test]
    fn request_over_the_grpc_limit_is_command_too_large() {
        let failure = Failure::from_status(&tonic::Status::out_of_range("too large"));
        assert_eq!(
            (failure.reason.as_str(), failure.code.as_str()),
            (COMMAND_TOO_LARGE, "OUT_OF_RANGE")
        );
        assert!(!failure.field.is_empty() && !failure.remedy.is_empty());
        let other = Failure::from_status(&api::status::upload_offset(7));
        assert_eq!(other.reason, "UPLOAD_OFFSET");
    }
}
