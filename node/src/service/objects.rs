//! Resources of simple kinds, such as registries.

use crate::service::{ResourceApi, alerts::without_foreign_reason, tenant_of};
use api::{
    convert::{computed, object},
    reason::bad_field,
    selector::Selector,
    v1::{self, objects_server::Objects as Service, resource::Resource},
};
use model::{Key, Name, ObjectKind, ObjectSpec, Role, State, Timestamp};
use node_core::{
    consistency::ReadRequest,
    grpc_status,
    page::{Page, PageRequest},
    rows::first_name,
};
use node_fleet::{FleetView, RouteFacts};
use std::ops::Bound::{Excluded, Included, Unbounded};
use tonic::{Request, Response, Status};

/// Hosts in the status of one operation.
const RUNS_MAX: usize = 1_000;

/// The service.
pub(crate) struct Objects(pub(crate) ResourceApi);

fn not_simple() -> Status {
    let kinds: Vec<_> = ObjectKind::ALL.iter().map(|kind| kind.plural()).collect();
    let remedy = format!("write one of {}", kinds.join(", "));
    grpc_status::of_rejection(&bad_field("kind", "this is not a simple kind", remedy))
}

fn route_problem(view: FleetView<'_>, facts: &RouteFacts, name: &Name) -> String {
    let Some(ObjectSpec::Route(route)) = view.state.object(view.tenant, ObjectKind::Route, name)
    else {
        return String::new();
    };
    facts.problem(view, route).map(|(_, text)| text).unwrap_or_default()
}

/// Adds the reason why a notifier cannot send.
fn add_notifier_problem(state: &State, key: &Key, now: Timestamp, object: &mut v1::Object) {
    if let Key::Object(tenant, ObjectKind::Notifier, name) = key
        && let Some((text, _)) = FleetView::new(state, tenant, now).failure_of_notifier(name)
    {
        object.problem = text;
    }
}

#[tonic::async_trait]
impl Service for Objects {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Object>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        match self.0.get_with_state(&call, v1::Kind::Object).await? {
            (Resource::Object(mut found), state, now) => {
                let key = api::resource::parse("resource", &call.request.resource)
                    .map_err(node_core::grpc_status::rejected)?;
                computed::add_status(&state, &key, now, RUNS_MAX, &mut found);
                add_notifier_problem(&state, &key, now, &mut found);
                if let Key::Object(tenant, ObjectKind::Route, name) = &key {
                    let facts = RouteFacts::of(&self.0.context, &state, tenant);
                    found.problem =
                        route_problem(FleetView::new(&state, tenant, now), &facts, name);
                }
                Ok(Response::new(found))
            }
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListObjectsRequest>,
    ) -> Result<Response<v1::ListObjectsResponse>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        let v1::ListObjectsRequest { tenant, page_size, page_token, selector, .. } = &call.request;
        let kind = ObjectKind::of_plural(&call.request.kind).ok_or_else(not_simple)?;
        if kind != ObjectKind::Silence && self.0.context.limits_of(&call).is_some() {
            let denied = grpc_status::AccessError::Limited { needed: Role::Viewer };
            return Err(call.denied(&self.0.context, grpc_status::of_denied(denied)));
        }
        let filter = format!("{} {tenant} {selector}", kind.plural());
        let wanted = PageRequest { size: *page_size, token: page_token, filter };
        let (consistency, now) = (call.request.consistency()?, self.0.context.clock.now());
        let page = self.0.list(&call, wanted, consistency, |state, after| {
            let now = consistency.now(state, now);
            let tenant = tenant_of(state, tenant)?;
            let of = tenant.clone();
            let selector = Selector::parse(selector)?;
            let from = match after {
                Some(Key::Object(_, _, name)) => Excluded((tenant.clone(), kind, name.clone())),
                _ => Included((tenant.clone(), kind, first_name(&tenant))),
            };
            let rows = state.objects.range((from, Unbounded));
            let rows = rows.take_while(move |((of, its, _), _)| *of == tenant && *its == kind);
            let rows = rows.filter(move |(_, row)| selector.matches(&row.meta.labels));
            let is_secret = kind == ObjectKind::Secret;
            let users = if is_secret { state.users_of_secrets(&of) } else { Default::default() };
            let facts =
                (kind == ObjectKind::Route).then(|| RouteFacts::of(&self.0.context, state, &of));
            Ok(Box::new(rows.map(move |((tenant, kind, name), row)| {
                let key = Key::Object(tenant.clone(), *kind, name.clone());
                let cut = without_foreign_reason(state, tenant, row);
                let mut object = object::to_proto(tenant, cut.as_ref().unwrap_or(row));
                computed::add_status(state, &key, now, 0, &mut object);
                computed::add_to_object(state, &users, &key, &mut object);
                add_notifier_problem(state, &key, now, &mut object);
                if let Some(facts) = &facts {
                    object.problem = route_problem(FleetView::new(state, tenant, now), facts, name);
                }
                (key, object)
            })))
        });
        let Page { rows: objects, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListObjectsResponse { objects, next_page_token, revision }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
        let resource = &call.request.resource;
        let requirement = api::access::requirement(api::access::like_object(resource));
        let requirement =
            requirement.ok_or_else(|| Status::internal("no access rule for this kind"))?;
        let tenant = api::resource::tenant(resource);
        call.require_on(&self.0.context, (requirement, tenant.as_ref()), resource).await?;
        self.0.deleted(&call, v1::Kind::Object).await
    }
}
