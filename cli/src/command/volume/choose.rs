//! `muster volume use`.

use super::{find, list, need_consent, restore};
use crate::{
    client::request_id,
    command::Session,
    failure::{Failure, exit},
    parse,
    render::{number, word},
    resource_kind::ListFilter,
};
use api::{rpc, v1};
use std::{collections::BTreeSet, time::Duration};

/// Arguments of `muster volume use`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume use shop/north/data --host edge-2\n  \
    muster volume use shop/north/replaced-412-data --wait\n\
    \n\
    The job then runs on that host. If the host has no copy, the job starts with an empty one.\n\
    A `replaced-` volume takes the place of the present data, together with the others that the\n\
    same restore has set aside. The jobs restart, and the present data is kept in turn.")]
pub struct Arguments {
    /// Name of the volume, or DEPLOYMENT[/CLUSTER] if that has only one
    name: String,
    /// Host of the copy [default for a `replaced-` volume: the host that has it]
    #[arg(long)]
    host: Option<String>,
    /// Wait until a `replaced-` volume is back in place, at most this long [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1, default_missing_value = "1h", require_equals = true)]
    wait: Option<Duration>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let (resource, rows) = find(session, &arguments.name, false).await?;
    let is_kept = resource.split('/').nth(5).is_some_and(|name| name.starts_with("replaced-"));
    let host = match (arguments.host, &rows[..]) {
        (Some(host), _) => host,
        (None, [only]) if is_kept => word(&only["host"]),
        (None, []) if is_kept => return Err(super::unknown(&arguments.name)),
        (None, _) => {
            let remedy = "add --host; `muster get volumes` shows the copies";
            return Err(
                Failure::usage("the host of the copy is missing".to_owned(), remedy).at("host")
            );
        }
    };
    let send = async |validate_only, at_revision| {
        let (resource, host) = (resource.clone(), host.clone());
        let request = v1::UseVolumeRequest {
            resource,
            host,
            validate_only,
            request_id: request_id()?,
            at_revision,
        };
        session.client.change(rpc::volumes::Use, request).await
    };
    let mut at_revision = 0;
    if rows.iter().all(|row| row["host"] != *host) {
        // A rejection comes before the question.
        at_revision = session.guard(send(true, 0).await?.revision);
        need_consent(
            session,
            &format!("host {host} has no known copy, so the job may start with an empty volume"),
        )?;
    }
    let outcome = send(session.dry_run, at_revision).await?;
    session.print_changed(&outcome, if is_kept { "return requested" } else { "chosen" })?;
    let Some(span) = arguments.wait.filter(|_| is_kept && !session.dry_run) else { return Ok(()) };
    let filter = ListFilter { host: Some(host.clone()), ..ListFilter::default() };
    let mut rows = list(session, &filter, false).await?;
    let place: Vec<&str> = resource.split('/').skip(3).take(2).collect();
    rows.retain(|row| {
        [&row["deployment"], &row["cluster"]].map(word) == place[..]
            && (row["restore"].is_object() || number(&row["current_since"]) > outcome.revision)
    });
    let volumes: BTreeSet<String> = rows.iter().map(|row| word(&row["name"])).collect();
    if volumes.is_empty() {
        let (message, remedy) = ("the return was cancelled", "`muster get volumes` shows the data");
        return Err(Failure::of(exit::FAILED, "RESTORE_FAILED", message.to_owned(), remedy));
    }
    restore::wait(session, &host, (volumes, outcome.revision), span).await
}
