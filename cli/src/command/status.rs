//! `muster status`: shows the status of deployments, and waits until one runs.

use crate::{
    command::{Session, fleet, get},
    failure::{Failure, exit},
    global::Output,
    parse,
    render::{self, number},
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::ExitCode, time::Duration};
use tokio::time::Instant;

/// Flags of `muster status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster status\n  \
    muster status shop\n  \
    muster status shop --wait=2m\n\
    \n\
    Exit codes with --wait: 0 running, 3 timed out, 4 failed permanently")]
pub struct Arguments {
    /// Name of a deployment; without it all are listed, with the problems of the fleet
    deployment: Option<String>,
    /// Wait until the deployment runs on all hosts in contact, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true, requires = "deployment")]
    wait: Option<Duration>,
}

/// Interval between two reads while waiting.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between two lines about downloads, without a terminal.
const DOWNLOADS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<ExitCode, Failure> {
    let Some(name) = &arguments.deployment else {
        let tenant = session.client.tenant().await?;
        let filter = ListFilter { tenant, ..ListFilter::default() };
        let rows = ResourceKind::Deployment.list(&session.client, &filter).await?;
        match session.printer.output {
            Output::Json => session
                .printer
                .document(&json!({ "items": rows, "fleet": fleet::summary(session).await? }))?,
            _ => session.printer.list(ResourceKind::Deployment, &rows)?,
        }
        if matches!(session.printer.output, Output::Table | Output::Wide) && session.printer.headers
        {
            let mut summary = fleet::summary(session).await?.unwrap_or_default();
            Box::pin(super::diff::add_causes(session, &filter.tenant, &mut summary)).await;
            session.printer.text(&fleet::problems(&summary))?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    match arguments.wait {
        Some(span) => wait(session, name, span).await,
        None => {
            let found = get::read(session, ResourceKind::Deployment, name).await?;
            show(session, &found)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The first of `total` names, as a list.
pub(super) fn some_of(total: u64, names: impl IntoIterator<Item = String>) -> String {
    let names: Vec<_> = names.into_iter().take(10).collect();
    match total.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// The sentence about the absent clusters of a deployment, if there are any.
pub(super) fn absent(deployment: &Value) -> Option<String> {
    let progress = &deployment["progress"];
    let names = progress["absent"].as_array().filter(|names| !names.is_empty())?;
    let names = some_of(number(&progress["absent_total"]), names.iter().map(render::word));
    Some(format!("fully or partly out of contact: {names}"))
}

/// The sentence about the clusters that download, if there are any. It has the figures of the one with most left to do.
pub(super) fn downloads(deployment: &Value) -> Option<String> {
    let progress = &deployment["progress"];
    let seconds_left = |own: &Value| {
        let rest = number(&own["total_bytes"]).saturating_sub(number(&own["received_bytes"]));
        rest.checked_div(number(&own["bytes_per_second"]))
    };
    let all = progress["downloads"].as_object()?;
    let (cluster, download) = all.iter().max_by_key(|(_, own)| seconds_left(own))?;
    let text = render::word(&download["text"]);
    Some(match number(&progress["downloads_total"]) {
        ..=1 => format!("{cluster} is downloading: {text}"),
        total => format!("{total} clusters are downloading, such as {cluster}: {text}"),
    })
}

/// Waits for the end of a restart. One of the running versions ends although an update still waits.
pub(super) async fn wait_for_restart(
    session: &Session,
    name: &str,
    span: Duration,
) -> Result<ExitCode, Failure> {
    let (deadline, mut is_own) = (Instant::now() + span, false);
    loop {
        let found = get::read(session, ResourceKind::Deployment, name).await?;
        check_restart(name, &found)?;
        match (found["progress"]["restarting"] == true, is_own) {
            (false, false) => return wait(session, name, span).await,
            (false, true) => {
                absent(&found).inspect(|text| session.printer.say(text));
                return Ok(ExitCode::SUCCESS);
            }
            (true, _) if Instant::now() >= deadline => {
                let waiting = found["progress"]["waiting"].as_str().unwrap_or_default();
                let message = format!(
                    "deployment {name} has not restarted after {} s: {waiting}",
                    span.as_secs()
                );
                let remedy = format!("it continues: see `muster rollout status {name}`");
                return Err(Failure::of(
                    exit::NOT_REACHED,
                    "NOT_REACHED",
                    message.trim_end_matches(": ").to_owned(),
                    &remedy,
                ));
            }
            (true, _) => is_own = true,
        }
        session.client.renew().await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn check_restart(name: &str, deployment: &Value) -> Result<(), Failure> {
    match deployment["progress"]["restart_failure"].as_str().unwrap_or_default() {
        "" => Ok(()),
        failure => {
            let message = format!("the restart of deployment {name} failed on {failure}");
            let remedy = format!("correct the cause, and run `muster retry deployment {name}`");
            Err(Failure::of(exit::FAILED, "FAILED", message, &remedy))
        }
    }
}

/// Waits until the deployment runs its newest spec on all hosts in contact, and shows it.
pub(crate) async fn wait(
    session: &Session,
    name: &str,
    span: Duration,
) -> Result<ExitCode, Failure> {
    let deadline = Instant::now() + span;
    let found = get::read(session, ResourceKind::Deployment, name).await?;
    match until_running(session, found, span, deadline).await {
        Ok(found) => show(session, &found).map(|()| ExitCode::SUCCESS),
        Err((Some(found), failure)) => {
            session.printer.before_error(ResourceKind::Deployment, &found)?;
            absent(&found).inspect(|text| session.printer.say(text));
            Err(failure)
        }
        Err((None, failure)) => Err(failure),
    }
}

/// Reads a deployment again until it runs. An error comes with the deployment, if its status explains the error.
pub(super) async fn until_running(
    session: &Session,
    mut found: Value,
    span: Duration,
    deadline: Instant,
) -> Result<Value, (Option<Value>, Failure)> {
    let (name, resource) =
        (render::word(&found["meta"]["name"]), render::word(&found["meta"]["resource"]));
    let (mut progress, mut pause) = (DeploymentProgress::new(&name), POLL_INTERVAL);
    loop {
        progress.show(&found);
        progress.log_downloads(session, &found);
        let state = found["state"].as_str().unwrap_or_default();
        let in_progress = found["in_progress"].as_bool().unwrap_or(false);
        // Control nodes of earlier releases report no progress.
        if found["progress"]["done"].as_bool().unwrap_or(state == "RUNNING" && !in_progress) {
            return Ok(found);
        }
        check_restart(&name, &found)
            .and_then(|()| check_progressing(&name, &found))
            .map_err(|failure| (None, failure))?;
        let has_failed = state == "ERROR" && found["status"]["retryable"] != true;
        if has_failed || Instant::now() >= deadline {
            let mut failure =
                if has_failed { failed(&name, &found) } else { timed_out(&name, &found, span) };
            if let Some(reasons) = reasons(session, &resource).await {
                failure.metadata.insert("reasons".into(), reasons);
            }
            return Err((Some(found), failure));
        }
        session.client.renew().await;
        let left = deadline.saturating_duration_since(Instant::now());
        tokio::time::sleep(pause.min(left).clamp(POLL_INTERVAL, POLL_INTERVAL * 8)).await;
        let began = Instant::now();
        let read = ResourceKind::Deployment.get(&session.client, &resource).await;
        // The progress of a large fleet takes the node some time, which the rollout needs more.
        (found, pause) = (read.map_err(|failure| (None, failure))?, began.elapsed() * 10);
    }
}

fn check_progressing(name: &str, deployment: &Value) -> Result<(), Failure> {
    let (why, verb) = if deployment["rollout"]["phase"] == "PAUSED" {
        ("its update is paused", "rollout resume")
    } else if deployment["state"] == "STOPPED" {
        ("it is stopped", "start")
    } else {
        return Ok(());
    };
    let message = format!("deployment {name} is not progressing: {why}");
    let remedy = format!("continue with `muster {verb} {name}`");
    Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy))
}

fn failed(name: &str, deployment: &Value) -> Failure {
    let text = deployment["status"]["text"].as_str().unwrap_or_default();
    let remedy = format!(
        "see the reason with `muster logs {name} --previous` or `muster describe deployment {name}`, then deploy a correction"
    );
    let failure =
        Failure::of(exit::FAILED, "FAILED", format!("deployment {name} failed: {text}"), &remedy);
    let Some((generation, _)) = render::held_update(text) else { return failure };
    let cause = render::word(&deployment["rollout"]["reason"]);
    let cause = render::without_retry_note(&cause);
    failure.for_people(format!(
        "the update of deployment {name} failed on {cause}\n  generation {generation} keeps running"
    ))
}

fn timed_out(name: &str, deployment: &Value, span: Duration) -> Failure {
    let state = render::word(&deployment["state"]);
    let status = deployment["status"]["text"].as_str().map(str::to_owned);
    let text = [status, downloads(deployment), unfinished(deployment).map(str::to_owned)];
    let text = text.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let message = format!("deployment {name} is {state} after {} s: {text}", span.as_secs());
    let remedy = format!(
        "the rollout continues; see the reason with `muster describe deployment {name}`, or wait longer with `muster status {name} --wait`"
    );
    Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy)
}

fn show(session: &Session, deployment: &Value) -> Result<(), Failure> {
    session.printer.one(ResourceKind::Deployment, deployment)?;
    absent(deployment).inspect(|text| session.printer.say(text));
    unfinished(deployment).inspect(|text| session.printer.say(text));
    Ok(())
}

/// The reason for which a deployment is not done, where its status does not give it.
fn unfinished(deployment: &Value) -> Option<&str> {
    let progress = &deployment["progress"];
    let waiting = progress["waiting"].as_str().filter(|_| deployment["state"] == "RUNNING");
    progress["leaving"].as_str().or(waiting).filter(|text| !text.is_empty())
}

/// Returns the distinct reasons for which jobs of a deployment do not run; `None` if there are
/// none.
async fn reasons(session: &Session, resource: &str) -> Option<String> {
    let (tenant, name) = resource.strip_prefix("tenants/")?.split_once("/deployments/")?;
    let (tenant, deployment) = (tenant.to_owned(), Some(name.to_owned()));
    let filter = ListFilter { tenant, deployment, ..ListFilter::default() };
    let jobs = ResourceKind::Job.list(&session.client, &filter).await.ok()?;
    let reasons: BTreeSet<_> = jobs.iter().filter_map(render::reason).collect();
    let reasons: Vec<_> = reasons.into_iter().collect();
    (!reasons.is_empty()).then(|| reasons.join(", "))
}

/// A progress bar on terminals, and the time at which another output may get the next line about downloads.
pub(super) struct DeploymentProgress(indicatif::ProgressBar, Option<Instant>);

impl DeploymentProgress {
    pub(super) fn new(name: &str) -> Self {
        let bar = indicatif::ProgressBar::new(0);
        let style =
            indicatif::ProgressStyle::with_template("{prefix} [{bar:30}] {pos}/{len} {wide_msg}");
        if let Ok(style) = style {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_prefix(name.to_owned());
        Self(bar, None)
    }

    pub(super) fn show(&self, deployment: &Value) {
        self.0.set_length(number(&deployment["counts"]["total"]));
        self.0.set_position(number(&deployment["counts"]["running"]));
        let state = deployment["state"].as_str().unwrap_or_default();
        let text = deployment["status"]["text"].as_str().unwrap_or_default();
        let downloads = downloads(deployment);
        let leaving = deployment["progress"]["leaving"].as_str();
        let text = render::plain(downloads.as_deref().or(leaving).unwrap_or(text));
        self.0.set_message(format!("{state} {}", render::visible(&text)));
    }

    /// Shows in the log of a pipeline why the wait takes long.
    fn log_downloads(&mut self, session: &Session, deployment: &Value) {
        let is_due = self.0.is_hidden() && self.1.is_none_or(|next| Instant::now() >= next);
        // A host that was lost during its download is waited for.
        let has_waited = self.1.is_some() || self.0.elapsed() >= DOWNLOADS_INTERVAL;
        let away = || absent(deployment).filter(|_| has_waited);
        let leaving = || deployment["progress"]["leaving"].as_str().map(str::to_owned);
        if let Some(text) = downloads(deployment).or_else(leaving).or_else(away).filter(|_| is_due)
        {
            session.printer.say(&text);
            self.1 = Some(Instant::now() + DOWNLOADS_INTERVAL);
        }
    }

    pub(super) fn end(&self) {
        self.0.finish_and_clear();
    }
}

impl Drop for DeploymentProgress {
    fn drop(&mut self) {
        self.end();
    }
}

/// Says how long a verb waits for a deployment.
pub(crate) fn say_waiting(session: &Session, name: &str, span: Duration) {
    session.printer.say(&format!(
        "waiting up to {} until deployment {name} runs",
        render::duration(parse::ms(span)).replace("m0s", "m")
    ));
}
