//! Summaries, short lists and rollouts. They read whole tenants, so they are computed beside the runtime.

mod further_jobs;
mod summaries;
mod usage;

use crate::{service::tenant_of, sign_on::SignOn};
use api::{
    BoxStream,
    convert::usage::UsageOrder,
    json::Schema,
    reason::bad_field,
    v1::{self, fleet_server::Fleet as Service},
};
use consensus::Ledger;
use futures::stream;
use model::{Key, Name, Rejection, Role, RoleLimits};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    blocking::aside,
    grpc_status::rejected,
    limits::{QuotaOwner, WatchQuota},
    past::Moment,
    rows::unknown,
};
use node_fleet::{FleetFacts, FleetView, RouteFacts};
use node_sessions::Sessions;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use summaries::{Summaries, SummaryNeed};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Request, Response, Status};

/// Shortest time between two summaries of a watch.
const PAUSE: Duration = Duration::from_secs(1);
/// A watch sends a summary this long after its pause even without a change, so that its client notices a dead connection.
const HEARTBEAT: Duration = Duration::from_secs(4);

/// The service. Clones share all data.
#[derive(Clone)]
pub(crate) struct Fleet {
    pub(crate) context: NodeContext,
    sessions: Sessions,
    sign_on: SignOn,
    schema: Arc<OnceLock<Option<Schema>>>,
    streams: Arc<WatchQuota>,
    summaries: Arc<Summaries>,
}

impl Fleet {
    pub(crate) fn new(sessions: Sessions, sign_on: SignOn) -> Self {
        let context = sessions.context().clone();
        let streams = Arc::new(WatchQuota::new(&context.config.watch));
        Self {
            context,
            sessions,
            sign_on,
            schema: Arc::default(),
            streams,
            summaries: Arc::default(),
        }
    }

    /// Counts a stream for its caller and its tenant, for as long as it lasts.
    pub(super) fn counted<R, T: 'static>(
        &self,
        call: &AuthorizedCall<R>,
        tenant: &str,
        stream: BoxStream<'static, T>,
    ) -> Result<BoxStream<'static, T>, Status> {
        let slot = self.streams.acquire(&call.caller, Name::new(tenant).ok().as_ref())?;
        Ok(Box::pin(futures::StreamExt::inspect(stream, move |_| {
            let _held = &slot;
        })))
    }

    /// Runs `work` on another thread, on the present rows of a tenant that the limits of a caller permit.
    pub(super) async fn look_within<T: Send + 'static>(
        &self,
        tenant: &str,
        limits: Option<RoleLimits>,
        deadline: Instant,
        work: impl FnOnce(FleetView<'_>, &Schema) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Status> {
        self.context.linearize(deadline).await?;
        let tenant =
            self.context.ledger.read(|state| tenant_of(state, tenant)).map_err(rejected)?;
        self.compute(tenant, limits, deadline, work).await
    }

    /// The same without limits, for work that reads the journal up to a moment. One that this node has passed needs no
    /// leader.
    pub(super) async fn look_until<T: Send + 'static>(
        &self,
        tenant: &str,
        until: Option<Moment>,
        deadline: Instant,
        work: impl FnOnce(FleetView<'_>, &Schema) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Status> {
        if let Some(moment) = until {
            Box::pin(self.context.reach(moment, deadline)).await?;
            // The state is ahead of the journal while an entry is stored.
            let newest = self.context.ledger.read(|state| state.globals.revision);
            let stored = self.context.ledger.wait_for(newest, deadline).await;
            stored.map_err(|_| api::status::history::not_ready())?;
        } else {
            self.context.linearize(deadline).await?;
        }
        let tenant =
            self.context.ledger.read(|state| tenant_of(state, tenant)).map_err(rejected)?;
        self.compute(tenant, None, deadline, work).await
    }

    /// Runs `work` in a turn of the tenant, on a fork from the beginning of that turn.
    async fn compute<T: Send + 'static>(
        &self,
        tenant: Name,
        limits: Option<RoleLimits>,
        deadline: Instant,
        work: impl FnOnce(FleetView<'_>, &Schema) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Status> {
        let turn =
            self.context.turns.views.wait(&QuotaOwner::Tenant(tenant.clone()), 1, deadline).await?;
        let (context, schema) = (self.context.clone(), self.schema.clone());
        aside(move || {
            let _turn = turn;
            let (state, now) = context.fork_within(&tenant, limits.as_ref());
            let schema = schema
                .get_or_init(|| Schema::load().ok())
                .as_ref()
                .ok_or_else(api::status::fault)?;
            let routes = RouteFacts::of(&context, &state, &tenant);
            work(
                FleetView { routes: Some(&routes), ..FleetView::new(&state, &tenant, now) },
                schema,
            )
            .map_err(rejected)
        })
        .await?
    }

    /// The part of a summary that is the same for all viewers with the limits of `reader`. It has every write that was
    /// acknowledged before the call. A watch has `seen` a revision, and takes any later one.
    async fn shared_summary(
        &self,
        reader: &model::Caller,
        v1::FleetSummaryRequest { tenant, group_by }: v1::FleetSummaryRequest,
        seen: Option<u64>,
        deadline: Instant,
    ) -> Result<v1::FleetSummary, Status> {
        self.context.linearize(deadline).await?;
        let (tenant, newest, now) = self.context.ledger.read(|state| {
            let now = state.time_at(self.context.clock.now());
            (tenant_of(state, &tenant), state.globals.revision.0, now)
        });
        let tenant = tenant.map_err(rejected)?;
        let limits =
            self.context.ledger.read(|state| state.limits_of(reader, &tenant, Role::Viewer));
        let revision = seen.map_or(newest, |seen| newest.min(seen + 1));
        let need = SummaryNeed { group_by, revision, now };
        let summaries = self.summaries.of(&tenant, limits.clone(), now);
        let locked = timeout_at(deadline, summaries.lock_owned()).await;
        let mut shared = locked.map_err(|_| api::status::overloaded())?;
        if let Some(summary) = shared.find(&need) {
            return Ok(summary);
        }
        // The work continues if its caller leaves, and its result serves the others.
        let context = self.context.clone();
        let computed = self.compute(tenant, limits, deadline, move |view, _| {
            let facts = FleetFacts::kept(&context, view);
            let summary =
                FleetView { facts: Some(&facts), ..view }.summary(need.group_by.as_deref());
            shared.keep(need.group_by, view.now, summary.clone());
            Ok(summary)
        });
        computed.await
    }

    async fn summary(
        &self,
        reader: &model::Caller,
        asked: v1::FleetSummaryRequest,
        seen: Option<u64>,
        deadline: Instant,
    ) -> Result<v1::FleetSummary, Status> {
        if asked.group_by.as_ref().is_some_and(|key| !key.is_empty() && !api::selector::is_key(key))
        {
            return Err(rejected(bad_field(
                "group_by",
                "group_by is not a valid label key",
                "write a key such as region",
            )));
        }
        let mut summary = Box::pin(self.shared_summary(reader, asked, seen, deadline)).await?;
        Box::pin(crate::sign_on::problems::add_to_summary(&self.sign_on, reader, &mut summary))
            .await;
        crate::vitals::add_to_summary(&self.context, reader, &mut summary);
        Ok(summary)
    }

    /// Runs `work` with the key of a resource.
    async fn look_at<T: Send + 'static>(
        &self,
        call: AuthorizedCall<v1::FleetResourceRequest>,
        work: fn(FleetView<'_>, &Schema, &Key) -> Option<T>,
    ) -> Result<Response<T>, Status> {
        let key = api::resource::parse("resource", &call.request.resource).map_err(rejected)?;
        let tenant = api::resource::tenant(&call.request.resource)
            .map(|name| name.to_string())
            .unwrap_or_default();
        let limits = self.context.limits_of(&call);
        let found = self.look_within(&tenant, limits, call.deadline, move |view, schema| {
            work(view, schema, &key).ok_or_else(|| unknown(&key))
        });
        found.await.map(Response::new)
    }
}

#[tonic::async_trait]
impl Service for Fleet {
    type WatchStream = BoxStream<'static, Result<v1::FleetSummary, Status>>;

    async fn get_summary(
        &self,
        request: Request<v1::FleetSummaryRequest>,
    ) -> Result<Response<v1::FleetSummary>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        self.summary(&call.caller, call.request, None, call.deadline).await.map(Response::new)
    }

    async fn watch(
        &self,
        request: Request<v1::FleetSummaryRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        let first = self.summary(&call.caller, call.request.clone(), None, call.deadline).await?;
        let reader = call.caller.clone();
        let (fleet, asked, revision) = (self.clone(), call.request.clone(), first.revision);
        let later = stream::try_unfold((revision, PAUSE), move |(revision, pause)| {
            let (fleet, asked, reader) = (fleet.clone(), asked.clone(), reader.clone());
            async move {
                let mut applied = fleet.context.ledger.applied();
                let changed = async {
                    sleep(pause).await;
                    let _heartbeat =
                        timeout(HEARTBEAT, applied.wait_for(|newest| newest.0 > revision))
                            .await
                            .is_err();
                };
                fleet
                    .context
                    .stop
                    .run_until_cancelled(changed)
                    .await
                    .ok_or_else(api::status::stopped)?;
                let began = Instant::now();
                let deadline = fleet.context.longest();
                let summary = fleet.summary(&reader, asked, Some(revision), deadline).await?;
                // A watch of a large fleet takes at most a fifth of a core.
                let next = (summary.revision, (began.elapsed() * 4).clamp(PAUSE, HEARTBEAT));
                Ok(Some((summary, next)))
            }
        });
        let all = futures::StreamExt::chain(stream::iter([Ok(first)]), later);
        let all = self.counted(&call, &call.request.tenant, Box::pin(all))?;
        Ok(Response::new(self.context.while_granted(&call, all)))
    }

    async fn list(
        &self,
        request: Request<v1::ListFleetRequest>,
    ) -> Result<Response<v1::ListFleetResponse>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        let (asked, limits) = (call.request.clone(), self.context.limits_of(&call));
        if asked.with_usage || UsageOrder::parse(&asked.order_by).is_some() {
            return Box::pin(self.list_with_usage(asked, limits, call.deadline))
                .await
                .map(Response::new);
        }
        let context = self.context.clone();
        let list = self.look_within(&call.request.tenant, limits, call.deadline, move |view, _| {
            let has_health = matches!(asked.kind.as_str(), "clusters" | "deployments");
            let facts = has_health.then(|| FleetFacts::kept(&context, view));
            FleetView { facts: facts.as_ref(), ..view }.list(&asked)
        });
        list.await.map(Response::new)
    }

    async fn list_labels(
        &self,
        request: Request<v1::ListFleetRequest>,
    ) -> Result<Response<v1::LabelCounts>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        let (asked, limits) = (call.request.clone(), self.context.limits_of(&call));
        self.look_within(&call.request.tenant, limits, call.deadline, move |view, _| {
            view.label_counts(&asked)
        })
        .await
        .map(Response::new)
    }

    async fn parse_selector(
        &self,
        request: Request<v1::ParseSelectorRequest>,
    ) -> Result<Response<v1::ParsedSelector>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        let text = &call.request.selector;
        let labels = if call.request.for_targets {
            api::selector::target_labels(text)
        } else {
            api::selector::required_labels(text)
        };
        let labels = labels.map_err(rejected)?;
        Ok(Response::new(v1::ParsedSelector { labels }))
    }

    async fn get_rollout(
        &self,
        request: Request<v1::FleetResourceRequest>,
    ) -> Result<Response<v1::RolloutReport>, Status> {
        let call = self.context.granted_within_limits(request).await?;
        self.look_at(call, |view, schema, key| match key {
            Key::Deployment(tenant, name) => {
                Some(view.rollout(schema, view.state.deployment(tenant, name)?))
            }
            _ => None,
        })
        .await
    }

    async fn get_manifest(
        &self,
        request: Request<v1::FleetResourceRequest>,
    ) -> Result<Response<v1::ManifestFile>, Status> {
        let call = self.context.granted_in_tenant(request).await?;
        self.look_at(call, |view, schema, key| {
            Some(v1::ManifestFile {
                name: api::resource::format(key)?,
                text: manifest::history::yaml(schema, view.state, key)?,
            })
        })
        .await
    }
}
