//! `muster volume accept-loss`.

use super::{SHOWN, named, need_consent, unknown};
use crate::{
    client::request_id,
    command::Session,
    failure::Failure,
    render::{count, word},
    resource_kind::ListFilter,
};
use api::{rpc, v1};

/// Arguments of `muster volume accept-loss`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume accept-loss shop/north/data\n  \
    muster volume accept-loss cache --yes\n\
    \n\
    The problem ends, and a job that waits for the volume starts with an empty one. No data is deleted.")]
pub struct Arguments {
    /// Name of the volume, or DEPLOYMENT[/CLUSTER] for all its losses
    name: String,
    /// Only the copies on this host
    #[arg(long)]
    host: Option<String>,
}

pub(super) async fn accept(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { name, host } = arguments;
    let mut rows =
        named(session, ListFilter { host, ..ListFilter::default() }, &name, false).await?;
    if rows.is_empty() {
        return Err(unknown(&name));
    }
    let doubtful = rows.iter().find(|row| row["doubt"].is_string()).cloned();
    let has_older = rows.iter().any(|row| row["state"] == "left_behind");
    rows.retain(|row| row["loss"].is_string());
    if let Some(row) = doubtful.filter(|_| rows.is_empty()) {
        let (volume, host) = (word(&row["name"]), word(&row["host"]));
        let message = format!("{volume} is not known to be lost: {}", word(&row["doubt"]));
        let remedy = format!(
            "mount its disk, restore it, or start on what the host has: `muster volume use {volume} --host {host}`"
        );
        return Err(Failure::usage(message, &remedy).at("name"));
    }
    if rows.is_empty() {
        session.printer.say(&format!("{name} lacks no data"));
        return Ok(());
    }
    let send = async |row: &serde_json::Value, validate_only, at_revision| {
        let request = v1::AcceptLossRequest {
            resource: word(&row["resource"]),
            host: word(&row["host"]),
            validate_only,
            request_id: request_id()?,
            at_revision,
        };
        session.client.change(rpc::volumes::AcceptLoss, request).await
    };
    let what = format!("this continues without the data of {}", count(rows.len() as u64, "volume"));
    // A rejection comes before the question.
    let mut revisions = Vec::new();
    for row in &rows {
        revisions.push(session.guard(send(row, true, 0).await?.revision));
    }
    session.printer.say(&format!("{what}:"));
    for row in rows.iter().take(SHOWN) {
        session.printer.say(&format!("  {}: {}", word(&row["name"]), word(&row["loss"])));
    }
    if rows.len() > SHOWN {
        session.printer.say(&format!("  and {} more", rows.len() - SHOWN));
    }
    if has_older && rows.iter().any(|row| row["state"] == "lost" || row["lost_on"].is_null()) {
        session
            .printer
            .say("a job that gets another host starts on the older copy that it has left there");
    }
    need_consent(session, &what)?;
    for (row, revision) in rows.iter().zip(revisions) {
        session.print_changed(&send(row, session.dry_run, revision).await?, "loss accepted")?;
    }
    Ok(())
}
