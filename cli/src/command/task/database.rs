//! `muster database`: rotates passwords, and waits for the rollout of a change.

use super::{DATABASE, TaskAction, act};
use crate::{
    command::{Session, get, wait::Poll},
    failure::{Failure, exit},
    parse,
    render::word,
};
use std::time::Duration;

/// The verbs of `muster database`.
#[derive(Debug, clap::Subcommand)]
pub enum DatabaseVerb {
    /// Replace the generated passwords and restart the jobs that use them, on one cluster first
    #[command(after_help = "Examples:\n  \
        muster database rotate shop --wait\n  \
        muster database rotate shop --now\n\
        \n\
        Exit codes with --wait: 0 done on all clusters, 3 timed out, 4 failed")]
    Rotate {
        /// Name of the database
        name: String,
        /// Ignore maintenance windows and freezes
        #[arg(long)]
        now: bool,
        /// Wait until all clusters run with the new passwords, at most this long [default: 10m]
        #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
            default_missing_value = "10m", require_equals = true)]
        wait: Option<Duration>,
    },
}

pub(in crate::command) async fn database(
    session: &Session,
    DatabaseVerb::Rotate { name, now, wait }: DatabaseVerb,
) -> Result<(), Failure> {
    act(session, TaskAction::Rotate { now }, DATABASE, &name, None).await?;
    if session.dry_run {
        return Ok(());
    }
    let (mut poll, mut said) = (Poll::new(session, wait.unwrap_or_default()), String::new());
    let remedy = format!("see each cluster with `muster describe database {name}`");
    loop {
        let status = get::read(session, DATABASE, &name).await?["status"].take();
        let text = word(&status["text"]);
        if text != said {
            session.printer.say(&format!("database/{name}: {text}"));
        }
        let Some(span) = wait else { return Ok(()) };
        if matches!(status["state"].as_str(), Some("FAILED" | "UNKNOWN" | "CANCELLED")) {
            let message = format!("the rotation of database {name} failed: {text}");
            return Err(Failure::of(exit::FAILED, "FAILED", message, &remedy));
        }
        if status["state"] == "SUCCEEDED" || status["targets"] == 0 {
            return Ok(());
        }
        if !poll.again().await {
            let message = format!(
                "the rotation of database {name} is unfinished after {} s: {text}",
                span.as_secs()
            );
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy));
        }
        said = text;
    }
}
