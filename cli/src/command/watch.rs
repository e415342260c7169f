//! `muster watch`: prints changes as they happen. After a broken connection it resumes at any node,
//! without gaps or repeats. It resumes after the last revision that it printed completely, or,
//! before the first one, at the revision where the watch began.

use crate::{
    client::TRY_TIMEOUT,
    command::Session,
    failure::Failure,
    node_channel::NodeChannel,
    render::{self, short},
    resource_kind::ResourceKind,
    retry::{CallKind, TryResult, broke, next_pause},
};
use api::{
    reason::{COMPACTED, LAGGED},
    rpc, v1,
};

/// Flags of `muster watch`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster watch\n  \
    muster watch deployments jobs\n  \
    muster watch jobs --from 41\n  \
    muster watch --all-tenants -o json")]
pub struct Arguments {
    /// Kinds of resources; without them all kinds of the tenant
    kinds: Vec<ResourceKind>,
    /// Start after this revision instead of now
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    /// Watch all tenants, and resources without a tenant
    #[arg(long)]
    all_tenants: bool,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { kinds, from, all_tenants } = arguments;
    let mut request = v1::WatchRequest { from_revision: *from, ..v1::WatchRequest::default() };
    if !all_tenants && !kinds.is_empty() {
        return follow(session, kinds, request).await;
    }
    if !all_tenants {
        request.tenant = session.client.tenant().await?;
    }
    stream(session, request, kinds, &print).await
}

/// Watches kinds with the filters of `request`: in the tenant, if any kind belongs to one.
pub(super) async fn follow(
    session: &Session,
    kinds: &[ResourceKind],
    mut request: v1::WatchRequest,
) -> Result<(), Failure> {
    if !kinds.iter().any(|kind| kind.has_tenant()) {
        match stream(session, request.clone(), kinds, &print).await {
            // An operator with a role in one tenant only may watch that tenant.
            Err(rejected) if rejected.reason == "ROLE" && kinds.contains(&ResourceKind::Tenant) => {
            }
            ended => return ended,
        }
    }
    request.tenant = session.client.tenant().await?;
    stream(session, request, kinds, &print).await
}

/// Returns the present revision. A watch after it shows all later changes.
pub(super) async fn present(session: &Session, tenant: &str) -> Result<u64, Failure> {
    let tenant = tenant.to_owned();
    let request = v1::WatchRequest { tenant, bookmarks: true, ..v1::WatchRequest::default() };
    Ok(first_event(session, request).await?.revision)
}

/// Returns the first event of a watch.
pub(super) async fn first_event(
    session: &Session,
    request: v1::WatchRequest,
) -> Result<v1::WatchEvent, Failure> {
    let send = async |channel: NodeChannel, timeout| {
        let mut events = channel.send(rpc::watch::Watch, request.clone(), Some(timeout)).await?;
        let ended = || tonic::Status::unavailable("the node ended the watch");
        events.message().await?.ok_or_else(ended)
    };
    session.client.retry(CallKind::Read, Some(TRY_TIMEOUT), session.client.timeout, send).await
}

/// Shows an event.
type Show<'a> = &'a dyn Fn(&Session, &v1::WatchEvent) -> Result<(), Failure>;

/// Watches with the filters of `request`, and only `kinds` unless that is empty.
pub(super) async fn stream(
    session: &Session,
    request: v1::WatchRequest,
    kinds: &[ResourceKind],
    show: Show<'_>,
) -> Result<(), Failure> {
    let mut position = WatchPosition { resume: request.from_revision, printed: 0 };
    let mut pauses = 0;
    let mut compacted = 0;
    loop {
        let mut request =
            v1::WatchRequest { from_revision: position.resume, bookmarks: true, ..request.clone() };
        request.kinds.extend(kinds.iter().map(|kind| i32::from(kind.api_kind())));
        let (addr, channel) = session.client.server();
        let ended = match channel.send(rpc::watch::Watch, request, None).await {
            Ok(events) => {
                let before = position.resume;
                let ended = follow_one(session, (kinds, show), events, &mut position).await?;
                if position.resume != before {
                    (pauses, compacted) = (0, 0);
                }
                ended
            }
            Err(status) => status,
        };
        let failure = Failure::from_status(&ended);
        // A node that ended the watch because this reader was slow works, so it is asked again.
        if failure.reason != LAGGED {
            let renewed = session.client.has_newer_certificate(&failure);
            // A node that restored a snapshot has no earlier history. Other nodes may have it.
            let is_compacted = failure.reason == COMPACTED;
            compacted += usize::from(is_compacted);
            let others = is_compacted && compacted < session.client.servers_count();
            if TryResult::of(&ended) == TryResult::Rejected && !renewed && !others {
                return Err(failure);
            }
            session.client.check_certificate()?;
            session.client.next_server();
        }
        let why = if broke(&ended) { "the connection was lost" } else { &failure.message };
        session.printer.say(&format!("{addr}: {why}; resuming"));
        tokio::time::sleep(next_pause(&mut pauses)).await;
    }
}

/// The position of a watch.
struct WatchPosition {
    /// The last revision printed completely. The next watch starts after it.
    resume: Option<u64>,
    /// Number of events printed of the next revision.
    printed: usize,
}

async fn follow_one(
    session: &Session,
    (kinds, show): (&[ResourceKind], Show<'_>),
    mut events: tonic::Streaming<v1::WatchEvent>,
    position: &mut WatchPosition,
) -> Result<tonic::Status, Failure> {
    // A revision that was interrupted is sent again from its first event. Its printed events are
    // skipped.
    let mut received = 0;
    loop {
        let event = match events.message().await {
            Ok(Some(event)) => event,
            Ok(None) => return Ok(tonic::Status::unavailable("the node ended the watch")),
            Err(status) => return Ok(status),
        };
        // The API's watch has one kind for all simple kinds.
        let simple = ResourceKind::of_object(&event.name);
        let is_other = !kinds.is_empty() && simple.is_some_and(|kind| !kinds.contains(&kind));
        if event.r#type() != v1::WatchType::Bookmark && !is_other {
            received += 1;
            if received > position.printed {
                show(session, &event)?;
                position.printed = received;
            }
        }
        if event.last || event.r#type() == v1::WatchType::Bookmark {
            position.resume = Some(event.revision);
            (position.printed, received) = (0, 0);
            // A watch may outlive the certificate.
            session.client.renew().await;
        }
    }
}

fn print(session: &Session, event: &v1::WatchEvent) -> Result<(), Failure> {
    if session.printer.is_structured() {
        let mut event = session.client.json(event)?;
        for resource in ["resource", "previous"] {
            if let Some(object) =
                event.get_mut(resource).and_then(|resource| resource.get_mut("object"))
            {
                *object = api::json::flatten_object(object.take());
            }
        }
        return session.printer.next(&event);
    }
    let what = match event.r#type() {
        v1::WatchType::Added => "added",
        v1::WatchType::Modified => "modified",
        v1::WatchType::Deleted => "deleted",
        v1::WatchType::Bookmark | v1::WatchType::Unspecified => "",
    };
    let detail = match &event.resource {
        Some(resource) => summary(&session.client.json(resource)?),
        None => String::new(),
    };
    let line = format!("{:>8}  {what:<9} {}  {detail}", event.revision, short(&event.name));
    session.printer.text(&format!("{}\n", line.trim_end()))
}

/// Summarises a resource in one line.
fn summary(resource: &serde_json::Value) -> String {
    let Some((kind, object)) = resource.as_object().and_then(|map| map.iter().next()) else {
        return String::new();
    };
    match kind.as_str() {
        "job" => {
            let host = render::placement(object)["host"].as_str().unwrap_or("-").to_owned();
            format!("{} on {host} {}", render::phase(object), render::detail(object))
        }
        "deployment" | "deployment_cluster" => {
            let counts = &object["counts"];
            let state = object["state"].as_str().unwrap_or("-");
            format!(
                "{state} {}/{}",
                render::number(&counts["running"]),
                render::number(&counts["total"])
            )
        }
        "host" => {
            let flags = [
                (object["cordoned"] == true, "cordoned"),
                (object["declared_lost"] == true, "declared lost"),
                (object["state"] == "UNTRUSTED", "not trusted"),
            ];
            let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, word)| word);
            let contact = object["contact"]["state"].as_str().unwrap_or("-");
            [contact].into_iter().chain(flags).collect::<Vec<_>>().join(", ")
        }
        _ => object["status"]["text"].as_str().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{MakeStatus, rejected, session_with_rejecting_nodes};

    /// Returns the reason with which a watch ends, if each node rejects it with one of these.
    async fn ends(reasons: [MakeStatus; 3]) -> String {
        let request = v1::WatchRequest { from_revision: Some(1), ..v1::WatchRequest::default() };
        stream(&session_with_rejecting_nodes(reasons).await, request, &[], &print)
            .await
            .unwrap_err()
            .reason
    }

    #[test]
    fn watch_line_of_a_host_shows_cordoned() {
        let of = |cordoned| {
            let contact = serde_json::json!({ "state": "CONNECTED" });
            summary(&serde_json::json!({ "host": { "contact": contact, "cordoned": cordoned } }))
        };
        assert_eq!([of(true), of(false)], ["CONNECTED, cordoned", "CONNECTED"]);
    }

    #[tokio::test]
    async fn compacted_watch_tries_every_server_once() {
        let gone = || rejected(COMPACTED, false);
        assert_eq!(ends([gone, gone, || rejected("EXISTS", false)]).await, "EXISTS");
        assert_eq!(ends([gone, gone, gone]).await, COMPACTED);
    }
}
