//! The gRPC services, one file each, and the functions that services of resources share.
//!
//! A service gets the authorized call from `access`, converts it with `api::convert`, proposes or
//! reads, and converts the result back. It makes no decisions.

pub(crate) mod alerts;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod bindings;
pub(crate) mod callers;
pub(crate) mod catalog;
pub(crate) mod clusters;
pub(crate) mod control_plane;
pub(crate) mod databases;
pub(crate) mod deployments;
pub(crate) mod enrol;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod fleet;
pub(crate) mod git;
pub(crate) mod history;
pub(crate) mod hosts;
pub(crate) mod images;
pub(crate) mod infrastructure;
pub(crate) mod inspect;
pub(crate) mod jobs;
pub(crate) mod join;
mod limited;
pub(crate) mod logs;
pub(crate) mod nodes;
pub(crate) mod notifiers;
pub(crate) mod objects;
pub(crate) mod packages;
pub(crate) mod programs;
pub(crate) mod raft;
pub(crate) mod relay;
pub(crate) mod releases;
pub(crate) mod routes;
pub(crate) mod secrets;
pub(crate) mod sign_on;
pub(crate) mod standard;
pub(crate) mod tasks;
pub(crate) mod tenants;
pub(crate) mod tokens;
pub(crate) mod usage;
pub(crate) mod validations;
pub(crate) mod volumes;
pub(crate) mod watch;

use crate::{
    changes::{
        consent::{self, Consent},
        deleted_releases,
    },
    sign_on::SignOn,
};
use api::{json::Message, reason::bad_field, v1};
use consensus::Ledger;
use model::{Command, Key, Name, Outcome, Rejection, RequestId, State, Timestamp};
use node_core::{
    NodeContext, RaftGroup,
    access::AuthorizedCall,
    blocking::aside,
    consistency::{Consistency, ReadRequest},
    grpc_status,
    grpc_status::rejected,
    page::{Page, PageCache, PageRequest, PageStart},
    rows::unknown,
};
use node_fleet::forecast;
use node_sessions::Sessions;
use std::sync::Arc;
use tonic::{Response, Status};

/// Hosts, clusters and jobs of a state that any read walks within a few milliseconds.
const READ_HERE_ROWS: usize = 2_000;

fn is_small(state: &State) -> bool {
    state.hosts.len() + state.clusters.len() + state.jobs.len() <= READ_HERE_ROWS
}

/// Rows of a list in key order, as messages.
pub(crate) type Rows<'a, M> = Box<dyn Iterator<Item = (Key, M)> + 'a>;

/// The running parts that all ports of a node share.
#[derive(Clone)]
pub(crate) struct NodeParts {
    pub(crate) context: NodeContext,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
    pub(crate) sessions: Sessions,
    pub(crate) sign_on: SignOn,
}

impl NodeParts {
    /// Starts the loops of sessions, which end with the node.
    pub(crate) fn start(context: NodeContext, raft_group: Arc<dyn RaftGroup>) -> Self {
        let (sessions, sign_on) = (Sessions::start(context.clone()), SignOn::new(context.clone()));
        Self { context, raft_group, sessions, sign_on }
    }
}

/// Reads and writes resources for all their services.
#[derive(Clone)]
pub(crate) struct ResourceApi {
    pub(crate) context: NodeContext,
    pages: PageCache,
}

/// Options of a change.
pub(crate) struct WriteOptions<'a> {
    /// Return the outcome without changing anything.
    pub(crate) validate_only: bool,
    /// Id of the request, the same for all retries; empty for none.
    pub(crate) request_id: &'a str,
}

impl ResourceApi {
    pub(crate) fn new(context: NodeContext) -> Self {
        let pages = PageCache::new(context.config.pages.clone());
        Self { context, pages }
    }

    /// Proposes a change, or applies it to a fork of the state for `validate_only`; then the effect on jobs
    /// comes with the outcome.
    pub(crate) async fn change<T: Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: Result<Command, Rejection>,
        options: WriteOptions<'_>,
    ) -> Result<(Outcome, Option<v1::Forecast>), Status> {
        let command = command.map_err(rejected)?;
        let request_id = call.request_id(&self.context, options.request_id)?;
        self.change_with_id(call, command, options.validate_only, request_id).await
    }

    /// [`ResourceApi::change`] for one of several attempts of a request, each of which has an id of its own.
    pub(crate) async fn change_with_id<T: Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: Command,
        validate_only: bool,
        request_id: Option<RequestId>,
    ) -> Result<(Outcome, Option<v1::Forecast>), Status> {
        if !validate_only {
            let (caller, _turn) = (
                call.caller.clone(),
                self.context.try_if_costly(call, &command, request_id.as_ref()).await?,
            );
            let outcome = self.context.propose(caller, request_id, command, call.deadline).await;
            return outcome.map(|outcome| (outcome, None));
        }
        self.context.linearize(call.deadline).await?;
        let (outcome, forecast) = self.context.forecast(call, command).await?;
        Ok((outcome, Some(forecast::to_proto(forecast))))
    }

    /// [`ResourceApi::change`] for one resource, with the outcome as a message.
    pub(crate) async fn changed<T: Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: Result<Command, Rejection>,
        options: WriteOptions<'_>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let (outcome, forecast) = self.change(call, command, options).await?;
        let answer = api::convert::outcome::outcome(&outcome);
        let answer = answer.map(|answer| v1::Outcome { forecast, ..answer });
        answer.map(Response::new).map_err(|rejection| grpc_status::of_decision(&rejection))
    }

    /// Rejects whole resources that take away more than `allow_removal` allows. An invalid command is rejected later.
    pub(crate) async fn check_consent<T: Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: &Result<Command, Rejection>,
        allow_removal: &[i32],
        options: &WriteOptions<'_>,
    ) -> Result<(), Status> {
        let Ok(command) = command else { return Ok(()) };
        let allowed = Consent::of(allow_removal, options.validate_only);
        let checked =
            consent::check_command(&self.context, call, command, allowed, options.request_id);
        Box::pin(checked).await
    }

    /// [`ResourceApi::changed`] for a deletion of one kind.
    pub(crate) async fn deleted(
        &self,
        call: &AuthorizedCall<v1::DeleteRequest>,
        kind: v1::Kind,
    ) -> Result<Response<v1::Outcome>, Status> {
        let command = api::convert::command::delete(kind, &call.request);
        let of_tokens = crate::changes::people::of_tokens_ended_by(
            &self.context,
            &call.caller,
            command.as_ref().ok(),
        );
        let command = command
            .map(|command| api::convert::command::at_revision(command, call.request.at_revision));
        let v1::DeleteRequest { validate_only, request_id, .. } = &call.request;
        let reports = if command.is_ok() { self.consented(call, kind).await? } else { Vec::new() };
        let warnings = self.context.ledger.read(|state| {
            let of_required = crate::changes::required::of_deletion(state, &call.request.resource);
            let of_people = crate::changes::people::of_deletion(state, &call.request.resource);
            Vec::from_iter(
                deleted_releases::of_deletion(state, &call.request)
                    .into_iter()
                    .chain(of_required)
                    .chain(of_people)
                    .chain(of_tokens)
                    .chain(crate::changes::backups::of_deletion(state, &call.request.resource))
                    .chain(crate::changes::drift::warning(state, &call.request.resource)),
            )
        });
        let changed =
            self.changed(call, command, WriteOptions { validate_only: *validate_only, request_id });
        Ok(changed.await?.map(|outcome| v1::Outcome { warnings, reports, ..outcome }))
    }

    /// The losses of a deletion, if the request allows them.
    async fn consented(
        &self,
        call: &AuthorizedCall<v1::DeleteRequest>,
        kind: v1::Kind,
    ) -> Result<Vec<v1::DeployReport>, Status> {
        use v1::Kind::{Cluster, Deployment, Host, Tenant};
        let allowed = Consent::of(&call.request.allow_removal, call.request.validate_only);
        if !matches!(kind, Tenant | Host | Cluster | Deployment)
            || allowed.as_ref().is_some_and(Consent::allows_all)
        {
            return Ok(Vec::new());
        }
        self.context.linearize(call.deadline).await?;
        let (state, now) = self.context.fork();
        let reports = consent::of_deletion(&state, &call.request, now);
        if let Some(allowed) = allowed {
            allowed.check(&reports).map_err(rejected)?;
        }
        Ok(reports)
    }

    /// Reads one resource of `kind`.
    pub(crate) async fn get(
        &self,
        call: &AuthorizedCall<v1::GetRequest>,
        kind: v1::Kind,
    ) -> Result<v1::resource::Resource, Status> {
        self.get_with_state(call, kind).await.map(|(found, ..)| found)
    }

    /// [`ResourceApi::get`], with the state that was read and its time, for further computed fields.
    pub(crate) async fn get_with_state(
        &self,
        call: &AuthorizedCall<v1::GetRequest>,
        kind: v1::Kind,
    ) -> Result<(v1::resource::Resource, State, Timestamp), Status> {
        let resource = &call.request.resource;
        let key = api::resource::parse("resource", resource).map_err(rejected)?;
        if api::resource::kind(&key) != kind {
            let message = format!("resource names a {}", api::resource::kind(&key).as_str_name());
            let bad = bad_field("resource", message, "use the service of that kind");
            return Err(rejected(bad));
        }
        let (state, now) = self.context.fork_for(call, call.request.consistency()?).await?;
        let found = api::convert::computed::read(&state, &key);
        Ok((found.ok_or_else(|| grpc_status::of_rejection(&unknown(&key)))?, state, now))
    }

    /// Returns one page of a list. `rows` gets the state and the last row already shown, and
    /// returns the rows after it.
    pub(crate) async fn list<T, M>(
        &self,
        call: &AuthorizedCall<T>,
        wanted: PageRequest<'_>,
        consistency: Consistency,
        rows: impl for<'a> FnOnce(&'a State, Option<&'a Key>) -> Result<Rows<'a, M>, Rejection>,
    ) -> Result<Page<M>, Status> {
        let start = Box::pin(self.page_start(call, wanted, consistency)).await?;
        let rows = rows(start.state(), start.after()).map_err(rejected)?;
        Ok(self.pages.page(&start, rows))
    }

    /// [`ResourceApi::list`] for rows that may need a walk over a fleet, to find or to complete them.
    pub(crate) async fn list_in_fleet<T, M: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        wanted: PageRequest<'_>,
        consistency: Consistency,
        rows: impl for<'a> FnOnce(&'a State, Option<&'a Key>) -> Result<Rows<'a, M>, Rejection>
        + Send
        + 'static,
    ) -> Result<Page<M>, Status> {
        let start = Box::new(Box::pin(self.page_start(call, wanted, consistency)).await?);
        let (small, pages) = (is_small(start.state()), self.pages.clone());
        let work = move || -> Result<Page<M>, Status> {
            let rows = rows(start.state(), start.after()).map_err(rejected)?;
            Ok(pages.page(&start, rows))
        };
        self.walk(call, small, work).await?
    }

    /// Runs `work`, which reads a fork. Unless that is `small`, it takes another thread and a turn of the caller's party,
    /// because this thread serves all operators. Simulated states are small.
    async fn walk<T, R: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        small: bool,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, Status> {
        if small {
            return Ok(work());
        }
        let party = call.party(&self.context);
        let turn = self.context.turns.lists.wait(&party, 1, call.deadline).await?;
        aside(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    async fn page_start<T>(
        &self,
        call: &AuthorizedCall<T>,
        mut wanted: PageRequest<'_>,
        consistency: Consistency,
    ) -> Result<PageStart, Status> {
        // The cached forks are whole states, so each page of a limited caller shows the present.
        if self.context.limits_of(call).is_some() {
            return PageStart::unshared(&wanted, self.context.fork_for(call, consistency).await?.0);
        }
        if let Consistency::At(moment) = consistency {
            wanted.filter = format!("{} {moment:?}", wanted.filter);
            let state = self.context.state_at(call, moment, wanted.revision()?).await?;
            return PageStart::unshared(&wanted, state);
        }
        let again = |revision| {
            let ledger = &self.context.ledger;
            ledger.read(|state| (state.globals.revision == revision).then(|| state.clone()))
        };
        if let Some(start) = self.pages.resume(&wanted, again)? {
            return Ok(start);
        }
        self.context.ensure_consistency(consistency, call.deadline).await?;
        self.pages.first(&wanted, self.context.ledger.read(State::clone))
    }
}

/// The page request for a list of one kind.
pub(crate) fn page_request<'a>(noun: &str, request: &'a v1::ListRequest) -> PageRequest<'a> {
    let v1::ListRequest { tenant, page_size, page_token, selector, .. } = request;
    let filter = format!("{noun} {tenant} {selector}");
    PageRequest { size: *page_size, token: page_token, filter }
}

/// The tenant of a list, if it exists.
pub(crate) fn tenant_of(state: &State, tenant: &str) -> Result<Name, Rejection> {
    let name = Name::new(tenant)
        .map_err(|bad| bad_field("tenant", bad, "name the tenant whose resources to list"))?;
    if state.tenants.contains(&name) { Ok(name) } else { Err(unknown(&Key::Tenant(name))) }
}

/// Rejects a tenant for a kind of resource that belongs to no tenant.
pub(crate) fn no_tenant(tenant: &str) -> Result<(), Rejection> {
    if tenant.is_empty() {
        Ok(())
    } else {
        Err(bad_field(
            "tenant",
            "this kind of resource does not belong to a tenant",
            "leave tenant empty",
        ))
    }
}

#[cfg(test)]
mod tests;
