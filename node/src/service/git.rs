//! The commits, plans and approvals of Git sources.

mod files;

use super::{ResourceApi, WriteOptions, tenant_of};
use crate::{
    changes::{ChangeApplier, PlanOptions},
    git::{
        FetchError, TREE_BYTES_MAX, fetch_commit, head_of,
        status::{Present, status_of},
    },
};
use api::{
    json::Schema,
    reason::{SOURCE_UNREADABLE, bad_field},
    v1::{self, git_sources_server::GitSources as Service},
};
use consensus::Ledger;
use model::{Class, Command, Key, Name, ObjectKind, SourceCommand, SourceStep, State};
use node_core::{
    access::AuthorizedCall, blocking::aside, grpc_status, grpc_status::rejected, limits::FairPool,
    rows::unknown,
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// The time for a plan with its files, which take longer to arrive than other calls may last.
const PLAN_TIME: Duration = Duration::from_secs(240);
/// Most commits that are fetched for callers at a time.
const FETCHES_MAX: usize = 4;

/// The service.
pub(crate) struct GitSources {
    resources: ResourceApi,
    changes: ChangeApplier,
    /// Loaded at the first request.
    schema: Arc<OnceLock<Option<Schema>>>,
    /// Memory for the files of `PlanFiles`. A slow viewer must not hold the memory that changes wait for.
    trees: Arc<FairPool>,
    /// Places for `GetPlan`, each with a commit in memory. They leave most turns at Git servers to the sources themselves.
    fetches: Arc<FairPool>,
}

/// The tenant and the name in the resource name of a source.
fn named(resource: &str) -> Result<(Name, Name), Status> {
    match api::resource::parse("resource", resource).map_err(rejected)? {
        Key::Object(tenant, ObjectKind::GitSource, name) => Ok((tenant, name)),
        _ => {
            let remedy = "write tenants/TENANT/gitsources/NAME";
            Err(rejected(bad_field("resource", "the resource is not a Git source", remedy)))
        }
    }
}

fn no_source(tenant: &Name, name: &Name) -> Status {
    rejected(unknown(&Key::Object(tenant.clone(), ObjectKind::GitSource, name.clone())))
}

/// The id of the newest commit that a source has recorded, if it begins with `wanted`. Callers cannot choose another one,
/// because the source's credentials may reach commits that they must not read. `None` stands for the commit of the ref: a
/// source that is paused or new has not recorded that.
fn newest_commit(
    state: &State,
    (tenant, name): (&Name, &Name),
    wanted: &str,
) -> Result<Option<String>, Status> {
    let (_, source) = state.git_source(tenant, name).ok_or_else(|| no_source(tenant, name))?;
    let newest = state.source_sync(tenant, name).and_then(|sync| sync.commits.first());
    let message = match newest {
        _ if wanted.is_empty() && (source.paused || newest.is_none()) => return Ok(None),
        Some(newest) if newest.info.id.starts_with(wanted) => {
            return Ok(Some(newest.info.id.clone()));
        }
        Some(newest) => format!("the newest commit of source {name} is {}", newest.info.id),
        None => format!("source {name} has not seen any commit"),
    };
    Err(rejected(bad_field("commit", message, format!("see `muster source status {name}`"))))
}

impl GitSources {
    pub(crate) fn new(resources: ResourceApi, changes: ChangeApplier) -> Self {
        let trees = FairPool::new(usize::try_from(2 * TREE_BYTES_MAX).unwrap_or(usize::MAX));
        Self {
            resources,
            changes,
            schema: Arc::default(),
            trees,
            fetches: FairPool::new(FETCHES_MAX),
        }
    }

    /// Runs `work` on another thread.
    async fn with_schema<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Schema) -> R + Send + 'static,
    ) -> Result<R, Status> {
        let schema = self.schema.clone();
        let done = aside(move || schema.get_or_init(|| Schema::load().ok()).as_ref().map(work));
        done.await?.ok_or_else(api::status::fault)
    }

    /// Runs `work` on the present state, in a turn of the caller's tenant.
    async fn look<T, R: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        work: impl FnOnce(&Schema, Present<'_>) -> Result<R, Status> + Send + 'static,
    ) -> Result<R, Status> {
        let context = &self.resources.context;
        context.linearize(call.deadline).await?;
        let turn = context.turns.views.wait(&call.party(context), 1, call.deadline).await?;
        let (state, now) = context.fork();
        let outage_end = node_sessions::recent_outage_end(context, &state, now);
        let work = move |schema: &Schema| work(schema, Present { state: &state, now, outage_end });
        self.with_schema(move |schema| (work(schema), turn)).await?.0
    }

    /// Proposes a step of the caller.
    async fn step<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        resource: &str,
        step: SourceStep,
        options: WriteOptions<'_>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let (tenant, source) = named(resource)?;
        let command = Command::Source(Box::new(SourceCommand { tenant, source, step }));
        self.resources.changed(call, Ok(command), options).await
    }
}

/// [`status_of`] with the address of the webhook. `console` is that of the console.
fn with_webhook(
    schema: &Schema,
    present: Present<'_>,
    (tenant, name): (&Name, &Name),
    console: Option<&str>,
) -> Option<v1::SourceStatus> {
    let has_secret = present.state.git_source(tenant, name)?.1.webhook_secret.is_some();
    let root = console.and_then(|url| url.strip_suffix("/ui/")).filter(|_| has_secret);
    let webhook_url =
        root.map(|root| format!("{root}/hooks/git/{tenant}/{name}")).unwrap_or_default();
    Some(v1::SourceStatus { webhook_url, ..status_of(schema, present, tenant, name)? })
}

#[tonic::async_trait]
impl Service for GitSources {
    async fn list(
        &self,
        request: Request<v1::ListSourcesRequest>,
    ) -> Result<Response<v1::ListSourcesResponse>, Status> {
        let call = self.resources.context.granted_in_tenant(request).await?;
        let (tenant, console) = (call.request.tenant.clone(), self.resources.context.console_url());
        let listed = self.look(&call, move |schema, present| {
            let tenant = tenant_of(present.state, &tenant).map_err(rejected)?;
            let sources = present.state.git_sources_of(&tenant).filter_map(|(meta, _)| {
                let mut status =
                    with_webhook(schema, present, (&tenant, &meta.name), console.as_deref())?;
                status.commits.truncate(1);
                Some(v1::SourceStatus { resources: Vec::new(), drift: Vec::new(), ..status })
            });
            Ok(v1::ListSourcesResponse { sources: sources.collect() })
        });
        listed.await.map(Response::new)
    }

    async fn get_status(
        &self,
        request: Request<v1::SourceRequest>,
    ) -> Result<Response<v1::SourceStatus>, Status> {
        let call = self.resources.context.granted_in_tenant(request).await?;
        let (tenant, name) = named(&call.request.resource)?;
        let console = self.resources.context.console_url();
        let status = self.look(&call, move |schema, present| {
            with_webhook(schema, present, (&tenant, &name), console.as_deref())
                .ok_or_else(|| no_source(&tenant, &name))
        });
        status.await.map(Response::new)
    }

    async fn get_plan(
        &self,
        request: Request<v1::SourcePlanRequest>,
    ) -> Result<Response<v1::SourcePlan>, Status> {
        let context = &self.resources.context;
        let mut call = context.granted_in_tenant(request).await?;
        let (tenant, name) = named(&call.request.resource)?;
        context.linearize(call.deadline).await?;
        call.deadline = Instant::now() + PLAN_TIME;
        let wanted = call.request.commit.to_ascii_lowercase();
        let id = context.ledger.read(|state| newest_commit(state, (&tenant, &name), &wanted))?;
        let _place = self.fetches.one_for(&tenant)?;
        let id = match id {
            Some(id) => Ok(id),
            None => Box::pin(head_of(context, &tenant, &name)).await,
        };
        let fetched = match id {
            Ok(id) => Box::pin(fetch_commit(context, &tenant, &name, &id, call.deadline)).await,
            Err(error) => Err(error),
        };
        let commit = fetched.map_err(|error: FetchError| {
            let message = format!("source {name} cannot be read: {}", error.text);
            let remedy = format!("see `muster source status {name}`");
            let class = Class::FailedPrecondition;
            let rejection = grpc_status::rejection(class, SOURCE_UNREADABLE, &message, &remedy);
            rejected(rejection.with("cause", error.reason))
        })?;
        let options =
            PlanOptions { keep: call.request.keep, reset: call.request.reset, offline: false };
        self.changes.plan_commit(&call, commit, options).await.map(Response::new)
    }

    async fn plan_files(
        &self,
        request: Request<Streaming<v1::PlanFilesRequest>>,
    ) -> Result<Response<v1::SourcePlan>, Status> {
        let (call, further) = self.resources.context.granted_by_first(request).await?;
        Box::pin(self.plan_of_files(call, further)).await.map(Response::new)
    }

    async fn approve(
        &self,
        request: Request<v1::ApproveCommitRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.resources.context.granted_in_tenant(request).await?;
        let v1::ApproveCommitRequest { resource, commit, plan_id, keep, validate_only, request_id } =
            &call.request;
        if plan_id.is_empty() {
            let bad = bad_field("plan_id", "an approval needs a plan", "copy plan_id from GetPlan");
            return Err(rejected(bad));
        }
        let step =
            SourceStep::Approve { commit: commit.clone(), plan_id: plan_id.clone(), keep: *keep };
        self.step(&call, resource, step, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn sync(
        &self,
        request: Request<v1::SyncSourceRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.resources.context.granted_in_tenant(request).await?;
        let v1::SyncSourceRequest { resource, reset, validate_only, request_id } = &call.request;
        let step = SourceStep::Request { reset: *reset };
        self.step(&call, resource, step, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }
}

#[cfg(test)]
mod tests;
