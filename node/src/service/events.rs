//! Lists events. The journal is read forwards, so a list reads one window of revisions after the other, going back.

use super::{fleet::Fleet, watch::Filter};
use api::{
    convert::time_to_proto,
    json::Schema,
    page::ParsedPage,
    v1::{self, events_server::Events as Service},
};
use consensus::{AnyLedger, Ledger, WatchError};
use model::{Revision, RowChange, Timestamp};
use node_core::{
    grpc_status::rejected,
    journal::{JournalEntry, JournalReader, JournalScope},
    past::Moment,
};
use node_fleet::{FleetView, events};
use tonic::{Request, Response, Status};

/// Revisions in a window.
const WINDOW: u64 = 200;
/// Most changed rows that one call looks at, beside those of its last window.
const ROWS_MAX: usize = 20_000;
/// Most events of one revision. A last event counts the others.
const REVISION_EVENTS_MAX: usize = 500;
const CHANGES_MAX: usize = 20;

/// The service.
pub(crate) struct Events(pub(crate) Fleet);

#[tonic::async_trait]
impl Service for Events {
    async fn list(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let asked = call.request.clone();
        let size = ParsedPage::read(asked.page_size, "", "").map_err(rejected)?.size;
        let v1::ListEventsRequest {
            tenant, resources, selector, deployment, cluster, host, ..
        } = asked.clone();
        let filter = Filter::read(&v1::WatchRequest {
            tenant,
            resources,
            selector,
            deployment,
            cluster,
            host,
            ..Default::default()
        });
        let (filter, ledger) = (filter.map_err(rejected)?, self.0.context.ledger.clone());
        let (tenant, deadline) = (call.request.tenant.clone(), call.deadline);
        let until =
            (asked.up_to_revision > 0).then_some(Moment::Revision(Revision(asked.up_to_revision)));
        let listed = self.0.look_until(&tenant, until, deadline, move |view, schema| {
            let audience = JournalScope::of(view.state, &call, Some(view.tenant));
            Ok(Reader { ledger, audience, view, schema, asked, filter }.page(size))
        });
        listed.await.map(Response::new)
    }
}

struct Reader<'a> {
    ledger: AnyLedger,
    audience: JournalScope,
    view: FleetView<'a>,
    schema: &'a Schema,
    asked: v1::ListEventsRequest,
    filter: Filter,
}

impl Reader<'_> {
    fn page(mut self, size: usize) -> v1::ListEventsResponse {
        // The state is ahead of the journal while an entry is stored.
        let newest = self.view.state.globals.revision.0.min(self.ledger.applied().borrow().0);
        let revision = Some(self.asked.up_to_revision)
            .filter(|own| (1..newest).contains(own))
            .unwrap_or(newest);
        let begin =
            Timestamp(self.asked.since_ms.map_or(0, |ms| self.view.now.0.saturating_sub(ms)));
        // An earlier tenant of the same name is another one.
        let own = model::Key::Tenant(self.view.tenant.clone());
        let tenant = self.view.state.tenants.get(self.view.tenant);
        let begin = tenant.map_or(begin, |row| begin.max(row.meta.created_at));
        let (mut events, mut next, mut floor, mut rows) =
            (Vec::new(), revision, self.asked.after_revision, 0);
        self.filter.select_existing(self.view.state);
        while next > floor && events.len() < size && rows < ROWS_MAX {
            let after = next.saturating_sub(WINDOW).max(floor);
            let window = match self.window(after, next) {
                Ok(window) => window,
                // The journal begins later.
                Err(oldest) => {
                    floor = oldest.unwrap_or(next).clamp(after + 1, next);
                    continue;
                }
            };
            next = after;
            for entry in window.iter().rev() {
                if entry.time < begin || events.len() >= size {
                    next = if entry.time < begin { floor } else { entry.revision.0 };
                    break;
                }
                rows += entry.changes.len().max(1);
                events.extend(self.events_of(entry));
                if entry.changes.iter().any(|change| change.key == own && change.before.is_none()) {
                    next = floor;
                    break;
                }
            }
        }
        v1::ListEventsResponse {
            events,
            next_revision: if next > floor { next } else { 0 },
            revision,
        }
    }

    /// The entries after one revision up to another. The error is the revision after which the journal has them.
    fn window(&self, after: u64, last: u64) -> Result<Vec<JournalEntry>, Option<u64>> {
        let begins = |error| {
            if let WatchError::Compacted { oldest } = error {
                Some(oldest.0.saturating_sub(1))
            } else {
                None
            }
        };
        let (mut journal, mut entries) = (
            JournalReader::open(&self.ledger, self.audience.clone(), Revision(after))
                .map_err(begins)?,
            Vec::new(),
        );
        while journal.position().0 < last
            && let Some(entry) = journal.try_next()
        {
            entries.extend(Some(entry.map_err(begins)?).filter(|entry| entry.revision.0 <= last));
        }
        Ok(entries)
    }

    fn events_of(&mut self, entry: &JournalEntry) -> Vec<v1::Event> {
        self.filter.select_towards(&entry.changes, |change| &change.before);
        let operator = entry.caller.operator();
        let wanted = self.asked.operator.as_str();
        if !wanted.is_empty() && !entry.caller.is_named(wanted) {
            return Vec::new();
        }
        let passing = entry.changes.iter().rev().filter(|change| self.filter.passes_event(change));
        let mut notable = passing.filter_map(|change| Some((change, events::text(change)?)));
        let event = |resource, event: String, changes| v1::Event {
            revision: entry.revision.0,
            time: time_to_proto(entry.time),
            caller: entry.caller.to_string(),
            resource,
            shown_event: api::wording::shown(&event),
            event,
            changes,
        };
        let described = |(RowChange { key, before, after }, text): (&RowChange, String)| {
            let rows = before.as_ref().zip(after.as_ref()).filter(|_| operator.is_some());
            let changes = rows.map(|(before, after)| {
                manifest::history::changes(self.schema, key, before, after, CHANGES_MAX)
            });
            let resource = match key {
                model::Key::Volume(key) => Some(format!("tenants/{}/volumes/{key}", key.tenant)),
                _ => api::resource::format(events::source_of(key).as_ref().unwrap_or(key)),
            };
            event(resource.unwrap_or_default(), text, changes.unwrap_or_default())
        };
        let mut all: Vec<_> = notable.by_ref().take(REVISION_EVENTS_MAX).map(described).collect();
        let more = notable.count();
        all.extend((more > 0).then(|| {
            event(
                format!("tenants/{}", self.view.tenant),
                format!("{more} more changes at once"),
                Vec::new(),
            )
        }));
        all
    }
}
