//! Shows the commits and the drift of sources, and judges whether a commit runs.

use super::{check_not_paused, is_approved, name_of, read, read_until, short_id, unreadable};
use crate::{
    command::{Session, apply::change_line},
    failure::{Failure, exit},
    global::Output,
    render::{Column, age, cells, column, short, word},
    resource_kind::ReadConsistency,
};
use api::{
    rpc::git_sources,
    v1::{self, CommitState},
};
use serde_json::{Value, json};
use std::time::Duration;

const SOURCES: &[Column] = &[
    column("NAME", |source| word(&source["resource"]).rsplit('/').take(1).collect()),
    column("COMMIT", |source| short_id(&word(&source["commits"][0]["id"])).to_owned()),
    column("STATE", |source| word(&source["commits"][0]["state"])),
    column("AGE", |source| age(&source["commits"][0]["seen_at"])),
    column("DRIFT", |source| word(&source["drift_total"])),
    column("PAUSED", |source| word(&source["paused"])),
    column("DETAIL", |source| {
        let newest = &source["commits"][0];
        let texts = [&source["problem"], &newest["detail"], &newest["subject"]].map(word);
        texts.into_iter().find(|text| text != "-").unwrap_or_else(|| "-".to_owned())
    }),
];

const COMMITS: &[Column] = &[
    column("COMMIT", |commit| short_id(&word(&commit["id"])).to_owned()),
    column("STATE", |commit| word(&commit["state"])),
    column("AGE", |commit| age(&commit["seen_at"])),
    column("AUTHOR", |commit| word(&commit["author"])),
    column("DESCRIPTION", |commit| word(&commit["subject"])),
];

/// The answer to the question whether a commit runs.
#[derive(Debug)]
enum Verdict {
    Runs,
    /// It may still run without anybody's help; with the present reason.
    Open(String),
    Ended(Box<Failure>),
}

/// The newest commit whose id begins with `wanted`.
pub(super) fn find<'a>(status: &'a v1::SourceStatus, wanted: &str) -> Option<&'a v1::SourceCommit> {
    status.commits.iter().find(|commit| commit.id.starts_with(wanted))
}

/// Judges a commit. Without `wanted` it is the newest, which only a source that reads its repository can know.
fn judge(status: &v1::SourceStatus, wanted: &str) -> Verdict {
    let (name, found) = (name_of(status), find(status, wanted));
    let ended = |failure| Verdict::Ended(Box::new(failure));
    let needs_source = wanted.is_empty() || found.is_none_or(is_approved);
    if needs_source && let Err(paused) = check_not_paused(status) {
        return ended(paused);
    }
    let is_applied = |commit: &v1::SourceCommit| {
        matches!(commit.state(), CommitState::Running | CommitState::Updating | CommitState::Held)
    };
    if status.pending && (wanted.is_empty() || !found.is_some_and(is_applied)) {
        return Verdict::Open(format!("source {name} is about to read its repository"));
    }
    // A server may be away for a moment, so a wait outlasts this.
    if needs_source && !status.problem.is_empty() {
        return Verdict::Open(unreadable(status).message);
    }
    let Some(commit) = found else {
        let subject = if wanted.is_empty() { "any commit" } else { short_id(wanted) };
        return Verdict::Open(format!("source {name} has not seen {subject}"));
    };
    match commit.state() {
        CommitState::Running => Verdict::Runs,
        CommitState::Updating => Verdict::Open(sentence(commit)),
        _ if is_approved(commit) => Verdict::Open(sentence(commit)),
        _ => ended(failure_of(status, commit)),
    }
}

/// The state of a commit with its reason.
fn sentence(commit: &v1::SourceCommit) -> String {
    let state = match commit.state() {
        CommitState::Rejected => "rejected",
        CommitState::Waiting => "waiting",
        CommitState::Updating => "updating",
        CommitState::Running => "running",
        CommitState::Held => "held",
        CommitState::Superseded => "superseded",
        CommitState::Unspecified => "in an unknown state",
    };
    let gap = if commit.detail.is_empty() { "" } else { ": " };
    format!("commit {} is {state}{gap}{}", short_id(&commit.id), commit.detail)
}

/// The failure of a commit that will not run by itself.
pub(super) fn failure_of(status: &v1::SourceStatus, commit: &v1::SourceCommit) -> Failure {
    let (name, message) = (name_of(status), sentence(commit));
    match commit.state() {
        CommitState::Rejected => {
            let is_gated = |error: &v1::ManifestError| error.reason == "NOT_CERTIFIED";
            let remedy = if !commit.errors.is_empty() && commit.errors.iter().all(is_gated) {
                "submit and certify the version with `muster release`; the commit then proceeds"
            } else if commit.errors.iter().any(|error| error.reason == "NOT_SIGNED") {
                "sign the image, and run `muster source sync`"
            } else {
                "push a commit that corrects it"
            };
            Failure::of(exit::FAILED, "COMMIT_REJECTED", message, remedy)
        }
        CommitState::Waiting => {
            let remedy =
                format!("review it with `muster source approve {name} {}`", short_id(&commit.id));
            Failure::of(exit::FAILED, "COMMIT_WAITING", message, &remedy)
        }
        // A later commit may be its revert, so the state of that one says nothing.
        CommitState::Superseded => {
            let remedy = format!("see the newest commit with `muster source status {name}`");
            Failure::of(exit::NOT_REACHED, "COMMIT_SUPERSEDED", message, &remedy)
        }
        _ => {
            let remedy =
                "push a correction, or resume or retry the resource that the message names";
            Failure::of(exit::FAILED, "COMMIT_HELD", message, remedy)
        }
    }
}

pub(super) async fn list(session: &Session) -> Result<(), Failure> {
    let request = v1::ListSourcesRequest { tenant: session.client.tenant().await? };
    let sources = session.client.call(git_sources::List, request).await?.sources;
    let rows: Vec<Value> =
        sources.iter().map(|source| session.client.json(source)).collect::<Result<_, _>>()?;
    match session.printer.output {
        Output::Json | Output::Yaml => session.printer.document(&json!({ "items": rows })),
        Output::Name => sources
            .iter()
            .try_for_each(|source| session.printer.text(&format!("{}\n", source.resource))),
        _ if rows.is_empty() => {
            session.printer.say("no sources; `muster explain gitsource` describes their manifest");
            Ok(())
        }
        _ => session.printer.table(SOURCES, &rows),
    }
}

pub(super) async fn run(
    session: &Session,
    name: &str,
    commit: Option<&str>,
    wait: Option<Duration>,
    prints: bool,
) -> Result<(), Failure> {
    let (wanted, mut said) = (commit.unwrap_or_default(), String::new());
    let is_done = |status: &v1::SourceStatus| {
        let Verdict::Open(reason) = judge(status, wanted) else { return true };
        if wait.is_some() && reason != said {
            session.printer.say(&reason);
            said = reason;
        }
        false
    };
    let status = read_until(session, name, wait.unwrap_or_default(), is_done).await?;
    if prints {
        print(session, &status, wanted)?;
    }
    match judge(&status, wanted) {
        _ if commit.is_none() && wait.is_none() => Ok(()),
        Verdict::Runs => Ok(()),
        Verdict::Ended(failure) => Err(*failure),
        Verdict::Open(reason) => {
            let remedy = if find(&status, wanted).is_some() {
                "it continues by itself when that reason ends; `muster status` shows the details"
            } else {
                "wait longer with --wait=DURATION; a source skips a commit that is replaced before it looks"
            };
            Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", reason, remedy))
        }
    }
}

fn print(session: &Session, status: &v1::SourceStatus, wanted: &str) -> Result<(), Failure> {
    if session.printer.is_structured() || session.printer.output == Output::Name {
        return print_result(session, status, wanted);
    }
    let since = age(&session.client.json(status)?["problem_since"]);
    let problem = match status.problem.as_str() {
        "" => String::new(),
        text => format!("{text} (for {since})"),
    };
    let facts = [
        ("Name:", name_of(status)),
        ("Repository:", status.url.as_str()),
        ("Ref:", status.r#ref.as_str()),
        ("Path:", status.path.as_str()),
        ("Paused:", if status.paused { "yes" } else { "" }),
        ("Problem:", problem.as_str()),
    ];
    let known = facts.into_iter().filter(|(_, text)| !text.is_empty());
    let rows = known.map(|(name, text)| vec![name.to_owned(), text.to_owned()]);
    session.printer.text(&cells(None, rows))?;
    print_commits(session, status, wanted)
}

/// `muster describe`: the `fields` of a source, its commits and its resources.
pub(in crate::command) async fn describe(
    session: &Session,
    source: &Value,
    fields: &str,
    consistency: ReadConsistency,
) -> Result<(), Failure> {
    session.printer.text(fields)?;
    if consistency.at.is_some() {
        return super::past::print_commit(session, source, consistency).await;
    }
    if consistency != ReadConsistency::default() {
        // The commits need a leader, and these reads must work without one.
        return Ok(());
    }
    let status = read(session, &word(&source["meta"]["name"])).await?;
    print_commits(session, &status, "")?;
    if status.resources.is_empty() {
        return Ok(());
    }
    session.printer.text("\n")?;
    let rows = status.resources.iter().map(|own| vec![short(&own.resource), own.file.clone()]);
    session.printer.cells(&["RESOURCE", "FILE"], rows.collect())
}

/// Prints all commits, the details of the wanted one, and the drift.
fn print_commits(
    session: &Session,
    status: &v1::SourceStatus,
    wanted: &str,
) -> Result<(), Failure> {
    let (printer, json) = (session.printer, session.client.json(status)?);
    if !status.webhook_url.is_empty() {
        printer.text(&format!("\nWebhook: {}\n", status.webhook_url))?;
    }
    let Some(commits) = json["commits"].as_array().filter(|all| !all.is_empty()) else {
        return printer.text("\nCommits: none\n");
    };
    printer.text("\n")?;
    printer.table(COMMITS, commits)?;
    if let Some(commit) = find(status, wanted) {
        printer.text(&format!("\n{}", details(commit)))?;
    }
    if !status.drift.is_empty() {
        printer.text("\nDrift, from the value in Git to the present one:\n")?;
    }
    for (index, drift) in status.drift.iter().enumerate() {
        let time = &json["drift"][index]["time"];
        let ago = if time.is_string() { format!(", {} ago", age(time)) } else { String::new() };
        printer.text(&format!("{}{ago}\n", drift_line(drift)))?;
        printer.text(&drift.changes.iter().map(change_line).collect::<String>())?;
    }
    Ok(())
}

/// Prints one commit; for programs, the whole status.
pub(super) fn print_result(
    session: &Session,
    status: &v1::SourceStatus,
    wanted: &str,
) -> Result<(), Failure> {
    match session.printer.output {
        Output::Json | Output::Yaml => session.printer.document(&session.client.json(status)?),
        Output::Name => session.printer.text(&format!("{}\n", status.resource)),
        _ => session.printer.text(&find(status, wanted).map(details).unwrap_or_default()),
    }
}

pub(super) fn drift_line(drift: &v1::Drift) -> String {
    let verb = if drift.deleted { "deleted" } else { "changed" };
    let by = if drift.by.is_empty() { String::new() } else { format!(" by {}", drift.by) };
    format!("{} was {verb}{by}", short(&drift.resource))
}

/// An error as compilers write it, which editors and CI systems turn into a link.
pub(super) fn error_line(error: &v1::ManifestError) -> String {
    let place = match error.line {
        0 => error.file.clone(),
        line => format!("{}:{line}", error.file),
    };
    let parts = [place.as_str(), error.field.as_str(), error.message.as_str()];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

/// The state of a commit with its errors, removals and warnings. Text of the repository cannot begin a line.
fn details(commit: &v1::SourceCommit) -> String {
    let mut lines = vec![sentence(commit)];
    for error in &commit.errors {
        lines.push(format!("  {}", error_line(error)));
        lines.extend((!error.remedy.is_empty()).then(|| format!("    remedy: {}", error.remedy)));
    }
    let more = (commit.errors_total as usize).saturating_sub(commit.errors.len());
    lines.extend((more > 0).then(|| format!("  and {more} more")));
    let label = if commit.revision > 0 { "removal" } else { "to approve" };
    lines.extend(commit.removals.iter().map(|text| format!("  {label}: {text}")));
    if commit.revision > 0 && !commit.approved_by.is_empty() {
        lines.push(format!("  approved by {}", commit.approved_by));
    }
    lines.extend(commit.warnings.iter().map(|warning| format!("  warning: {}", warning.message)));
    lines.into_iter().map(|line| line.replace('\n', " ") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use CommitState::{Held, Rejected, Running, Superseded, Updating, Waiting};

    /// A source with these commits, the newest first. Their ids consist of `a`, `b` and so on.
    fn source(states: &[CommitState]) -> v1::SourceStatus {
        let commit = |(state, digit): (&CommitState, char)| v1::SourceCommit {
            id: digit.to_string().repeat(40),
            state: (*state).into(),
            ..Default::default()
        };
        let commits = states.iter().zip('a'..='f').map(commit).collect();
        v1::SourceStatus {
            resource: "tenants/t/gitsources/s".into(),
            commits,
            ..Default::default()
        }
    }

    fn verdict(status: &v1::SourceStatus, wanted: &str) -> String {
        match judge(status, wanted) {
            Verdict::Runs => "runs".to_owned(),
            Verdict::Open(_) => "open".to_owned(),
            Verdict::Ended(failure) => format!("{} {}", failure.exit, failure.reason),
        }
    }

    #[test]
    fn success_of_another_commit_does_not_count() {
        let status = source(&[Running, Superseded]);
        assert_eq!(verdict(&status, "aaaaaaa"), "runs");
        assert_eq!(verdict(&status, "bbbbbbb"), "3 COMMIT_SUPERSEDED");
        assert_eq!(verdict(&status, "fffffff"), "open");
        let status = source(&[Rejected, Running]);
        assert_eq!(verdict(&status, ""), "4 COMMIT_REJECTED");
        assert_eq!(verdict(&status, "bbbbbbb"), "runs");
        assert_eq!(verdict(&source(&[]), ""), "open");
    }

    #[test]
    fn wait_ends_when_a_person_has_to_act() {
        assert_eq!(verdict(&source(&[Updating]), "aaaaaaa"), "open");
        assert_eq!(verdict(&source(&[Held]), "aaaaaaa"), "4 COMMIT_HELD");
        let mut status = source(&[Waiting]);
        assert_eq!(verdict(&status, "aaaaaaa"), "4 COMMIT_WAITING");
        status.commits[0].approved_by = "operator:ann".into();
        assert_eq!(verdict(&status, "aaaaaaa"), "open");
        status.paused = true;
        assert_eq!(verdict(&status, "aaaaaaa"), "3 NOT_REACHED");
    }

    #[test]
    fn source_that_does_not_read_its_repository_has_no_newest_commit() {
        let unreadable = v1::SourceStatus { problem: "no answer".into(), ..source(&[Running]) };
        let paused = v1::SourceStatus { paused: true, ..source(&[Running]) };
        let pending = v1::SourceStatus { pending: true, ..source(&[Running]) };
        for (status, newest) in [(unreadable, "open"), (paused, "3 NOT_REACHED"), (pending, "open")]
        {
            assert_eq!(verdict(&status, ""), newest);
            assert_eq!(verdict(&status, "aaaaaaa"), "runs");
        }
        let corrected = v1::SourceStatus { pending: true, ..source(&[Rejected]) };
        assert_eq!(verdict(&corrected, "aaaaaaa"), "open");
    }

    #[test]
    fn errors_have_file_and_line_and_cannot_forge_a_line() {
        let mut commit = source(&[Rejected]).commits.remove(0);
        commit.errors_total = 3;
        commit.errors.push(v1::ManifestError {
            file: "stores/shop.yaml".into(),
            line: 8,
            message: "no\ncommit aaaaaaa is running".into(),
            ..Default::default()
        });
        let expected = "commit aaaaaaa is rejected\n  \
                        stores/shop.yaml:8: no commit aaaaaaa is running\n  and 2 more\n";
        assert_eq!(details(&commit), expected);
    }
}
