//! Findings, and the report as text and as JSON.

use super::now_ms;
use crate::text::counted;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Ok,
    Warning,
    Failed,
    /// The check could not be made.
    Skipped,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    pub(super) section: String,
    pub(super) check: &'static str,
    pub(super) status: Status,
    pub(super) message: String,
    pub(super) remedy: String,
}

/// The findings about one subject, such as a host.
pub(super) struct Section {
    name: String,
    pub(super) findings: Vec<Finding>,
    /// Facts for the bundle, by file name. Each is made of chosen fields, never of a file's text.
    facts: BTreeMap<&'static str, Value>,
}

impl Section {
    pub(super) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), findings: Vec::new(), facts: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, status: Status, check: &'static str, message: &str, remedy: &str) {
        // A line break in a server's text must not look like another finding.
        let line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let (section, message, remedy) = (self.name.clone(), line(message), line(remedy));
        self.findings.push(Finding { section, check, status, message, remedy });
    }

    pub(super) fn ok(&mut self, check: &'static str, message: &str) {
        self.add(Status::Ok, check, message, "");
    }

    pub(super) fn warning(&mut self, check: &'static str, message: &str, remedy: &str) {
        self.add(Status::Warning, check, message, remedy);
    }

    pub(super) fn failed(&mut self, check: &'static str, message: &str, remedy: &str) {
        self.add(Status::Failed, check, message, remedy);
    }

    pub(super) fn skipped(&mut self, check: &'static str, message: &str, remedy: &str) {
        self.add(Status::Skipped, check, message, remedy);
    }

    /// Skips several checks for one reason.
    pub(super) fn all_skipped(&mut self, checks: &[&'static str], message: &str, remedy: &str) {
        checks.iter().for_each(|check| self.skipped(check, message, remedy));
    }

    pub(super) fn attach(&mut self, file: &'static str, facts: Value) {
        self.facts.insert(file, facts);
    }
}

/// All findings of one run.
pub(super) struct Report {
    findings: Vec<Finding>,
    pub(super) facts: BTreeMap<&'static str, Value>,
}

impl Report {
    pub(super) fn new(sections: impl Iterator<Item = Section>) -> Self {
        let mut report = Self { findings: Vec::new(), facts: BTreeMap::new() };
        for section in sections {
            report.findings.extend(section.findings);
            report.facts.extend(section.facts);
        }
        report
    }

    fn count(&self, status: Status) -> usize {
        self.findings.iter().filter(|finding| finding.status == status).count()
    }

    /// The names of the failed checks, each once.
    pub(super) fn failed(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for finding in &self.findings {
            if finding.status == Status::Failed && !names.contains(&finding.check) {
                names.push(finding.check);
            }
        }
        names
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "version": crate::version_verb::TEXT,
            "time_ms": now_ms(),
            "items": self.findings,
            "counts": {
                "ok": self.count(Status::Ok),
                "warning": self.count(Status::Warning),
                "failed": self.count(Status::Failed),
                "skipped": self.count(Status::Skipped),
            },
        })
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = String::new();
        for section in self.findings.chunk_by(|one, next| one.section == next.section) {
            text += &format!("{}\n", section[0].section);
            // Findings in a row that have one remedy get it once.
            for alike in section.chunk_by(|one, next| one.remedy == next.remedy) {
                for Finding { check, status, message, .. } in alike {
                    let status = match status {
                        Status::Ok => "ok",
                        Status::Warning => "warning",
                        Status::Failed => "FAILED",
                        Status::Skipped => "skipped",
                    };
                    text += &format!("  {status:<8} {check:<12} {message}\n");
                }
                if !alike[0].remedy.is_empty() {
                    text += &format!("{:24}remedy: {}\n", "", alike[0].remedy);
                }
            }
            text.push('\n');
        }
        text + &format!(
            "{} ok, {}, {} failed, {} skipped\n",
            self.count(Status::Ok),
            counted(self.count(Status::Warning), "warning"),
            self.count(Status::Failed),
            self.count(Status::Skipped),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_fail_and_a_message_stays_on_its_line() {
        let mut section = Section::new("host");
        section.warning("disk", "full\n  ok       clock", "free it");
        section.all_skipped(&["kernel", "cgroups"], "needs root", "use sudo");
        let report = Report::new([section].into_iter());
        assert!(report.failed().is_empty());
        let text = report.to_text();
        assert_eq!((text.lines().count(), text.matches("use sudo").count()), (8, 1), "{text}");
        assert!(text.ends_with("0 ok, 1 warning, 0 failed, 2 skipped\n"), "{text}");
    }
}
