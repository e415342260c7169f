//! Tenants, which own all other resources except control nodes.

use crate::service::{ResourceApi, WriteOptions, no_tenant, page_request};
use api::{
    convert::{self, draft},
    selector::Selector,
    v1::{self, document::Draft, resource::Resource, tenants_server::Tenants as Service},
};
use consensus::Ledger;
use model::{Key, Role};
use node_core::{consistency::ReadRequest, page::Page};
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Tenants(pub(crate) ResourceApi);

#[tonic::async_trait]
impl Service for Tenants {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::Tenant>, Status> {
        let call = self.0.context.granted_in_tenant(request).await?;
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
        let visible = self.0.context.ledger.read(|state| call.visibility(state, Role::Viewer));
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
            let rows = rows.filter(move |(name, row)| {
                let is_same = present.as_ref().is_none_or(|present| {
                    present.get(name).is_some_and(|own| own.meta.uid == row.meta.uid)
                });
                is_same && visible.contains(name) && selector.matches(&row.meta.labels)
            });
            Ok(Box::new(
                rows.map(|(name, row)| (Key::Tenant(name.clone()), convert::tenant::to_proto(row))),
            ))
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
