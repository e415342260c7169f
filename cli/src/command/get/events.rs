//! `muster get events`: recent changes that matter to a person, the newest last.

use crate::{
    command::Session,
    failure::Failure,
    parse,
    render::{age, short, short_digest, word},
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::time::Duration;

/// Number of events that are shown without `--since`.
const SHOWN: usize = 50;

/// Width of the column with the names of resources, which fits most jobs.
const OBJECT_WIDTH: usize = 46;

/// Time between two requests for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints the newest events that pass `filter`, or all of the last `since`; then new ones if `follows`.
pub(super) async fn run(
    session: &Session,
    filter: v1::ListEventsRequest,
    since: Option<Duration>,
    follows: bool,
) -> Result<(), Failure> {
    let first = v1::ListEventsRequest { since_ms: since.map(parse::ms), ..filter.clone() };
    let (events, mut after_revision) =
        read(session, first, if since.is_some() { usize::MAX } else { SHOWN }).await?;
    if session.printer.is_structured() && !follows {
        return session.printer.document(&json!({ "items": events }));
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
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        session.client.renew().await;
        let (events, revision) =
            read(session, v1::ListEventsRequest { after_revision, ..filter.clone() }, usize::MAX)
                .await?;
        events.iter().try_for_each(|event| print(session, event))?;
        after_revision = revision;
    }
}

/// Returns the events of the newest revisions that pass `filter`, as lines for `muster describe`.
pub(super) async fn newest(
    session: &Session,
    filter: v1::ListEventsRequest,
    most: usize,
) -> Result<Vec<String>, Failure> {
    let events = page(session, &filter).await?.events;
    events.iter().take(most).rev().map(|event| Ok(line(&session.client.json(event)?))).collect()
}

async fn page(
    session: &Session,
    request: &v1::ListEventsRequest,
) -> Result<v1::ListEventsResponse, Failure> {
    session.client.call(rpc::events::List, request.clone()).await
}

/// The newest `most` events, the oldest first, and the newest revision that was read.
async fn read(
    session: &Session,
    mut request: v1::ListEventsRequest,
    most: usize,
) -> Result<(Vec<Value>, u64), Failure> {
    request.page_size = i32::try_from(most.min(api::page::PAGE_SIZE_MAX)).unwrap_or_default();
    let (mut events, mut newest) = (Vec::new(), request.after_revision);
    loop {
        let page = page(session, &request).await?;
        events.extend(page.events);
        (newest, request.up_to_revision) = (newest.max(page.revision), page.next_revision);
        if page.next_revision == 0 || events.len() >= most {
            let all = events.iter().take(most).rev().map(|event| session.client.json(event));
            return Ok((all.collect::<Result<_, _>>()?, newest));
        }
    }
}

fn print(session: &Session, event: &Value) -> Result<(), Failure> {
    if session.printer.is_structured() {
        session.printer.next(event)
    } else {
        session.printer.row(&line(event))
    }
}

fn line(event: &Value) -> String {
    let caller = event["caller"]
        .as_str()
        .and_then(|caller| caller.strip_prefix("operator:").or(caller.strip_prefix("person:")));
    let caller = caller.map_or_else(String::new, |caller| format!(" by {caller}"));
    let name = event["resource"].as_str().unwrap_or("-");
    let object = match name.split_once("/images/") {
        Some((_, digest)) => format!("image/{}", short_digest(&digest.into())),
        None => short(name),
    };
    let (age, text) = (age(&event["time"]), word(&event["event"]));
    format!("{age:<6}  {object:<OBJECT_WIDTH$}  {text}{caller}\n")
}
