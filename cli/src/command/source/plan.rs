//! `muster plan --source`: sends the files of a checkout as a commit. Prints the plans of commits.

use super::{
    SOURCE,
    checkout::{Checkout, Files},
    markdown, patience, short_id,
    status::drift_line,
};
use crate::{
    command::{
        Session,
        apply::change_line,
        change::{data_lines, effect, report},
        status::some_of,
    },
    failure::{Failure, exit},
    global::Output,
    node_channel::NodeChannel,
    render::{count, short},
    retry::CallKind,
};
use api::{BoxStream, limits::CHUNK_BYTES_MAX, rpc::git_sources, v1};
use std::{collections::BTreeSet, path::Path};

/// Most requests for one plan. Each answer may name further paths, such as the targets of links.
const ROUNDS_MAX: usize = 64;
/// Bytes that a file adds to a message, beside its path and its data.
const FILE_OVERHEAD: usize = 64;

pub(in crate::command) async fn run(
    session: &Session,
    name: &str,
    folder: Option<&Path>,
) -> Result<(), Failure> {
    let planned = of_checkout(session, name, folder).await;
    if session.printer.output != Output::Markdown {
        return print(session, &planned?);
    }
    session.printer.text(&match &planned {
        Ok(plan) => markdown::of_plan(name, plan),
        Err(failure) => markdown::of_failure(name, failure),
    })?;
    planned.map(drop)
}

async fn of_checkout(
    session: &Session,
    name: &str,
    folder: Option<&Path>,
) -> Result<v1::SourcePlan, Failure> {
    let client = &session.client;
    let resource = SOURCE.resource(&client.tenant().await?, name)?;
    let source = match SOURCE.get(client, &resource).await {
        Ok(source) => source,
        Err(failure) => return Err(SOURCE.with_suggestion(client, name, failure).await),
    };
    let checkout = Checkout::open(source["spec"]["path"].as_str().unwrap_or_default(), folder)?;
    let (mut files, mut complete) = (Files::default(), BTreeSet::new());
    let mut missing = vec![checkout.source_path()];
    for _ in 0..ROUNDS_MAX {
        let known = complete.len();
        for path in missing {
            checkout.load(&path, &mut files)?;
            complete.insert(path);
        }
        if complete.len() == known {
            break;
        }
        let parts = messages(&resource, &files, &complete);
        let send = |channel: NodeChannel, limit| {
            let parts: BoxStream<'static, v1::PlanFilesRequest> =
                Box::pin(futures::stream::iter(parts.clone()));
            channel.send(git_sources::PlanFiles, parts, Some(limit))
        };
        let plan = client.retry(CallKind::Read, None, patience(session), send).await?;
        if plan.missing.is_empty() {
            return Ok(plan);
        }
        missing = plan.missing;
    }
    let message = "the control node keeps asking for further files".to_owned();
    Err(Failure::of(exit::ERROR, "ANSWER", message, "use fewer links that lead to other links"))
}

/// The messages of a request. Only the last one says which paths are complete, so a part cannot pass for the whole.
fn messages(
    resource: &str,
    files: &Files,
    complete: &BTreeSet<String>,
) -> Vec<v1::PlanFilesRequest> {
    let mut all = Vec::new();
    let mut next = v1::PlanFilesRequest { resource: resource.to_owned(), ..Default::default() };
    let mut size = 0;
    for file in files.iter() {
        for start in (0..file.data.len().max(1)).step_by(CHUNK_BYTES_MAX) {
            let data = file.data.slice(start..file.data.len().min(start + CHUNK_BYTES_MAX));
            size += FILE_OVERHEAD + file.path.len() + data.len();
            next.files.push(v1::TreeFile { data, ..file.clone() });
            if size >= CHUNK_BYTES_MAX {
                all.push(std::mem::take(&mut next));
                size = 0;
            }
        }
    }
    next.complete = complete.iter().cloned().collect();
    all.push(next);
    all
}

/// The resources that a plan creates or changes.
pub(super) fn changed(plan: &v1::SourcePlan) -> impl Iterator<Item = &v1::Outcome> {
    plan.changes.iter().flat_map(|changes| &changes.outcomes).filter(|outcome| outcome.changed)
}

/// The numbers of a plan in one sentence.
pub(super) fn summary(plan: &v1::SourcePlan) -> String {
    let (applied, changed) =
        (plan.changes.as_ref().map_or(0, |all| all.outcomes.len()), changed(plan).count());
    let parts = [
        (changed, "to create or change"),
        (plan.deleted.len(), "to delete"),
        (plan.released.len(), "to release"),
        (plan.unchanged as usize + applied - changed, "unchanged"),
    ];
    let parts: Vec<_> = parts
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, words)| format!("{} {words}", count(number as u64, "resource")))
        .collect();
    if parts.is_empty() { "no resources".to_owned() } else { parts.join(", ") }
}

/// The extent of the removals. A commit can also wait although no cluster loses anything.
pub(super) fn losing(plan: &v1::SourcePlan) -> Option<String> {
    let clusters = count(plan.clusters_losing.into(), "cluster");
    (plan.clusters_losing > 0).then(|| format!("removals on {clusters}"))
}

pub(super) fn removal_line(removal: &v1::Removal) -> String {
    match some_of(removal.clusters_total.into(), removal.clusters.iter().cloned()).as_str() {
        "" => removal.text.clone(),
        names => format!("{}: {names}", removal.text),
    }
}

/// A line for each resource that is deleted or released, and for each one that a deployment requires.
pub(super) fn other_resources(plan: &v1::SourcePlan) -> Vec<String> {
    let deleted = plan.deleted.iter().map(|name| format!("{} would be deleted", short(name)));
    let released = plan
        .released
        .iter()
        .map(|name| format!("{} would stay, and no longer be managed", short(name)));
    let required = plan.changes.iter().flat_map(|changes| &changes.required).map(|required| {
        let done = match required.change() {
            v1::RequiredChange::Created => "created",
            v1::RequiredChange::Updated => "updated",
            v1::RequiredChange::Deleted => "deleted",
            v1::RequiredChange::Shared | v1::RequiredChange::Unspecified => "shared",
        };
        format!("the required {} ({}) would be {done}", short(&required.resource), required.package)
    });
    deleted.chain(released).chain(required).collect()
}

/// The inputs and the losses of each changed Compose project.
pub(super) fn project_lines(plan: &v1::SourcePlan) -> Vec<String> {
    let reports = plan.changes.iter().flat_map(|changes| &changes.reports);
    reports.flat_map(|own| report::lines(own, "would be removed")).collect()
}

/// The effect on jobs and their data.
pub(super) fn job_lines(plan: &v1::SourcePlan) -> Vec<String> {
    let Some(changes) = &plan.changes else { return Vec::new() };
    let Some(forecast) = &changes.forecast else { return Vec::new() };
    let text = effect(forecast, changes.revision);
    text.lines().map(str::to_owned).chain(data_lines(forecast)).collect()
}

pub(super) fn print(session: &Session, plan: &v1::SourcePlan) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return session.printer.document(&session.client.json(plan)?);
    }
    if let Some(changes) = &plan.changes {
        session.warn(&changes.warnings);
    }
    if session.printer.output != Output::Name {
        return session.printer.text(&text(plan));
    }
    let mut names = changed(plan).map(|outcome| &outcome.resource).chain(&plan.deleted);
    names.try_for_each(|name| session.printer.text(&format!("{name}\n")))
}

/// A plan for a terminal. The removals come last, right above the question.
fn text(plan: &v1::SourcePlan) -> String {
    let mut lines = vec![match plan.commit.as_str() {
        "" => summary(plan),
        id => format!("commit {}: {}", short_id(id), summary(plan)),
    }];
    for outcome in changed(plan) {
        lines.push(format!("{} would be applied", short(&outcome.resource)));
        lines.extend(outcome.changes.iter().map(change_line));
    }
    lines.extend(other_resources(plan));
    lines.extend(plan.overwritten.iter().map(|own| format!("{}; this undoes it", drift_line(own))));
    lines.extend(job_lines(plan));
    lines.extend(project_lines(plan));
    if !plan.removals.is_empty() {
        let title = if plan.waits { "the commit needs an approval for this:" } else { "removals:" };
        lines.push(title.to_owned());
    }
    lines.extend(plan.removals.iter().map(|removal| format!("  {}", removal_line(removal))));
    lines.iter().map(|line| line.trim_end().replace('\n', " ") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_that_waits_without_losses_speaks_of_no_removals() {
        let mut plan = v1::SourcePlan { waits: true, ..Default::default() };
        assert_eq!(text(&plan), "no resources\n");
        plan.removals.push(v1::Removal { text: "task a may run".into(), ..Default::default() });
        for shown in [text(&plan), markdown::of_plan("stores", &plan)] {
            assert!(shown.contains("approval") && !shown.contains("emoval"), "{shown}");
        }
    }

    #[test]
    fn large_file_is_split_and_empty_one_is_sent() {
        let mut files = Files::default();
        for (path, bytes) in [("a", 0), ("b", 2 * CHUNK_BYTES_MAX + 1)] {
            let data = vec![7_u8; bytes].into();
            files.add(v1::TreeFile { path: path.into(), data, ..Default::default() });
        }
        let all = messages("source", &files, &BTreeSet::from([String::new()]));
        let parts = all.iter().flat_map(|message| &message.files);
        let parts: Vec<_> = parts.map(|file| (file.path.as_str(), file.data.len())).collect();
        assert_eq!(parts, [("a", 0), ("b", CHUNK_BYTES_MAX), ("b", CHUNK_BYTES_MAX), ("b", 1)]);
        let ends = all.iter().map(|message| (message.resource.as_str(), message.complete.len()));
        assert_eq!(ends.collect::<Vec<_>>(), [("source", 0), ("", 0), ("", 1)]);
    }
}
