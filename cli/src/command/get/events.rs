//! `muster get events`: recent changes that matter to a person, the newest last.
//!
//! The control nodes keep all changes in a journal, which a watch reads from any revision. The CLI reads the
//! newest revisions first, and more of them until it has enough events.

use super::history::transition_text;
use crate::{
    command::{Session, watch},
    failure::Failure,
    render::{age, number, phase, short, short_digest, unix_ms, word},
    retry::Effect,
};
use api::{
    reason::COMPACTED,
    v1::{self, watch_client::WatchClient},
};
use serde_json::{Value, json as object};
use std::{collections::BTreeSet, time::Duration};
use tonic::{Response, Status};

/// Number of events that are shown without `--since`.
const SHOWN: usize = 50;

/// Number of revisions that are read first. Each further read takes four times as many.
const FIRST_REVISIONS: u64 = 1_000;

/// Width of the column with the names of resources, which fits most jobs.
const OBJECT_WIDTH: usize = 46;

/// Kinds of resources with events. Packages and single clusters of a deployment change with their deployment.
const KINDS: &[v1::Kind] = &[
    v1::Kind::Tenant,
    v1::Kind::Host,
    v1::Kind::Cluster,
    v1::Kind::Image,
    v1::Kind::Deployment,
    v1::Kind::Job,
    v1::Kind::Object,
];

/// Prints the newest events that pass `filter`, or all of the last `since`; then new ones if `follows`.
pub(super) async fn run(
    session: &Session,
    filter: v1::WatchRequest,
    since: Option<Duration>,
    follows: bool,
) -> Result<(), Failure> {
    let filter = with_kinds(filter);
    let now = watch::present(session, &filter.tenant).await?;
    let mut events = read_back(session, &filter, now, since).await?;
    if since.is_none() {
        events.drain(..events.len().saturating_sub(SHOWN));
    }
    if session.printer.is_structured() && !follows {
        return session.printer.document(&object!({ "items": events }));
    }
    if events.is_empty() && !follows {
        crate::render::say("no events");
    }
    if !session.printer.is_structured() && session.printer.headers && !events.is_empty() {
        session.printer.text(&format!("{:<6}  {:<OBJECT_WIDTH$}  EVENT\n", "AGE", "OBJECT"))?;
    }
    events.iter().try_for_each(|event| print(session, event))?;
    if !follows {
        return Ok(());
    }
    let request = v1::WatchRequest { from_revision: Some(now), ..filter };
    let show = |session: &Session, event: &v1::WatchEvent| {
        let event = event_of(&session.client.json(event)?);
        event.map_or(Ok(()), |event| print(session, &event))
    };
    watch::stream(session, request, &[], &show).await
}

/// Returns the events of the newest revisions that pass `filter`, as lines for `muster describe`.
pub(super) async fn newest(
    session: &Session,
    filter: v1::WatchRequest,
    most: usize,
) -> Result<Vec<String>, Failure> {
    let filter = with_kinds(filter);
    let now = watch::present(session, &filter.tenant).await?;
    let after = now.saturating_sub(FIRST_REVISIONS);
    let events = match read(session, &filter, (after, now)).await {
        // The journal is shorter.
        Err(failure) => match oldest(&failure) {
            Some(oldest) => read(session, &filter, (oldest, now)).await?,
            None => return Err(failure),
        },
        read => read?,
    };
    Ok(events.iter().skip(events.len().saturating_sub(most)).map(line).collect())
}

fn with_kinds(filter: v1::WatchRequest) -> v1::WatchRequest {
    let kinds = KINDS.iter().map(|kind| i32::from(*kind)).collect();
    v1::WatchRequest { kinds, include_previous: true, bookmarks: true, ..filter }
}

/// Reads more and more revisions back from `now`, until there are enough events or the journal begins.
async fn read_back(
    session: &Session,
    filter: &v1::WatchRequest,
    now: u64,
    since: Option<Duration>,
) -> Result<Vec<Value>, Failure> {
    let begin = since.map(|since| crate::client::now_ms().saturating_sub(crate::parse::ms(since)));
    let (mut revisions, mut begins_at) = (FIRST_REVISIONS, 0);
    loop {
        let after = now.saturating_sub(revisions).max(begins_at);
        let mut events = match read(session, filter, (after, now)).await {
            Err(failure) => match oldest(&failure).filter(|oldest| *oldest > after) {
                Some(oldest) => {
                    begins_at = oldest;
                    continue;
                }
                None => return Err(failure),
            },
            events => events?,
        };
        let is_enough = match begin {
            None => events.len() >= SHOWN,
            Some(begin) => after > 0 && time_after(session, &filter.tenant, after).await? < begin,
        };
        if is_enough || after == begins_at {
            let is_recent = |event: &Value| {
                begin.is_none_or(|begin| event["time"].as_str().and_then(unix_ms) >= Some(begin))
            };
            events.retain(is_recent);
            return Ok(events);
        }
        revisions = revisions.saturating_mul(4);
    }
}

/// The first revision that the journal still has, if an error says so.
fn oldest(failure: &Failure) -> Option<u64> {
    let oldest = failure.metadata.get("oldest").filter(|_| failure.reason == COMPACTED);
    oldest?.parse().ok()
}

/// The time of the first change after a revision, in Unix milliseconds.
async fn time_after(session: &Session, tenant: &str, after: u64) -> Result<u64, Failure> {
    let tenant = tenant.to_owned();
    let request =
        v1::WatchRequest { tenant, from_revision: Some(after), ..v1::WatchRequest::default() };
    let event = session.client.json(&watch::first_event(session, request).await?)?;
    Ok(event["time"].as_str().and_then(unix_ms).unwrap_or(0))
}

/// Reads the events of the revisions after the first up to the last.
async fn read(
    session: &Session,
    filter: &v1::WatchRequest,
    (after, last): (u64, u64),
) -> Result<Vec<Value>, Failure> {
    let request = v1::WatchRequest { from_revision: Some(after), ..filter.clone() };
    let events = session.client.call_as(Effect::Read, |wire| {
        let request = request.clone();
        async move {
            let client = WatchClient::new(wire);
            let mut client = client.max_decoding_message_size(api::limits::RESPONSE_BYTES_MAX);
            let mut events = client.watch(request).await?.into_inner();
            let mut found = Vec::new();
            while let Some(event) = events.message().await? {
                if event.revision <= last && event.r#type() != v1::WatchType::Bookmark {
                    let event = session.client.json(&event);
                    let event = event.map_err(|failure| Status::internal(failure.message))?;
                    found.extend(event_of(&event));
                }
                if event.revision > last || event.revision == last && event.last {
                    return Ok(Response::new(found));
                }
            }
            Err(Status::unavailable("the node ended the watch"))
        }
    });
    events.await
}

fn print(session: &Session, event: &Value) -> Result<(), Failure> {
    match session.printer.is_structured() {
        true => session.printer.next(event),
        false => session.printer.text(&line(event)),
    }
}

fn line(event: &Value) -> String {
    let caller = event["caller"].as_str().and_then(|caller| caller.strip_prefix("operator:"));
    let caller = caller.map_or_else(String::new, |caller| format!(" by {caller}"));
    let name = event["resource"].as_str().unwrap_or("-");
    let object = match name.split_once("/images/") {
        Some((_, digest)) => format!("image/{}", short_digest(&digest.into())),
        None => short(name),
    };
    let (age, text) = (age(&event["time"]), word(&event["event"]));
    format!("{age:<6}  {object:<OBJECT_WIDTH$}  {text}{caller}\n")
}

/// The event for a person; `None` for changes that matter to programs only.
fn event_of(change: &Value) -> Option<Value> {
    let inner = |side: &str| change[side].as_object().and_then(|it| it.iter().next());
    let (kind, _) = inner("resource").or_else(|| inner("previous"))?;
    let value = |side| inner(side).map_or(&Value::Null, |(_, resource)| resource);
    let (before, after) = (value("previous"), value("resource"));
    let text = match kind.as_str() {
        "job" => job(before, after),
        "host" => general(before, after).or_else(|| host(before, after)),
        "deployment" => general(before, after).or_else(|| deployment(before, after)),
        "cluster" => general(before, after).or_else(|| cluster(before, after)),
        _ => general(before, after).or_else(|| {
            let generation = |it: &Value| number(&it["meta"]["generation"]);
            (generation(before) != generation(after)).then(|| "changed".to_owned())
        }),
    }?;
    Some(object!({
        "revision": change["revision"], "time": change["time"], "caller": change["caller"],
        "resource": change["name"], "event": text,
    }))
}

/// Events of all kinds: created, being deleted, deleted.
fn general(before: &Value, after: &Value) -> Option<String> {
    let is_deleted = |it: &Value| it["meta"]["deletion"].is_object();
    let text = match (before.is_null(), after.is_null()) {
        (true, _) => "created",
        (_, true) => "deleted",
        _ if is_deleted(after) && !is_deleted(before) => "deletion requested",
        _ => return None,
    };
    Some(text.to_owned())
}

/// A job is worth an event when it runs, fails or cannot be placed, not at each step between.
fn job(before: &Value, after: &Value) -> Option<String> {
    let (run, host) = (&after["last_exec"]["command"], &after["last_exec"]["host"]);
    if !run.is_null() && before["last_exec"] != after["last_exec"] {
        return Some(format!("command run on {}: {}", word(host), word(run)));
    }
    let text = transition_text(before, after).filter(|_| !after.is_null())?;
    let is_step =
        ["PENDING", "SCHEDULED", "ACCEPTED", "DOWNLOADING", "STARTING", "STOPPING", "STOPPED"];
    let has_reason = !crate::render::detail(after).is_empty();
    let is_step = is_step.contains(&phase(after).as_str()) && !(has_reason && text.contains(": "));
    (!is_step).then_some(text)
}

fn host(before: &Value, after: &Value) -> Option<String> {
    let mut texts = Vec::new();
    let now = |path: &str| before.pointer(path) != after.pointer(path);
    if now("/contact/state") {
        texts.push(match after["contact"]["state"].as_str() {
            Some("CONNECTED") => "in contact",
            Some("LOST") => "out of contact",
            _ => "never seen",
        });
    }
    let flags = [("/cordoned", "cordoned", "uncordoned"), ("/declared_lost", "declared lost", "")];
    for (path, set, unset) in flags {
        if now(path) {
            texts.push(if after.pointer(path) == Some(&true.into()) { set } else { unset });
        }
    }
    if now("/state") && after["state"] == "UNTRUSTED" {
        texts.push("distrusted");
    }
    if now("/capacity") && !now("/contact/state") {
        texts.push("changed its capacity");
    }
    texts.retain(|text| !text.is_empty());
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn deployment(before: &Value, after: &Value) -> Option<String> {
    let package =
        |it: &Value| format!("{}@{}", word(&it["spec"]["package"]), word(&it["spec"]["version"]));
    let state = |it: &Value| word(&it["state"]);
    if package(before) != package(after) {
        Some(format!("changed from {} to {}", package(before), package(after)))
    } else if before["spec"] != after["spec"] {
        Some(format!("changed to generation {}", number(&after["meta"]["generation"])))
    } else if state(before) != state(after) {
        Some(format!("{}: {}", state(after), word(&after["status"]["text"])))
    } else {
        None
    }
}

fn cluster(before: &Value, after: &Value) -> Option<String> {
    let hosts = |it: &Value| -> BTreeSet<String> {
        it["spec"]["members"].as_array().into_iter().flatten().map(word).collect()
    };
    let (before, after) = (hosts(before), hosts(after));
    let names = |hosts: Vec<&String>, verb: &str| match hosts.as_slice() {
        [] => None,
        [host] => Some(format!("host {host} {verb}")),
        [host, more @ ..] => Some(format!("host {host} and {} more {verb}", more.len())),
    };
    let joined = names(after.difference(&before).collect(), "joined");
    let left = names(before.difference(&after).collect(), "left");
    let texts: Vec<_> = joined.into_iter().chain(left).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(kind: &str, before: Value, after: Value) -> Option<String> {
        let side = |it: Value| if it.is_null() { it } else { object!({ kind: it }) };
        let change = object!({ "previous": side(before), "resource": side(after), "name": "x" });
        event_of(&change).map(|event| word(&event["event"]))
    }

    #[test]
    fn deployment_events_say_version_and_state() {
        let row = |version: &str, state: &str| {
            let spec = object!({ "package": "shop", "version": version });
            object!({ "spec": spec, "state": state, "status": { "text": "1 of 2" } })
        };
        let of = |before, after| text("deployment", before, after);
        assert_eq!(of(Value::Null, row("1", "DEPLOYING")).as_deref(), Some("created"));
        assert_eq!(of(row("1", "RUNNING"), Value::Null).as_deref(), Some("deleted"));
        let changed = of(row("1", "RUNNING"), row("2", "UPDATING"));
        assert_eq!(changed.as_deref(), Some("changed from shop@1 to shop@2"));
        let runs = of(row("2", "UPDATING"), row("2", "RUNNING"));
        assert_eq!(runs.as_deref(), Some("RUNNING: 1 of 2"));
        assert_eq!(of(row("1", "RUNNING"), row("1", "RUNNING")), None);
    }

    #[test]
    fn job_events_leave_out_steps_without_trouble() {
        let row = |phase: &str, error: Value| {
            let current = object!({ "phase": phase, "error": error });
            let copy = object!({ "host": "h1", "assignment": "4", "current": current });
            object!({ "phase": phase, "placements": [copy] })
        };
        let of = |before, after| text("job", before, after);
        let error = object!({ "reason": "CRASHED", "text": "exit code 1" });
        assert_eq!(of(Value::Null, row("STARTING", Value::Null)), None);
        let runs = of(row("STARTING", Value::Null), row("RUNNING", Value::Null));
        assert_eq!(runs.as_deref(), Some("RUNNING on h1"));
        let fails = of(row("RUNNING", Value::Null), row("FAILING", error));
        assert_eq!(fails.as_deref(), Some("FAILING on h1 CRASHED: exit code 1"));
        let trouble = object!({ "reason": "UNSCHEDULABLE", "text": "no host" });
        let trouble = object!({ "phase": "PENDING", "trouble": trouble });
        let waits = of(object!({ "phase": "PENDING" }), trouble);
        assert_eq!(waits.as_deref(), Some("PENDING UNSCHEDULABLE: no host"));
    }

    #[test]
    fn host_and_cluster_events_say_what_changed() {
        let host = |state: &str, cordoned: bool| object!({ "contact": { "state": state }, "cordoned": cordoned });
        let lost = text("host", host("CONNECTED", false), host("LOST", true));
        assert_eq!(lost.as_deref(), Some("out of contact, cordoned"));
        assert_eq!(text("host", host("LOST", true), host("LOST", true)), None);
        let cluster = |hosts: &[&str]| object!({ "spec": { "members": hosts } });
        let moved = text("cluster", cluster(&["h1"]), cluster(&["h2", "h3"]));
        assert_eq!(moved.as_deref(), Some("host h2 and 1 more joined; host h1 left"));
    }
}
