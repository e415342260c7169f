//! `muster prune`: shows the old content that nothing needs, and deletes it after a confirmation.

use crate::{
    command::{Session, change::require_consent},
    failure::Failure,
    render::{self, count},
};
use api::{rpc, v1};
use std::time::Duration;

/// Arguments of `muster prune`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster prune --dry-run\n  \
    muster prune --older-than 90d --keep 5\n\
    \n\
    All that a deployment, its history, a task, a release or a backup needs is kept.\n\
    muster cannot know about tags that other programs pull from its registry, so read the list.")]
pub struct Arguments {
    /// Keep all that is younger than this [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = api::duration::parse)]
    older_than: Option<Duration>,
    /// Keep this many of the newest of each package, repository and image name [default: 10]
    #[arg(long, value_name = "NUMBER")]
    keep: Option<u32>,
}

/// As in `2 package versions, 1 tag and 6 images`.
fn amounts(answer: &v1::PruneResponse) -> String {
    let number = |kind| answer.items.iter().filter(|item| item.kind == kind).count() as u64;
    let (versions, tags) =
        (count(number("package"), "package version"), count(number("tag"), "tag"));
    format!("{versions}, {tags} and {}", count(number("image"), "image"))
}

fn show_items(session: &Session, answer: &v1::PruneResponse) -> Result<(), Failure> {
    let row = |item: &v1::PrunedItem| {
        let age = render::age(&session.client.json(item)?["stored_at"]);
        // Twelve digits tell digests apart.
        let end = item.name.find("@sha256:").map_or(item.name.len(), |at| at + 20);
        Ok(vec![item.kind.clone(), item.name.chars().take(end).collect(), age])
    };
    let rows = answer.items.iter().map(row).collect::<Result<_, Failure>>()?;
    session.printer.cells(&["KIND", "NAME", "AGE"], rows)
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let (client, printer) = (&session.client, session.printer);
    let request = v1::PruneRequest {
        tenant: client.tenant().await?,
        older_than_ms: arguments.older_than.map(|age| age.as_millis() as u64),
        keep: arguments.keep,
        validate_only: true,
        only: Vec::new(),
    };
    let mut answer = client.call(rpc::images::Prune, request.clone()).await?;
    let has_items = !answer.items.is_empty();
    if has_items && !printer.is_structured() {
        show_items(session, &answer)?;
    }
    let freed = |answer: &v1::PruneResponse| render::bytes(answer.freed_bytes);
    let plan = format!("{}, and free {} on each control node", amounts(&answer), freed(&answer));
    let mut line = if has_items {
        format!("this would delete {plan} (dry run)")
    } else {
        "nothing to prune: all is needed, or within --older-than and --keep".to_owned()
    };
    if has_items && !session.dry_run {
        if !session.yes {
            require_consent(&format!("this will delete {plan}"))?;
        }
        let only = answer.items.iter().map(|item| item.id.clone()).collect();
        let request = v1::PruneRequest { validate_only: false, only, ..request };
        answer = client.change(rpc::images::Prune, request).await?;
        let (amounts, freed) = (amounts(&answer), freed(&answer));
        line = format!("deleted {amounts}; each control node frees {freed} in about ten minutes");
    }
    if printer.is_structured() {
        return printer.document(&client.json(&answer)?);
    }
    let more = if answer.more && has_items { "\nthere is more: run the command again" } else { "" };
    printer.text(&format!("{line}{more}\n"))
}
