//! Streams changes of the state: ordered, complete and resumable.
//!
//! A watch filters the ledger's events: see [`filter`]. The caller's permission is checked
//! at the start and after each change of its roles. Events of other tenants are never sent.
//!
//! A client that reads too slowly is disconnected with the revision to resume from, so it costs
//! only a bounded queue. After that the client still gets only the messages that were already being
//! sent. The events of one revision enter the queue together, so a watch never ends between them,
//! unless they exceed the queue's limit: see [`batch`].
//!
//! Each write concerns every watch. They are woken in groups, so that ten thousand watches do not
//! delay the response to the write or Raft, which run on the same thread.

mod batch;
mod filter;
mod queue;

use api::{
    BoxStream,
    access::{AccessRule, CallerKind, RequiredScope},
    convert::watch::bookmark,
    v1::{self, watch_server::Watch as Service},
};
use consensus::{Ledger, WatchError};
pub(super) use filter::Filter;
use model::{Caller, Key, Revision, Role, RowChange, State};
use node_core::{
    NodeContext, WatchConfig,
    access::AuthorizedCall,
    grpc_status,
    grpc_status::{AccessError, rejected},
    journal::{JournalReader, JournalScope},
    limits::{ResponseMemory, WatchQuota},
};
use queue::{WatchQueue, messages, queue};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use storage::Failpoint;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};
use tracing::Instrument;

/// Number of groups of watches. With 16,384 watches, the default limit, 32 are woken at a time.
const GROUPS: usize = 512;

/// Events that one watch handles before it yields to other tasks.
const EVENTS_AT_ONCE: usize = 32;

/// The requirement for a watch of everything.
const EVERYTHING: AccessRule = needs(Role::Viewer, RequiredScope::Cluster);
/// The requirement for a watch of one tenant.
const ONE_TENANT: AccessRule = needs(Role::Viewer, RequiredScope::Tenant);
/// The requirement for role bindings, tokens and identity providers: the same as for listing them.
const GRANTS: AccessRule = needs(Role::Admin, RequiredScope::Cluster);

const fn needs(role: Role, scope: RequiredScope) -> AccessRule {
    AccessRule {
        role: Some(role),
        scope,
        callers: &[CallerKind::Operator],
        streams: false,
        limited: false,
    }
}

/// The service.
pub(crate) struct Watch {
    context: NodeContext,
    quota: WatchQuota,
    groups: Arc<[watch::Sender<()>]>,
    /// Number of watches begun; each joins the next group.
    begun: AtomicUsize,
}

impl Watch {
    pub(crate) fn new(context: NodeContext) -> Self {
        let groups: Arc<[_]> = (0..GROUPS).map(|_| watch::Sender::new(())).collect();
        let parts = (context.ledger.applied(), context.stop.clone(), groups.clone());
        let wakeups = context.background("watches").finishing_after(&context.stop);
        wakeups.start(&parts, |(applied, stop, groups)| wake(applied, stop, groups));
        let quota = WatchQuota::new(&context.config.watch);
        Self { context, quota, groups, begun: AtomicUsize::new(0) }
    }

    /// The receiver that wakes the next watch.
    fn wakeup(&self) -> watch::Receiver<()> {
        let group = self.begun.fetch_add(1, Ordering::Relaxed) % GROUPS;
        self.groups[group].subscribe()
    }
}

/// Wakes the groups in order after each applied revision, and a last time when the ledger or the
/// node stops.
async fn wake(
    mut applied: watch::Receiver<Revision>,
    stop: CancellationToken,
    groups: Arc<[watch::Sender<()>]>,
) {
    loop {
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => true,
            changed = applied.changed() => changed.is_err(),
        };
        for group in groups.iter().filter(|group| group.receiver_count() > 0) {
            group.send_replace(());
            // Woken watches and other ready tasks run before the next group is woken.
            tokio::task::yield_now().await;
        }
        if ended {
            return;
        }
    }
}

#[tonic::async_trait]
impl Service for Watch {
    type WatchStream = BoxStream<'static, Result<v1::WatchEvent, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let context = &self.context;
        let call = context.granted(request)?;
        let mut filter = Filter::read(&call.request).map_err(rejected)?;
        let (requirement, tenant) = filter.requirement();
        call.require(context, requirement, tenant).await?;
        let slot = self.quota.acquire(&call.caller, tenant)?;
        let audience = context.ledger.read(|state| JournalScope::of(state, &call, tenant));
        let from = match call.request.from_revision {
            Some(revision) => Some(existing(context, Revision(revision), call.deadline).await?),
            None => context.linearize(call.deadline).await.map(|_| None)?,
        };
        // One read for both: the state moves on meanwhile.
        let after = context.ledger.read(|state| {
            filter.select_existing(state);
            from.unwrap_or(state.globals.revision)
        });
        let events = JournalReader::open(&context.ledger, audience, after).map_err(ended)?;
        let config = context.config.watch.clone();
        let memory = ResponseMemory::default();
        let (queue, waiting) = queue(&config, slot);
        let mut watcher = Watcher {
            context: context.clone(),
            sees_grants: false,
            call,
            filter,
            config,
            queue,
            wakeup: self.wakeup(),
        };
        // The watch begins after every revocation that this node has applied since the first check.
        watcher.reauthorize()?;
        tokio::spawn(watcher.run(events).in_current_span());
        let mut response = Response::new(messages(waiting, memory.clone()));
        response.extensions_mut().insert(memory);
        Ok(response)
    }
}

/// A running watch.
struct Watcher {
    context: NodeContext,
    call: AuthorizedCall<v1::WatchRequest>,
    filter: Filter,
    sees_grants: bool,
    config: WatchConfig,
    queue: WatchQueue,
    wakeup: watch::Receiver<()>,
}

impl Watcher {
    /// Sends events until the client disconnects, the node stops or the watch fails.
    async fn run(mut self, mut events: JournalReader) {
        // One slot of the queue is reserved for the final error.
        let Ok(end_slot) = self.queue.parts.clone().reserve_owned().await else { return };
        let end = match self.send_bookmark(events.position()).await {
            Ok(()) => self.follow(&mut events).await,
            Err(end) => Some(end),
        };
        let Some(end) = end else { return };
        // The client may stay connected without reading, so release the memory of unsent messages.
        // A client that watches again resumes after the last complete revision and misses nothing.
        let end = match self.queue.drop_unsent() {
            // A lagging client gets the revision to resume from.
            Some(before) if end.code() == Code::ResourceExhausted => api::status::lagged(before),
            _ => end,
        };
        // The slot must be free before the client sees the end.
        drop(self);
        end_slot.send(Err(end));
    }

    /// Follows the ledger until the watch must end, and returns the error; `None` if the client
    /// disconnected.
    async fn follow(&mut self, events: &mut JournalReader) -> Option<Status> {
        let pause = Duration::from_millis(self.config.bookmark_ms);
        let mut bookmark_at = Instant::now() + pause;
        let (began, mut catches_up, mut looked_at) = (events.position(), true, 0);
        loop {
            // All events up to here were sent or filtered.
            let position = events.position();
            if bookmark_at <= Instant::now() {
                bookmark_at = Instant::now() + pause;
                if let Err(end) = self.send_bookmark(position).await {
                    return Some(end);
                }
            }
            if self.context.stop.is_cancelled() {
                return Some(grpc_status::of_ledger(&consensus::Error::Stopped));
            }
            if self.queue.parts.is_closed() {
                return None;
            }
            let Some(event) = events.try_next() else {
                // The client learns that it has seen all earlier changes.
                if std::mem::take(&mut catches_up) && position > began {
                    bookmark_at = Instant::now();
                    continue;
                }
                tokio::select! {
                    biased;
                    () = self.context.stop.cancelled() => {}
                    () = self.queue.parts.closed() => {}
                    wakeup = self.wakeup.changed() => if wakeup.is_err() {
                        return Some(grpc_status::of_ledger(&consensus::Error::Stopped));
                    },
                    () = tokio::time::sleep_until(bookmark_at) => {}
                }
                continue;
            };
            looked_at += 1;
            if looked_at % EVENTS_AT_ONCE == 0 {
                tokio::task::yield_now().await;
            }
            let sent = match event {
                Ok(event) => self.send_event(event, events, position).await,
                Err(error) => Err(ended(error)),
            };
            match sent {
                Ok(true) => bookmark_at = Instant::now() + pause,
                Ok(false) => {}
                Err(end) => return Some(end),
            }
        }
    }

    /// Sends a bookmark for `position`, if the client asked for bookmarks.
    async fn send_bookmark(&self, position: Revision) -> Result<(), Status> {
        self.call.check_not_expired(&self.context)?;
        if !self.call.request.bookmarks {
            return Ok(());
        }
        self.context.ledger.failpoints().pass(Failpoint::WatchBeforeBookmark).await;
        self.send_single(bookmark(position, self.context.clock.now()), position).await
    }

    fn is_own_role(&self, change: &RowChange) -> bool {
        match (&self.call.caller, &change.key) {
            (Caller::Operator(own), Key::Binding(operator, _)) => own == operator,
            (Caller::Person { .. }, Key::Binding(..)) => true,
            (Caller::Person { sign_in, .. }, Key::Token(id)) => sign_in == id,
            _ => false,
        }
    }

    fn reauthorize(&mut self) -> Result<(), Status> {
        let (requirement, tenant) = self.filter.requirement();
        let (checked, sees_grants) = self.context.ledger.read(|state: &State| {
            (
                self.call.check_again(state, requirement, tenant),
                self.call.is_still_allowed(state, &GRANTS, None),
            )
        });
        self.sees_grants = sees_grants;
        checked.map_err(|denied| match denied {
            AccessError::SignInEnded => grpc_status::of_denied(denied),
            _ => grpc_status::of_denied(AccessError::NotVisible),
        })
    }
}

/// Rejects a revision that the cluster has not reached: a watch from there would miss changes without a word.
async fn existing(
    context: &NodeContext,
    wanted: Revision,
    deadline: Instant,
) -> Result<Revision, Status> {
    let newest = || context.ledger.read(|state| state.globals.revision);
    if wanted > newest() {
        context.linearize(deadline).await?;
    }
    if wanted > newest() {
        let message = format!("revision {wanted} does not exist: the newest is {}", newest());
        let bad = api::reason::bad_field(
            "from_revision",
            message,
            "list again, and watch from the revision of that list",
        );
        return Err(rejected(bad));
    }
    Ok(wanted)
}

/// The status for the end of a watch.
fn ended(error: WatchError) -> Status {
    match error {
        WatchError::Compacted { oldest } => api::status::compacted(oldest),
        WatchError::Lagged { resume_revision } => api::status::lagged(resume_revision),
        WatchError::Stopped => api::status::stopped(),
    }
}

#[cfg(test)]
mod tests;
