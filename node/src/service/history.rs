//! Revisions of the past, and the changes between them.

use super::fleet::Fleet;
use api::{
    convert::time_to_proto,
    reason::bad_field,
    v1::{self, history_server::History as Service},
};
use consensus::Ledger;
use model::Role;
use node_core::{
    grpc_status::rejected,
    journal::JournalScope,
    past::{Moment, timeline::Timeline},
    rows::name_in,
};
use node_fleet::history::{CauseCache, ChangeLog, ChangeQuery};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct History {
    fleet: Fleet,
    causes: Arc<CauseCache>,
}

impl History {
    pub(crate) fn new(fleet: Fleet) -> Self {
        Self { fleet, causes: Arc::default() }
    }
}

#[tonic::async_trait]
impl Service for History {
    async fn get_revision(
        &self,
        request: Request<v1::GetRevisionRequest>,
    ) -> Result<Response<v1::PastRevision>, Status> {
        let context = &self.fleet.context;
        let call = context.granted(request)?;
        let moment = Moment::read("at", &call.request.at).map_err(rejected)?.ok_or_else(|| {
            rejected(bad_field("at", "at is empty", "give a time as in RFC 3339, or a revision"))
        })?;
        let has_role =
            || context.ledger.read(|state| !call.visibility(state, Role::Viewer).is_nothing());
        if !has_role() {
            context.linearize(call.deadline).await?;
        }
        if !has_role() {
            let denied = node_core::grpc_status::AccessError::Role { needed: Role::Viewer };
            return Err(call.denied(context, node_core::grpc_status::of_denied(denied)));
        }
        let (revision, time) = Box::pin(context.revision_at(&call, moment)).await?;
        Ok(Response::new(v1::PastRevision { revision: revision.0, time: time_to_proto(time) }))
    }

    async fn list_changes(
        &self,
        request: Request<v1::ListChangesRequest>,
    ) -> Result<Response<v1::ListChangesResponse>, Status> {
        let context = self.fleet.context.clone();
        let call = context.granted_in_tenant(request).await?;
        let query = ChangeQuery::read(&call.request).map_err(rejected)?;
        let (tenant, deadline) = (name_in("tenant", &call.request.tenant)?, call.deadline);
        let uid = context.ledger.read(|state| state.tenants.get(&tenant).map(|row| row.meta.uid));
        if let Some(causes) = uid.and_then(|uid| self.causes.fresh(uid, &call.request.problem)) {
            return Ok(Response::new(causes.page(query.size)));
        }
        let (causes, until) = (self.causes.clone(), query.until);
        let listed =
            self.fleet.look_until(tenant.as_str(), until, deadline, move |view, schema| {
                let scope = JournalScope::of(view.state, &call, Some(view.tenant));
                let log = ChangeLog {
                    timeline: Timeline::new(&context, view.state),
                    scope,
                    view,
                    schema,
                };
                Ok(match call.request.problem.as_str() {
                    "" => log.page(&query),
                    problem => causes.look(&log, problem).map(|causes| causes.page(query.size)),
                })
            });
        Box::pin(listed).await?.map(Response::new)
    }
}
