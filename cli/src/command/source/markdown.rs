//! A plan as a comment on a pull request.
//!
//! Text from the repository or the fleet appears only as code. There it is no markup, mentions nobody, and cannot be a
//! command for a bot, such as GitLab's `/merge`. Each section has a size of its own, so that many changed fields never push
//! out the removals or the warnings.

use super::{
    plan::{changed, job_lines, losing, other_resources, project_lines, removal_line, summary},
    status::{drift_line, error_line},
};
use crate::{
    failure::Failure,
    render::{count, short, visible},
};
use api::v1;

/// Most characters of one text.
const TEXT_MAX: usize = 400;
/// Most bytes of a section. Six of them and the fields stay below GitHub's 65,536 characters.
const SECTION_BYTES: usize = 6_000;
const FIELDS_BYTES: usize = 24_000;

/// A text as one short line without control characters.
fn one_line(text: &str) -> String {
    let text = visible(text).replace(['\n', '\t'], " ");
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// At least `least` backticks, and more than a text has in a row.
fn fence(text: &str, least: usize) -> String {
    let longest = text.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    "`".repeat(least.max(longest + 1))
}

fn code(text: &str) -> String {
    let text = one_line(text);
    let fence = fence(&text, 1);
    let gap = if fence.len() > 1 || text.is_empty() { " " } else { "" };
    format!("{fence}{gap}{text}{gap}{fence}")
}

/// The first lines that fit, and a paragraph that counts the others.
fn within(bytes: usize, lines: impl IntoIterator<Item = String>) -> (String, String) {
    let (mut text, mut more) = (String::new(), 0);
    for line in lines {
        if more == 0 && text.len() + line.len() < bytes {
            text.push_str(&line);
            text.push('\n');
        } else {
            more += 1;
        }
    }
    let rest =
        if more > 0 { format!("\nLeft out: {}.\n", count(more, "line")) } else { String::new() };
    (text, rest)
}

/// A section with a list of texts; empty if there are none.
fn list(title: &str, items: impl IntoIterator<Item = String>) -> String {
    let lines = items.into_iter().map(|item| format!("- {}", code(&item)));
    let (text, rest) = within(SECTION_BYTES, lines);
    if text.is_empty() { text } else { format!("\n#### {title}\n\n{text}{rest}") }
}

/// A section with a block of code; empty if there are no lines.
fn block(title: &str, language: &str, bytes: usize, lines: Vec<String>) -> String {
    let (text, rest) = within(bytes, lines.iter().map(|line| one_line(line)));
    if text.is_empty() {
        return text;
    }
    let fence = fence(&text, 3);
    format!("\n#### {title}\n\n{fence}{language}\n{text}{fence}\n{rest}")
}

fn heading(source: &str) -> String {
    format!("### muster plan for source {}\n\n", code(source))
}

fn field_lines(plan: &v1::SourcePlan) -> Vec<String> {
    let mut lines = Vec::new();
    for outcome in changed(plan) {
        lines.push(format!("@@ {} @@", short(&outcome.resource)));
        for v1::FieldChange { field, before, after, shown_field } in &outcome.changes {
            let field = shown_field.as_ref().unwrap_or(field);
            lines.extend(before.iter().map(|value| format!("- {field}: {value}")));
            lines.extend(after.iter().map(|value| format!("+ {field}: {value}")));
        }
    }
    lines
}

pub(super) fn of_plan(source: &str, plan: &v1::SourcePlan) -> String {
    let mut text = format!("{}{}.\n", heading(source), summary(plan));
    let extent = losing(plan);
    if plan.waits {
        let extent = extent.map(|text| format!(" It has {text}.")).unwrap_or_default();
        text.push_str(&format!(
            "\n**After the merge, the whole commit will wait for an approval.**{extent}\n"
        ));
    } else if let Some(extent) = extent {
        text.push_str(&format!("\n**The commit has {extent}, and will not wait.**\n"));
    }
    let warnings = plan.changes.iter().flat_map(|changes| &changes.warnings);
    let sections = [
        list(
            if plan.waits { "To approve" } else { "Removals" },
            plan.removals.iter().map(removal_line),
        ),
        block("Compose projects", "text", SECTION_BYTES, project_lines(plan)),
        block("Changed fields", "diff", FIELDS_BYTES, field_lines(plan)),
        list("Other resources", other_resources(plan)),
        list("Manual changes that are undone", plan.overwritten.iter().map(drift_line)),
        block("Effect on jobs", "text", SECTION_BYTES, job_lines(plan)),
        list("Warnings", warnings.map(|warning| warning.message.clone())),
    ];
    text + &sections.concat()
}

pub(super) fn of_failure(source: &str, failure: &Failure) -> String {
    let Some(found) = failure.errors.as_ref().filter(|found| !found.errors.is_empty()) else {
        let texts = [&failure.message, &failure.remedy].into_iter().filter(|text| !text.is_empty());
        return format!(
            "{}**The plan has failed.**\n{}",
            heading(source),
            list("Reason", texts.cloned())
        );
    };
    let lines = found.errors.iter().map(|error| {
        let line = format!("- {}", code(&error_line(error)));
        if error.remedy.is_empty() { line } else { format!("{line}\n  - {}", code(&error.remedy)) }
    });
    let (text, rest) = within(FIELDS_BYTES, lines);
    let errors = count(found.total.into(), "error");
    format!("{}**The commit would be rejected.** It has {errors}.\n\n{text}{rest}", heading(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plan in which every list has `number` items with this text.
    fn plan(text: &str, number: usize) -> v1::SourcePlan {
        let text = || text.to_owned();
        let field = v1::FieldChange {
            field: text(),
            before: Some(text()),
            after: Some(text()),
            shown_field: None,
        };
        let outcome = v1::Outcome {
            resource: text(),
            changed: true,
            changes: vec![field],
            ..Default::default()
        };
        let version = v1::VersionChange { text: text(), ..Default::default() };
        let changes = v1::ApplyResponse {
            outcomes: vec![outcome; number],
            reports: vec![
                v1::DeployReport { profiles: vec![text()], ..Default::default() };
                number
            ],
            warnings: vec![v1::Warning { message: text(), ..Default::default() }; number],
            forecast: Some(v1::Forecast { versions: vec![version; number], ..Default::default() }),
            ..Default::default()
        };
        v1::SourcePlan {
            changes: Some(changes),
            deleted: vec![text(); number],
            removals: vec![v1::Removal { text: text(), ..Default::default() }; number],
            overwritten: vec![v1::Drift { by: text(), ..Default::default() }; number],
            clusters_losing: 3,
            waits: true,
            ..Default::default()
        }
    }

    #[test]
    fn text_of_users_stays_inside_code() {
        assert_eq!(code("a | <b> @ann"), "`a | <b> @ann`");
        assert_eq!(code("`` @ann\n\n/merge\r"), "``` `` @ann  /merge\\u000d ```");
        let text = of_plan("stores", &plan("@ann\n```\n/merge <b>", 1));
        let mut is_in_block = false;
        for line in text.lines() {
            is_in_block ^= line.starts_with("````");
            let is_span = line.starts_with("- ```` ") && line.ends_with(" ````");
            assert!(is_in_block || is_span || !line.contains(['@', '/', '<']), "{line}");
        }
        assert!(!is_in_block && text.contains("3 clusters") && text.contains("approval"), "{text}");
    }

    #[test]
    fn largest_plan_fits_a_comment_and_keeps_all_sections() {
        for item in ["`".repeat(500), "語".repeat(500), "x".repeat(60)] {
            let text = of_plan("stores", &plan(&item, 200));
            assert!(text.len() <= 65_536, "{}", text.len());
            assert_eq!(text.matches("\n#### ").count(), 7);
            assert!(text.contains("Left out: "));
        }
    }

    #[test]
    fn errors_have_file_and_line() {
        let error = v1::ManifestError {
            file: "stores/shop.yaml".into(),
            line: 8,
            reason: "INVALID_MANIFEST".into(),
            message: "unknown field".into(),
            remedy: "write targets".into(),
            ..Default::default()
        };
        let status = api::status::manifest_errors::status(vec![error], None);
        let expected = "### muster plan for source `stores`\n\n\
                        **The commit would be rejected.** It has 1 error.\n\n\
                        - `stores/shop.yaml:8: unknown field`\n  - `write targets`\n";
        assert_eq!(of_failure("stores", &Failure::from_status(&status)), expected);
    }
}
