//! Tenants, which own all other resources except control nodes.

use crate::service::{ResourceApi, WriteOptions, no_tenant, page_request};
use api::{
    convert::{self, draft},
    selector::Selector,
    v1::{self, document::Draft, resource::Resource, tenants_server::Tenants as Service},
};
use consensus::Ledger;
use model::{Caller, Key, Name, Role, Scope, State, Tenant};
use node_core::{consistency::ReadRequest, page::Page};
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Tenants(pub(crate) ResourceApi);

/// The tenants in which a caller has a limited role. Each of these includes `viewer`.
fn limited_in(state: &State, caller: &Caller) -> Vec<Name> {
    let bindings = state.bindings_of_caller(caller).into_iter();
    let tenants = bindings.filter_map(|binding| match &binding.scope {
        Scope::Tenant(tenant) if binding.limit.is_some() => Some(tenant.clone()),
        _ => None,
    });
    tenants.collect()
}

/// A tenant without the texts that may tell of hidden sites.
fn for_limited(row: &Tenant) -> v1::Tenant {
    let mut message = convert::tenant::to_proto(row);
    if let Some(meta) = &mut message.meta {
        meta.annotations.clear();
        (meta.deletion, meta.revision, meta.updated_at) =
            (None, meta.spec_revision, meta.created_at);
    }
    v1::Tenant { status: None, ..message }
}

#[tonic::async_trait]
impl Service for Tenants {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Tenant>, Status> {
        let call = self.0.context.granted_within_limits(request).await?;
        match self.0.get(&call, v1::Kind::Tenant).await? {
            Resource::Tenant(found) => Ok(Response::new(found)),
            _ => Err(Status::internal("unexpected kind of resource")),
        }
    }

    async fn list(
        &self,
        request: Request<v1::ListRequest>,
    ) -> Result<Response<v1::ListTenantsResponse>, Status> {
        let call = self.0.context.granted(request)?;
        let asked = &call.request;
        let wanted = page_request("tenants", asked);
        let consistency =
            self.0.context.ensure_present(asked.consistency()?, call.deadline).await?;
        // Uses the caller's current roles, not those at the revision of the pages.
        let (visible, mut limited) =
            self.0.context.ledger.read(|state| {
                (call.visibility(state, Role::Viewer), limited_in(state, &call.caller))
            });
        limited.retain(|name| !consistency.is_past() && !visible.contains(name));
        // A role in a tenant gives nothing of an earlier one with its name.
        let present = consistency
            .is_past()
            .then(|| self.0.context.ledger.read(|state| state.tenants.clone()));
        let page = self.0.list(&call, wanted, consistency, move |state, after| {
            no_tenant(&asked.tenant)?;
            let selector = Selector::parse(&asked.selector)?;
            let from = match after {
                Some(Key::Tenant(name)) => Excluded(name.clone()),
                _ => Unbounded,
            };
            let rows = state.tenants.range((from, Unbounded));
            Ok(Box::new(rows.filter_map(move |(name, row)| {
                let is_same = present.as_ref().is_none_or(|present| {
                    present.get(name).is_some_and(|own| own.meta.uid == row.meta.uid)
                });
                let is_limited = limited.contains(name);
                let is_shown = is_same && (is_limited || visible.contains(name));
                let message = if is_limited { for_limited } else { convert::tenant::to_proto };
                (is_shown && selector.matches(&row.meta.labels))
                    .then(|| (Key::Tenant(name.clone()), message(row)))
            })))
        });
        let Page { rows: tenants, next: next_page_token, revision } = page.await?;
        Ok(Response::new(v1::ListTenantsResponse { tenants, next_page_token, revision }))
    }

    async fn apply(
        &self,
        request: Request<v1::ApplyTenantRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        let v1::ApplyTenantRequest { tenant, validate_only, request_id } = &call.request;
        let command = draft::apply(tenant.clone().map(Draft::Tenant));
        self.0
            .changed(&call, command, WriteOptions { validate_only: *validate_only, request_id })
            .await
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.0.context.granted(request)?;
        self.0.deleted(&call, v1::Kind::Tenant).await
    }
}
