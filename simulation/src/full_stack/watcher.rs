//! API clients that watch through a node's client port, like a console: with bookmarks, resuming from their
//! last revision.
//!
//! [`observe`](super::observe) checks the ledger's own watch; this module checks the watch service. Changes
//! arrive once, in order and complete: each continues the one before, and in the end the last change of every
//! resource has arrived. A bookmark never runs ahead of the events. A watch of one tenant, its hosts and its
//! jobs shows only those. Its user may see only this tenant, and must learn of no other.

use super::recorder::Recorder;
use api::{
    convert::watch,
    v1::{self, Kind, WatchType, tenants_client::TenantsClient, watch_client::WatchClient},
};
use consensus::JournalRow;
use identity::{Peer, Principal};
use model::{Key, NodeId, Revision, RowChange};
use node::LocalPort;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::sleep;

/// One in this many nodes has a client that watches everything, and the next node one with a filter.
const ONE_IN: u64 = 3;
/// A client asks again for this many revisions, so that they come from the journal and not from memory.
const AGAIN: u64 = 100;
/// Pause between two watches.
const PAUSE: Duration = Duration::from_millis(300);

/// The events that a client received. They survive restarts of its node.
#[derive(Clone, Default)]
pub(super) struct ClientView(Arc<Mutex<ClientHistory>>);

#[derive(Default)]
struct ClientHistory {
    /// The client has seen everything after this revision.
    since: Option<u64>,
    /// The client has seen everything up to this revision.
    whole: u64,
    /// The versions of each resource, by the revision that made them. Unchanged resources are unknown.
    resources: BTreeMap<String, BTreeMap<u64, Option<v1::Resource>>>,
}

impl ClientView {
    fn shown(&self) -> MutexGuard<'_, ClientHistory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a client's events against the journal: it must have received everything up to the revision
    /// `quiet`, and the last change of every resource.
    pub(super) fn is_complete(
        &self,
        node: NodeId,
        rows: &BTreeMap<Revision, JournalRow>,
        quiet: Revision,
    ) -> Result<(), String> {
        let Some(asked) = asked(node) else { return Ok(()) };
        let shown = self.shown();
        if shown.whole < quiet.0 {
            let whole = shown.whole;
            return Err(format!("it has seen all up to {whole}, and {quiet} was there long ago"));
        }
        let since = shown.since.unwrap_or(shown.whole);
        let after = rows.range(Revision(since + 1)..).take_while(|(at, _)| at.0 <= shown.whole);
        let mut last: BTreeMap<&Key, (&JournalRow, &RowChange)> = BTreeMap::new();
        for (_, row) in after {
            last.extend(row.changes.iter().map(|change| (&change.key, (row, change))));
        }
        last.into_values().try_for_each(|(row, change)| shown.ends_with(row, change, &asked))
    }
}

/// The tenant of the filtered watch.
const TENANT: &str = "acme";
/// The operator who may see only [`TENANT`].
pub(super) const VIEWER_OF_ONE: &str = "eve";

/// The watch of a node's client; `None` if the node has no client.
fn asked(node: NodeId) -> Option<v1::WatchRequest> {
    let all = v1::WatchRequest { bookmarks: true, include_previous: true, ..Default::default() };
    let kinds = vec![Kind::Tenant.into(), Kind::Host.into(), Kind::Job.into()];
    match node.0 % ONE_IN {
        1 => Some(all),
        2 => Some(v1::WatchRequest { tenant: TENANT.to_owned(), kinds, ..all }),
        _ => None,
    }
}

/// The operator of a client. It may see what the client asks for, and nothing else.
fn viewer(asked: &v1::WatchRequest) -> Option<Peer> {
    let name = if asked.tenant.is_empty() { "ann" } else { VIEWER_OF_ONE };
    let name = model::Name::new(name).ok()?;
    let principal = Principal::Operator { name };
    Some(Peer {
        principal,
        serial: 1,
        not_before_ms: 0,
        not_after_ms: u64::MAX,
        key_sha256: [7; 32],
    })
}

/// Watches until the task is aborted, if the node has a client.
pub(super) async fn watches(node: NodeId, port: LocalPort, seen: ClientView, recorder: Recorder) {
    let Some(asked) = asked(node) else { return };
    let Some(peer) = viewer(&asked) else { return };
    loop {
        sleep(PAUSE).await;
        let Ok(calls) = port.connect(Some(peer.clone())) else { continue };
        let from = seen.shown().whole.saturating_sub(AGAIN);
        let from_revision = (from > 0).then_some(from);
        if from_revision.is_none() {
            // The watch begins with new events. Earlier ones are unknown.
            *seen.shown() = ClientHistory::default();
        }
        let request = v1::WatchRequest { from_revision, ..asked.clone() };
        let mut events = match WatchClient::new(calls).watch(request).await {
            Ok(events) => events.into_inner(),
            Err(status) => {
                // The revision was compacted: the next watch begins with new events.
                if status.code() == tonic::Code::OutOfRange {
                    seen.shown().whole = 0;
                }
                continue;
            }
        };
        let mut stream = WatchStream { newest: from, whole: true, told: BTreeSet::new() };
        while let Ok(Some(event)) = events.message().await {
            if !is_within(&event, &asked) {
                let detail = format!("a viewer of {TENANT} received an event of {}", event.name);
                recorder.fail("isolation", detail);
            }
            // A bookmark without events before it: this viewer may not see the changes in between.
            if event.name.is_empty() && event.revision > stream.newest && !asked.tenant.is_empty() {
                recorder.judge("isolation", lists_one(&port, &peer).await);
            }
            recorder.judge("watch service", stream.follows(&event));
            let mut shown = seen.shown();
            recorder.judge("watch service", shown.take(&event, &asked));
            if stream.whole {
                shown.whole = stream.newest;
            }
        }
    }
}

/// Checks that the viewer of one tenant finds only this one in the list of tenants.
async fn lists_one(port: &LocalPort, peer: &Peer) -> Result<(), String> {
    let Ok(calls) = port.connect(Some(peer.clone())) else { return Ok(()) };
    let asked = v1::ListRequest { stale: true, ..Default::default() };
    // A stopping or overloaded node gives no answer.
    let Ok(answer) = TenantsClient::new(calls).list(asked).await else { return Ok(()) };
    let tenants = answer.into_inner().tenants.into_iter();
    let names: Vec<String> = tenants.filter_map(|tenant| Some(tenant.meta?.name)).collect();
    if names == [TENANT] {
        Ok(())
    } else {
        Err(format!("a viewer of {TENANT} is shown the tenants {names:?}"))
    }
}

/// The position of a watch.
struct WatchStream {
    /// The newest revision that began.
    newest: u64,
    /// Whether all events of that revision have arrived.
    whole: bool,
    /// The resources that changed at that revision.
    told: BTreeSet<String>,
}

impl WatchStream {
    /// Checks that revisions arrive in order and complete, and each resource once in each revision.
    fn follows(&mut self, event: &v1::WatchEvent) -> Result<(), String> {
        let (revision, newest, whole) = (event.revision, self.newest, self.whole);
        let is_bookmark = event.r#type == i32::from(WatchType::Bookmark);
        let in_order = match (is_bookmark, whole) {
            (true, whole) => whole && revision >= newest,
            (false, true) => revision > newest,
            (false, false) => revision == newest,
        };
        if !in_order {
            return Err(format!("revision {revision} after {newest}, which was whole: {whole}"));
        }
        if revision > newest {
            self.told.clear();
        }
        if !is_bookmark && !self.told.insert(event.name.clone()) {
            return Err(format!("{} arrived twice at revision {revision}", event.name));
        }
        (self.newest, self.whole) = (revision, is_bookmark || event.last);
        Ok(())
    }
}

/// Whether an event belongs to the requested tenant, if there is one. A bookmark names no resource.
fn is_within(event: &v1::WatchEvent, asked: &v1::WatchRequest) -> bool {
    let tenant = event.name.strip_prefix("tenants/").and_then(|rest| rest.split('/').next());
    event.name.is_empty() || asked.tenant.is_empty() || tenant == Some(asked.tenant.as_str())
}

/// Whether the client asked for this event, and its viewer may see it.
fn is_asked(event: &v1::WatchEvent, asked: &v1::WatchRequest) -> bool {
    let grants = [Kind::RoleBinding, Kind::Token].map(i32::from);
    let of_kind = asked.kinds.is_empty() || asked.kinds.contains(&event.kind);
    is_within(event, asked) && of_kind && !grants.contains(&event.kind)
}

impl ClientHistory {
    /// Checks that the client asked for a change, and that the change continues the last known version.
    fn take(&mut self, event: &v1::WatchEvent, asked: &v1::WatchRequest) -> Result<(), String> {
        let (name, revision) = (&event.name, event.revision);
        if event.r#type == i32::from(WatchType::Bookmark) {
            self.since.get_or_insert(revision);
            return Ok(());
        }
        self.since.get_or_insert(revision.saturating_sub(1));
        if !is_asked(event, asked) {
            return Err(format!("{name} does not match the watch"));
        }
        let known = self.resources.entry(name.clone()).or_default();
        if let Some((at, before)) = known.range(..revision).next_back()
            && *before != event.previous
        {
            return Err(format!("{name} at {revision} does not continue its version of {at}"));
        }
        let change = match (&event.previous, &event.resource) {
            (None, _) => WatchType::Added,
            (Some(_), Some(_)) => WatchType::Modified,
            (Some(_), None) => WatchType::Deleted,
        };
        if event.r#type != i32::from(change) {
            return Err(format!(
                "{name} at {revision} is {change:?}, and its event type is {}",
                event.r#type
            ));
        }
        let now = known.entry(revision).or_insert_with(|| event.resource.clone());
        if *now != event.resource {
            return Err(format!("{name} at {revision} arrived again with another content"));
        }
        // Versions that the client does not ask for again can be dropped.
        let kept = self.whole.saturating_sub(AGAIN);
        while known.len() > 1 && known.keys().nth(1).is_some_and(|next| *next <= kept) {
            known.pop_first();
        }
        Ok(())
    }

    /// Checks that the client received the last change of a resource.
    fn ends_with(
        &self,
        row: &JournalRow,
        change: &RowChange,
        asked: &v1::WatchRequest,
    ) -> Result<(), String> {
        let moment = watch::EventContext {
            revision: row.revision,
            time: row.time,
            caller: &row.caller.to_string(),
        };
        let last = watch::event(&moment, change, false).filter(|last| is_asked(last, asked));
        let Some(last) = last else { return Ok(()) };
        let known = self.resources.get(&last.name);
        let told = known.and_then(|known| known.range(..=self.whole).next_back());
        // A newer version than the journal's came from a journal that is lost.
        let is_told = told.is_some_and(|(at, resource)| {
            *at > last.revision || *at == last.revision && *resource == last.resource
        });
        let at = told.map(|(at, _)| at);
        is_told.then_some(()).ok_or_else(|| {
            format!(
                "{} changed last at {}, and the client has its version of {at:?}",
                last.name, last.revision
            )
        })
    }
}
