//! Prints the targets, results and output of tasks.

use crate::{
    command::Session,
    failure::Failure,
    pages::all_pages,
    render::{Column, age, column, count, number, time_left, visible, word},
    resource_kind::ResourceKind,
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::io::{IsTerminal, Write, stderr, stdout};

/// Targets that `describe` lists, and that a group of results names.
const SHOWN: usize = 20;

const TARGETS: [Column; 7] = [
    column("TARGET", |row| word(&row["name"])),
    column("HOST", |row| word(&row["host"])),
    column("STATE", |row| word(&row["state"])),
    column("EXIT", |row| word(&row["runs"][0]["progress"]["exit_code"])),
    column("ATTEMPTS", |row| word(&row["runs"][0]["progress"]["attempt"])),
    column("STARTED", |row| age(&row["runs"][0]["progress"]["started_at"])),
    column("REASON", |row| word(&row["reason"])),
];

/// The times of a schedule that follows the time zone of each site.
const TIMES: [Column; 3] = [
    column("TARGET", |row| word(&row["name"])),
    column("TIME ZONE", |row| word(&row["time_zone"])),
    column("NEXT RUN", |row| word(&row["next_run_at"])),
];

const RUNS: [Column; 7] = [
    column("TARGET", |row| word(&row["target"])),
    column("RUN", |row| word(&row["number"])),
    column("PLANNED", |row| word(&row["scheduled_at"])),
    column("STATE", |row| word(&row["progress"]["state"])),
    column("EXIT", |row| word(&row["progress"]["exit_code"])),
    column("BY", |row| word(&row["by"])),
    column("MESSAGE", |row| word(&row["progress"]["message"])),
];

async fn targets(
    session: &Session,
    resource: &str,
    cluster: Option<String>,
) -> Result<Vec<Value>, Failure> {
    let page = async |page_token| {
        let request = v1::ListTaskTargetsRequest {
            resource: resource.to_owned(),
            cluster: cluster.clone(),
            page_size: 500,
            page_token,
        };
        let page = session.client.call(rpc::tasks::ListTargets, request).await?;
        Ok((
            page.targets
                .iter()
                .map(|target| session.client.json(target))
                .collect::<Result<_, _>>()?,
            page.next_page_token,
        ))
    };
    all_pages(page).await
}

pub(super) async fn results(
    session: &Session,
    resource: &str,
) -> Result<v1::ListTaskResultsResponse, Failure> {
    let request = v1::ListTaskResultsRequest { resource: resource.to_owned(), cluster: None };
    session.client.call(rpc::tasks::ListResults, request).await
}

/// `muster get migrations DEPLOYMENT`.
pub(in crate::command) async fn migrations(
    session: &Session,
    deployment: Option<String>,
    cluster: Option<String>,
) -> Result<(), Failure> {
    let missing = || {
        Failure::usage(
            "the deployment is missing".into(),
            "write `muster get migrations DEPLOYMENT`",
        )
        .at("name")
    };
    let resource = ResourceKind::Deployment
        .resource(&session.client.tenant().await?, &deployment.ok_or_else(missing)?)?;
    let rows = targets(session, &resource, cluster).await?;
    if session.printer.is_structured() {
        session.printer.document(&json!({ "items": rows }))
    } else if rows.is_empty() {
        session.printer.say("no migrations");
        Ok(())
    } else {
        session.printer.table(&TARGETS, &rows)
    }
}

/// `muster describe` for a task or database that was read.
pub(in crate::command) async fn describe(
    session: &Session,
    kind: ResourceKind,
    mut one: Value,
    with_targets: bool,
) -> Result<(), Failure> {
    let (printer, mut rows) = (session.printer, Vec::new());
    if with_targets {
        rows = targets(session, &word(&one["meta"]["resource"]), None).await?;
    }
    if printer.is_structured() {
        if with_targets {
            one["targets"] = rows.into();
        }
        return printer.document(&one);
    }
    let status = &one["status"];
    let next = time_left(&status["next_run_at"])
        .map(|left| format!("Next run:    in {left}, at {}\n", word(&status["next_run_at"])));
    let [name, state, text, by] =
        [&one["meta"]["name"], &status["state"], &status["text"], &status["by"]].map(word);
    printer.text(&format!(
        "Name:        {name}\nState:       {state}\nStatus:      {text}\nCaller:      {by}\n{}",
        next.unwrap_or_default()
    ))?;
    if status["inherited_root"] == true {
        printer.text("User:        root, because it was created before 0.18\n")?;
    }
    rows.sort_by_key(|row| row["reason"] == "");
    let more = rows.len().saturating_sub(SHOWN);
    rows.truncate(SHOWN);
    if !rows.is_empty() {
        printer.text("\nTargets:\n")?;
        printer.table(&TARGETS, &rows)?;
    }
    if more > 0 {
        printer.text(&format!("and {more} more: -o json lists all\n"))?;
    }
    if !rows.is_empty() && one["spec"]["schedule"]["time_zone"] == api::schedule::SITE_ZONE {
        printer.text("\nTimes:\n")?;
        printer.table(&TIMES, &rows)?;
    }
    let mut runs = Vec::new();
    for row in &rows {
        for mut run in row["runs"].as_array().cloned().unwrap_or_default() {
            run["target"] = row["name"].clone();
            runs.push(run);
        }
    }
    runs.sort_by_key(|run| std::cmp::Reverse(number(&run["number"])));
    if runs.iter().any(|run| number(&run["number"]) > 1) {
        printer.text("\nRuns:\n")?;
        printer.table(&RUNS, &runs[..runs.len().min(SHOWN)])?;
    }
    printer.text("\n")?;
    let manifest = kind
        .manifest_kind()
        .map(|kind| manifest::export(session.client.schema(), kind, &one))
        .unwrap_or_default();
    printer.document(&json!({ "Spec": manifest["spec"] }))
}

/// Prints a table of the results, and then each distinct output once.
pub(super) fn print_results(
    session: &Session,
    answer: &v1::ListTaskResultsResponse,
) -> Result<(), Failure> {
    let printer = session.printer;
    if printer.is_structured() {
        return printer.document(&session.client.json(answer)?);
    }
    let names = |result: &v1::TaskResult, most: usize| {
        let more = result
            .targets
            .len()
            .checked_sub(most)
            .filter(|more| *more > 0)
            .map(|more| format!(" and {more} more"));
        result.targets[..result.targets.len().min(most)].join(", ") + &more.unwrap_or_default()
    };
    let state = |result: &v1::TaskResult| {
        result.state().as_str_name().trim_start_matches("TASK_STATE_").to_owned()
    };
    for result in
        answer.results.iter().filter(|result| !result.output.is_empty() || result.output_cut)
    {
        let (output, cut) = (
            &result.output,
            if result.output_cut { ", without the beginning of the output" } else { "" },
        );
        let end = if output.ends_with('\n') { "" } else { "\n" };
        printer.text(&format!(
            "== {}: {}{cut}\n{}{end}\n",
            names(result, SHOWN),
            state(result),
            output.replace("\r\n", "\n")
        ))?;
    }
    let row = |result: &v1::TaskResult| {
        let cells = [
            json!(state(result)),
            json!(result.exit_code),
            json!(result.targets.len()),
            json!(names(result, 3)),
            json!(result.message),
        ];
        cells.iter().map(word).collect()
    };
    printer.cells(
        &["STATE", "EXIT", "COUNT", "TARGETS", "MESSAGE"],
        answer.results.iter().map(row).collect(),
    )
}

/// Passes the output of one run on, each stream to its own. Programs get the bytes, and terminals only text.
pub(super) async fn print_output(
    session: &Session,
    request: v1::ReadTaskOutputRequest,
) -> Result<(), Failure> {
    let mut chunks =
        session.client.call_as(CallKind::Read, rpc::tasks::ReadOutput, request).await?;
    while let Some(chunk) =
        chunks.message().await.map_err(|status| Failure::from_status(&status))?
    {
        let shown = |is_terminal| {
            if is_terminal {
                visible(&String::from_utf8_lossy(&chunk.data).replace("\r\n", "\n")).into_bytes()
            } else {
                chunk.data.to_vec()
            }
        };
        match chunk.stream() {
            // As for other programs, there is no place left to say that this failed.
            v1::LogStream::Stderr => drop(stderr().write_all(&shown(stderr().is_terminal()))),
            _ => session.printer.bytes(&shown(stdout().is_terminal()))?,
        }
    }
    Ok(())
}

/// `muster logs` for a task, a database or the migrations of a deployment.
pub(in crate::command) async fn logs(
    session: &Session,
    request: v1::ReadTaskOutputRequest,
) -> Result<(), Failure> {
    if !request.target.is_empty() {
        return print_output(session, request).await;
    }
    let all = results(session, &request.resource).await?;
    let targets: usize = all.results.iter().map(|result| result.targets.len()).sum();
    match targets {
        1 if !session.printer.is_structured() => print_output(session, request).await,
        2.. if request.follow || request.run != 0 => {
            let message = format!("there are {}", count(targets as u64, "target"));
            Err(Failure::usage(message, "name one with --target").at("target"))
        }
        _ => print_results(session, &all),
    }
}
