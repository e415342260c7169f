//! Rehearsals: the wait of a drill or a plan, `muster get rehearsals` and `muster logs --rehearsal`.

use crate::{
    command::{Session, apply, compose, wait::Poll},
    failure::{Failure, exit},
    global::Output,
    pages::all_pages,
    render::{Column, age, column, count, duration, say, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::{
    rpc,
    v1::{self, RehearsalEntry as Entry, rehearsal_entry::State},
};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

/// The longest wait for a plan, unless the user gives another.
const PLAN_WAIT: Duration = Duration::from_secs(3_600);
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

const COLUMNS: [Column; 8] = [
    column("NAME", |row| format!("{}/{}", word(&row["deployment"]), word(&row["cluster"]))),
    column("HOST", |row| word(&row["host"])),
    column("KIND", |row| word(&row["kind"])),
    column("VERSION", |row| word(&row["version"])),
    column("STATE", |row| word(&row["state"]).replace('_', " ")),
    column("AGE", |row| age(&row["time"])),
    column("LAST PASS", |row| age(&row["passed_at"])),
    column("STATUS", status),
];

/// A pass says nothing about the applications that were left out.
fn status(row: &serde_json::Value) -> String {
    let left_out = row["left_out"].as_object().into_iter().flat_map(|all| all.keys());
    let names = Vec::from_iter(left_out.map(String::as_str)).join(", ");
    if row["state"] == "passed" && !names.is_empty() {
        format!("without {names}")
    } else {
        word(&row["message"])
    }
}

async fn list(
    session: &Session,
    request: v1::ListRehearsalsRequest,
) -> Result<Vec<Entry>, Failure> {
    all_pages(async |page_token| {
        let request = v1::ListRehearsalsRequest { page_token, page_size: 500, ..request.clone() };
        let page = session.client.call(rpc::backups::ListRehearsals, request).await?;
        Ok((page.rehearsals, page.next_page_token))
    })
    .await
}

/// The entries for a filter, and for `DEPLOYMENT[/CLUSTER]`.
async fn named(
    session: &Session,
    filter: ListFilter,
    name: Option<&str>,
    with_output: bool,
) -> Result<Vec<Entry>, Failure> {
    let ListFilter { consistency, deployment, cluster, host, .. } = filter;
    let mut parts = name.into_iter().flat_map(|name| name.split('/')).map(str::to_owned);
    let request = v1::ListRehearsalsRequest {
        tenant: session.client.tenant_as(consistency).await?,
        stale: consistency.stale,
        at_least: consistency.at_least,
        at: consistency.at_text(),
        deployment: parts.next().or(deployment),
        cluster: parts.next().or(cluster),
        with_output,
        ..Default::default()
    };
    let mut all = list(session, request).await?;
    all.retain(|entry| host.as_ref().is_none_or(|host| entry.host == *host));
    Ok(all)
}

fn rows(session: &Session, all: &[Entry]) -> Result<Vec<serde_json::Value>, Failure> {
    all.iter().map(|entry| session.client.json(entry)).collect()
}

/// `muster get rehearsals`.
pub(super) async fn get(
    session: &Session,
    filter: ListFilter,
    name: Option<&str>,
) -> Result<(), Failure> {
    let all = named(session, filter, name, false).await?;
    if session.printer.is_structured() {
        session.printer.document(&json!({ "items": rows(session, &all)? }))
    } else if session.printer.output == Output::Name {
        let line = |entry: &Entry| format!("{}/{}\n", entry.deployment, entry.cluster);
        session.printer.text(&all.iter().map(line).collect::<String>())
    } else if all.is_empty() {
        say("no rehearsals");
        Ok(())
    } else {
        session.printer.table(&COLUMNS, &rows(session, &all)?)
    }
}

/// `muster logs --rehearsal`.
pub(super) async fn logs(
    session: &Session,
    name: &str,
    host: Option<String>,
) -> Result<(), Failure> {
    let filter = ListFilter { host, ..ListFilter::default() };
    let mut all = named(session, filter, Some(name), true).await?;
    all.retain(|entry| matches!(entry.state(), State::Failed | State::Inconclusive));
    if all.is_empty() {
        let message = format!("no last rehearsal of {name} has failed");
        return Err(Failure::of(exit::ERROR, "NOT_FOUND", message, "see `muster get rehearsals`"));
    }
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "items": rows(session, &all)? }));
    }
    all.sort_by_key(|entry| entry.time.map(|time| time.seconds));
    for entry in &all {
        let row = session.client.json(entry)?;
        let (kind, age) = (word(&row["kind"]), age(&row["time"]));
        say(&format!("muster: {kind} of version {}, {age} ago: {}", entry.version, line(entry)));
        // The printer escapes control characters.
        session
            .printer
            .text(&entry.output.lines().flat_map(|own| [own, "\n"]).collect::<String>())?;
    }
    Ok(())
}

/// Says that a rehearsal has paused a deployment's update, because the logs of its jobs have nothing of that.
pub(super) async fn point_to_logs(session: &Session, tenant: &str, name: &str) {
    let name = name.split('/').next().unwrap_or_default();
    let Ok(resource) = ResourceKind::Deployment.resource(tenant, name) else { return };
    let request = v1::GetRequest { resource, ..Default::default() };
    let call = Box::pin(session.client.call(rpc::deployments::Get, request));
    if let Ok(Ok(found)) = tokio::time::timeout(HINT_TIMEOUT, call).await
        && found.progress.is_some_and(|own| own.rehearsal_failed())
    {
        let command = format!("`muster logs {name} --rehearsal`");
        session.printer.say(&format!("muster: a rehearsal holds the update; {command} shows why"));
    }
}

/// Prints a plan, and waits for its rehearsals.
pub(super) async fn of_plan(
    session: &Session,
    mut response: v1::ApplyResponse,
    span: Option<Duration>,
) -> Result<(), Failure> {
    let older = || Failure::from_status(&tonic::Status::unimplemented("no rehearsals"));
    let mut requested = response.rehearsed.take().ok_or_else(older)?;
    if !session.printer.is_structured() {
        compose::print_choices(session, &response)?;
        apply::print(session, &response)?;
    }
    let mut resources = response.outcomes.iter().map(|own| own.resource.as_str());
    let resource = resources.find(|own| own.contains("/deployments/")).unwrap_or_default();
    wait(session, resource, &mut requested.rehearsals, span.unwrap_or(PLAN_WAIT)).await?;
    let verdict = verdict(&requested.rehearsals);
    if session.printer.is_structured() {
        response.rehearsed = Some(requested);
        session.printer.document(&session.client.json(&response)?)?;
    } else {
        print(session, &requested.rehearsals)?;
    }
    verdict
}

/// Waits for the drills of the deployment `resource`, unless there is no `span`.
pub(super) async fn of_drill(
    session: &Session,
    resource: &str,
    mut all: Vec<Entry>,
    span: Option<Duration>,
) -> Result<(), Failure> {
    if let Some(span) = span {
        wait(session, resource, &mut all, span).await?;
    }
    print(session, &all)?;
    let is_stored = span.is_none() && all.iter().all(|own| own.state() == State::Waiting);
    if is_stored { Ok(()) } else { verdict(&all) }
}

/// Replaces requests by their results, and puts the worst first.
async fn wait(
    session: &Session,
    resource: &str,
    all: &mut [Entry],
    span: Duration,
) -> Result<(), Failure> {
    let is_open = |entry: &&Entry| entry.state() == State::Waiting;
    let (mut poll, tenant) = (Poll::new(session, span), resource.split('/').nth(1));
    let open = all.iter().filter(is_open).count();
    if open > 0 {
        session
            .printer
            .say(&format!("waiting for the rehearsal on {}", count(open as u64, "host")));
    }
    while let Some(first) = all.iter().find(is_open) {
        let is_alone = all.iter().all(|own| own.deployment == first.deployment);
        let request = v1::ListRehearsalsRequest {
            tenant: tenant.unwrap_or_default().to_owned(),
            deployment: is_alone.then(|| first.deployment.clone()),
            kind: first.kind,
            ..Default::default()
        };
        take_results(all, list(session, request).await?);
        if all.iter().any(|own| is_open(&own)) && !poll.again().await {
            break;
        }
    }
    let order = [State::Failed, State::Inconclusive, State::NotRehearsed, State::Waiting];
    all.sort_by_key(|own| {
        order.iter().position(|state| *state == own.state()).unwrap_or(usize::MAX)
    });
    Ok(())
}

/// Only an entry with its id answers a request. Any other is older, or of somebody else.
fn take_results(all: &mut [Entry], listed: Vec<Entry>) {
    let mut listed: BTreeMap<_, _> =
        listed.into_iter().map(|own| ((site(&own), own.id), own)).collect();
    for asked in all.iter_mut().filter(|own| own.state() == State::Waiting) {
        if let Some(found) = listed.remove(&(site(asked), asked.id)) {
            *asked = found;
        } else {
            asked.set_state(State::NotRehearsed);
            "a later request or change has replaced this request".clone_into(&mut asked.message);
        }
    }
}

fn site(entry: &Entry) -> String {
    let on = if entry.host.is_empty() { "" } else { " on " };
    format!("{}/{}{on}{}", entry.deployment, entry.cluster, entry.host)
}

fn line(entry: &Entry) -> String {
    let state = match entry.state() {
        State::Passed => "passed",
        State::Failed => "failed",
        State::Inconclusive => "inconclusive",
        State::Waiting => "requested, and not finished yet",
        State::NotRehearsed | State::Unspecified => "not rehearsed",
    };
    let colon = if entry.message.is_empty() { "" } else { ": " };
    format!("{}: {state}{colon}{}", site(entry), entry.message)
}

fn print(session: &Session, all: &[Entry]) -> Result<(), Failure> {
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "items": rows(session, all)? }));
    }
    for entry in all {
        let restored = (!entry.backup.is_empty() && entry.restore_ms > 0)
            .then(|| format!("restored backup {} in {}", entry.backup, duration(entry.restore_ms)));
        let left_out = entry.left_out.iter().map(|(name, why)| format!("left out {name}: {why}"));
        let details = restored.into_iter().chain(entry.checked.clone()).chain(left_out);
        let lines = Vec::from_iter([line(entry)].into_iter().chain(details));
        session.printer.text(&format!("{}\n", lines.join("\n  ")))?;
    }
    Ok(())
}

/// Fails unless there are sites, and all have passed.
fn verdict(all: &[Entry]) -> Result<(), Failure> {
    let bad = Vec::from_iter(all.iter().filter(|own| own.state() != State::Passed));
    let first = bad.iter().find(|own| own.state() != State::Waiting).or(bad.first());
    let message = match first {
        None if all.is_empty() => "no site runs a deployment of this request".to_owned(),
        None => return Ok(()),
        Some(first) if all.len() == 1 => line(first),
        Some(first) => {
            format!("{} of {} hosts have not passed, such as {}", bad.len(), all.len(), line(first))
        }
    };
    Err(match first.map(|own| (own.state(), &own.deployment)) {
        Some((State::Waiting, _)) => {
            let remedy = "`muster get rehearsals` shows the result";
            Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy)
        }
        Some((State::Failed | State::Inconclusive, name)) => {
            let remedy = format!("`muster logs {name} --rehearsal` shows the output");
            Failure::of(exit::ERROR, "REHEARSAL_FAILED", message, &remedy)
        }
        _ => Failure::of(exit::ERROR, "NOT_REHEARSED", message, "see docs/rehearsals.md"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_result_of_the_own_request_passes() {
        let entry = |id, state: State| Entry { id, state: state.into(), ..Default::default() };
        let reason = |listed| {
            let mut all = [entry(7, State::Waiting)];
            take_results(&mut all, listed);
            verdict(&all).err().map(|failure| failure.reason).unwrap_or_default()
        };
        assert_eq!(reason(vec![entry(7, State::Passed)]), "");
        assert_eq!(reason(vec![entry(7, State::Waiting)]), "NOT_REACHED");
        assert_eq!(reason(vec![entry(7, State::Inconclusive)]), "REHEARSAL_FAILED");
        assert_eq!(reason(vec![entry(6, State::Passed), entry(8, State::Passed)]), "NOT_REHEARSED");
        assert!(verdict(&[]).is_err());
    }
}
