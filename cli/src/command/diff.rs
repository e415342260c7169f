//! `muster diff`: the specs and labels that have changed, with their authors, the newest last.

use crate::{
    command::{Session, apply::change_line},
    failure::Failure,
    global::Output,
    moment::{self, Moment, local_cell},
    render::{age, short, word},
    resource_kind::{ReadConsistency, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Number of fields of one change in a table that is not wide.
const FIELDS_SHOWN: usize = 10;
/// Number of problems whose changes `muster status` shows, and of the changes of each.
const PROBLEMS_EXPLAINED: usize = 5;
const CAUSES_SHOWN: i32 = 3;
/// Longest wait for the changes of all these problems. The node keeps a late answer for the next run.
const CAUSES_TIMEOUT: Duration = Duration::from_secs(2);

/// Flags of `muster diff`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster diff --since 24h\n  \
    muster diff deployment shop --since 7d\n  \
    muster diff hosts --since 02:00 --until 03:12 --by ann\n\
    \n\
    To compare manifests with the present state, use `muster plan`.")]
pub struct Arguments {
    /// Only this kind, such as host or deployment
    kind: Option<ResourceKind>,
    /// Only the resource with this name
    name: Option<String>,
    /// Changes after this moment: 90m, 03:12, 2026-12-27, 2026-12-27T03:12, or a revision
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = moment::parse)]
    since: Moment,
    /// Changes up to this moment [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<Moment>,
    /// Only changes by this operator, person or Git source; * for any of them
    #[arg(long, value_name = "AUTHOR")]
    by: Option<String>,
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let Arguments { kind, name, since, until, by } = arguments;
    let consistency = ReadConsistency { at: until, ..ReadConsistency::default() };
    let tenant = session.client.tenant_as(consistency).await?;
    let resource = kind.map(|kind| resource_of(&tenant, kind, name.as_deref())).transpose()?;
    let mut request = v1::ListChangesRequest {
        tenant,
        since: since.to_string(),
        until: until.map(|until| until.to_string()).unwrap_or_default(),
        resources: resource.into_iter().collect(),
        by: by.unwrap_or_default(),
        page_size: 500,
        ..Default::default()
    };
    let mut all = Vec::new();
    let last = loop {
        let call =
            session.client.call_as(CallKind::Read, rpc::history::ListChanges, request.clone());
        let mut page = call.await?;
        all.append(&mut page.changes);
        if page.next_page_token.is_empty() {
            break page;
        }
        request.page_token = page.next_page_token;
    };
    // The sort is stable, so the changes of one revision keep their order.
    all.sort_by_key(|change| change.revision);
    let incomplete_before = session.client.json(&last)?["incomplete_before"].take();
    print(session, &all, &incomplete_before)
}

/// The resource, or the collection, that the arguments name.
fn resource_of(tenant: &str, kind: ResourceKind, name: Option<&str>) -> Result<String, Failure> {
    if !kind.has_tenant() || matches!(kind, ResourceKind::Job | ResourceKind::Image) {
        let message = format!("muster diff does not list {}", kind.plural());
        let remedy = "see `muster get events` for jobs, and `muster audit` for the others";
        return Err(Failure::usage(message, remedy).at("kind"));
    }
    let all = format!("tenants/{tenant}/{}", kind.plural());
    match name {
        None => Ok(all),
        Some(name) if kind == ResourceKind::Package && !name.contains('@') => {
            Ok(format!("{all}/{name}"))
        }
        Some(name) => kind.resource(tenant, name),
    }
}

fn print(
    session: &Session,
    all: &[v1::ResourceChange],
    incomplete_before: &Value,
) -> Result<(), Failure> {
    let printer = session.printer;
    let items: Vec<Value> =
        all.iter().map(|change| session.client.json(change)).collect::<Result<_, _>>()?;
    match printer.output {
        Output::Json | Output::Yaml => {
            printer.document(&json!({ "items": items, "incomplete_before": incomplete_before }))?;
        }
        Output::Name => {
            let names: BTreeSet<_> =
                all.iter().map(|change| format!("{}\n", change.resource)).collect();
            printer.text(&names.into_iter().collect::<String>())?;
        }
        _ if all.is_empty() => printer.say("no changes"),
        _ => {
            let is_wide = printer.output == Output::Wide;
            let rows = all.iter().zip(&items);
            let rows =
                rows.flat_map(|(change, item)| rows_of(change, local_cell(&item["time"]), is_wide));
            printer.cells(&["TIME", "REVISION", "RESOURCE", "BY", "CHANGE"], rows.collect())?;
        }
    }
    if incomplete_before.is_string() {
        let time = local_cell(incomplete_before);
        printer.say(&format!("the journal begins at {time}; `muster audit` has earlier changes"));
    }
    Ok(())
}

/// One row for each field of a change, and one for its reason.
fn rows_of(change: &v1::ResourceChange, time: String, is_wide: bool) -> Vec<Vec<String>> {
    let is_changed = change.action == "changed";
    let most = match (is_wide, is_changed) {
        (true, _) => usize::MAX,
        (false, true) => FIELDS_SHOWN,
        (false, false) => 0,
    };
    let mut lines = Vec::from_iter((!is_changed).then(|| change.action.clone()));
    lines
        .extend(change.changes.iter().take(most).map(|field| change_line(field).trim().to_owned()));
    let more = (change.changes_total as usize).saturating_sub(change.changes.len().min(most));
    if more > 0 && most > 0 {
        lines.push(format!("and {more} more"));
    }
    lines.extend((!change.reason.is_empty()).then(|| format!("reason: {}", change.reason)));
    let mut first =
        [time, change.revision.to_string(), short(&change.resource), author(&change.caller)];
    let row = |line: String| -> Vec<String> {
        std::mem::take(&mut first).into_iter().chain([line]).collect()
    };
    lines.into_iter().map(row).collect()
}

/// A caller as people know it: `ann`, or `stores@4f2a9c1 (git)`.
fn author(caller: &str) -> String {
    match caller.split_once(':') {
        Some(("operator" | "person", name)) => name.to_owned(),
        Some(("source", name)) => format!("{} (git)", name.rsplit('/').next().unwrap_or(name)),
        _ => caller.to_owned(),
    }
}

/// Adds `changes` to the first problems of a summary. The problems matter more, so a failure only ends this.
pub(super) async fn add_causes(session: &Session, tenant: &str, summary: &mut Value) {
    let problems = summary.get_mut("problems").and_then(Value::as_array_mut);
    let first = problems.into_iter().flatten().take(PROBLEMS_EXPLAINED);
    let deadline = Instant::now() + CAUSES_TIMEOUT;
    for problem in first.filter(|problem| problem["since"].is_string()) {
        let request = v1::ListChangesRequest {
            tenant: tenant.to_owned(),
            problem: word(&problem["id"]),
            page_size: CAUSES_SHOWN,
            ..Default::default()
        };
        let call = session.client.call(rpc::history::ListChanges, request);
        let Ok(Ok(page)) = timeout_at(deadline, call).await else {
            return;
        };
        let Ok(mut page) = session.client.json(&page) else { return };
        problem["changes"] = page["changes"].take();
    }
}

/// The path of a changed field for people.
pub(super) fn field_name(change: &Value) -> String {
    word(change.get("shown_field").unwrap_or(&change["field"]))
}

/// A change before a problem in one line.
pub(super) fn cause_line(change: &Value) -> String {
    let fields = change["changes"].as_array().into_iter().flatten().take(3);
    let fields: Vec<_> = fields.map(field_name).collect();
    let fields = if change["action"] == "changed" {
        format!(" ({})", fields.join(", "))
    } else {
        String::new()
    };
    format!(
        "{} ago, {} {} {}{fields}",
        age(&change["time"]),
        author(&word(&change["caller"])),
        word(&change["action"]),
        short(&word(&change["resource"])),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{MakeStatus, session_with_rejecting_nodes};

    #[test]
    fn a_change_names_its_commit_its_fields_and_its_reason() {
        let version = v1::FieldChange {
            field: "spec.version".into(),
            before: Some("1".into()),
            after: Some("2".into()),
            shown_field: None,
        };
        let mut change = v1::ResourceChange {
            revision: 7,
            caller: "source:acme/stores@4f2a9c1".into(),
            resource: "tenants/acme/deployments/shop".into(),
            action: "changed".into(),
            changes: vec![version],
            changes_total: 3,
            reason: "Update the shop".into(),
            ..Default::default()
        };
        let lines = |change: &v1::ResourceChange| -> Vec<String> {
            rows_of(change, "T".into(), false).iter().map(|row| row.join("|")).collect()
        };
        let first = "T|7|deployment/shop|stores@4f2a9c1 (git)|spec.version: 1 -> 2";
        assert_eq!(lines(&change), [first, "||||and 2 more", "||||reason: Update the shop"]);
        (change.action, change.caller) = ("created".into(), "operator:ann".into());
        assert_eq!(
            lines(&change),
            ["T|7|deployment/shop|ann|created", "||||reason: Update the shop"]
        );
    }

    #[tokio::test]
    async fn unreadable_history_leaves_the_problems_as_they_are() {
        let denied: MakeStatus = || tonic::Status::permission_denied("");
        let session = session_with_rejecting_nodes([denied]).await;
        let problem = json!({ "id": "held/shop", "since": "2026-12-27T03:12:00Z" });
        let before = json!({ "problems": [problem, problem] });
        let mut summary = before.clone();
        Box::pin(add_causes(&session, "acme", &mut summary)).await;
        assert_eq!(summary, before);
    }

    #[test]
    fn arguments_name_a_collection_or_a_resource() {
        let of = |kind, name| resource_of("a", kind, name).unwrap_or_else(|failure| failure.field);
        assert_eq!(of(ResourceKind::Host, None), "tenants/a/hosts");
        assert_eq!(of(ResourceKind::Package, Some("shop")), "tenants/a/packages/shop");
        assert_eq!(of(ResourceKind::Package, Some("shop@1")), "tenants/a/packages/shop/versions/1");
        assert_eq!([of(ResourceKind::Job, None), of(ResourceKind::Token, None)], ["kind", "kind"]);
    }
}
