//! `muster status`: shows the status of deployments, and waits until one runs.

use crate::{
    command::{Session, fleet, get, wait::Awaited},
    failure::Failure,
    global::Output,
    parse,
    render::{self, number},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1::WaitGoal;
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};

/// Flags of `muster status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster status\n  \
    muster status shop\n  \
    muster status shop --wait=2m\n\
    \n\
    Exit codes with --wait: 0 running, 3 timed out, 4 failed permanently or waits for approval")]
pub struct Arguments {
    /// Name of a deployment; without it all are listed, with the problems of the fleet
    deployment: Option<String>,
    /// Wait until the deployment runs on all hosts in contact, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true, requires = "deployment")]
    wait: Option<Duration>,
}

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
            let mut summary = fleet::summary(session).await?;
            Box::pin(super::diff::add_causes(session, &filter.tenant, &mut summary)).await;
            session.printer.text(&fleet::problems(&summary))?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    match arguments.wait {
        Some(span) => wait(session, name, 0, span).await,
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

/// The sentence about the pinned clusters of a deployment, if there are any.
pub(super) fn pinned(deployment: &Value) -> Option<String> {
    let pins = deployment["pins"].as_array().filter(|pins| !pins.is_empty())?;
    let named = |pin: &Value| {
        format!("{} ({})", render::word(&pin["cluster"]), render::word(&pin["package"]))
    };
    Some(format!("pinned: {}", some_of(pins.len() as u64, pins.iter().map(named))))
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

/// Waits until the deployment runs the change of this revision, and shows it. 0 is the newest at the first read.
pub(super) async fn wait(
    session: &Session,
    name: &str,
    revision: u64,
    span: Duration,
) -> Result<ExitCode, Failure> {
    let awaited = Awaited::named(session, name, (WaitGoal::Update, revision)).await?;
    awaited.show_once_done(session, span).await
}

pub(super) fn show(session: &Session, deployment: &Value) -> Result<(), Failure> {
    session.printer.one(ResourceKind::Deployment, deployment)?;
    absent(deployment).inspect(|text| session.printer.say(text));
    pinned(deployment).inspect(|text| session.printer.say(text));
    unfinished(deployment).inspect(|text| session.printer.say(text));
    let warning = deployment["progress"]["data_warning"].as_str();
    warning.inspect(|text| session.printer.say(&format!("warning: {}", render::visible(text))));
    Ok(())
}

/// The reason for which a deployment is not done, where its status does not give it.
fn unfinished(deployment: &Value) -> Option<&str> {
    let progress = &deployment["progress"];
    let waiting = progress["waiting"]
        .as_str()
        .filter(|_| deployment["state"] == "RUNNING" || deployment["rollout"].is_object());
    progress["leaving"].as_str().or(waiting).filter(|text| !text.is_empty())
}
