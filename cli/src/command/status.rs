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
    /// Wait until the deployment runs, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true, requires = "deployment")]
    wait: Option<Duration>,
}

/// Interval between two reads while waiting.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
            session
                .printer
                .text(&fleet::problems(&fleet::summary(session).await?.unwrap_or_default()))?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    match arguments.wait {
        Some(span) => wait(session, name, span).await,
        None => {
            let found = get::read(session, ResourceKind::Deployment, name).await?;
            session.printer.one(ResourceKind::Deployment, &found)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Waits until the deployment is RUNNING and no change of it is in progress.
pub(crate) async fn wait(
    session: &Session,
    name: &str,
    span: Duration,
) -> Result<ExitCode, Failure> {
    let deadline = Instant::now() + span;
    let progress = DeploymentProgress::new(name);
    loop {
        let found = get::read(session, ResourceKind::Deployment, name).await?;
        progress.show(&found);
        let state = found["state"].as_str().unwrap_or_default();
        let in_progress = found["in_progress"].as_bool().unwrap_or(false);
        if state == "RUNNING" && !in_progress {
            progress.end();
            session.printer.one(ResourceKind::Deployment, &found)?;
            return Ok(ExitCode::SUCCESS);
        }
        let paused = found["rollout"]["phase"] == "PAUSED";
        if state == "STOPPED" || paused {
            progress.end();
            let (why, verb) = match paused {
                true => ("its update is paused", "rollout resume"),
                false => ("it is stopped", "start"),
            };
            let message = format!("deployment {name} is not progressing: {why}");
            let remedy = format!("continue with `muster {verb} {name}`");
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy));
        }
        let retryable = found["status"]["retryable"].as_bool().unwrap_or(false);
        let failed = state == "ERROR" && !retryable;
        if failed || Instant::now() >= deadline {
            progress.end();
            session.printer.one(ResourceKind::Deployment, &found)?;
            let text = found["status"]["text"].as_str().unwrap_or_default();
            let mut failure = if failed {
                let message = format!("deployment {name} failed: {text}");
                Failure::of(
                    exit::FAILED,
                    "FAILED",
                    message,
                    "see the reason with `muster describe deployment`, then change the manifest",
                )
            } else {
                let message =
                    format!("deployment {name} is {state} after {} s: {text}", span.as_secs());
                Failure::of(
                    exit::NOT_REACHED,
                    "NOT_REACHED",
                    message,
                    "see the reason with `muster describe deployment`, or raise --wait",
                )
            };
            if let Some(reasons) = reasons(session, name).await {
                failure.metadata.insert("reasons".into(), reasons);
            }
            return Err(failure);
        }
        session.client.renew().await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the distinct reasons for which jobs of a deployment do not run; `None` if there are
/// none.
async fn reasons(session: &Session, name: &str) -> Option<String> {
    let tenant = session.client.tenant().await.ok()?;
    let filter = ListFilter { tenant, deployment: Some(name.to_owned()), ..ListFilter::default() };
    let jobs = ResourceKind::Job.list(&session.client, &filter).await.ok()?;
    let reasons: BTreeSet<_> = jobs.iter().filter_map(render::reason).collect();
    let reasons: Vec<_> = reasons.into_iter().collect();
    (!reasons.is_empty()).then(|| reasons.join(", "))
}

/// A progress bar on terminals; prints nothing elsewhere.
pub(super) struct DeploymentProgress(indicatif::ProgressBar);

impl DeploymentProgress {
    pub(super) fn new(name: &str) -> Self {
        let bar = indicatif::ProgressBar::new(0);
        let style =
            indicatif::ProgressStyle::with_template("{prefix} [{bar:30}] {pos}/{len} {msg}");
        if let Ok(style) = style {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_prefix(name.to_owned());
        Self(bar)
    }

    pub(super) fn show(&self, deployment: &Value) {
        self.0.set_length(number(&deployment["counts"]["total"]));
        self.0.set_position(number(&deployment["counts"]["running"]));
        let state = deployment["state"].as_str().unwrap_or_default();
        let text = deployment["status"]["text"].as_str().unwrap_or_default();
        self.0.set_message(format!("{state} {text}"));
    }

    pub(super) fn end(&self) {
        self.0.finish_and_clear();
    }
}

/// Says how long a verb waits for a deployment.
pub(crate) fn say_waiting(session: &Session, name: &str, span: Duration) {
    session
        .printer
        .say(&format!("waiting up to {} s until deployment {name} runs", span.as_secs()));
}
