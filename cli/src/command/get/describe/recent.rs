//! The events at the end of `describe`.

use super::indented;
use crate::{
    command::{Session, get::events},
    failure::Failure,
    resource_kind::ListFilter,
};
use api::v1;

/// Number of events that are listed.
const EVENTS_SHOWN: usize = 10;

/// Prints the newest events, or those up to a `past` revision.
pub(super) async fn print_events(
    session: &Session,
    filter: ListFilter,
    past: Option<u64>,
) -> Result<(), Failure> {
    let ListFilter { consistency, tenant, deployment, cluster, host, .. } = filter;
    if consistency.stale || consistency.at_least > 0 {
        // Events need a leader, and these reads must work without one.
        return Ok(());
    }
    let filter = v1::ListEventsRequest { tenant, deployment, cluster, host, ..Default::default() };
    let filter = v1::ListEventsRequest { up_to_revision: past.unwrap_or(0), ..filter };
    let events = match events::newest(session, filter, EVENTS_SHOWN).await {
        // A limited role reads no events.
        Err(failure) if failure.code == "PERMISSION_DENIED" => Vec::new(),
        events => events?,
    };
    if events.is_empty() {
        Ok(())
    } else {
        session.printer.text(&format!("\nEvents:\n{}", indented(&events.concat())))
    }
}
