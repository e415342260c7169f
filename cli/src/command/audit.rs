//! `muster audit`: the changes, sessions, exports and denied calls of people and programs.

use crate::{
    command::Session,
    failure::Failure,
    global::Output,
    moment::{self, Moment},
    render::{Column, number, pairs, say, short, word},
    resource_kind::{ReadConsistency, ResourceKind},
};
use api::{rpc, v1};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Records that are shown without `--limit`, `--since` and `--after`.
const SHOWN: u32 = 100;
/// The same with `--since` or `--after`.
const SHOWN_OF_SPAN: u32 = 10_000;
const PAGE_SIZE_MAX: usize = 1_000;

/// Flags of `muster audit`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster audit\n  \
    muster audit --since 90d --by ann\n  \
    muster audit --resource deployment/shop\n  \
    muster audit -A --outcome denied\n  \
    muster audit -A --after start -o json\n\
    \n\
    `muster diff deployment/shop` shows the fields that have changed.")]
pub struct Arguments {
    /// Only records from this time on, such as 90d, 03:12 or 2026-12-27T03:12
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Only records before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Only records of this operator, person or Git source
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    by: Option<String>,
    /// Only records about this resource, such as deployment/shop, or about this kind
    #[arg(long, value_name = "KIND/NAME", value_parser = resource)]
    resource: Option<String>,
    /// Only this action, such as token.create, or those that begin with it, such as token
    #[arg(long, value_parser = not_empty)]
    action: Option<String>,
    /// Only records with this outcome
    #[arg(long)]
    outcome: Option<Outcome>,
    /// Show all tenants and the control plane itself, with its sign-ins, tokens and backups
    #[arg(short = 'A', long)]
    all_tenants: bool,
    /// Most records to show [default: 100, or 10000 with --since or --after]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: Option<u32>,
    /// For an archive: show the records after this cursor of an earlier call, or after `start`
    #[arg(long, value_name = "CURSOR", value_parser = not_empty)]
    after: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Outcome {
    Done,
    Rejected,
    Denied,
}

/// An unset variable of a script must not select everything.
fn not_empty(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("it must not be empty".to_owned()) } else { Ok(text.to_owned()) }
}

fn time(text: &str) -> Result<Timestamp, String> {
    match moment::parse(text)? {
        Moment::Time(time) => Ok(time),
        Moment::Revision(_) => Err("write a time, or a duration with its unit such as 90d".into()),
    }
}

/// The resource name without its tenant: `deployments/shop` for `deployment/shop`.
fn resource(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once('/').unwrap_or((text, ""));
    let plural = match kind {
        "release" | "releases" => "products",
        "volume" | "volumes" => "volumes",
        "repository" | "repositories" => "repositories",
        "npm" => "npm",
        _ => match kind.parse::<ResourceKind>().map_err(with_own_kinds)? {
            ResourceKind::RoleBinding => "bindings",
            kind => kind.plural(),
        },
    };
    Ok(match name.split_once('@').filter(|_| matches!(plural, "packages" | "products")) {
        Some((name, version)) => format!("{plural}/{name}/versions/{version}"),
        None => format!("{plural}/{name}"),
    })
}

/// Completes the list of kinds at the end of an error.
fn with_own_kinds(error: String) -> String {
    error + "; the audit log also has npm and repository"
}

/// A mistyped action must not look like a quiet day.
fn action_hint(action: &str, all_tenants: bool) -> String {
    let scope = if all_tenants { "" } else { "; sign-ins, API tokens and backups need -A" };
    format!(
        "check that {action:?} is an action or its first words, such as token.create or token (docs/audit.md){scope}"
    )
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let is_span = arguments.since.is_some() || arguments.after.is_some();
    let limit = arguments.limit.unwrap_or(if is_span { SHOWN_OF_SPAN } else { SHOWN }) as usize;
    let outcome = match arguments.outcome {
        None => v1::AuditOutcome::Unspecified,
        Some(Outcome::Done) => v1::AuditOutcome::Done,
        Some(Outcome::Rejected) => v1::AuditOutcome::Rejected,
        Some(Outcome::Denied) => v1::AuditOutcome::Denied,
    };
    // The log can be read without a leader.
    let stale = ReadConsistency { stale: true, ..ReadConsistency::default() };
    let hint = arguments.action.as_deref().map(|action| action_hint(action, arguments.all_tenants));
    let mut request = v1::ListAuditRequest {
        tenant: if arguments.all_tenants {
            String::new()
        } else {
            session.client.tenant_as(stale).await?
        },
        by: arguments.by.unwrap_or_default(),
        resource: arguments.resource.unwrap_or_default(),
        action: arguments.action.unwrap_or_default(),
        outcome: outcome.into(),
        after: arguments.after.unwrap_or_default(),
        ..Default::default()
    };
    let times = [(&mut request.since, arguments.since), (&mut request.until, arguments.until)];
    for (field, time) in times {
        if let Some(ms) = time.map(|time| time.as_millisecond().max(0)) {
            let field = field.get_or_insert_default();
            field.seconds = ms / 1_000;
            field.nanos = i32::try_from(ms % 1_000 * 1_000_000).unwrap_or_default();
        }
    }
    let mut all = read(session, request, limit).await?;
    let records = std::mem::take(&mut all.records);
    let items = records.iter().map(|record| session.client.json(record));
    let items: Vec<Value> = items.collect::<Result<_, _>>()?;
    let oldest = session.client.json(&all)?["oldest"].clone();
    if session.printer.is_structured() {
        let mut document = json!({
            "items": items,
            "more": all.more,
            "silent_nodes": all.silent_nodes,
            "oldest": oldest,
            "cut_by_size": all.cut_by_size,
        });
        if !all.cursor.is_empty() {
            (document["cursor"], document["pruned"]) = (json!(all.cursor), json!(all.pruned));
        }
        return session.printer.document(&document);
    }
    print(session, &items, arguments.all_tenants)?;
    for note in hint.filter(|_| items.is_empty()).into_iter().chain(notes(&all, &oldest)) {
        say(&note);
    }
    Ok(())
}

/// Reads up to `limit` records as one page, the oldest first.
async fn read(
    session: &Session,
    mut request: v1::ListAuditRequest,
    limit: usize,
) -> Result<v1::ListAuditResponse, Failure> {
    let (mut records, mut silent, mut pruned) = (Vec::new(), BTreeSet::new(), false);
    loop {
        let wanted = (limit - records.len()).min(PAGE_SIZE_MAX);
        request.page_size = i32::try_from(wanted).unwrap_or_default();
        let mut page = session.client.call(rpc::audit::List, request.clone()).await?;
        records.append(&mut page.records);
        silent.extend(page.silent_nodes.iter().copied());
        pruned |= page.pruned;
        let more = page.more || !page.next_page_token.is_empty();
        if !more || records.len() >= limit {
            if request.after.is_empty() {
                records.reverse();
            }
            let silent_nodes = silent.into_iter().collect();
            return Ok(v1::ListAuditResponse { records, more, silent_nodes, pruned, ..page });
        }
        (request.after, request.page_token) = (page.cursor, page.next_page_token);
    }
}

fn print(session: &Session, items: &[Value], all_tenants: bool) -> Result<(), Failure> {
    if session.printer.output == Output::Name {
        let ids = items.iter().map(|item| format!("{}\n", word(&item["id"])));
        return session.printer.text(&ids.collect::<String>());
    }
    if items.is_empty() {
        say("no records");
        return Ok(());
    }
    let mut columns = vec![
        Column { header: "TIME", cell: |row| moment::local_cell(&row["time"]) },
        Column { header: "BY", cell: |row| word(&row["caller"]) },
        Column { header: "ACTION", cell: |row| word(&row["action"]) },
        Column { header: "RESOURCE", cell: |row| short(&word(&row["resource"])) },
        Column { header: "OUTCOME", cell: outcome },
        Column { header: "DETAIL", cell: |row| pairs(&row["details"]) },
    ];
    if all_tenants {
        columns.insert(1, Column { header: "TENANT", cell: |row| word(&row["tenant"]) });
    }
    if session.printer.output == Output::Wide {
        columns.insert(1, Column { header: "ID", cell: |row| word(&row["id"]) });
    }
    session.printer.table(&columns, items)
}

/// Such as `denied: ROLE (12 times)`.
fn outcome(record: &Value) -> String {
    let is_gap = record["action"] == "audit.gap";
    let mut text = if is_gap { "lost".to_owned() } else { word(&record["outcome"]) };
    if let Some(reason) = record["reason"].as_str().filter(|reason| !reason.is_empty()) {
        text += &format!(": {reason}");
    }
    match number(&record["count"]) {
        0 | 1 => text,
        count => format!("{text} ({count} times)"),
    }
}

fn notes(all: &v1::ListAuditResponse, oldest: &Value) -> Vec<String> {
    let mut notes = Vec::new();
    if !all.silent_nodes.is_empty() {
        let nodes: Vec<_> = all.silent_nodes.iter().map(u64::to_string).collect();
        let nodes = nodes.join(", ");
        notes.push(format!(
            "warning: records may be missing; no answer from control nodes: {nodes}"
        ));
    }
    if all.pruned {
        notes.push("warning: records after this cursor were removed before they were read".into());
    }
    if all.cut_by_size && !all.more {
        let oldest = moment::local_cell(oldest);
        notes.push(format!(
            "warning: records before {oldest} may be missing; audit.bytes_max has removed some"
        ));
    }
    if !all.cursor.is_empty() {
        notes.push(format!("continue with --after {}", all.cursor));
    } else if all.more {
        notes.push("older records may match too; raise --limit to see them".into());
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_named_as_in_other_commands() {
        for (typed, sent) in [
            ("deployment/shop", "deployments/shop"),
            ("secrets", "secrets/"),
            ("package/shop@1.0", "packages/shop/versions/1.0"),
            ("role/ann", "bindings/ann"),
            ("npm/@acme/ui", "npm/@acme/ui"),
            ("tenants/acme/hosts/h1", "tenants/acme/hosts/h1"),
        ] {
            assert_eq!(resource(typed).as_deref(), Ok(sent));
        }
        assert!(resource("shop").is_err() && resource("").is_err() && time("90").is_err());
        assert!(resource("foo/bar").unwrap_err().ends_with("also has npm and repository"));
        assert!(
            action_hint("tokn", false).contains("-A") && !action_hint("tokn", true).contains("-A")
        );
    }
}
